package access

import (
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testcert"
	"github.com/felixlog/felix/metadata"
)

func TestStaticVerifier(t *testing.T) {
	v := StaticPasswords{"acme": sha256.Sum256([]byte("secret")), "other": sha256.Sum256([]byte("word"))}
	tests := []struct {
		name, user, password string
		want                 bool
	}{
		{"right", "acme", "secret", true},
		{"second", "other", "word", true},
		{"wrong", "acme", "word", false},
		{"empty", "acme", "", false},
		{"unknown", "nobody", "secret", false},
		{"unknown_empty", "", "", false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			id, err := v.verify(tt.user, tt.password)
			if (err == nil) != tt.want {
				t.Fatalf("got %v, want success %v", err, tt.want)
			}
			if !tt.want {
				if errcode.Of(err) != errcode.AuthenticationFailed {
					t.Errorf("got kind %v, want AuthenticationFailed", errcode.Of(err))
				}
				return
			}
			if id.Source.Tenant != tt.user || !id.Expires.IsZero() {
				t.Errorf("got %+v, want tenant %s and no expiry", id, tt.user)
			}
		})
	}
}

func TestPlainAcceptsASecretATokenOrAStaticPassword(t *testing.T) {
	f := newFixture(t)
	f.apply(metadata.CreateTenant{Name: "other"})
	f.setPassword("t", "own", clientFactors) // a user that is named like the tenant
	v, token := f.authenticator(), f.mint(auth.Claims{Principal: "app"})
	v.Static["deleted"] = v.Static["t"]
	for _, tt := range []struct {
		name, user, password, want string
		fullAccess                 bool
	}{
		{"secret", "admin", "secret", "t/user:admin", false},
		{"secret with the tenant", "t/admin", "secret", "t/user:admin", false},
		{"secret in another tenant", "other/admin", "secret", badCredentials, false},
		{"wrong secret", "admin", "static", badCredentials, false},
		{"token", "t", token, "t/app", false},
		{"token in another tenant", "other", token, rejected + "signature", false},
		{"static password", "t", "static", "t/t", true},
		{"wrong static password", "t", "secret", badCredentials, false},
		{"wrong static password that looks generated", "t", NewSecret(), badCredentials, false},
		{"static password of another tenant", "other", "static", badCredentials, false},
		{"static password of a deleted tenant", "deleted", "static", badCredentials, false},
		{"secret of a user named like the tenant", "t", "own", "t/user:t", false},
	} {
		c, err := v.VerifyPlain(t.Context(), office, tt.user, tt.password)
		expectOutcome(t, tt.name, c.Source, err, tt.want)
		if c.FullAccess != tt.fullAccess || c.Anonymous || !c.Expires.IsZero() {
			t.Errorf("%s: got %+v, want FullAccess %t and no expiry", tt.name, c, tt.fullAccess)
		}
	}
}

func TestOnlyARightGeneratedStaticPasswordBypassesTheLimit(t *testing.T) {
	generated := NewSecret()
	for _, tt := range []struct {
		configured, sent string
		want             error
	}{
		{generated, generated, nil},
		{generated, NewSecret(), ErrThrottled},
		{"chosen", "chosen", ErrThrottled},
		{"chosen", "wrong", ErrThrottled},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newEmptyFixture(t)
			v := f.authenticator()
			v.Static["t"] = sha256.Sum256([]byte(tt.configured))
			f.useUpAllowanceOf(Attempt{Tenant: "t", From: office})
			c, err := v.VerifyPlain(t.Context(), office, "t", tt.sent)
			if !errors.Is(err, tt.want) || c.FullAccess != (tt.want == nil) {
				t.Errorf("%+v: got %+v, %v", tt, c, err)
			}
		})
	}
}

func TestClientWithFullAccessBelongsToTheCurrentIncarnationOfItsTenant(t *testing.T) {
	f := newEmptyFixture(t)
	f.recreateTenant()
	forwarded := Forwarded{Authenticator: f.authenticator(), AnonymousTenant: "t"}
	for _, password := range []string{"static", ""} {
		c, err := forwarded.Authenticate(t.Context(), office, "t", &metadata.ClientCredential{StaticPassword: password})
		f.check(err)
		if !f.image.HasTenant("t", c.Source.Incarnation) || !c.FullAccess || c.Anonymous != (password == "") {
			t.Errorf("password %q: got %+v of incarnation %d", password, c, c.Source.Incarnation)
		}
	}
}

func TestBearerTokenIsValidOnlyInItsTenantAndUntilItExpires(t *testing.T) {
	f, issued := newEmptyFixture(t), time.Now().Truncate(time.Second)
	f.apply(metadata.CreateTenant{Name: "other", Key: NewSigningKey()})
	own := f.mint(auth.Claims{Principal: "app", Issued: issued})
	other := f.mint(auth.Claims{Tenant: "other", Principal: "app", Issued: issued})
	controlPlane := f.mint(auth.Claims{Principal: "app", Audience: auth.AudienceControlPlane})
	v := f.authenticator()
	for _, tt := range []struct{ name, tenant, token, want string }{
		{"named tenant", "t", own, "t/app"},
		{"the token's tenant", "", other, "other/app"},
		{"another tenant", "t", other, rejected + "signature"},
		{"unknown tenant", "missing", own, rejected + "unknown_tenant"},
		{"control plane", "t", controlPlane, rejected + "audience"},
		{"expired", "t", f.mint(auth.Claims{Principal: "app", Issued: issued.Add(-2 * time.Hour)}), rejected + "expired"},
		{"malformed", "t", "token", rejected + "malformed"},
	} {
		for range 2 { // a verified token is cached
			c, err := v.VerifyToken(t.Context(), tt.tenant, tt.token)
			expectOutcome(t, tt.name, c.Source, err, tt.want)
			if err == nil && (!c.Expires.Equal(issued.Add(time.Hour)) || c.FullAccess || c.Credential.Token != tt.token) {
				t.Errorf("%s: got %+v", tt.name, c)
			}
		}
	}
}

func TestCertificateNamesAUser(t *testing.T) {
	f, ca := newEmptyFixture(t), testcert.NewCA()
	f.apply(metadata.CreateTenant{Name: "acme"})
	const noUser = rejected + "names no user"
	for _, tt := range []struct {
		subject               pkix.Name
		byCommonName, byWhole string
	}{
		{pkix.Name{CommonName: "shop", Organization: []string{"Acme"}}, "t/user:shop", "t/user:CN=shop,O=Acme"},
		{pkix.Name{CommonName: "acme/shop"}, "acme/user:shop", "t/user:CN=acme/shop"},
		{pkix.Name{CommonName: "missing/shop"}, badCredentials, "t/user:CN=missing/shop"},
		{pkix.Name{CommonName: "acme/"}, noUser, "t/user:CN=acme/"},
		{pkix.Name{Organization: []string{"Acme"}}, noUser, "t/user:O=Acme"},
		{pkix.Name{}, noUser, noUser},
	} {
		cert, v := ca.Issue(x509.Certificate{Subject: tt.subject}).TLS.Leaf, f.authenticator()
		c, err := v.VerifyCertificate(cert)
		expectOutcome(t, "common name of "+tt.subject.String(), c.Source, err, tt.byCommonName)
		v.DistinguishedName = true
		c, err = v.VerifyCertificate(cert)
		expectOutcome(t, "whole subject "+tt.subject.String(), c.Source, err, tt.byWhole)
	}
}

func TestRevocationRejectsCertificatesWhoseValidityBeganBeforeIt(t *testing.T) {
	f, revoked := newEmptyFixture(t), time.Now()
	f.revoke("user:shop", revoked)
	for _, tt := range []struct {
		user      string
		notBefore time.Time
		want      string
	}{
		{"shop", revoked.Add(time.Second), "t/user:shop"},
		{"shop", revoked, rejected + "revoked"}, // the order within one second is unknown
		{"shop", revoked.Add(-time.Second), rejected + "revoked"},
		{"other", time.Unix(0, 0), "t/user:other"},
	} {
		cert := &x509.Certificate{Subject: pkix.Name{CommonName: tt.user}, NotBefore: tt.notBefore}
		c, err := f.authenticator().VerifyCertificate(cert)
		expectOutcome(t, fmt.Sprint(tt.user, " since ", tt.notBefore), c.Source, err, tt.want)
	}
}
