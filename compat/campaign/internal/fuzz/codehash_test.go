package fuzz

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCodeHashChangesWithSources(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) string {
		t.Helper()
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		return path
	}
	target := write("a_test.go", "package a")
	write("a.go", "package a")
	list := func(version string) string {
		return `{"ImportPath":"fmt","Dir":"/none","GoFiles":["print.go"]}
{"ImportPath":"other/b","Dir":"/none","GoFiles":["b.go"],"Module":{"Path":"other","Version":"` + version + `"}}
{"ImportPath":"ours/a","Dir":"` + dir + `","GoFiles":["a.go"],"Module":{"Path":"ours","Main":true}}`
	}
	codeHash := func(version, release string) string {
		t.Helper()
		packages, err := readPackages(strings.NewReader(list(version)))
		if err != nil {
			t.Fatal(err)
		}
		g, err := hashSources(packages, target, release)
		if err != nil {
			t.Fatal(err)
		}
		return g
	}
	seen := map[string]string{codeHash("v1", "go1"): "at first"}
	if _, same := seen[codeHash("v1", "go1")]; !same {
		t.Error("hash is not deterministic")
	}
	fresh := func(what, g string) {
		t.Helper()
		if before, ok := seen[g]; ok {
			t.Errorf("%s: same hash as %s", what, before)
		}
		seen[g] = what
	}
	fresh("another module's version", codeHash("v2", "go1"))
	fresh("another Go release", codeHash("v1", "go2"))
	write("a.go", "package a // changed")
	fresh("a changed source", codeHash("v1", "go1"))
	write("a_test.go", "package a // changed")
	fresh("a changed target", codeHash("v1", "go1"))
	if _, err := readPackages(strings.NewReader(`{"ImportPath":`)); err == nil {
		t.Error("truncated JSON was accepted")
	}
}
