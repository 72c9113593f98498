package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

func main() {
	platforms := flag.String("platforms", "", "space-separated list of OS/ARCH")
	tests := flag.Bool("test", false, "also check the packages' tests")
	flag.Parse()
	c, status := newChecker(), 0
	for platform := range strings.FieldsSeq(*platforms) {
		if err := c.check(".", platform, *tests, flag.Args()); err != nil {
			fmt.Fprintf(os.Stderr, "%s does not compile:\n%v\n", platform, err)
			status = 1
		}
	}
	os.Exit(status)
}

// listedPackage is an entry of `go list -json`.
type listedPackage struct {
	ImportPath, Dir string
	GoFiles         []string
	ImportMap       map[string]string
	Module          struct{ Main bool }
}

// list returns the packages that match patterns, and their dependencies, each after those that it imports.
func list(dir, goos, goarch string, tests bool, patterns []string) (packages []listedPackage, err error) {
	args := []string{"list", "-deps", fmt.Sprint("-test=", tests), "-json=ImportPath,Dir,GoFiles,ImportMap,Module"}
	cmd := exec.Command("go", append(args, patterns...)...) //nolint:noctx // it ends by itself
	cmd.Dir, cmd.Stderr = dir, os.Stderr
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS="+goos, "GOARCH="+goarch)
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p listedPackage
		if err := d.Decode(&p); err != nil {
			return nil, err
		}
		if isTestMain := strings.HasSuffix(p.ImportPath, ".test"); !isTestMain && p.ImportPath != "unsafe" {
			packages = append(packages, p)
		}
	}
	return packages, nil
}

// checker parses each file once, for all platforms.
type checker struct {
	fset   *token.FileSet
	parsed map[string]*ast.File
}

func newChecker() *checker { return &checker{fset: token.NewFileSet(), parsed: map[string]*ast.File{}} }

// check returns the type errors of the module in dir. Of other modules, it checks only the declarations.
func (c *checker) check(dir, platform string, tests bool, patterns []string) error {
	goos, goarch, _ := strings.Cut(platform, "/")
	packages, err := list(dir, goos, goarch, tests, patterns)
	if err != nil {
		return err
	}
	var problems []error
	checked := map[string]*types.Package{"unsafe": types.Unsafe}
	for _, p := range packages {
		files, err := c.parse(p)
		if err != nil {
			return err
		}
		config := types.Config{
			IgnoreFuncBodies: !p.Module.Main, Sizes: types.SizesFor("gc", goarch),
			Importer: importer{checked, p.ImportMap}, Error: func(err error) { problems = append(problems, err) },
		}
		path, _, _ := strings.Cut(p.ImportPath, " ") // a variant for tests has a suffix
		checked[p.ImportPath], _ = config.Check(path, c.fset, files, nil)
	}
	return errors.Join(problems...)
}

func (c *checker) parse(p listedPackage) (files []*ast.File, err error) {
	for _, name := range p.GoFiles {
		path := filepath.Join(p.Dir, name)
		if c.parsed[path] == nil {
			if c.parsed[path], err = parser.ParseFile(c.fset, path, nil, parser.SkipObjectResolution); err != nil {
				return nil, err
			}
		}
		files = append(files, c.parsed[path])
	}
	return files, nil
}

// importer resolves the imports of one package.
type importer struct {
	checked map[string]*types.Package
	renamed map[string]string // to a vendored package, or to a variant for tests
}

// Import implements types.Importer.
func (i importer) Import(path string) (*types.Package, error) {
	if name, ok := i.renamed[path]; ok {
		path = name
	}
	return i.checked[path], nil
}
