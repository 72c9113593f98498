package harness

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/felixlog/felix/internal/testcert"
)

// SecuredPassword is the PLAIN password of the administrator "admin". Tests that create the user "app" must give it
// this password too, because Kafka reads PLAIN users from its configuration.
const SecuredPassword = "compat-test-password"

// Secured is a running server that authenticates and authorizes clients. SASL listeners offer PLAIN, SCRAM and
// OAUTHBEARER, and the SSL listener takes the user from the certificate's common name.
type Secured struct {
	Server
	CA    *testcert.Cert    // signs the server's and the clients' certificates
	Addrs map[string]string // by security protocol: SASL_PLAINTEXT, SASL_SSL or SSL
}

// StartSecured starts a server in dir. felixEnv holds extra settings for Felix.
func StartSecured(ctx context.Context, kind Kind, dir string, felixEnv ...string) (*Secured, error) {
	s := &Secured{Addrs: map[string]string{}}
	var listeners string
	var err error
	if kind == Kafka {
		listeners, err = s.startKafka(ctx, dir)
	} else {
		listeners, err = s.startFelix(ctx, dir, felixEnv)
	}
	for entry := range strings.SplitSeq(listeners, ",") {
		name, addr, _ := strings.Cut(entry, "://")
		s.Addrs[name] = addr
	}
	return s, err
}

func (s *Secured) startFelix(ctx context.Context, dir string, env []string) (listeners string, err error) {
	s.CA = testcert.NewCA()
	ca, secret := filepath.Join(dir, "ca.pem"), filepath.Join(dir, "admin.secret")
	cert, key, err := s.CA.Server().WriteFiles(dir, "server")
	err = errors.Join(err, os.WriteFile(ca, s.CA.CertPEM, 0o600), os.WriteFile(secret, []byte(SecuredPassword), 0o600))
	if err != nil {
		return "", err
	}
	s.Server, err = NewFelix(Options{Dir: dir, Security: SASL, FelixEnv: append(env,
		"FELIX_KAFKA_LISTENERS=SASL_PLAINTEXT://127.0.0.1:0,SASL_SSL://127.0.0.1:0,SSL://127.0.0.1:0",
		"FELIX_TLS_CERT="+cert, "FELIX_TLS_KEY="+key, "FELIX_KAFKA_CLIENT_CA="+ca, "FELIX_ADMIN_SECRET_FILE="+secret)})
	if err != nil {
		return "", err
	}
	err = s.Start(ctx)
	return s.ListenerAddr("kafka_listeners"), err
}

func (s *Secured) startKafka(ctx context.Context, dir string) (listeners string, err error) {
	k := new(kafkaServer)
	k.ports, err = FreePorts(5)
	if err := errors.Join(err, k.init(Kafka, Options{Dir: dir})); err != nil {
		return "", err
	}
	s.Server, s.CA = k, k.ca
	p := k.properties("")
	listeners = p["listeners"] + ",SASL_SSL://" + k.addr(4)
	p = map[string]string{
		"listeners": listeners, "advertised.listeners": listeners,
		"listener.security.protocol.map":    p["listener.security.protocol.map"] + ",SASL_SSL:SASL_SSL",
		"sasl.enabled.mechanisms":           "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
		"super.users":                       "User:ANONYMOUS;User:admin",
		"listener.name.ssl.ssl.client.auth": "required",
		"ssl.principal.mapping.rules":       "RULE:^CN=(.*)$/$1/",
		"ssl.truststore.type":               "PEM",
		"ssl.truststore.certificates":       strings.ReplaceAll(string(s.CA.CertPEM), "\n", `\n`),
	}
	for mechanism, module := range map[string]string{
		"plain":         fmt.Sprintf("plain.PlainLoginModule required user_admin=%q user_app=%[1]q;", SecuredPassword),
		"scram-sha-256": "scram.ScramLoginModule required;",
		"scram-sha-512": "scram.ScramLoginModule required;",
		"oauthbearer":   "oauthbearer.OAuthBearerLoginModule required;",
	} {
		for _, listener := range []string{"sasl_ssl", "sasl_plaintext"} {
			p["listener.name."+listener+"."+mechanism+".sasl.jaas.config"] = "org.apache.kafka.common.security." + module
		}
	}
	k.o.KafkaProperties = p
	return listeners, k.Start(ctx)
}

// Token returns an OAUTHBEARER token for a user with SecuredPassword. For Kafka the token is unsigned.
func (s *Secured) Token(ctx context.Context, user string) (string, error) {
	if s.Kind() == Kafka {
		encode := base64.RawURLEncoding.EncodeToString
		claims := fmt.Appendf(nil, `{"sub":%q,"exp":%d}`, user, time.Now().Add(time.Hour).Unix())
		return encode([]byte(`{"alg":"none"}`)) + "." + encode(claims) + ".", nil
	}
	url := "http://" + s.ListenerAddr("api") + "/v1/tenants/default/token/exchange"
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, http.NoBody)
	if err != nil {
		return "", err
	}
	req.SetBasicAuth(user, SecuredPassword)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("token exchange: %s", resp.Status)
	}
	var body struct {
		Token string `json:"felix_token"`
	}
	err = json.NewDecoder(resp.Body).Decode(&body)
	return body.Token, err
}
