package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// Paths in this file are relative to the repository's root.
const (
	campaignDir    = "compat/campaign"
	kindsDir       = campaignDir + "/internal/"
	clusterPackage = "cluster"
	// agentsDir holds programs that the campaigns start but do not import.
	agentsDir = "compat/clients/"
	// releaseGoFile names the Go release that builds the server for a release.
	releaseGoFile = "deploy/release/go-version"
)

// unreadPaths holds the prefixes of files that no campaign reads. It does not apply to Go files or embedded files.
var unreadPaths = []string{
	".ci/", ".github/", ".golangci.yml", "compat/bench/", campaignDir + "/soak.png", "deploy/", "docs/", "internal/tools/",
}

// kindCode names the code that a kind runs, other than the server, felixctl and the packages that any of it imports.
type kindCode struct {
	packages []string // in kindsDir
	// ownFiles holds the prefixes of files in clusterPackage. Only the kinds that list a prefix use its files, which
	// checkOwnFiles enforces.
	ownFiles []string
	// tests holds the packages whose tests the kind runs, as patterns of the go command.
	tests []string
}

// inputs decides which files can affect the result of one kind. A file can, unless a rule in includes shows otherwise.
type inputs struct {
	compiled map[string]bool // the directories of the packages that the kind builds
	tested   map[string]bool // those whose tests it runs
	embedded []string        // patterns
	others   []string        // the prefixes of the files that belong to other kinds
}

// includes reports whether a change of file can affect the kind. The file may have been deleted.
//
// The rules use the imports and embed directives of the current code only. That is enough, because a change of those is
// itself a change of a file that the kind compiles.
func (in inputs) includes(file string) bool {
	dir := path.Dir(file)
	switch {
	case in.embeds(file), file == releaseGoFile:
		return true
	case strings.HasSuffix(file, "_test.go"):
		return in.tested[dir]
	case slices.Contains(strings.Split(dir, "/"), "testdata"):
		return len(in.tested) > 0 // a test may read the data of another package
	case path.Ext(file) == ".md":
		return false
	case path.Ext(file) == ".go":
		built := in.compiled[dir] || strings.HasPrefix(file, agentsDir)
		return built && !hasAnyPrefix(file, in.others)
	}
	return !hasAnyPrefix(file, unreadPaths)
}

// embeds reports whether an embed pattern matches file or one of its directories.
func (in inputs) embeds(file string) bool {
	for ; file != "."; file = path.Dir(file) {
		for _, pattern := range in.embedded {
			if matches, _ := path.Match(pattern, file); matches { // the go command has validated the pattern
				return true
			}
		}
	}
	return false
}

func hasAnyPrefix(s string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(s, prefix) })
}

// repository is a Git work tree of Felix. Its methods must not be called concurrently.
type repository struct {
	root     string                     // absolute, and without symbolic links
	packages map[string][]listedPackage // caches list
}

func openRepository(root string) (*repository, error) {
	root, err := filepath.Abs(root)
	if err != nil {
		return nil, err
	}
	root, err = filepath.EvalSymlinks(root)
	return &repository{root: root, packages: map[string][]listedPackage{}}, err
}

// listedPackage is a package in the output of go list.
type listedPackage struct {
	Dir                                                  string
	DepOnly                                              bool
	EmbedPatterns, TestEmbedPatterns, XTestEmbedPatterns []string
}

// inputsOf returns the inputs of each kind by name.
func (r *repository) inputsOf(ctx context.Context, all []kind) (map[string]inputs, error) {
	var ownFiles []string
	for _, k := range all {
		if err := checkOwnFiles(filepath.Join(r.root, kindsDir, clusterPackage), k.code.ownFiles); err != nil {
			return nil, fmt.Errorf("the files of %s: %w", k.name, err)
		}
		ownFiles = append(ownFiles, k.code.ownFiles...)
	}
	byName := map[string]inputs{}
	for _, k := range all {
		// The command imports every kind, so its imports are not followed.
		in := inputs{compiled: map[string]bool{campaignDir: true}, tested: map[string]bool{}}
		for _, prefix := range ownFiles {
			if !slices.Contains(k.code.ownFiles, prefix) {
				in.others = append(in.others, kindsDir+clusterPackage+"/"+prefix)
			}
		}
		patterns := []string{"./cmd/felix", "./cmd/felixctl"}
		for _, name := range k.code.packages {
			patterns = append(patterns, "./"+kindsDir+name)
		}
		for i, pattern := range slices.Concat(patterns, k.code.tests) {
			if err := r.addPackages(ctx, &in, pattern, i >= len(patterns)); err != nil {
				return nil, err
			}
		}
		byName[k.name] = in
	}
	return byName, nil
}

// addPackages adds the packages that match pattern, and those that they import, to in.
func (r *repository) addPackages(ctx context.Context, in *inputs, pattern string, withTests bool) error {
	packages, err := r.list(ctx, pattern, withTests)
	for _, p := range packages {
		dir, inRepository := strings.CutPrefix(p.Dir, r.root+"/")
		if !inRepository {
			continue // a go.mod has its version
		}
		in.compiled[dir] = true
		embedded := p.EmbedPatterns
		if withTests && !p.DepOnly {
			in.tested[dir] = true
			embedded = slices.Concat(embedded, p.TestEmbedPatterns, p.XTestEmbedPatterns)
		}
		for _, pattern := range embedded {
			in.embedded = append(in.embedded, path.Join(dir, strings.TrimPrefix(pattern, "all:")))
		}
	}
	return err
}

func (r *repository) list(ctx context.Context, pattern string, withTests bool) ([]listedPackage, error) {
	key := fmt.Sprint(pattern, " ", withTests)
	if packages, ok := r.packages[key]; ok {
		return packages, nil
	}
	module := "."
	if rest, ok := strings.CutPrefix(pattern, "./compat/"); ok {
		module, pattern = "compat", "./"+rest
	}
	out, err := r.output(ctx, "go", "-C", module, "list", "-deps", fmt.Sprint("-test=", withTests),
		"-json=Dir,DepOnly,EmbedPatterns,TestEmbedPatterns,XTestEmbedPatterns", pattern)
	if err != nil {
		return nil, err
	}
	var packages []listedPackage
	for decoder := json.NewDecoder(strings.NewReader(out)); decoder.More(); {
		var p listedPackage
		if err := decoder.Decode(&p); err != nil {
			return nil, fmt.Errorf("go list %s: %w", pattern, err)
		}
		packages = append(packages, p)
	}
	r.packages[key] = packages
	return packages, nil
}

// isUnchanged reports whether the work tree has the same inputs as commit. It returns false if Git does not know the
// commit, as for a name that ends in "-dirty".
func (r *repository) isUnchanged(ctx context.Context, commit string, includes func(file string) bool) bool {
	// A rename must list both names, because only the old one may be an input.
	changed, err := r.output(ctx, "git", "diff", "--name-only", "--no-renames", "-z", commit+"^{commit}", "--")
	untracked, untrackedErr := r.output(ctx, "git", "ls-files", "--others", "--exclude-standard", "-z")
	files := strings.FieldsFunc(changed+untracked, func(c rune) bool { return c == 0 })
	return err == nil && untrackedErr == nil && !slices.ContainsFunc(files, includes)
}

// output runs a command in the root and returns its standard output.
func (r *repository) output(ctx context.Context, name string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.Stderr = r.root, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, &stderr)
	}
	return string(out), nil
}
