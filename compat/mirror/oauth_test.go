package mirror

import (
	"bufio"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/compat/harness"
)

// startProvider starts an OpenID Connect provider whose tokens last ten seconds, and returns its URL.
func startProvider(t *testing.T) *url.URL {
	cmd := exec.CommandContext(t.Context(), "node", filepath.Join(harness.ModuleDir(), "native/oidc/provider.js"))
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if u, err := url.Parse(lines.Text()); err == nil && u.Scheme == "http" {
			return u
		}
	}
	t.Fatal("the provider did not start: run compat/install.sh")
	return nil
}

func writeFile(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// expectFailure runs felixctl, which must fail, print reason, and print none of the secrets.
func (f *target) expectFailure(line, reason string, secrets ...string) {
	f.t.Helper()
	out, err := f.try(line)
	if err == nil || !strings.Contains(out, reason) {
		f.t.Errorf("felixctl %s: want a failure with %q, got %v:\n%s", line, reason, err, out)
	}
	f.expectHidden(out, secrets...)
}

// expectHidden checks that neither out nor a node's log has one of the secrets.
func (f *target) expectHidden(out string, secrets ...string) {
	f.t.Helper()
	logs, _ := filepath.Glob(filepath.Join(f.cluster.DataDir(), "*.log"))
	if len(logs) == 0 {
		f.t.Fatal("the nodes have no logs")
	}
	for _, path := range logs {
		log, err := os.ReadFile(path)
		must(f.t, err)
		out += string(log)
	}
	for _, secret := range secrets {
		if strings.Contains(out, secret) {
			f.t.Errorf("the secret %q is shown:\n%s", secret, out)
		}
	}
}

func TestMirrorRenewsItsOAuthToken(t *testing.T) {
	issuer := startProvider(t)
	var issued atomic.Int32
	counter := httputil.NewSingleHostReverseProxy(issuer)
	counter.ModifyResponse = func(r *http.Response) error {
		if r.StatusCode == http.StatusOK {
			issued.Add(1)
		}
		return nil
	}
	provider := httptest.NewServer(counter)
	defer provider.Close()

	// Kafka verifies each token with the provider's keys, and closes a connection whose token has expired.
	const listener, module = "listener.name.sasl_plaintext.oauthbearer.", "org.apache.kafka.common.security.oauthbearer."
	keys := issuer.JoinPath("jwks").String()
	t.Setenv("JAVA_TOOL_OPTIONS", "-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls="+keys)
	source, kafka := startKafkaWith(t, harness.Options{KafkaProperties: map[string]string{
		"sasl.enabled.mechanisms": "OAUTHBEARER", "connections.max.reauth.ms": "3600000",
		"sasl.oauthbearer.jwks.endpoint.url": keys, "sasl.oauthbearer.clock.skew.seconds": "0",
		"sasl.oauthbearer.expected.audience": "kafka", "sasl.oauthbearer.expected.issuer": issuer.String(),
		listener + "sasl.server.callback.handler.class": module + "OAuthBearerValidatorCallbackHandler",
		listener + "sasl.jaas.config":                   module + "OAuthBearerLoginModule required;",
	}})
	addr, err := kafka.SecureAddr(t.Context(), harness.SASL)
	must(t, err)
	source.createTopic("orders")
	_, err = source.admin.CreateACLs(t.Context(), kadm.NewACLs().Allow("User:billing").Topics("*").Groups("*").
		ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpRead, kadm.OpDescribeConfigs))
	must(t, err)

	f := startTarget(t, 1)
	const secret, jwtPrefix = "billing-secret", "eyJ"
	create := fmt.Sprintf("mirror create m --from %s --source-mechanism oauthbearer --source-user billing "+
		"--source-secret-file %s --source-token-url %s/token", addr, writeFile(t, secret), provider.URL)
	f.expectFailure(create, "--allow-plaintext-password", secret)
	create += " --allow-plaintext-password"
	f.expectFailure(create+" --source-secret-file "+writeFile(t, "wrong-secret"), "rejected the client ID or client secret", "wrong-secret")
	f.expectFailure(create+" --source-token-url "+provider.URL+"/other", "status 404: check the URL", secret)
	f.expectFailure(create+" --source-token-url http://127.0.0.1:1/token", "cannot connect to the token URL", secret)
	otherIssuer := startProvider(t).JoinPath("token").String()
	f.expectFailure(create+" --source-token-url "+otherIssuer, "rejected the token of client", secret, jwtPrefix)

	f.ctl(create, "orders")
	// A token is renewed after five seconds at the earliest, so the first has expired by the third renewal.
	first := issued.Load() + 1
	eventually(t, func() error {
		produce(t, source.client, "orders", "a")
		f.awaitCopy(source, "orders", 0)
		if renewals := issued.Load() - first; renewals < 3 {
			return fmt.Errorf("the token was renewed %d times", renewals)
		}
		return nil
	})
	f.ctl("mirror promote m --yes")
	f.awaitCopy(source, "orders", 0)
	f.expectHidden(f.ctl("mirror describe m -o json", provider.URL), secret, jwtPrefix)
}
