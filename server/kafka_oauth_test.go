package server

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/golang-jwt/jwt/v5"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
)

const testIssuer = "https://idp.example"

// testProvider is an identity provider that one tenant trusts as testIssuer.
type testProvider struct {
	t   testing.TB
	key *ecdsa.PrivateKey
	*httptest.Server
}

func startProvider(t testing.TB) *testProvider {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	p := &testProvider{t, key, httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public()}}})
	}))}
	t.Cleanup(p.Close)
	return p
}

func (p *testProvider) putIssuer(tenant, userClaim string) metadata.PutIssuer {
	return metadata.PutIssuer{Tenant: tenant, Issuer: metadata.Issuer{
		URL: testIssuer, KeysURL: p.URL, Audiences: []string{"kafka"}, SubjectClaim: "sub", GroupsClaim: "groups",
		UserClaim: userClaim,
	}}
}

func (s *securedNode) trustProvider(tenant, userClaim string) *testProvider {
	p := startProvider(s.t)
	s.apply(p.putIssuer(tenant, userClaim))
	return p
}

// token returns a token for the subject "app".
func (p *testProvider) token(changes jwt.MapClaims) string {
	now := time.Now().Unix()
	claims := jwt.MapClaims{"iss": testIssuer, "aud": "kafka", "sub": "app", "iat": now - 10, "exp": now + 3600}
	maps.Copy(claims, changes)
	token, err := jwt.NewWithClaims(jwt.SigningMethodES256, claims).SignedString(p.key)
	if err != nil {
		p.t.Fatal(err)
	}
	return token
}

// bearer returns an OAUTHBEARER message with such a token.
func (p *testProvider) bearer(changes jwt.MapClaims, extensions ...string) string {
	fields := append([]string{"auth=Bearer " + p.token(changes)}, extensions...)
	return "n,,\x01" + strings.Join(fields, "\x01") + "\x01\x01"
}

func (s *securedNode) allowWrite(tenant, subject string) {
	s.apply(metadata.PutPolicy{Policy: metadata.Policy{
		Tenant: tenant, Subject: subject, Action: "kafka.write", Object: "kafka-topic:" + tenant + "/orders",
	}})
}

func (s *securedNode) wantBearerAccepted(message string) *kafkaConn {
	s.t.Helper()
	c := s.dial()
	if r := c.authenticate("OAUTHBEARER", message, 0); r.SessionLifetimeMillis < 3e6 || r.SessionLifetimeMillis > 3.6e6 {
		s.t.Fatalf("got %+v, want a session of about an hour; log: %v", r, s.logs.All())
	}
	return c
}

// wantBearerRejected returns the error message.
func (s *securedNode) wantBearerRejected(message string) string {
	s.t.Helper()
	c := s.dial()
	c.authenticate("OAUTHBEARER", message, 0)
	return *c.want(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte{1}}, 58).(*kmsg.SASLAuthenticateResponse).ErrorMessage
}

func TestProviderTokenAuthenticatesItsSubjectAndGroups(t *testing.T) {
	t.Parallel()
	s := startSecuredNode(t)
	p, principal := s.trustProvider("default", ""), auth.ExternalPrincipal(testIssuer, "app")
	s.allowWrite("default", "user:app")
	if text := s.wantBearerRejected(p.bearer(nil)); !strings.Contains(text, principal+" has no permissions") {
		t.Errorf("got %q", text)
	}
	if text := s.wantBearerRejected(p.bearer(jwt.MapClaims{"groups": "devs"})); !strings.Contains(text, `["devs"]`) {
		t.Errorf("got %q, want the token's groups", text)
	}
	s.allowWrite("default", auth.GroupSubject(testIssuer, "devs"))
	s.wantBearerAccepted(p.bearer(jwt.MapClaims{"groups": []string{"x", "devs"}})).want(s.request(kmsg.Produce, 9), 0)

	s.allowWrite("default", principal)
	c := s.wantBearerAccepted(p.bearer(nil))
	c.want(s.request(kmsg.Fetch, 12), 29)
	c.authenticate("OAUTHBEARER", p.bearer(nil), 0)
	c.want(s.request(kmsg.Produce, 9), 0)
	c.authenticate("OAUTHBEARER", p.bearer(jwt.MapClaims{"sub": "another", "groups": "devs"}), 58)
	s.dial().authenticate("OAUTHBEARER", p.bearer(jwt.MapClaims{"exp": time.Now().Unix() - 1}), 58)
	s.dial().authenticate("OAUTHBEARER", strings.Replace(p.bearer(nil), "n,,", "n,a=admin,", 1), 58)

	want := s.wantBearerRejected(p.bearer(jwt.MapClaims{"aud": "another"}))
	for _, message := range []string{
		p.bearer(jwt.MapClaims{"iss": "https://another.example"}), p.bearer(nil, "tenant=missing"),
		p.bearer(jwt.MapClaims{"padding": strings.Repeat("x", auth.MaxTokenBytes)}),
	} {
		if got := s.wantBearerRejected(message); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	c = s.wantBearerAccepted(p.bearer(nil))
	s.apply(metadata.DeleteIssuer{Tenant: "default", URL: testIssuer})
	c.wantClosed()
}

func TestFirstRuleOfAProviderGroupAppliesToOpenConnections(t *testing.T) {
	t.Parallel()
	s := startSecuredNode(t)
	p := s.trustProvider("default", "sub")
	s.allowWrite("default", "user:app")
	c := s.wantBearerAccepted(p.bearer(jwt.MapClaims{"groups": "guests"}))
	c.want(s.request(kmsg.Produce, 9), 0)
	s.apply(metadata.PutPolicy{Policy: metadata.Policy{
		Tenant: "default", Subject: auth.GroupSubject(testIssuer, "guests"), Action: "deny kafka.write",
		Object: "kafka-topic:default/orders",
	}})
	c.want(s.request(kmsg.Produce, 9), 29)
}

func TestTenantCannotCaptureOrBreakTheIssuerOfAnother(t *testing.T) {
	t.Parallel()
	s := startSecuredNode(t)
	forged, genuine := s.trustProvider("other", "sub"), s.trustProvider("default", "sub")
	s.allowWrite("other", "user:app")
	s.allowWrite("default", "user:app")
	s.wantBearerAccepted(forged.bearer(nil, "tenant=other")).want(s.request(kmsg.Produce, 9), 3)
	s.wantBearerRejected(forged.bearer(nil))
	s.wantBearerRejected(genuine.bearer(nil, "tenant=other"))
	s.wantBearerAccepted(genuine.bearer(nil, "unknown=x")).want(s.request(kmsg.Produce, 9), 0)
}

func TestProviderTokenNamesAUserWithoutASecret(t *testing.T) {
	t.Parallel()
	s := startSecuredNode(t)
	p := s.trustProvider("default", "client_id")
	s.addAdmin("default")
	s.allowWrite("default", "user:billing")
	s.wantBearerRejected(p.bearer(jwt.MapClaims{"client_id": "admin"}))
	s.wantBearerRejected(p.bearer(nil))

	for i, principal := range []string{auth.ExternalPrincipal(testIssuer, "app"), "user:billing"} {
		issued := time.Now().Unix() - 10 + int64(2*i)
		message := p.bearer(jwt.MapClaims{"client_id": "billing", "iat": issued})
		c := s.wantBearerAccepted(message)
		c.want(s.request(kmsg.Produce, 9), 0)
		s.apply(metadata.RevokePrincipal{
			Revocation: metadata.Revocation{Tenant: "default", Principal: principal, At: issued + 1},
		})
		c.wantClosed()
		s.wantBearerRejected(message)
	}
	c := s.wantBearerAccepted(p.bearer(jwt.MapClaims{"client_id": "billing", "iat": time.Now().Unix()}))
	s.addUser("default", "billing")
	c.wantClosed()
}

// Clients treat an error code as fatal, and reconnect after a disconnection.
func TestUnreachableProviderClosesTheConnectionWithoutAnError(t *testing.T) {
	t.Parallel()
	s := startSecuredNode(t)
	p, c := s.trustProvider("default", ""), s.dial()
	p.Close()
	c.want(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "OAUTHBEARER"}, 0)
	c.send(&kmsg.SASLAuthenticateRequest{Version: 1, SASLAuthBytes: []byte(p.bearer(nil))})
	if response, err := io.ReadAll(c); len(response) > 0 || err != nil {
		t.Errorf("got %q, %v", response, err)
	}
}

func TestProviderTokenNeedsTheIssuersAudienceClaim(t *testing.T) {
	t.Parallel()
	s, p := startSecuredNode(t), startProvider(t)
	cmd := p.putIssuer("default", "sub")
	cmd.Issuer.AudienceClaim = "client_id"
	s.apply(cmd)
	s.allowWrite("default", "user:app")
	s.wantBearerAccepted(p.bearer(jwt.MapClaims{"aud": nil, "client_id": "kafka"}))
	if text := s.wantBearerRejected(p.bearer(nil)); !strings.Contains(text, `"client_id"`) {
		t.Errorf("%q does not name the missing claim", text)
	}
}
