package archtest

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
)

// source is a parsed Go file.
type source struct {
	pkg   string // slash-separated directory, relative to the module root
	name  string // file name
	fset  *token.FileSet
	file  *ast.File
	lines int
}

// isTest reports whether s is a test file.
func (s source) isTest() bool { return strings.HasSuffix(s.name, "_test.go") }

// position formats p as pkg/name:line.
func (s source) position(p token.Pos) string {
	return fmt.Sprintf("%s/%s:%d", s.pkg, s.name, s.fset.Position(p).Line)
}

// parse parses text as the file name of package directory pkg.
func parse(pkg, name, text string) (source, error) {
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, path.Join(pkg, name), text, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return source{}, err
	}
	return source{pkg: pkg, name: name, fset: fset, file: file, lines: strings.Count(text, "\n")}, nil
}

// load parses every Go file under root, skipping generated code, nested modules, test data and hidden directories.
func load(root string) ([]source, error) {
	var out []source
	err := filepath.WalkDir(root, func(p string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			return skipFolder(root, p, d)
		}
		if filepath.Ext(p) != ".go" {
			return nil
		}
		text, err := os.ReadFile(p)
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(root, filepath.Dir(p))
		if err != nil {
			return err
		}
		src, err := parse(filepath.ToSlash(rel), d.Name(), string(text))
		if err != nil {
			return err
		}
		if !ast.IsGenerated(src.file) {
			out = append(out, src)
		}
		return nil
	})
	return out, err
}

// skipFolder returns filepath.SkipDir if directory p is hidden, holds data or binaries, or is a nested module.
func skipFolder(root, p string, d fs.DirEntry) error {
	if p == root {
		return nil
	}
	if strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata" || d.Name() == "bin" || d.Name() == "data" {
		return filepath.SkipDir
	}
	if _, err := os.Stat(filepath.Join(p, "go.mod")); err == nil {
		return filepath.SkipDir
	}
	return nil
}
