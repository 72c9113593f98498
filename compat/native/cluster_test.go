package native

import (
	"bufio"
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

// The Python client knows only the address of the stream's leader, which is then killed.
func TestClientFollowsFailover(t *testing.T) {
	t.Parallel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
	defer cancel()
	c, err := harness.StartCluster(ctx, harness.Felix, harness.ClusterOptions{Nodes: 3})
	check(err)
	t.Cleanup(func() { check(c.Stop()) })
	dev := filepath.Join(c.DataDir(), "dev")
	for _, args := range []string{"stream create orders", "cache create kv --shards 3"} {
		all := append(strings.Fields(args), "--consistency", "quorum", "--config", filepath.Join(dev, "felixctl.toml"))
		if out, err := exec.CommandContext(ctx, felixctlPath(), all...).CombinedOutput(); err != nil {
			t.Fatalf("felixctl %s: %v\n%s", args, err, out)
		}
	}
	conf := client.Config{
		Addrs: c.Addrs("native"), CAFile: filepath.Join(dev, "ca.pem"), Token: client.TokenFile(filepath.Join(dev, "token")),
	}
	seed := c.NodeAt(leaderAddr(t, conf, "orders"))
	token, err := conf.Token.Token(ctx)
	check(err)

	script := exec.CommandContext(ctx, python(), filepath.Join(harness.ModuleDir(), "native", "python", "failover.py"),
		seed.ListenerAddr("native"), token, conf.CAFile)
	// The client detects a dead node only by its idle timeout.
	script.Env = append(script.Environ(), "FELIX_MAX_IDLE_TIMEOUT_MS=3000", "FELIX_KEEPALIVE_MS=500")
	script.Stderr = t.Output()
	in, err := script.StdinPipe()
	check(err)
	out, err := script.StdoutPipe()
	check(err)
	check(script.Start())
	if bufio.NewScanner(out).Scan() {
		check(seed.Kill())
		check(in.Close())
	}
	check(script.Wait())
}

// leaderAddr returns the native address of the node that leads the first shard of a stream.
func leaderAddr(t *testing.T, conf client.Config, stream string) (addr string) {
	t.Helper()
	c, err := client.Connect(t.Context(), conf)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	testutil.EventuallyWithin(t, startTimeout, "the stream has a leader", func() bool {
		if owners, err := c.Owners(t.Context(), client.Stream{Name: stream}); err == nil {
			addr = owners[0].Addr
		}
		return addr != ""
	})
	return addr
}
