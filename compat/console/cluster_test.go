package console

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

var (
	browser context.Context
	// shared serves the tests that leave its nodes running. Each of them uses its own names.
	shared cluster
)

func TestMain(m *testing.M) {
	if flag.Parse(); cmp.Or(os.Getenv("PEER"), "felix") != "felix" {
		return
	}
	if err := run(m); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(m *testing.M) (err error) {
	var stop func()
	if browser, stop, err = startBrowser(); err != nil {
		return err
	}
	defer stop()
	if shared, err = startCluster(context.Background(), 3); err != nil {
		return err
	}
	m.Run()
	return shared.Stop()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var eventually = testutil.Eventually

// cluster is a cluster in development mode.
type cluster struct{ *harness.Cluster }

func startCluster(ctx context.Context, nodes int, env ...string) (cluster, error) {
	c, err := harness.StartCluster(ctx, harness.Felix,
		harness.ClusterOptions{Nodes: nodes, FelixEnv: append(harness.FastFelixEnv(), env...)})
	return cluster{c}, err
}

// newCluster starts a cluster for a test that stops or changes nodes. env holds extra settings.
func newCluster(t *testing.T, nodes int, env ...string) cluster {
	t.Helper()
	c, err := startCluster(t.Context(), nodes, env...)
	check(t, err)
	t.Cleanup(func() { check(t, c.Stop()) })
	return c
}

// url returns the URL of the console on a node.
func (c cluster) url(node int) string {
	return "http://" + c.Nodes[node].ListenerAddr("api") + "/console"
}

// link returns the first node's current sign-in link.
func (c cluster) link(t *testing.T) string {
	t.Helper()
	return strings.TrimSpace(testutil.ReadFile(t, filepath.Join(c.DataDir(), c.Nodes[0].ID, "dev", "console-link")))
}

// admin returns a page that is signed in to the first node with every permission.
func (c cluster) admin(t *testing.T) *page {
	t.Helper()
	p := newPage(t, c.url(0))
	p.open(c.link(t))
	p.seeIn("nav", "Topics")
	return p
}

// signIn returns a page that is signed in with a password.
func signIn(t *testing.T, url, user, secret string) *page {
	t.Helper()
	p := newPage(t, url)
	p.open("/signin")
	p.fill("user", user, "password", secret)
	p.click("Sign in")
	p.seeIn("nav", "Topics")
	return p
}

// shell runs a script in which felixctl uses the context file config, and returns its standard output.
func shell(t *testing.T, config, script string) (string, error) {
	t.Helper()
	felix, err := harness.FelixBinary()
	check(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 2*timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-ec", `felixctl() { command felixctl --timeout 1m "$@"; }; `+script)
	cmd.Env = append(os.Environ(), "FELIX_CLI_CONFIG="+config, "PATH="+filepath.Dir(felix)+":"+os.Getenv("PATH"))
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%s: %w\n%s", script, err, exit.Stderr)
	}
	return strings.TrimSpace(string(out)), err
}

// run runs a script of felixctl commands as the administrator, and returns its standard output.
func (c cluster) run(t *testing.T, script string) string {
	t.Helper()
	out, err := shell(t, c.DevFile("felixctl.toml"), script)
	check(t, err)
	return out
}

// expect fails the test unless the output of a script contains want.
func (c cluster) expect(t *testing.T, script, want string) {
	t.Helper()
	if got := c.run(t, script); !strings.Contains(got, want) {
		t.Errorf("%s: got %q, want %q", script, got, want)
	}
}

// kafka returns a Kafka client that is closed when the test ends.
func (c cluster) kafka(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(c.Addrs("kafka")...),
		kgo.MetadataMinAge(100*time.Millisecond), kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
	check(t, err)
	t.Cleanup(client.Close)
	return client
}

// createUser creates a user with the flags of felixctl user create, and returns its secret once the first node has it.
func (c cluster) createUser(t *testing.T, name, flags string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "secret")
	c.run(t, fmt.Sprintf("felixctl user create %s --secret-out %s %s", name, file, flags))
	eventually(t, "the first node has the user", func() bool {
		return c.CallAPI(t.Context(), http.MethodGet, "/v1/tenants/default/users/"+name, nil, nil) == nil
	})
	return strings.TrimSpace(testutil.ReadFile(t, file))
}
