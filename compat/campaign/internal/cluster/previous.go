package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
)

// previousCommit is the last commit whose latest metadata version is 2.
const previousCommit = "c0167e0"

// previousBinary returns the server that an upgrade starts from. Unless o names one, it builds previousCommit once and
// keeps the binary in o.Out.
func previousBinary(ctx context.Context, o campaign.Options) (path string, err error) {
	if o.Previous != "" {
		return filepath.Abs(o.Previous)
	}
	if path, err = filepath.Abs(filepath.Join(o.Out, "felix-"+previousCommit)); err != nil {
		return "", err
	}
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	source, err := os.MkdirTemp("", "felix-previous-")
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(source)) }()
	logf("building commit %s", previousCommit)
	archive := filepath.Join(source, "source.tar")
	for _, argv := range [][]string{
		{"git", "-C", filepath.Dir(harness.ModuleDir()), "archive", "-o", archive, previousCommit},
		{"tar", "-C", source, "-xf", archive},
		{"go", "-C", source, "build", "-trimpath", "-o", path, "./cmd/felix"},
	} {
		if out, err := exec.CommandContext(ctx, argv[0], argv[1:]...).CombinedOutput(); err != nil {
			return "", fmt.Errorf("%q: %w: %s; fetch the full history or pass -previous", argv, err, out)
		}
	}
	return path, nil
}
