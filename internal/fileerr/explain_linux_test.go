package fileerr

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/internal/testutil"
)

func TestRootsPrivateDirectoryInTheUsersHomeGetsNoRecursiveChown(t *testing.T) {
	home, self := t.TempDir(), owner{os.Geteuid(), os.Getegid()}
	dir := home + "/private"
	testutil.Must(t, os.Mkdir(dir, 0))
	if self.uid == 0 { // root can list any directory, so this thread accesses files as another user
		self = owner{4321, 8765}
		testutil.Must(t, errors.Join(os.Chmod(filepath.Dir(home), 0o711), os.Chown(home, self.uid, self.gid)))
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		testutil.Must(t, unix.Setfsuid(self.uid))
		defer unix.Setfsuid(0)
	}
	if got := (&failure{self: self}).chownFor(dir, owner{}); got != "chown" {
		t.Errorf("got %q, want chown", got)
	}
}
