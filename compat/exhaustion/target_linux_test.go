package exhaustion

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/raw"
)

var budgetSetting = fmt.Sprint("FELIX_MEMORY_BUDGET_BYTES=", budgetBytes)

// member is a single server or a node of a cluster.
type member interface {
	Addr() string
	ListenerAddr(name string) string
	PID() int
	Kill() error
	Restart(ctx context.Context) error
}

// target is a node or a cluster that authenticates and authorizes its clients.
type target struct {
	member  // the first node
	t       *testing.T
	nodes   []member
	dir     string
	caFile  string
	tlsAddr string // of a Kafka listener, for felixctl; empty on a cluster
	topicID [16]byte
	secrets map[string]string // by user, written as TENANT/NAME outside the default tenant
}

func newTarget(t *testing.T) *target {
	t.Helper()
	skipUnlessFelix(t)
	return &target{t: t, dir: t.TempDir(), secrets: map[string]string{"admin": harness.SecuredPassword}}
}

func startTarget(t *testing.T) *target {
	t.Helper()
	n := newTarget(t)
	s, err := harness.StartSecured(t.Context(), harness.Felix, n.dir, budgetSetting)
	n.must(err)
	t.Cleanup(func() { n.must(s.Stop()) })
	n.member, n.nodes, n.caFile, n.tlsAddr = s, []member{s}, filepath.Join(n.dir, "ca.pem"), s.Addrs["SASL_SSL"]
	return n
}

func startTargetCluster(t *testing.T, nodes int) *target {
	t.Helper()
	n := newTarget(t)
	secret := filepath.Join(n.dir, "admin.secret")
	n.must(os.WriteFile(secret, []byte(harness.SecuredPassword), 0o600))
	c, err := harness.StartCluster(t.Context(), harness.Felix, harness.ClusterOptions{
		Dir: n.dir, Nodes: nodes,
		FelixEnv: []string{
			budgetSetting, "FELIX_ADMIN_SECRET_FILE=" + secret,
			"FELIX_KAFKA_SASL_PLAIN_USERS=acme:acme-secret", // makes an anonymous listener offer SASL too
		},
	})
	n.must(err)
	t.Cleanup(func() { n.must(c.Stop()) })
	for _, node := range c.Nodes {
		n.nodes = append(n.nodes, node)
	}
	n.member, n.caFile = c.Nodes[0], filepath.Join(c.DataDir(), "dev", "ca.pem")
	return n
}

func (n *target) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// splitUser returns the tenant and the name of a user.
func splitUser(user string) (tenant, name string) {
	if tenant, name, ok := strings.Cut(user, "/"); ok {
		return tenant, name
	}
	return "default", user
}

// createUser creates a user with the given flags of felixctl.
func (n *target) createUser(user string, flags ...string) {
	n.t.Helper()
	tenant, name := splitUser(user)
	file := filepath.Join(n.t.TempDir(), "secret")
	n.felixctl(append([]string{"user", "create", name, "--in-tenant", tenant, "--secret-out", file}, flags...)...)
	secret, err := os.ReadFile(file)
	n.must(err)
	n.secrets[user] = strings.TrimSpace(string(secret))
}

// dial returns an authenticated connection to the first node.
func (n *target) dial(user string) *raw.Conn {
	n.t.Helper()
	c, err := n.dialNode(n, user)
	n.must(err)
	return c
}

func (n *target) dialNode(node member, user string) (*raw.Conn, error) {
	return dialPlain(node.Addr(), user, n.secrets[user])
}

func dialPlain(addr, user, password string) (*raw.Conn, error) {
	c, err := raw.Dial(addr)
	if err != nil {
		return nil, err
	}
	var res kmsg.Response
	if _, err = c.Do(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"}); err == nil {
		res, err = c.Do(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00" + user + "\x00" + password)})
	}
	if err == nil {
		err = kerr.ErrorForCode(res.(*kmsg.SASLAuthenticateResponse).ErrorCode)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// felixctl runs a command as the operator, requires success and returns its output.
func (n *target) felixctl(args ...string) string {
	n.t.Helper()
	out, err := n.felixctlAs("admin", args...)
	n.must(err)
	return out
}

func (n *target) felixctlAs(user string, args ...string) (string, error) {
	bin, err := harness.FelixBinary()
	if err != nil {
		return "", err
	}
	tenant, name := splitUser(user)
	cmd := exec.CommandContext(n.t.Context(), filepath.Join(filepath.Dir(bin), "felixctl"), args...)
	cmd.Env = []string{
		"HOME=" + n.dir, "FELIX_TENANT=" + tenant, "FELIX_USER=" + name, "FELIX_SECRET=" + n.secrets[user],
		"FELIX_CONTROLPLANE_URL=" + n.apiURL(), "FELIX_KAFKA_BROKERS=" + cmp.Or(n.tlsAddr, n.Addr()),
		"FELIX_BROKERS=" + n.ListenerAddr("native"), "FELIX_CA_FILE=" + n.caFile,
	}
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("felixctl %s: %w\n%.2000s%.2000s", args, err, &stderr, out)
	}
	return string(out), err
}

func (n *target) apiURL() string { return "http://" + n.ListenerAddr("api") }

// signIn returns a browser with a new console session.
func (n *target) signIn(user string) *http.Client {
	n.t.Helper()
	jar, err := cookiejar.New(nil)
	n.must(err)
	browser := &http.Client{Jar: jar, Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true}}
	tenant, name := splitUser(user)
	form := url.Values{"tenant": {tenant}, "user": {name}, "password": {n.secrets[user]}}
	n.load(browser, n.apiURL()+"/console/signin", form.Encode())
	return browser
}

// checkConsole checks that a session can still see the node's state.
func (n *target) checkConsole(browser *http.Client) {
	n.t.Helper()
	for _, page := range []string{"/streams", "/groups"} {
		if !strings.Contains(n.load(browser, n.apiURL()+"/console"+page, ""), "Sign out") {
			n.t.Errorf("%s: not signed in", page)
		}
	}
}

// metrics returns the metrics of all nodes, starting with the first.
func (n *target) metrics() string {
	n.t.Helper()
	var all strings.Builder
	for _, node := range n.nodes {
		all.WriteString(n.load(http.DefaultClient, "http://"+node.ListenerAddr("metrics")+"/metrics", ""))
	}
	return all.String()
}

// logs returns the diagnostic output of all nodes.
func (n *target) logs() string {
	n.t.Helper()
	var all strings.Builder
	for _, pattern := range []string{"data/node-*.log", "*.log"} {
		files, err := filepath.Glob(filepath.Join(n.dir, pattern))
		n.must(err)
		for _, file := range files {
			b, err := os.ReadFile(file)
			n.must(err)
			all.Write(b)
		}
	}
	return all.String()
}

// load gets a page, or posts a form to it, and requires success.
func (n *target) load(client *http.Client, url, form string) string {
	n.t.Helper()
	method := http.MethodGet
	if form != "" {
		method = http.MethodPost
	}
	req, err := http.NewRequestWithContext(n.t.Context(), method, url, strings.NewReader(form))
	n.must(err)
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	res, err := client.Do(req)
	n.must(err)
	body, err := io.ReadAll(res.Body)
	n.must(errors.Join(err, res.Body.Close()))
	if res.StatusCode != http.StatusOK {
		n.t.Fatalf("%s: %s\n%.2000s", url, res.Status, body)
	}
	return string(body)
}
