package testutil

import (
	"flag"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

var rewrite = flag.Bool("rewrite", false, "update golden files and generated documents instead of comparing them")

// Golden fails the test unless the file at path contains exactly got. With -rewrite it writes got to the file instead.
func Golden(t testing.TB, path, got string) {
	t.Helper()
	if *rewrite {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if diff := cmp.Diff(ReadFile(t, path), got); diff != "" {
		t.Errorf("%s differs; if the change is intended, run the test with -rewrite (-want +got):\n%s", path, diff)
	}
}

// GoldenSection is like Golden for the part of the file between the markers begin and end.
func GoldenSection(t testing.TB, path, begin, end, got string) {
	t.Helper()
	before, rest, _ := strings.Cut(ReadFile(t, path), begin)
	_, after, ok := strings.Cut(rest, end)
	if !ok {
		t.Fatalf("%s has no section between %q and %q", path, begin, end)
	}
	Golden(t, path, before+begin+got+end+after)
}

// ReadFile returns the contents of the file at path, or fails the test.
func ReadFile(t testing.TB, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}
