package backup

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/harness"
)

func TestMain(m *testing.M) {
	if p := os.Getenv("PEER"); p != "" && p != string(harness.Felix) {
		fmt.Fprintln(os.Stderr, "backup: skipped because PEER is not felix")
		return
	}
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// eventually retries f until it succeeds or ctx is done.
func eventually(ctx context.Context, t *testing.T, f func() error) {
	t.Helper()
	for err := f(); err != nil; err = f() {
		if harness.Sleep(ctx, 50*time.Millisecond) != nil {
			t.Fatal(err)
		}
	}
}

// run runs felix or felixctl and returns its standard output.
func run(ctx context.Context, program string, args ...string) ([]byte, error) {
	felix := cmp.Or(os.Getenv("FELIX_BIN"), filepath.Join(harness.ModuleDir(), "..", "bin", "felix"))
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, filepath.Join(filepath.Dir(felix), program), args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s %v: %w\n%s%s", program, args, err, out, &stderr)
	}
	return out, err
}

// startS3 starts SeaweedFS, sets the AWS environment variables and returns a backup location.
func startS3(ctx context.Context, t *testing.T) string {
	s3, err := harness.StartS3(ctx, t.TempDir())
	must(t, err)
	t.Cleanup(func() { must(t, s3.Kill()) })
	for _, setting := range harness.S3Env(s3.Addr) {
		name, value, _ := strings.Cut(setting, "=")
		t.Setenv(name, value)
	}
	return "s3://" + harness.S3Bucket + "/nightly"
}
