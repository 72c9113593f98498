package clients

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

// oauthLogin holds the settings of a client credentials grant.
type oauthLogin struct{ url, id, secret, tenant string }

// config returns the settings for the stock login handler of Java or librdkafka.
func (l oauthLogin) config(clientName string) map[string]string {
	config := map[string]string{
		"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER", "sasl.oauthbearer.token.endpoint.url": l.url,
	}
	if clientName != "java" {
		config["sasl.oauthbearer.method"] = "oidc"
		config["sasl.oauthbearer.client.id"], config["sasl.oauthbearer.client.secret"] = l.id, l.secret
		if l.tenant != "" {
			config["sasl.oauthbearer.extensions"] = "tenant=" + l.tenant
		}
		return config
	}
	options := fmt.Sprintf("clientId=%q clientSecret=%q", l.id, l.secret)
	if l.tenant != "" {
		options += fmt.Sprintf(" extension_tenant=%q", l.tenant)
	}
	config["sasl.jaas.config"] = javaSecurity + "oauthbearer.OAuthBearerLoginModule required " + options + ";"
	config["sasl.login.callback.handler.class"] = javaSecurity + "oauthbearer.OAuthBearerLoginCallbackHandler"
	// The defaults are too long for tokens that last seconds.
	config["sasl.login.refresh.min.period.seconds"], config["sasl.login.refresh.buffer.seconds"] = "0", "0"
	config["sasl.login.refresh.window.factor"] = "0.5"
	return config
}

// startProvider starts the OpenID Connect provider and returns its URL.
func startProvider(t *testing.T) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "node", filepath.Join(harness.ModuleDir(), "native/oidc/provider.js"))
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if strings.HasPrefix(lines.Text(), "http://") {
			return lines.Text()
		}
	}
	t.Fatal("the provider did not start: run compat/install.sh")
	return ""
}

// felixctl runs a command as the administrator.
func (s *securedServer) felixctl(t *testing.T, format string, args ...any) {
	t.Helper()
	line := fmt.Sprintf("--controlplane-url http://%s --tenant default --user admin --secret-file %s ",
		s.ListenerAddr("api"), filepath.Join(s.dir, "admin.secret")) + fmt.Sprintf(format, args...)
	cmd := exec.CommandContext(t.Context(), filepath.Join(harness.ModuleDir(), "../bin/felixctl"), strings.Fields(line)...)
	cmd.Env = append(os.Environ(), "FELIX_CLI_CONFIG="+s.writeFile(t, "felixctl.toml", ""))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", cmd, err, out)
	}
}

func TestStockOAuthLoginHandlers(t *testing.T) {
	if suite.server.Kind() != harness.Felix {
		t.Skip("needs Felix's tenants and token endpoint")
	}
	s, issuer := startSecured(t), startProvider(t)
	viaFelix := oauthLogin{
		url: "http://" + s.ListenerAddr("api") + "/v1/tenants/default/token/exchange",
		id:  "admin", secret: harness.SecuredPassword,
	}
	viaProvider := oauthLogin{url: issuer + "/token", id: "billing", secret: "billing-secret"}
	inTenant := viaProvider
	inTenant.tenant = "acme"

	for _, tenant := range []string{"default", "acme"} {
		s.felixctl(t, "issuer add %s --audience kafka --kafka-user-claim sub --in-tenant %s", issuer, tenant)
	}
	s.runTool(t, "org.apache.kafka.tools.AclCommand",
		"--add --allow-principal User:billing --producer --consumer --group * --topic "+securedTopic)

	t.Setenv("JAVA_TOOL_OPTIONS", "-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls="+viaProvider.url+","+viaFelix.url)
	java, err := driver.Java(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer java.Close()
	suite.addr = s.Addrs["SASL_PLAINTEXT"]
	for _, c := range []*driver.Client{java, client(t, "confluent-kafka")} {
		t.Run(c.Name, func(t *testing.T) {
			produceAndConsume(t, c, viaFelix.config(c.Name))
			produceAndConsume(t, c, viaProvider.config(c.Name))
			s.wantRenewal(t, c, viaProvider.config(c.Name))

			req := securedProduce(t, inTenant.config(c.Name))
			req.TimeoutMS = 3000
			failures := s.metric(t, "felix_kafka_auth_failures_total")
			if _, err := tryCall(t, c, req); err == nil || s.metric(t, "felix_kafka_auth_failures_total") == failures {
				t.Errorf("in a tenant that has no rules for the user: got %v", err)
			}
		})
	}
}

// wantRenewal checks that a group member reauthenticates with a new token, and keeps its connections.
func (s *securedServer) wantRenewal(t *testing.T, c *driver.Client, config map[string]string) {
	t.Helper()
	renewals := func() int {
		return s.metric(t, `felix_kafka_requests_total\{api="SaslHandshake".*\}`) -
			s.metric(t, "felix_kafka_connections_total")
	}
	before, failures, start := renewals(), s.metric(t, "felix_kafka_auth_failures_total"), time.Now()
	stop := startStream(t, c, agent.Request{
		Op: agent.OpMember, Topic: securedTopic, Group: &agent.Group{ID: c.Name, SessionMS: 10_000}, Config: config,
	}, func(agent.Event) {})
	testutil.EventuallyWithin(t, time.Minute, "reauthentications outlast the first token", func() bool {
		return time.Since(start) > 12*time.Second && renewals() > before
	})
	if _, err := stop(); err != nil {
		t.Error(err)
	}
	if n := s.metric(t, "felix_kafka_auth_failures_total") - failures; n > 0 {
		t.Errorf("%d authentication failures", n)
	}
}
