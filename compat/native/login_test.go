package native

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

// terminal runs felixctl with one context file.
type terminal struct {
	t      *testing.T
	config string
}

func (c terminal) command(line string) *exec.Cmd {
	cmd := exec.CommandContext(c.t.Context(), felixctlPath(), strings.Fields("--timeout 1m "+line)...)
	cmd.Env = append(os.Environ(), "FELIX_CLI_CONFIG="+c.config)
	return cmd
}

func (c terminal) run(format string, args ...any) string {
	c.t.Helper()
	cmd, stderr := c.command(fmt.Sprintf(format, args...)), new(strings.Builder)
	cmd.Stderr = stderr
	out, err := cmd.Output()
	if err != nil {
		c.t.Errorf("%s: %v: %s", cmd, err, stderr)
	}
	return strings.TrimSpace(string(out))
}

func (c terminal) fails(line, want string) {
	c.t.Helper()
	if out, err := c.command(line).CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
		c.t.Errorf("%s: got %v, %s, want %q", line, err, out, want)
	}
}

// startWithOutput starts cmd, whose context ends with the test, and returns the lines of its combined output.
func startWithOutput(t *testing.T, cmd *exec.Cmd) *bufio.Scanner {
	t.Helper()
	out, err := cmd.StdoutPipe()
	if cmd.Stderr = cmd.Stdout; err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	return bufio.NewScanner(out)
}

func awaitMatch(t *testing.T, lines *bufio.Scanner, pattern string) string {
	t.Helper()
	var seen []string
	for lines.Scan() {
		if match := regexp.MustCompile(pattern).FindString(lines.Text()); match != "" {
			return match
		}
		seen = append(seen, lines.Text())
	}
	t.Fatalf("no %s in the output:\n%s", pattern, strings.Join(seen, "\n"))
	return ""
}

var (
	formAction  = regexp.MustCompile(`<form[^>]* action="([^"]+)"`)
	hiddenInput = regexp.MustCompile(`<input type="hidden" name="([^"]+)" value="([^"]*)"`)
)

// login runs felixctl login, and submits the provider's forms as a browser would.
func (c terminal) login(flags, name, want string) {
	c.t.Helper()
	out := startWithOutput(c.t, c.command("login --no-browser "+flags))
	jar, _ := cookiejar.New(nil)
	browser := &http.Client{Jar: jar}
	resp, err := browser.Get(awaitMatch(c.t, out, `http://\S+`))
	for err == nil {
		page, _ := io.ReadAll(resp.Body)
		if _ = resp.Body.Close(); resp.StatusCode != http.StatusOK {
			c.t.Fatalf("%s: %s", resp.Status, page)
		}
		action := formAction.FindSubmatch(page)
		if action == nil {
			awaitMatch(c.t, out, want)
			return
		}
		form := url.Values{"login": {name}, "password": {"any"}}
		for _, input := range hiddenInput.FindAllStringSubmatch(string(page), -1) {
			form.Set(input[1], input[2])
		}
		resp, err = browser.PostForm(string(action[1]), form)
	}
	c.t.Fatal(err)
}

// startWithProvider starts an identity provider and a server that trusts it. Alice has not logged in yet.
func startWithProvider(t *testing.T, env ...string) (provider *exec.Cmd, issuer string, admin, alice terminal) {
	t.Helper()
	provider = exec.CommandContext(t.Context(), "node", filepath.Join(harness.ModuleDir(), "native/oidc/provider.js"))
	issuer = awaitMatch(t, startWithOutput(t, provider), `^http://\S+`)
	s := newServer(t, env...)
	admin, alice = terminal{t, s.devFile("felixctl.toml")}, terminal{t, filepath.Join(t.TempDir(), "config.toml")}
	admin.run("issuer add %s --audience felix --groups-claim groups", issuer)
	admin.run("rbac policy add group:%s#devs namespace:default/default ns.manage", issuer)
	alice.run("context add work --use --from %s", admin.config)
	return provider, issuer, admin, alice
}

func TestEveryListenerRenewsARejectedLoginToken(t *testing.T) {
	_, issuer, admin, alice := startWithProvider(t)
	admin.run("topic create orders")
	key := admin.run("key create")
	admin.run("key activate %s", key)
	alice.login("--client-id felix --scope groups --issuer "+issuer, "alice", "logged in")
	commands := []string{"topic list", "schema ls", "produce --protocol native orders record"}
	for _, command := range commands {
		retired := key
		key = admin.run("key create")
		admin.run("key activate %s", key)
		admin.run("key rm --yes %s", retired)
		alice.run("%s", command)
	}
	admin.run("issuer revoke %s alice", issuer)
	for _, command := range commands {
		alice.fails(command, "run felixctl login")
	}
}

func TestLoginWithIdentityProvider(t *testing.T) {
	provider, issuer, admin, alice := startWithProvider(t, "FELIX_EXCHANGE_TOKEN_TTL_SECONDS=1")
	flags := "--client-id felix --scope groups --issuer " + issuer
	alice.login(flags, "mallory", "has no permissions")
	alice.login(flags, "alice", "logged in as "+admin.run("issuer principal %s alice", issuer))
	alice.run("stream create orders")
	alice.fails("user ls", "requires permission tenant.manage")
	admin.run("issuer revoke %s alice", issuer)
	alice.fails("stream ls", "run felixctl login")
	alice.fails("pub --protocol native orders rejected", "run felixctl login")

	oldKey := admin.run("key create")
	admin.run("key activate %s", oldKey)
	alice.login("--device", "alice", "logged in")
	alice.run("pub --protocol native orders first")
	events := startWithOutput(t, alice.command("sub --protocol native orders --from earliest"))
	awaitMatch(t, events, "first")

	// The login survives the loss of the provider, a new signing key and commands that race to refresh it.
	if err := provider.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	admin.run("key activate %s", admin.run("key create"))
	admin.run("key rm --yes %s", oldKey)
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() { alice.run("stream ls") })
	}
	wg.Wait()
	alice.run("pub --protocol native orders second")
	awaitMatch(t, events, "second")
}

func TestPythonTokenProvider(t *testing.T) {
	s, script := suite.server, filepath.Join(harness.ModuleDir(), "native/python/token_provider.py")
	guide := testutil.ReadFile(t, filepath.Join(harness.ModuleDir(), "../docs/guides/clients.md"))
	if !strings.Contains(guide, testutil.ReadFile(t, script)) {
		t.Error("the example in the clients guide differs from token_provider.py")
	}
	admin, name := terminal{t, s.devFile("felixctl.toml")}, s.uniqueStreamName(t)
	secret := filepath.Join(t.TempDir(), "secret")
	admin.run("stream create %s", name)
	admin.run("user create %s --grant stream.publish:%[1]s --secret-out %s", name, secret)
	cmd := exec.CommandContext(t.Context(), python(), script,
		s.ListenerAddr("native"), "http://"+s.ListenerAddr("api"), s.devFile("ca.pem"), name, secret, name)
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out := startWithOutput(t, cmd)
	publish := func(want string) {
		t.Helper()
		_, _ = fmt.Fprintln(in, "record") // the output shows any failure
		awaitMatch(t, out, want)
	}
	publish("^published")
	admin.run("user rotate %s --secret-out %s", name, secret)
	admin.run("user rotate %s --finish", name)
	publish("^published")
	admin.run("user rm %s --yes", name)
	publish(`AuthError`)
}
