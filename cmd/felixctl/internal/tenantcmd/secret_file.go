package tenantcmd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// secretFile is the destination of a secret, which is replaced atomically.
type secretFile struct {
	path string
	temp *os.File // beside path, with mode 0600
}

// prepareSecretFile checks that path can be replaced. Call it before the secret is generated. It returns nil if path
// means standard output. Otherwise the caller must call discard.
func prepareSecretFile(path string) (*secretFile, error) {
	if path == "" || path == "-" || path == "/dev/stdout" {
		return nil, nil
	}
	// The rename would replace a link or a device itself, and would take a file from its owner.
	existing, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return nil, err
	case existing.Mode()&fs.ModeSymlink != 0:
		return nil, fmt.Errorf("%s is a symbolic link: name the file that it points to, or use - to print the secret", path)
	case !existing.Mode().IsRegular():
		return nil, fmt.Errorf("%s is not a regular file: name one, or use - to print the secret", path)
	default:
		if owner, foreign := foreignOwner(existing); foreign {
			other := "new.secret"
			if filepath.Base(path) == other {
				other = "newer.secret"
			}
			return nil, fmt.Errorf("%s belongs to user %s: write to %s instead, and then run: "+
				"sudo install -o %[2]s -m 600 %[3]s %[4]s && rm %[3]s", path, owner, other, quoteArgs(path))
		}
	}
	temp, err := os.CreateTemp(filepath.Dir(path), ".secret")
	if err != nil {
		// The error would name the temporary file, which the user does not know.
		return nil, fmt.Errorf("cannot write %s: create a file in %s: %w", path, filepath.Dir(path), errors.Unwrap(err))
	}
	return &secretFile{path: path, temp: temp}, nil
}

// write replaces the file. It adds no line break, because some programs take the whole file as the password.
func (f *secretFile) write(secret string) error {
	_, err := f.temp.WriteString(secret)
	if err := errors.Join(err, f.temp.Sync(), f.temp.Close()); err != nil {
		return err
	}
	return os.Rename(f.temp.Name(), f.path)
}

// discard removes the temporary file of f, which may be nil. Both calls fail harmlessly after a successful write.
func (f *secretFile) discard() {
	if f != nil {
		_, _ = f.temp.Close(), os.Remove(f.temp.Name())
	}
}
