package server

import (
	"bytes"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/controller/agreement"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testcert"
	"github.com/felixlog/felix/metadata"
)

// createTenant creates a tenant with a signing key and returns a signer for its tokens.
func createTenant(t testing.TB, n *Node, tenant string, seed byte) *auth.Signer {
	t.Helper()
	key := metadata.KeyFromSeed(bytes.Repeat([]byte{seed}, ed25519.SeedSize))
	for _, cmd := range []metadata.Command{
		metadata.CreateTenant{Name: tenant, Key: key}, metadata.CreateNamespace{Tenant: tenant, Name: "default"},
	} {
		if _, err := n.seeder.Propose(t.Context(), cmd); err != nil {
			t.Fatal(err)
		}
	}
	signer, err := auth.NewSigner(key.ID, key.Seed)
	if err != nil {
		t.Fatal(err)
	}
	return signer
}

func mintToken(t testing.TB, by *auth.Signer, c auth.Claims, permissions ...string) string {
	t.Helper()
	list, err := auth.ParsePermissions(permissions)
	if err != nil {
		t.Fatal(err)
	}
	c.Permissions = list
	if c.Principal == "" {
		c.Principal = "p:alice"
	}
	if c.Audience == "" {
		c.Audience = auth.AudienceBroker
	}
	if c.Issued.IsZero() {
		c.Issued = time.Now()
	}
	if c.Expires.IsZero() {
		c.Expires = c.Issued.Add(time.Hour)
	}
	token, err := auth.Mint(c, by)
	if err != nil {
		t.Fatal(err)
	}
	return token
}

// A token works as the SASL PLAIN password, and its permissions are enforced.
func TestKafkaTokenAuthentication(t *testing.T) {
	n := startTestNode(t, t.TempDir(), "FELIX_KAFKA_TLS=false", "FELIX_KAFKA_SASL_PLAIN_USERS=static:secret")
	acme, other := createTenant(t, n, "acme", 1), createTenant(t, n, "other", 2)
	all := []string{"ns.manage:namespace:acme/default"}
	connect := func(tenant, password string) *kgo.Client {
		return newKafkaClient(t, n.Addrs().Kafka, kgo.SASL(plain.Auth{User: tenant, Pass: password}.AsMechanism()),
			kgo.RetryTimeout(testTimeout))
	}
	writer := mintToken(t, acme, auth.Claims{Tenant: "acme"}, all...)
	produce(t, connect("acme", writer), "orders", 3)

	reader := connect("acme", mintToken(t, acme, auth.Claims{Tenant: "acme"},
		"stream.subscribe:stream:acme/default/orders"))
	topics, err := kadm.NewClient(reader).ListTopics(t.Context())
	if err != nil || len(topics) != 1 {
		t.Errorf("ListTopics with a read-only token = %v, %v, want one topic", topics.Names(), err)
	}
	if err := reader.ProduceSync(t.Context(), &kgo.Record{
		Topic: "orders",
		Value: []byte("x"),
	}).FirstErr(); !errors.Is(err, kerr.ClusterAuthorizationFailed) { // it gets no producer ID
		t.Errorf("produce with a read-only token: got %v", err)
	}
	unprivileged := connect("acme", mintToken(t, acme, auth.Claims{Tenant: "acme"}))
	if topics, err := kadm.NewClient(unprivileged).ListTopics(t.Context()); err != nil || len(topics) != 0 {
		t.Errorf("ListTopics without permissions = %v, %v", topics.Names(), err)
	}

	now := time.Now()
	rejected := []struct{ name, tenant, password, reason string }{
		{"another_tenant", "other", writer, "signature"},
		{"no_tenant", "nobody", writer, "unknown_tenant"},
		{"audience", "acme", mintToken(t, acme, auth.Claims{Tenant: "acme", Audience: auth.AudienceControlPlane},
			all...), "audience"},
		{"expired", "acme", mintToken(t, acme, auth.Claims{
			Tenant: "acme", Issued: now.Add(-time.Hour),
			Expires: now.Add(-2 * time.Minute),
		}), "expired"},
		{"foreign", "acme", mintToken(t, other, auth.Claims{Tenant: "acme"}, all...), "signature"},
		{
			"other_tid", "acme", mintToken(t, acme, auth.Claims{Tenant: "other"}, "ns.manage:namespace:other/default"),
			"tenant_mismatch",
		},
		{"no_token", "acme", "secret", "none"},
		{"wrong_static_password", "static", "secret2", "none"},
		{"token_for_a_static_user", "static", writer, "signature"},
	}
	v := n.auth.clients(&n.config.Kafka, n.controller.Image)
	for _, tt := range rejected {
		t.Run(tt.name, func(t *testing.T) {
			if err := connect(tt.tenant, tt.password).Ping(t.Context()); !errors.Is(err, kerr.SaslAuthenticationFailed) {
				t.Errorf("got %v, want %v", err, kerr.SaslAuthenticationFailed)
			}
			// Only the server can see the reason for the failure. The error must not contain the token.
			_, err := v.VerifyPlain(t.Context(), netip.Addr{}, tt.tenant, tt.password)
			if errcode.Of(err) != errcode.AuthenticationFailed || auth.ReasonOf(err).String() != tt.reason {
				t.Errorf("got %v because of %v, want %s", err, auth.ReasonOf(err), tt.reason)
			}
			if logged := fmt.Sprintf("%v %+v", err, err); strings.Contains(logged, tt.password) ||
				!strings.Contains(logged, "rejected") && tt.reason != "none" {
				t.Errorf("logged error = %q", logged)
			}
		})
	}
	produce(t, connect("static", "secret"), "orders", 1) // static users still work
}

// With subject binding, the client certificate must name the token's principal or actor.
func TestKafkaTokenWithCertificate(t *testing.T) {
	dir := t.TempDir()
	ca := testcert.NewCA()
	caFile, _ := writeCertificate(t, ca)
	certFile, keyFile := writeCertificate(t, ca.Server())
	n := startTestNode(t, filepath.Join(dir, "data"), "FELIX_TLS_CLIENT_CA="+caFile,
		"FELIX_TLS_CLIENT_CERT_BIND_SUBJECT=true",
		"FELIX_TLS_CERT="+certFile, "FELIX_TLS_KEY="+keyFile)
	acme := createTenant(t, n, "acme", 1)
	roots := ca.Pool()
	conf, err := n.certs.Clients(n.listeners.clientAddrs()...)
	if err != nil || conf.ClientAuth != tls.RequireAndVerifyClientCert {
		t.Fatal("client certificates are not required", err)
	}
	ping := func(principal, actor string) error {
		token := mintToken(t, acme, auth.Claims{Tenant: "acme", Principal: principal, Actor: actor})
		return newKafkaClient(t, n.Addrs().Kafka, kgo.RetryTimeout(testTimeout),
			kgo.SASL(plain.Auth{User: "acme", Pass: token}.AsMechanism()),
			kgo.DialTLSConfig(&tls.Config{
				RootCAs:      roots,
				Certificates: []tls.Certificate{clientCertificate(ca)},
			})).Ping(t.Context())
	}
	if err := ping("p:alice", ""); err != nil {
		t.Errorf("with the principal's certificate: %v", err)
	}
	if err := ping("p:bob", "p:alice"); err != nil {
		t.Errorf("with the actor's certificate: %v", err)
	}
	if err := ping("p:bob", ""); !errors.Is(err, kerr.SaslAuthenticationFailed) {
		t.Errorf("with another principal's certificate: got %v", err)
	}
}

// clientCertificate issues a client certificate whose URI names the principal p:alice.
func clientCertificate(ca *testcert.Cert) tls.Certificate {
	return ca.Issue(x509.Certificate{URIs: []*url.URL{{Scheme: "felix", Opaque: "principal:p:alice"}}}).TLS
}

func TestStaticUserMustMatchClientCertificate(t *testing.T) {
	ca := testcert.NewCA()
	caFile, _ := writeCertificate(t, ca)
	certFile, keyFile := writeCertificate(t, ca.Server())
	n := startTestNode(t, t.TempDir(), "FELIX_TLS_CLIENT_CA="+caFile, "FELIX_TLS_CLIENT_CERT_BIND_SUBJECT=true",
		"FELIX_TLS_CERT="+certFile, "FELIX_TLS_KEY="+keyFile, "FELIX_KAFKA_SASL_PLAIN_USERS=acme:secret")
	for name, want := range map[string]error{"acme": nil, "other": kerr.SaslAuthenticationFailed} {
		cert := ca.Issue(x509.Certificate{DNSNames: []string{name}}).TLS
		c := newKafkaClient(t, n.Addrs().Kafka, kgo.SASL(plain.Auth{User: "acme", Pass: "secret"}.AsMechanism()),
			kgo.DialTLSConfig(&tls.Config{RootCAs: ca.Pool(), Certificates: []tls.Certificate{cert}}))
		if err := c.Ping(t.Context()); !errors.Is(err, want) {
			t.Errorf("certificate of %s: got %v, want %v", name, err, want)
		}
	}
}

func TestReadAccessToOneTopicDoesNotAllowJoiningGroups(t *testing.T) {
	n := startTestNode(t, t.TempDir(), "FELIX_KAFKA_TLS=false", "FELIX_KAFKA_SASL_PLAIN_USERS=static:secret")
	token := mintToken(t, createTenant(t, n, "acme", 1), auth.Claims{Tenant: "acme"},
		"stream.subscribe:stream:acme/default/orders")
	c := newKafkaClient(t, n.Addrs().Kafka, kgo.SASL(plain.Auth{User: "acme", Pass: token}.AsMechanism()))
	req := kmsg.NewPtrJoinGroupRequest()
	req.Group, req.ProtocolType, req.SessionTimeoutMillis = "payroll", "consumer", 10_000
	req.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	resp, err := req.RequestWith(t.Context(), c.SeedBrokers()[0])
	if err != nil || resp.ErrorCode != kerr.GroupAuthorizationFailed.Code {
		t.Errorf("JoinGroup = %+v, %v, want GROUP_AUTHORIZATION_FAILED", resp, err)
	}
}

// setClusterTime makes two other nodes outvote the clock of n.
func setClusterTime(n *Node, now time.Time) {
	other := agreement.Reading{Wall: now, At: time.Now()}
	n.clock.Update([]agreement.Reading{other, other}, 3)
}

func TestTokensExpireByTheClustersTime(t *testing.T) {
	n := startTestNode(t, t.TempDir(), "FELIX_KAFKA_TLS=false", "FELIX_KAFKA_SASL_PLAIN_USERS=static:secret")
	acme := createTenant(t, n, "acme", 1)
	token := mintToken(t, acme, auth.Claims{Tenant: "acme"})
	// Without a majority, either clock may be right.
	n.clock.Update([]agreement.Reading{{Wall: time.Now().Add(2 * time.Hour), At: time.Now()}}, 2)
	if _, err := n.auth.broker.Verify(t.Context(), "acme", token); err != nil {
		t.Fatalf("another node's clock has ended a token: %v", err)
	}
	setClusterTime(n, time.Now().Add(2*time.Hour))
	if _, err := n.auth.broker.Verify(t.Context(), "acme", token); err == nil {
		t.Fatal("an expired token was accepted")
	}
	now := time.Now().Add(-2 * time.Hour)
	setClusterTime(n, now)
	token = mintToken(t, acme, auth.Claims{Tenant: "acme", Issued: now})
	login := kgo.SASL(plain.Auth{User: "acme", Pass: token}.AsMechanism())
	noError(t, newKafkaClient(t, n.Addrs().Kafka, login).Ping(t.Context()))
}
