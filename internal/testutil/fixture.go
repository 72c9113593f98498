package testutil

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// FixtureDir holds the stored bytes of a package's formats.
const FixtureDir = "testdata/format"

var addFixtures = flag.Bool("add-fixtures", false, "create the missing files in "+FixtureDir)

// Fixture returns the named file in FixtureDir, and fails the test unless it equals written. With -add-fixtures it
// creates a missing file. No flag rewrites one, because users have data in that format.
func Fixture(t testing.TB, name string, written []byte) []byte {
	t.Helper()
	file := filepath.Join(FixtureDir, name)
	stored, err := os.ReadFile(file)
	switch {
	case errors.Is(err, fs.ErrNotExist) && *addFixtures:
		Must(t, os.MkdirAll(filepath.Dir(file), 0o755))
		Must(t, os.WriteFile(file, written, 0o644))
		return written
	case err != nil:
		t.Fatalf("%v; for a new format, run the test with -add-fixtures", err)
	case !bytes.Equal(stored, written):
		t.Errorf("%s is written differently now; a new layout needs a new version (-stored +written):\n%s",
			file, cmp.Diff(stored, written))
	}
	return stored
}

// RecordFixture is Fixture for a record. The file has its key and its value as Go strings.
func RecordFixture(t testing.TB, name string, key, value []byte) (storedKey, storedValue []byte) {
	t.Helper()
	text := Fixture(t, name+".txt", fmt.Appendf(nil, "%+q\n%+q\n", key, value))
	_, err := fmt.Sscanf(string(text), "%q\n%q\n", &storedKey, &storedValue)
	Must(t, err)
	return storedKey, storedValue
}

// ExpectDecoded fails the test unless a decoder has returned want and no error. It compares unexported fields too.
func ExpectDecoded(t testing.TB, want, got any, err error) {
	t.Helper()
	Must(t, err)
	if diff := cmp.Diff(want, got, cmp.Exporter(func(reflect.Type) bool { return true })); diff != "" {
		t.Errorf("decoded another value (-want +got):\n%s", diff)
	}
}

// ExpectNewerFormat fails the test unless err asks for a newer release, and does not suggest damage.
func ExpectNewerFormat(t testing.TB, err error) {
	t.Helper()
	has := func(word string) bool { return strings.Contains(fmt.Sprint(err), word) }
	if !has("needs a newer release") || has("damaged") || has("corrupt") || has("malformed") {
		t.Errorf("got %v, want an error that only asks for a newer release", err)
	}
}
