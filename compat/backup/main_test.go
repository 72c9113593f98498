package backup

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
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
	// No other test binds this address, and the default ports are below the ephemeral range.
	host, dir := fmt.Sprintf("127.83.%d.%d", os.Getpid()>>8&255, os.Getpid()&255), t.TempDir()
	t.Setenv("AWS_ENDPOINT_URL", "http://"+host+":8333")
	t.Setenv("AWS_ACCESS_KEY_ID", "felix")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "test-secret")
	weed := cmp.Or(os.Getenv("WEED_BIN"), filepath.Join(harness.ModuleDir(), ".cache", "seaweedfs-4.18", "bin", "weed"))
	p, err := harness.StartProcess(filepath.Join(dir, "log"), weed, "-logtostderr", "server", "-s3",
		"-dir="+dir, "-ip="+host, "-ip.bind="+host, "-master.peers=none", "-master.volumeSizeLimitMB=64",
		"-volume.port=9340", "-volume.max=32", "-volume.minFreeSpace=0", "-s3.port.iceberg=0")
	must(t, err)
	t.Cleanup(func() { must(t, p.Kill()) })
	const location = "s3://felix/nightly"
	p.PollInterval = 100 * time.Millisecond
	must(t, p.WaitReady(ctx, func() bool {
		// Writing a file through the filer creates the bucket. Uploads may then wait 15 s while the master warms up.
		req, err := http.NewRequestWithContext(ctx, http.MethodPut, "http://"+host+":8888/buckets/felix/ready",
			strings.NewReader("ready"))
		must(t, err)
		resp, err := http.DefaultClient.Do(req)
		if err != nil || resp.Body.Close() != nil || resp.StatusCode != http.StatusCreated {
			return false
		}
		_, err = run(ctx, "felixctl", "backup", "ls", location)
		return err == nil
	}))
	return location
}
