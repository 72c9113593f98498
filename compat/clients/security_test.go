package clients

import (
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/clients/report"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

const (
	securedTopic = "shop.orders"
	javaSecurity = "org.apache.kafka.common.security."
)

// securedServer replaces the shared server for the duration of a test.
type securedServer struct {
	*harness.Secured
	dir string
}

func startSecured(t *testing.T, felixEnv ...string) *securedServer {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
	defer cancel()
	dir, shared := t.TempDir(), suite.addr
	s, err := harness.StartSecured(ctx, suite.server.Kind(), dir, felixEnv...)
	if err != nil {
		t.Fatal(err)
	}
	suite.addr = s.Addrs["SASL_PLAINTEXT"]
	t.Cleanup(func() {
		suite.addr = shared
		if err := s.Stop(); err != nil {
			t.Error(err)
		}
	})
	admin := dial(t, kgo.SASL(plain.Auth{User: "admin", Pass: harness.SecuredPassword}.AsMechanism()))
	defer admin.Close()
	if _, err := kadm.NewClient(admin).CreateTopic(ctx, 1, 1, nil, securedTopic); err != nil {
		t.Fatal(err)
	}
	return &securedServer{s, dir}
}

func (s *securedServer) writeFile(t *testing.T, name, content string) string {
	t.Helper()
	path := filepath.Join(s.dir, name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// use points the suite at the listener for a SASL mechanism or for "certificate", and returns a client's settings.
func (s *securedServer) use(t *testing.T, clientName, mechanism, user string) map[string]string {
	t.Helper()
	config := map[string]string{
		"security.protocol": "SASL_SSL", "sasl.mechanism": mechanism,
		"sasl.username": user, "sasl.password": harness.SecuredPassword,
	}
	switch mechanism {
	case "certificate":
		cert := s.CA.Issue(x509.Certificate{Subject: pkix.Name{CommonName: user}})
		config = map[string]string{
			"security.protocol": "SSL", "ssl.certificate.pem": string(cert.CertPEM), "ssl.key.pem": string(cert.KeyPEM),
		}
	case "OAUTHBEARER":
		var err error
		if config["sasl.password"], err = s.Token(t.Context(), user); err != nil {
			t.Fatal(err)
		}
	}
	suite.addr, config["ssl.ca.pem"] = s.Addrs[config["security.protocol"]], string(s.CA.CertPEM)
	if clientName == "java" {
		return s.javaConfig(t, config)
	}
	return config
}

// javaConfig translates librdkafka's settings.
func (s *securedServer) javaConfig(t *testing.T, in map[string]string) map[string]string {
	t.Helper()
	out := map[string]string{
		"security.protocol": in["security.protocol"], "ssl.truststore.type": "PEM",
		"ssl.truststore.location": s.writeFile(t, "truststore.pem", in["ssl.ca.pem"]),
	}
	module, options := "scram.Scram", fmt.Sprintf("username=%q password=%q", in["sasl.username"], in["sasl.password"])
	switch in["sasl.mechanism"] {
	case "":
		out["ssl.keystore.type"] = "PEM"
		out["ssl.keystore.location"] = s.writeFile(t, "client.pem", in["ssl.key.pem"]+in["ssl.certificate.pem"])
		return out
	case "PLAIN":
		module = "plain.Plain"
	case "OAUTHBEARER":
		module, options = "oauthbearer.OAuthBearer", "unsecuredLoginStringClaim_sub="+in["sasl.username"]
		if s.Kind() == harness.Felix { // this handler does not accept Kafka's unsigned test tokens
			options = ""
			out["sasl.login.callback.handler.class"] = javaSecurity + "oauthbearer.OAuthBearerLoginCallbackHandler"
			out["sasl.oauthbearer.token.endpoint.url"] = "file:" + s.writeFile(t, "token", in["sasl.password"])
		}
	}
	out["sasl.mechanism"] = in["sasl.mechanism"]
	out["sasl.jaas.config"] = javaSecurity + module + "LoginModule required " + options + ";"
	return out
}

// runTool runs a Kafka command-line tool as the administrator.
func (s *securedServer) runTool(t *testing.T, class, args string) string {
	t.Helper()
	var properties strings.Builder
	for name, value := range s.use(t, "java", "PLAIN", "admin") {
		fmt.Fprintf(&properties, "%s=%s\n", name, value)
	}
	path := s.writeFile(t, "admin.properties", properties.String())
	return runTool(t, "", class, append(strings.Fields(args), "--command-config", path)...)
}

// TestSecurity creates a least-privilege user with Kafka's tools, and uses it with every mechanism.
func TestSecurity(t *testing.T) {
	const acls, configs = "org.apache.kafka.tools.AclCommand", "org.apache.kafka.tools.ConfigCommand"
	s := startSecured(t)
	t.Cleanup(func() { suite.results.Record("security-tools", report.Tools, !t.Failed()) })
	for _, mechanism := range []string{"SCRAM-SHA-256", "SCRAM-SHA-512"} {
		s.runTool(t, configs, "--alter --user app --add-config "+mechanism+"=[password="+harness.SecuredPassword+"]")
	}
	const grant = " --allow-principal User:app --topic sh --resource-pattern-type prefixed"
	s.runTool(t, acls, "--add --producer --consumer --group felix-compat-"+grant)
	wantOutput(t, s.runTool(t, configs, "--describe --user app"), "SCRAM-SHA-512=iterations=4096")
	wantOutput(t, s.runTool(t, acls, "--list"), "resourceType=TOPIC, name=sh, patternType=PREFIXED",
		"resourceType=GROUP, name=felix-compat-", "principal=User:app, host=*, operation=WRITE, permissionType=ALLOW")

	t.Setenv("JAVA_TOOL_OPTIONS", "-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=file:"+filepath.Join(s.dir, "token"))
	java, err := driver.Java(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer java.Close()
	for _, mechanism := range []string{"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER", "certificate"} {
		clients := []*driver.Client{java, client(t, "confluent-kafka"), client(t, "franz-go"), client(t, "kafkajs")}
		if mechanism == "SCRAM-SHA-256" && s.Kind() == harness.Felix { // see scramExchange in kafkaproto
			clients = append(clients, client(t, "kcat"))
		}
		t.Run(mechanism, func(t *testing.T) {
			for _, c := range clients {
				forClient(t, "auth-"+strings.ToLower(mechanism), c, func(t *testing.T, c *driver.Client) {
					produceAndConsume(t, c, s.use(t, c.Name, mechanism, "app"))
				})
			}
		})
	}

	s.runTool(t, acls, "--remove --force --operation Write"+grant)
	req := securedProduce(t, s.use(t, "franz-go", "certificate", "app"))
	req.Config["acks"] = "1" // Kafka would deny the producer ID first
	testutil.EventuallyWithin(t, 10*time.Second, "the user can no longer produce", func() bool {
		_, err := tryCall(t, client(t, "franz-go"), req)
		code, _ := errorCode(err)
		return code == 29
	})
}

func securedProduce(t *testing.T, config map[string]string) agent.Request {
	t.Helper()
	records := []agent.Record{{Key: []byte("k"), Value: []byte(t.Name())}}
	return agent.Request{Op: agent.OpProduce, Topic: securedTopic, Config: config, Records: records}
}

func produceAndConsume(t *testing.T, c *driver.Client, config map[string]string) {
	t.Helper()
	call(t, c, securedProduce(t, config))
	got := call(t, c, agent.Request{Op: agent.OpConsume, Topic: securedTopic, Config: config, Assign: []int32{0}}).Records
	if len(got) == 0 || string(got[len(got)-1].Value) != t.Name() {
		t.Errorf("consumed %+v", got)
	}
}

// TestReauthentication counts SASL handshakes, because a client that reconnected instead would keep working too.
func TestReauthentication(t *testing.T) {
	if suite.server.Kind() != harness.Felix {
		t.Skip("needs Felix's metrics")
	}
	for _, name := range []string{"java", "confluent-kafka", "franz-go", "kafkajs"} {
		forClient(t, "auth-renewal", client(t, name), func(t *testing.T, c *driver.Client) {
			s := startSecured(t, "FELIX_KAFKA_CONNECTIONS_MAX_REAUTH_MS=2000")
			stop := startStream(t, c, agent.Request{
				Op: agent.OpMember, Topic: securedTopic, Group: &agent.Group{ID: "g", SessionMS: 10_000},
				Config: s.use(t, name, "SCRAM-SHA-256", "admin"),
			}, func(agent.Event) {})
			defer func() {
				if _, err := stop(); err != nil {
					t.Error(err)
				}
			}()
			testutil.EventuallyWithin(t, time.Minute, "more SCRAM exchanges than connections", func() bool {
				return s.metric(t, `felix_kafka_requests_total\{api="SaslAuthenticate".*\}`) >
					2*s.metric(t, "felix_kafka_connections_total")
			})
			if n := s.metric(t, "felix_kafka_auth_failures_total"); n > 0 {
				t.Errorf("%d authentication failures", n)
			}
		})
	}
}

// metric returns the first counter that matches a regular expression.
func (s *securedServer) metric(t *testing.T, pattern string) int {
	t.Helper()
	url := "http://" + s.ListenerAddr("metrics") + "/metrics"
	req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, url, http.NoBody)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	match := regexp.MustCompile(`(?m)^` + pattern + ` (\d+)$`).FindSubmatch(text)
	if match == nil {
		t.Fatalf("no metric %s: %v", pattern, err)
	}
	n, _ := strconv.Atoi(string(match[1]))
	return n
}
