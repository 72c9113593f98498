package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// PreviousCommit returns the commit of the previous release, from campaign/previous-release. The file holds a hash
// because a clone may lack the tags.
func PreviousCommit() (string, error) {
	text, err := os.ReadFile(filepath.Join(ModuleDir(), "campaign", "previous-release"))
	return strings.TrimSpace(string(text)), err
}

// PreviousRelease returns the server of [PreviousCommit], with felixctl beside it. It builds them on first use.
func PreviousRelease(ctx context.Context) (binary string, err error) {
	commit, err := PreviousCommit()
	if err != nil {
		return "", err
	}
	cache := filepath.Join(ModuleDir(), ".cache")
	binary = filepath.Join(cache, "felix-"+commit, "felix")
	if _, err := os.Stat(binary); err == nil {
		return binary, nil
	}
	run := func(dir string, argv ...string) error {
		cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "CGO_ENABLED=0")
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", strings.Join(argv, " "), err, out)
		}
		return nil
	}
	repository := filepath.Dir(ModuleDir())
	if err := run(repository, "git", "cat-file", "-e", commit+"^{commit}"); err != nil {
		return "", fmt.Errorf("this clone lacks the previous release, commit %s: "+
			"run git fetch --unshallow: %w", commit, err)
	}
	if err := os.MkdirAll(cache, 0o755); err != nil {
		return "", err
	}
	source, err := os.MkdirTemp(cache, "felix-source-")
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(source)) }()
	fmt.Printf("building the previous release from commit %s; the first build takes a few minutes\n", commit)
	for _, argv := range [][]string{
		{"git", "-C", repository, "archive", "-o", filepath.Join(source, "source.tar"), commit},
		{"tar", "-xf", "source.tar"},
		{"go", "build", "-trimpath", "-buildvcs=false", "-o", "bin/", "./cmd/felix", "./cmd/felixctl"},
	} {
		if err := run(source, argv...); err != nil {
			return "", err
		}
	}
	// The rename keeps an interrupted build out of the cache.
	err = os.Rename(filepath.Join(source, "bin"), filepath.Dir(binary))
	if errors.Is(err, os.ErrExist) {
		return binary, nil // a concurrent run has built it
	}
	return binary, err
}
