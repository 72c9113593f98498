//go:build unix

package tenantcmd

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

func TestSecretFileReplacesOnlyTheCallersRegularFile(t *testing.T) {
	t.Chdir(t.TempDir())
	testutil.Must(t, os.WriteFile("own", []byte("old"), 0o644))
	testutil.Must(t, os.Symlink("own", "link"))
	refused := map[string]string{"link": "symbolic link", "/dev/null": "not a regular file", ".": "not a regular file"}
	refused["missing/file"] = "cannot write missing/file: create a file in missing: no such file or directory"
	if os.Geteuid() == 0 {
		testutil.Must(t, os.WriteFile("foreign", nil, 0o600))
		testutil.Must(t, os.Chown("foreign", 54321, 54321))
		refused["foreign"] = "sudo install -o 54321 -m 600 new.secret foreign"
		for name, remedy := range map[string]string{"a b": "new.secret 'a b'", "new.secret": "newer.secret new.secret"} {
			testutil.Must(t, errors.Join(os.WriteFile(name, nil, 0o600), os.Chown(name, 54321, 54321)))
			refused[name] = remedy
		}
	} else {
		refused["/etc/passwd"] = "sudo install -o root"
	}
	for path, want := range refused {
		if _, err := prepareSecretFile(path); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", path, err, want)
		}
	}
	for _, path := range []string{"-", "/dev/stdout"} {
		if f, err := prepareSecretFile(path); f != nil || err != nil {
			t.Errorf("%s: got %v, %v; want standard output", path, f, err)
		}
	}
	for _, path := range []string{"own", "new"} {
		f, err := prepareSecretFile(path)
		testutil.Must(t, err)
		testutil.Must(t, f.write("secret"))
		f.discard()
		info, err := os.Stat(path)
		if got := testutil.ReadFile(t, path); err != nil || got != "secret" || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: got %q in %+v, %v", path, got, info, err)
		}
	}
}
