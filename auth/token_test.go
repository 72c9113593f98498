package auth

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/errcode"
)

func TestMintAndVerify(t *testing.T) {
	signer, now := newSigner(t, "k1", 1), start
	v := newVerifier(t, AudienceBroker, &fixedKeys{keys: map[string][]Key{"t1": {signer.Key()}}}, &now)
	c := validClaims(t)
	c.Actor = "p:gateway"
	c.Origin = &Origin{Credential: "c", Issuer: "i", Groups: []string{"g"}, Login: "l", Unrestricted: true, RevokedAt: 7}
	token := mint(t, c, signer)
	id, err := v.Verify(t.Context(), "t1", token)
	if err != nil {
		t.Fatal(err)
	}
	got := []any{id.Tenant, id.Principal, id.Actor, id.Audience, id.Issued.Unix(), id.Expires.Unix(), id.Token == token}
	want := []any{"t1", "p:alice", "p:gateway", AudienceBroker, start.Unix(), start.Add(15 * time.Minute).Unix(), true}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	// Revocation depends on these.
	if !cmp.Equal(id.Origin, c.Origin) || !id.Key.Equal(signer.Key().Public) {
		t.Errorf("got the origin %+v and the key %x", id.Origin, id.Key)
	}
	if !id.Grants.Allowed(StreamPublish, "t1", "payments", "orders") ||
		id.Grants.Allowed(StreamSubscribe, "t1", "payments", "orders") {
		t.Error("grants do not match the token's permissions")
	}
	u, err := ParseUnverified(token)
	if err != nil {
		t.Fatal(err)
	}
	if u.Tenant != "t1" || u.KeyID != "k1" || u.Actor != "p:gateway" || !u.NotBefore.IsZero() || len(u.Permissions) != 1 {
		t.Errorf("got %+v", u)
	}
	again, err := v.Verify(t.Context(), "t1", token)
	if err != nil || again != id {
		t.Errorf("got %p, %v, want the cached identity", again, err)
	}
}

func TestMintedTokenCarriesItsClaims(t *testing.T) {
	c := validClaims(t)
	c.Audience, c.Actor, c.NotBefore = AudienceControlPlane, "p:gateway", start.Add(time.Minute)
	got, err := ParseUnverified(mint(t, c, newSigner(t, "k1", 1)))
	want := Unverified{
		Tenant: "t1", Principal: "p:alice", Actor: "p:gateway", Audience: AudienceControlPlane, KeyID: "k1",
		Permissions: []string{"stream.publish:stream:t1/payments/orders"},
		Issued:      c.Issued, NotBefore: c.NotBefore, Expires: c.Expires,
	}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Error(err, diff)
	}
}

func TestMintAddsImpliedPermissionsUnlessTheListIsExact(t *testing.T) {
	c := validClaims(t)
	c.Permissions = permissions(t, "ns.manage:namespace:t1/ns")
	for exact, want := range map[bool][]Permission{false: Expand(c.Permissions), true: c.Permissions} {
		c.Exact = exact
		u, err := ParseUnverified(mint(t, c, newSigner(t, "k1", 1)))
		if diff := cmp.Diff(want, permissions(t, u.Permissions...)); err != nil || diff != "" {
			t.Errorf("exact = %t: %v %s", exact, err, diff)
		}
	}
}

func TestMintRejectsInvalidClaims(t *testing.T) {
	signer := newSigner(t, "", 1)
	if want := KeyID(signer.Key().Public); signer.Key().ID != want {
		t.Errorf("got key id %q, want %q", signer.Key().ID, want)
	}
	var large []string
	for i := range 600 {
		large = append(large, fmt.Sprintf("cache.read:cache:t1/namespace/cache-%d", i))
	}
	tests := []struct {
		name   string
		modify func(*Claims)
	}{
		{"no_tenant", func(c *Claims) { c.Tenant = "" }},
		{"no_principal", func(c *Claims) { c.Principal = "" }},
		{"principal_not_utf8", func(c *Claims) { c.Principal = "p:\xff" }},
		{"no_audience", func(c *Claims) { c.Audience = "" }},
		{"expires_when_issued", func(c *Claims) { c.Expires = c.Issued }},
		{"zero_issue_time", func(c *Claims) { c.Issued = time.Time{} }},
		{"bad_permission", func(c *Claims) {
			c.Permissions = []Permission{{StreamPublish, Object{Kind: TenantObject, Tenant: "t1"}}}
		}},
		{"too_large", func(c *Claims) { c.Permissions = permissions(t, large...) }},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			c := validClaims(t)
			tt.modify(&c)
			if _, err := Mint(c, signer); errcode.Of(err) != errcode.InvalidRequest {
				t.Errorf("got %v, want InvalidRequest", err)
			}
		})
	}
	if _, err := NewSigner("k", make([]byte, 31)); err == nil {
		t.Error("NewSigner accepted a short seed")
	}
}

func TestFormattingDoesNotLeakSecrets(t *testing.T) {
	signer, now := newSigner(t, "k1", 1), start
	v := newVerifier(t, AudienceBroker, &fixedKeys{keys: map[string][]Key{"t1": {signer.Key()}}}, &now)
	token := mint(t, validClaims(t), signer)
	id, err := v.Verify(t.Context(), "t1", token)
	if err != nil {
		t.Fatal(err)
	}
	asJSON, err := json.Marshal(id)
	if err != nil {
		t.Fatal(err)
	}
	_, bad := v.Verify(t.Context(), "t2", token)
	_, flipped := v.Verify(t.Context(), "t1", token[:len(token)-4]+"AAAA")
	out := fmt.Sprintf("%v %+v %#v %s %v %+v %#v %s", id, id, id, *id, signer, *signer, signer, asJSON)
	out += DetailOf(bad) + bad.Error() + DetailOf(flipped) + fmt.Sprintf("%+v %#v", bad, flipped)
	seed := bytes.Repeat([]byte{1}, 32)
	for _, secret := range []string{
		token, token[strings.LastIndexByte(token, '.')+1:], string(seed), base64.StdEncoding.EncodeToString(seed),
	} {
		if strings.Contains(out, secret) {
			t.Errorf("%q contains a secret", out)
		}
	}
}
