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

// testCluster has three nodes.
type testCluster struct {
	*harness.Cluster
	t    *testing.T
	conf client.Config
}

func startCluster(t *testing.T, env ...string) *testCluster {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
	defer cancel()
	h, err := harness.StartCluster(ctx, harness.Felix, harness.ClusterOptions{Nodes: 3, FelixEnv: env})
	c := &testCluster{Cluster: h, t: t}
	c.check(err)
	t.Cleanup(func() { c.check(c.Stop()) })
	c.conf = client.Config{
		Addrs: c.Addrs("native"), CAFile: c.DevFile("ca.pem"), Token: client.TokenFile(c.DevFile("token")),
	}
	return c
}

func (c *testCluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *testCluster) felixctl(args string) {
	c.t.Helper()
	all := append(strings.Fields(args), "--config", c.DevFile("felixctl.toml"))
	if out, err := exec.CommandContext(c.t.Context(), felixctlPath(), all...).CombinedOutput(); err != nil {
		c.t.Fatalf("felixctl %s: %v\n%s", args, err, out)
	}
}

// runScript runs a Python script that knows only the address of seed. It calls disrupt when the script prints a line,
// and then closes the script's input.
func (c *testCluster) runScript(name string, seed *harness.Node, disrupt func(), env ...string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), startTimeout)
	defer cancel()
	token, err := c.conf.Token.Token(ctx)
	c.check(err)
	script := exec.CommandContext(ctx, python(), filepath.Join(harness.ModuleDir(), "native", "python", name),
		seed.ListenerAddr("native"), token, c.conf.CAFile)
	script.Env, script.Stderr = append(script.Environ(), env...), c.t.Output()
	in, err := script.StdinPipe()
	c.check(err)
	out, err := script.StdoutPipe()
	c.check(err)
	c.check(script.Start())
	if bufio.NewScanner(out).Scan() {
		disrupt()
		c.check(in.Close())
	}
	c.check(script.Wait())
}

// The Python client knows only the address of the stream's leader, which is then killed.
func TestClientFollowsFailover(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	c.felixctl("stream create orders --consistency quorum")
	c.felixctl("cache create kv --shards 3 --consistency quorum")
	seed := c.NodeAt(leaderAddr(t, c.conf, "orders"))
	// The client detects a dead node only by its idle timeout.
	c.runScript("failover.py", seed, func() { c.check(seed.Kill()) },
		"FELIX_MAX_IDLE_TIMEOUT_MS=3000", "FELIX_KEEPALIVE_MS=500")
}

func TestClientFollowsMoves(t *testing.T) {
	t.Parallel()
	// A slow machine must not cause failovers or timeouts.
	c := startCluster(t, "FELIX_LEADER_SUSPECT_AFTER_MS=0", "FELIX_NODE_EXPIRY_TIMEOUT_MS=120000",
		"FELIX_SHARD_MOVE_HOLD_MS=60000")
	c.felixctl("placement pause")
	c.felixctl("stream create orders --replication 1")
	c.felixctl("cache create kv --shards 1 --replication 1")
	c.runScript("moves.py", c.NodeAt(leaderAddr(t, c.conf, "orders")), func() {
		for range 4 {
			c.check(c.MoveAway(t.Context(), "orders"))
			c.check(c.MoveAway(t.Context(), "kv"))
		}
	})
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
