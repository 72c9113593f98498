package access

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/testcert"
	"github.com/felixlog/felix/metadata"
)

func TestForwardedAnonymousClientStaysInItsTenant(t *testing.T) {
	const notAllowed = rejected + "does not allow anonymous clients"
	f := newEmptyFixture(t)
	f.apply(metadata.CreateTenant{Name: "open"})
	for _, tt := range []struct{ allowed, tenant, want string }{
		{"t", "t", "t/anonymous"},
		{"open", "t", notAllowed},
		{"", "t", notAllowed},
		{"", "", notAllowed},
		{"deleted", "deleted", notAllowed},
	} {
		forwarded := Forwarded{Authenticator: f.authenticator(), AnonymousTenant: tt.allowed}
		id, err := forwarded.Identify(t.Context(), tt.tenant, metadata.ClientCredential{})
		expectOutcome(t, fmt.Sprintf("%q where %q is open", tt.tenant, tt.allowed), id, err, tt.want)
	}
}

func TestForwardedClientKeepsItsIdentityAndAddress(t *testing.T) {
	f, ca := newEmptyFixture(t), testcert.NewCA()
	f.setPassword("shop", "own", clientFactors)
	f.addRules("user:shop", "kafka.read from 192.0.2.1 kafka-topic:t/a")
	token := f.mint(auth.Claims{Principal: "user:shop", Origin: &auth.Origin{Unrestricted: true}})
	intermediate := ca.Issue(x509.Certificate{
		Subject: pkix.Name{CommonName: "CA"}, IsCA: true, KeyUsage: x509.KeyUsageCertSign,
	})
	leaf := intermediate.Issue(x509.Certificate{Subject: pkix.Name{CommonName: "shop"}})
	sender := NewHTTPAuthenticator(f.authenticator(), HTTPListener{Certificates: true})
	receiver := Forwarded{Authenticator: f.authenticator(), ClientCAs: ca.Pool, Now: time.Now}
	for _, tt := range []struct {
		name    string
		request *http.Request
		want    string
	}{
		{"password", newRequest(t, basic("t/shop", "own")), "t/user:shop"},
		{"token", newRequest(t, "Bearer "+token), "t/user:shop"},
		{"token as a password", newRequest(t, basic("t", token)), "t/user:shop"},
		{"certificate", newRequest(t, "", leaf.TLS.Leaf, intermediate.TLS.Leaf), "t/user:shop"},
		{"static password", newRequest(t, basic("t", "static")), "t/t"},
	} {
		for _, from := range []netip.Addr{office, home} {
			local, credential, err := sender.Authenticate(tt.request, from)
			f.check(err)
			remote, err := receiver.Identify(t.Context(), "t", credential)
			f.check(err)
			for _, id := range []*auth.Identity{local, remote} {
				expectOutcome(t, tt.name, id, nil, tt.want)
				f.expectAllowed(id, "kafka.read:kafka-topic:t/a", from == office || tt.want == "t/t")
			}
		}
	}
}

// A compromised broker knows the metadata, and must not become anonymous by sending a wrong credential.
func TestForwardedCredentialIsVerifiedAgain(t *testing.T) {
	f := newFixture(t)
	f.apply(metadata.CreateTenant{Name: "other"})
	_, key, err := f.VerifyPasswordKey(t.Context(), adminAttempt, "secret")
	f.check(err)
	stored, token := f.image.User("t", "admin").Credentials[0], f.mint(auth.Claims{Principal: "app"})
	type credential = metadata.ClientCredential
	for _, tt := range []struct {
		name, tenant string
		credential   credential
		want         string
	}{
		{"client key", "t", credential{User: "admin", ClientKey: key}, "t/user:admin"},
		{"client key of another user", "t", credential{User: "shop", ClientKey: key}, badCredentials},
		{"client key of another tenant", "other", credential{User: "admin", ClientKey: key}, badCredentials},
		{"stored key", "t", credential{User: "admin", ClientKey: string(stored.StoredKey)}, badCredentials},
		{"server key", "t", credential{User: "admin", ClientKey: string(stored.ServerKey)}, badCredentials},
		{"only a name", "t", credential{User: "admin"}, "t/anonymous"},
		{"token", "t", credential{Token: token}, "t/app"},
		{"token of another tenant", "other", credential{Token: token}, rejected + "signature"},
		{"static password", "t", credential{StaticPassword: "static"}, "t/t"},
		{"wrong static password", "t", credential{StaticPassword: "wrong"}, badCredentials},
		{"static password of another tenant", "other", credential{StaticPassword: "static"}, badCredentials},
	} {
		forwarded := Forwarded{Authenticator: f.authenticator(), AnonymousTenant: tt.tenant}
		id, err := forwarded.Identify(t.Context(), tt.tenant, tt.credential)
		expectOutcome(t, tt.name, id, err, tt.want)
	}
}

func TestForwardedCertificateMustPassTheChecksOfAHandshake(t *testing.T) {
	f, ca, rogue := newEmptyFixture(t), testcert.NewCA(), testcert.NewCA()
	issue := func(by *testcert.Cert, usage x509.ExtKeyUsage) string {
		template := x509.Certificate{Subject: pkix.Name{CommonName: "shop"}, ExtKeyUsage: []x509.ExtKeyUsage{usage}}
		return string(by.Issue(template).TLS.Leaf.Raw)
	}
	valid := issue(ca, x509.ExtKeyUsageClientAuth)
	forged := issue(rogue, x509.ExtKeyUsageClientAuth) + string(rogue.TLS.Leaf.Raw)
	for _, tt := range []struct {
		name, chain string
		cas         func() *x509.CertPool
		after       time.Duration
		wantErr     string
	}{
		{"valid", valid, ca.Pool, 0, ""},
		{"no client CA", valid, nil, 0, "no kafka.client_ca"},
		{"expired", valid, ca.Pool, 72 * time.Hour, "expired"},
		{"malformed", valid[1:], ca.Pool, 0, "malformed"},
		{"for a server", issue(ca, x509.ExtKeyUsageServerAuth), ca.Pool, 0, "incompatible key usage"},
		{"with its own CA", forged, ca.Pool, 0, "unknown authority"},
	} {
		forwarded := Forwarded{
			Authenticator: f.authenticator(), AnonymousTenant: "t", ClientCAs: tt.cas,
			Now: func() time.Time { return time.Now().Add(tt.after) },
		}
		id, err := forwarded.Identify(t.Context(), "t", metadata.ClientCredential{Certificates: tt.chain})
		if tt.wantErr == "" {
			expectOutcome(t, tt.name, id, err, "t/user:shop")
		} else if err == nil || !strings.Contains(err.Error(), tt.wantErr) {
			t.Errorf("%s: got %v, %v, want an error with %q", tt.name, id, err, tt.wantErr)
		}
	}
}
