package errcode_test

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
)

func TestClientMessageOmitsOnlyPackageNames(t *testing.T) {
	full := errcode.New(errcode.Overloaded, "log: the disk is full")
	for err, want := range map[error]string{
		full:                           "the disk is full",
		fmt.Errorf("broker: %w", full): "the disk is full",
		errcode.New(errcode.InvalidConfig, "retention.ms: not a number"): "retention.ms: not a number",
	} {
		if got := errcode.ClientMessage(err); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if got := errcode.ClientCause(full); got != "the disk is full" {
		t.Errorf("the cause is %q", got)
	}
}

// The test reads the source, so that it also covers a package that is added later.
func TestClientMessageKnowsEveryPackagePrefix(t *testing.T) {
	prefixed := regexp.MustCompile(`errcode\.Newf?\(errcode\.\w+,\s+"([a-z]+): `)
	module, found := os.DirFS("../.."), 0
	err := fs.WalkDir(module, ".", func(name string, _ fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case name == "compat":
			return fs.SkipDir
		case path.Ext(name) != ".go", strings.HasSuffix(name, "_test.go"):
			return nil
		}
		source, err := fs.ReadFile(module, name)
		for _, match := range prefixed.FindAllSubmatch(source, -1) {
			prefix := string(match[1])
			if !strings.Contains("/"+name, "/"+prefix+"/") {
				continue // not the name of this package or of a parent
			}
			found++
			if got := errcode.ClientMessage(errcode.New(errcode.InvalidRequest, prefix+": text")); got != "text" {
				t.Errorf("%s: clients see %q; add the package to packageNames", name, got)
			}
		}
		return err
	})
	if err != nil || found == 0 {
		t.Fatalf("found %d errors with a prefix: %v", found, err)
	}
}
