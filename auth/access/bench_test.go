package access

import (
	"fmt"
	"net/http"
	"net/netip"
	"testing"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
)

// BenchmarkAuthorize measures a request on an open connection, and an HTTP request, which presents its token again.
func BenchmarkAuthorize(b *testing.B) {
	for _, groups := range []int{0, 2, 200} { // without groups, the token is not from a login
		f, token := newLoginFixture(b, groups)
		verifier, err := f.NewVerifier(auth.AudienceBroker)
		if err != nil {
			b.Fatal(err)
		}
		verify := func() (*auth.Identity, error) { return verifier.Verify(b.Context(), "t", token) }
		connection, err := verify()
		if err != nil {
			b.Fatal(err)
		}
		run := func(name string, identify func() (*auth.Identity, error)) {
			b.Run(fmt.Sprintf("%s/groups=%d", name, groups), func(b *testing.B) {
				for b.Loop() {
					if id, err := identify(); err != nil || !id.Grants.AllowedTopic(auth.KafkaRead, "default", "a") {
						b.Fatal("denied: ", err)
					}
				}
			})
		}
		run("connection", connection.Current)
		run("token", verify)
	}
}

// newLoginFixture returns the token of a principal that may read the topic "a".
func newLoginFixture(b testing.TB, groups int) (*fixture, string) {
	key, now := NewSigningKey(), time.Now()
	signer, err := auth.NewSigner(key.ID, key.Seed)
	if err != nil {
		b.Fatal(err)
	}
	l := &metadata.Login{Tenant: "t", Principal: "p", ID: "1", Issuer: issuerURL, HasPublicID: true}
	for i := range groups {
		l.Groups = append(l.Groups, fmt.Sprintf("%036d", i))
	}
	m := metadata.NewBuilder(metadata.NewImage(nil))
	m.SetMetadataVersion(metadata.MetadataLatest)
	m.PutTenant(metadata.Tenant{
		Name: "t", Keys: []metadata.SigningKey{{ID: key.ID, Public: signer.Key().Public}},
		Issuers: []metadata.Issuer{{URL: issuerURL, GroupsClaim: "groups"}},
	})
	m.PutPolicy(policy("p", readA))
	origin := &auth.Origin{Unrestricted: true}
	if groups > 0 {
		m.PutLogin(l)
		m.PutPolicy(policy(auth.GroupSubject(issuerURL, l.Groups[0]), readB))
		origin.Issuer, origin.LoginID, origin.LoginExpires = issuerURL, l.ID, now.Add(time.Hour).Unix()
	}
	f := &fixture{image: m.Build(1)}
	f.Authority = New(f, time.Now)
	token, err := auth.Mint(auth.Claims{
		Tenant: "t", Principal: "p", Audience: auth.AudienceBroker, Issued: now, Expires: now.Add(time.Hour), Origin: origin,
	}, signer)
	if err != nil {
		b.Fatal(err)
	}
	return f, token
}

// BenchmarkHTTPAuthenticate compares an anonymous request with one that has a token.
func BenchmarkHTTPAuthenticate(b *testing.B) {
	f, token := newLoginFixture(b, 0)
	verifier, err := f.NewVerifier(auth.AudienceBroker)
	if err != nil {
		b.Fatal(err)
	}
	users := &Authenticator{Image: f.Image, Users: f.Authority, Tokens: verifier}
	a := NewHTTPAuthenticator(users, HTTPListener{AnonymousTenant: "t"})
	for name, header := range map[string]http.Header{"anonymous": {}, "token": {"Authorization": {"Bearer " + token}}} {
		b.Run(name, func(b *testing.B) {
			r := &http.Request{Header: header}
			b.ReportAllocs()
			for b.Loop() {
				if _, _, err := a.Authenticate(r, netip.IPv6Loopback()); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
