//go:build unix

package fileerr

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

func TestFileErrorsGetARemedy(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	testutil.Must(t, err)
	file, missing := dir+"/file", dir+"/new disk/felix"
	testutil.Must(t, os.WriteFile(file, nil, 0o600))
	closed := dir + "/closed"
	testutil.Must(t, errors.Join(os.Chmod(dir, 0o755), os.Mkdir(closed, 0o700)))
	denied := func(op, path string) error { return &fs.PathError{Op: op, Path: path, Err: syscall.EACCES} }
	readOnly := InDir(dir, &fs.PathError{Op: "open", Path: file, Err: syscall.EROFS})
	const unit, image = "INVOCATION_ID=1", "FELIX_IMAGE_CONFIG_DIR="
	for name, c := range map[string]struct {
		err                 error
		env, want, unwanted string
	}{
		"owner": {
			denied("open", file), "", file + " belongs to user " + owner{uid: os.Geteuid()}.name(), "mounted",
		},
		"named file":      {denied("open", file), "", "choose another path", "chown"},
		"other program":   {InDir("/etc/apt", denied("open", "/etc/apt/x")), "", "choose another path", "chown"},
		"whole directory": {InDir(dir, denied("open", file)), "", "sudo chown -R 4321:8765 " + dir, "8765 " + file},
		"other directory": {InDir(missing, denied("open", file)), "", file + " belongs", missing},
		"new directory": {
			InDir(missing, denied("mkdir", filepath.Dir(missing))), "", "mkdir -p '" + missing + "'", "--user",
		},
		"missing disk":  {InDir(dir, denied("open", dir+"/LOCK")), unit, "check that the volume is mounted", "--user"},
		"closed parent": {InDir(closed+"/d", denied("mkdir", closed+"/d")), "", "chmod o+x " + closed, "chown"},
		"system":        {denied("open", "/usr/missing"), "", "choose another path", "chown"},
		"rename": {
			&os.LinkError{Op: "rename", Old: "x", New: file, Err: syscall.EPERM}, "", file + " belongs", "mkdir",
		},
		"joined": {
			errors.Join(&fs.PathError{Path: "x", Err: fs.ErrNotExist}, denied("open", file)), "", file + " belongs", "mkdir",
		},
		"bind mount":         {InDir(dir, denied("open", dir+"/LOCK")), image, "8765 HOST_DIRECTORY", "8765 " + dir},
		"read-only unit":     {readOnly, unit, "ReadWritePaths=" + dir + " ", "chown"},
		"read-only image":    {readOnly, image, "writable volume at " + dir, "ReadWritePaths"},
		"read-only anywhere": {readOnly, "", "mount " + dir + " for writing", "ReadWritePaths"},
	} {
		got := explain(c.err, []string{c.env}, owner{4321, 8765})
		if text := got.Error(); !errors.Is(got, c.err) || !strings.Contains(text, c.want) ||
			strings.Contains(text, c.unwanted) {
			t.Errorf("%s: got %q, want %q without %q", name, text, c.want, c.unwanted)
		}
	}
}

func TestOnlyFilesInTheUsersDirectoryAreGivenBack(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	testutil.Must(t, err)
	testutil.Must(t, os.Symlink("/etc/passwd", dir+"/link"))
	self, wantChown := owner{os.Geteuid(), os.Getegid()}, map[string]bool{dir + "/link": false}
	if self.uid == 0 { // only root can set up a file and its directory with different owners
		self, wantChown[dir+"/file"] = owner{4321, 8765}, true
		testutil.Must(t, errors.Join(os.WriteFile(dir+"/file", nil, 0o600), os.Chown(dir, self.uid, self.gid)))
	}
	for path, want := range wantChown {
		got := explain(&fs.PathError{Op: "open", Path: path, Err: syscall.EACCES}, nil, self)
		if strings.Contains(got.Error(), "chown") != want {
			t.Errorf("got %q, want a chown: %v", got, want)
		}
	}
}

func TestCommandThatOnlyReadsIsAdvisedToRunAsTheOwner(t *testing.T) {
	dir := t.TempDir()
	err := InDir(dir, OnlyReading(&fs.PathError{Op: "open", Path: dir, Err: syscall.EACCES}))
	got := explain(err, nil, owner{4321, 8765}).Error()
	if !strings.HasSuffix(got, "sudo -u "+owner{uid: os.Geteuid()}.sudoUser()) || strings.Contains(got, "chown") {
		t.Errorf("got %q", got)
	}
	got = explain(err, []string{"FELIX_IMAGE_CONFIG_DIR="}, owner{4321, 8765}).Error()
	if !strings.Contains(got, "HOST_DIRECTORY") {
		t.Errorf("in the image: got %q", got)
	}
}

func TestSourceOfACopyKeepsItsOwner(t *testing.T) {
	source, destination := t.TempDir(), t.TempDir()
	for _, environ := range [][]string{nil, {"FELIX_IMAGE_CONFIG_DIR="}} {
		for dir, wantCopy := range map[string]bool{source: true, destination: false} {
			err := CopyingFrom(source, InDir(dir, &fs.PathError{Op: "open", Path: dir, Err: syscall.EACCES}))
			got := explain(err, environ, owner{4321, 8765}).Error()
			if strings.Contains(got, "use the copy") != wantCopy || wantCopy && strings.Contains(got, "chown") {
				t.Errorf("got %q, want advice to copy: %v", got, wantCopy)
			}
		}
	}
}

func TestRecursiveChownRequiresFelixFiles(t *testing.T) {
	check := func(dir, want string) {
		t.Helper()
		err := InDir(dir, &fs.PathError{Op: "open", Path: dir + "/LOCK", Err: syscall.EACCES})
		if got := explain(err, nil, owner{4321, 8765}); !strings.Contains(got.Error(), want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	const shared = "files of other programs"
	for entry, want := range map[string]string{"lost+found": "chown 4321", "shards": "chown -R", "database": shared} {
		dir := t.TempDir()
		testutil.Must(t, os.Mkdir(dir+"/"+entry, 0o700))
		check(dir, want)
		testutil.Must(t, os.Mkdir(dir+"/other", 0o700))
		if os.Chown(dir+"/other", 5555, 5555) == nil { // requires root
			check(dir, shared)
		}
	}
}

func TestSystemDirectoriesOfMacOSKeepTheirOwner(t *testing.T) {
	for dir, want := range map[string]bool{
		"/private": false, "/private/etc": false, "/private/var/lib": false, "/Library": false,
		"/private/etc/felix": true, "/private/var/lib/felix": true,
	} {
		if got := (&failure{dir: dir}).mayTakeOver(dir); got != want {
			t.Errorf("%s: got %v, want %v", dir, got, want)
		}
	}
}

func TestOtherErrorsStayUnchanged(t *testing.T) {
	for _, err := range []error{os.NewSyscallError("bind", syscall.EACCES), &fs.PathError{Err: fs.ErrNotExist}} {
		if got := Explain(err, nil); got.Error() != err.Error() {
			t.Errorf("got %q, want %q", got, err)
		}
	}
}
