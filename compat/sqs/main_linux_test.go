package sqs

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/harness/netns"
	"github.com/felixlog/felix/internal/testutil"
)

const (
	// timeout allows for a JVM that starts on a busy machine.
	timeout       = 2 * time.Minute
	guide         = "guides/sqs.md"
	guideEndpoint = "http://127.0.0.1:8082"
)

func TestMain(m *testing.M) {
	if cmp.Or(os.Getenv("PEER"), "felix") != "felix" {
		return
	}
	if flag.Parse(); !testing.Short() {
		if err := netns.Isolate(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
	// A developer's own profile, keys and endpoints must not reach a client.
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); strings.HasPrefix(name, "AWS_") || strings.HasPrefix(name, "MOTO_") {
			_ = os.Unsetenv(name)
		}
	}
	m.Run()
}

func installed(path string) string { return filepath.Join(harness.ModuleDir(), ".cache", path) }

var codeBlock = regexp.MustCompile("(?s)```\\w+\n(.*?)```")

// example returns the first code block of a page that contains text.
func example(t *testing.T, page, text string) string {
	t.Helper()
	for _, m := range codeBlock.FindAllStringSubmatch(testutil.ReadFile(t, "../../docs/"+page), -1) {
		if strings.Contains(m[1], text) {
			return m[1]
		}
	}
	t.Fatalf("%s has no example with %q", page, text)
	return ""
}

// guideSettings returns the commands that give the clients an endpoint and dummy keys.
func guideSettings(t *testing.T, url string) string {
	return strings.ReplaceAll(example(t, guide, "AWS_ENDPOINT_URL_SQS="+guideEndpoint), guideEndpoint, url)
}

// endpoint is a way to reach the SQS API.
type endpoint struct {
	url      string
	ca       string // a file; empty without TLS
	setUp    string // shell commands that configure the clients
	felixctl string // a command line
	client   *sqs.Client
}

// newClient returns a client of the Go SDK. It reads no configuration.
func newClient(url, keyID, secret string, transport sqs.HTTPClient) *sqs.Client {
	return sqs.New(sqs.Options{
		BaseEndpoint: &url, Region: "us-east-1", HTTPClient: transport,
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: keyID, SecretAccessKey: secret}, nil
		}),
	})
}

func felixBinary(t *testing.T) string {
	felix, err := harness.FelixBinary()
	testutil.Must(t, err)
	return felix
}

func startCluster(t *testing.T, nodes int) *harness.Cluster {
	c, err := harness.StartCluster(t.Context(), harness.Felix, harness.ClusterOptions{Nodes: nodes})
	testutil.Must(t, err)
	t.Cleanup(func() { testutil.Must(t, c.Stop()) })
	return c
}

// developmentEndpoint returns the endpoint of one node of c, with the guide's dummy keys.
func developmentEndpoint(t *testing.T, c *harness.Cluster, n *harness.Node) *endpoint {
	url := "http://" + n.ListenerAddr("http")
	return &endpoint{
		url: url, setUp: guideSettings(t, url),
		felixctl: felixBinary(t) + "ctl --config " + c.DevFile("felixctl.toml"),
		client:   newClient(url, "dev", "dev", nil),
	}
}

func startDevelopmentNode(t *testing.T) *endpoint {
	c := startCluster(t, 1)
	return developmentEndpoint(t, c, c.Nodes[0])
}

// createQueue returns the URL of a new queue. attributes has names and values in turn.
func (e *endpoint) createQueue(t *testing.T, name string, attributes ...string) *string {
	t.Helper()
	in := &sqs.CreateQueueInput{QueueName: &name, Attributes: map[string]string{}}
	for pair := range slices.Chunk(attributes, 2) {
		in.Attributes[pair[0]] = pair[1]
	}
	if strings.HasSuffix(name, ".fifo") {
		in.Attributes["FifoQueue"] = "true"
	}
	out, err := e.client.CreateQueue(t.Context(), in)
	testutil.Must(t, err)
	return out.QueueUrl
}

// awaitCounts waits until a queue has the given number of ready messages, and no others.
func (e *endpoint) awaitCounts(t *testing.T, queue *string, ready int) {
	t.Helper()
	want := fmt.Sprintf("%d ready, 0 in flight, 0 delayed", ready)
	testutil.Within(t, timeout, func() error {
		out, err := e.client.GetQueueAttributes(t.Context(), &sqs.GetQueueAttributesInput{
			QueueUrl: queue, AttributeNames: []types.QueueAttributeName{types.QueueAttributeNameAll},
		})
		if err != nil {
			return err
		}
		a, name := out.Attributes, "ApproximateNumberOfMessages"
		got := fmt.Sprintf("%s ready, %s in flight, %s delayed", a[name], a[name+"NotVisible"], a[name+"Delayed"])
		if got != want {
			return fmt.Errorf("%s has %s, want %s", *queue, got, want)
		}
		return nil
	})
}

// terminal runs commands in a directory of its own, with the settings of an endpoint.
type terminal struct {
	t            *testing.T
	dir, prelude string
}

func (e *endpoint) terminal(t *testing.T) *terminal {
	dir := t.TempDir()
	return &terminal{t, dir, fmt.Sprintf(`set -e
cd %s
export PATH=%s:$PATH PYTHONUNBUFFERED=1 C_FORCE_ROOT=1 JAVA_TOOL_OPTIONS=-XX:TieredStopAtLevel=1
export AWS_EC2_METADATA_DISABLED=true AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null
felixctl() { %s "$@"; }
%s
`, dir, installed("celery/bin"), cmp.Or(e.felixctl, "false"), e.setUp)}
}

func (s *terminal) save(name, text string) {
	testutil.Must(s.t, os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600))
}

// run returns the output of a script, which must succeed.
func (s *terminal) run(script string) string {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), 5*timeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, "bash", "-c", s.prelude+script).CombinedOutput()
	if err != nil {
		s.t.Fatalf("%s: %v:\n%s", script, err, out)
	}
	return string(out)
}

// program is a command that runs until the end of its test.
type program struct {
	*harness.Process
	t *testing.T
}

func (s *terminal) start(command string) program {
	p, err := harness.Command{
		Argv: []string{"bash", "-c", s.prelude + "exec " + command}, LogPath: filepath.Join(s.t.TempDir(), "log"),
		NewSession: true,
	}.Start()
	testutil.Must(s.t, err)
	s.t.Cleanup(func() {
		if p.CheckAlive() == nil {
			_ = syscall.Kill(-p.PID(), syscall.SIGKILL) // with its children
		}
		if testutil.Must(s.t, p.Kill()); s.t.Failed() {
			s.t.Logf("%s:\n%s", command, p.LogTail())
		}
	})
	return program{p, s.t}
}

var attempt = regexp.MustCompile(`sending to ([\w@.]+)\n`)

// attempts returns the addresses that one of the guide's workers has handled, in order.
func (p program) attempts() (addresses []string) {
	for _, m := range attempt.FindAllStringSubmatch(testutil.ReadFile(p.t, p.LogPath), -1) {
		addresses = append(addresses, m[1])
	}
	return addresses
}

// awaitAttempts waits until a worker has handled each address as often as it is listed.
func (p program) awaitAttempts(addresses ...string) {
	p.t.Helper()
	testutil.Within(p.t, timeout, func() error {
		testutil.Must(p.t, p.CheckAlive())
		missing := slices.Clone(addresses)
		for _, address := range p.attempts() {
			if i := slices.Index(missing, address); i >= 0 {
				missing = slices.Delete(missing, i, i+1)
			}
		}
		if len(missing) > 0 {
			return fmt.Errorf("the worker has not handled %q", missing)
		}
		return nil
	})
}
