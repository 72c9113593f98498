package auth

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

func TestVerifyRejectionReasons(t *testing.T) {
	ours, theirs := newSigner(t, "k1", 1), newSigner(t, "k1", 2)
	second := newSigner(t, "k2", 3)
	good := mint(t, validClaims(t), ours)
	signature := good[strings.LastIndexByte(good, '.')+1:]
	modified := func(modify func(map[string]any)) string { return signRaw(t, validHeader, rawClaims(modify), ours) }
	with := func(name string, value any) string { return modified(func(c map[string]any) { c[name] = value }) }
	without := func(name string) string { return modified(func(c map[string]any) { delete(c, name) }) }
	header := func(name string, value any) string {
		h := map[string]any{"alg": "EdDSA", "typ": "JWT", "kid": "k1"}
		h[name] = value
		return signRaw(t, h, rawClaims(nil), ours)
	}
	at := func(d time.Duration) int64 { return start.Add(d).Unix() }
	longestTenant := strings.Repeat("t", ids.MaxNameLength)
	many := make([]string, MaxPermissions+1)
	for i := range many {
		many[i] = "a"
	}

	tests := []struct {
		name, tenant, token string
		want                Reason
	}{
		{"good", "t1", good, ReasonNone},
		{"tenant_slash", "t1/..", good, ReasonUnknownTenant},
		{"tenant_encoded_dots", "%2e%2e", good, ReasonUnknownTenant},
		{"tenant_long", strings.Repeat("t", 10<<10), good, ReasonUnknownTenant},
		{"tenant_longest", longestTenant, with("tid", longestTenant), ReasonNone},
		{"tenant_nul", "t1\x00", good, ReasonUnknownTenant},
		{"tenant_empty", "", good, ReasonUnknownTenant},
		{"unknown_tenant", "t9", good, ReasonUnknownTenant},
		{"alg_none", "t1", header("alg", "none"), ReasonAlgorithm},
		{
			"alg_none_unsigned", "t1", encodeSegment(t, map[string]any{"alg": "none"}) + "." +
				encodeSegment(t, rawClaims(nil)) + ".", ReasonAlgorithm,
		},
		{"alg_other_case", "t1", header("alg", "eddsa"), ReasonAlgorithm},
		{"hmac_with_the_public_key", "t1", hs256(t, ours), ReasonAlgorithm},
		{"rs256", "t1", header("alg", "RS256"), ReasonAlgorithm},
		{"es256", "t1", header("alg", "ES256"), ReasonAlgorithm},
		{"61_seconds_late", "t1", with("exp", at(-61*time.Second)), ReasonExpired},
		{"60_seconds_late", "t1", with("exp", at(-time.Minute)), ReasonExpired},
		{"59_seconds_late", "t1", with("exp", at(-59*time.Second)), ReasonNone},
		{"nbf", "t1", with("nbf", at(2*time.Minute)), ReasonNotYetValid},
		{"nbf_in_leeway", "t1", with("nbf", at(time.Minute)), ReasonNone},
		{"iat", "t1", with("iat", at(2*time.Minute)), ReasonNotYetValid},
		{"iat_in_leeway", "t1", with("iat", at(time.Minute)), ReasonNone},
		{"other_audience", "t1", with("aud", AudienceControlPlane), ReasonAudience},
		{"two_audiences", "t1", with("aud", []string{AudienceBroker, AudienceControlPlane}), ReasonMalformed},
		{"other_tenants_token", "t2", good, ReasonSignature},
		{"other_tenant_same_key", "t3", good, ReasonTenant},
		{
			"unknown_action", "t1", with("perms", []string{"stream.publish:stream:t1/a/b", "stream.fly:stream:t1/a/b"}),
			ReasonPermissions,
		},
		{"perms_no_array", "t1", with("perms", "stream.publish:stream:t1/a/b"), ReasonMalformed},
		{"perms_null", "t1", with("perms", nil), ReasonMalformed},
		{"perms_missing", "t1", without("perms"), ReasonMalformed},
		{"perms_of_numbers", "t1", with("perms", []int{1}), ReasonMalformed},
		{"perms_of_null", "t1", with("perms", []any{nil}), ReasonPermissions},
		{"malformed_object", "t1", with("perms", []string{"stream.publish:stream:t1/*/orders"}), ReasonPermissions},
		{"action_on_another_object", "t1", with("perms", []string{"stream.publish:cache:t1/a/b"}), ReasonPermissions},
		{"perms_empty", "t1", with("perms", []string{}), ReasonNone},
		{
			"perms_too_long", "t1", with("perms", []string{
				"cache.read:cache:t1/a/b/" + strings.Repeat("k", MaxPermissionLength),
			}), ReasonPermissions,
		},
		{"unknown_kid", "t1", header("kid", "k77"), ReasonNone},
		{"kid_not_a_string", "t1", header("kid", 7), ReasonNone},
		{"verify_only_key", "t1", mint(t, validClaims(t), second), ReasonNone},
		{"identity_provider_token", "t1", signRaw(t, map[string]any{"alg": "RS256", "kid": "x"},
			map[string]any{
				"iss": "https://idp.example", "sub": "u", "aud": "felix", "exp": at(time.Hour),
			}, ours), ReasonAlgorithm},
		{"wrong_key", "t1", mint(t, validClaims(t), theirs), ReasonSignature},
		{"tenant_without_keys", "t4", good, ReasonSignature},

		{"other_issuer", "t1", with("iss", "felix"), ReasonIssuer},
		{"issuer_first", "t1", modified(func(c map[string]any) {
			c["iss"], c["aud"], c["exp"] = "x", "y", at(-time.Hour)
		}), ReasonIssuer},
		{"audience_before_time", "t1", modified(func(c map[string]any) {
			c["aud"], c["exp"] = "y", at(-time.Hour)
		}), ReasonAudience},
		{"time_before_tenant", "t1", modified(func(c map[string]any) {
			c["tid"], c["exp"] = "y", at(-time.Hour)
		}), ReasonExpired},
		{"tenant_before_permissions", "t1", modified(func(c map[string]any) {
			c["tid"], c["perms"] = "y", []string{"x"}
		}), ReasonTenant},
		{"exp_missing", "t1", without("exp"), ReasonMalformed},
		{"iat_missing", "t1", without("iat"), ReasonMalformed},
		{"exp_with_a_fraction", "t1", with("exp", 1.5e9+0.5), ReasonMalformed},
		{"exp_as_text", "t1", with("exp", "1700000000"), ReasonMalformed},
		{"exp_negative", "t1", with("exp", -1), ReasonMalformed},
		{"nbf_out_of_range", "t1", with("nbf", json.Number("9223372036854775807")), ReasonMalformed},
		{"exp_out_of_range", "t1", with("exp", json.Number("9223372036854775807")), ReasonMalformed},
		{"exp_overflow", "t1", with("exp", json.Number("9223372036854775808")), ReasonMalformed},
		{"sub_empty", "t1", with("sub", ""), ReasonMalformed},
		{"sub_with_a_line_break", "t1", with("sub", "a\nb"), ReasonMalformed},
		{"sub_too_long", "t1", with("sub", strings.Repeat("s", maxPrincipalBytes+1)), ReasonMalformed},
		{"act_no_object", "t1", with("act", "p:x"), ReasonMalformed},
		{"act_without_sub", "t1", with("act", map[string]any{}), ReasonMalformed},
		{"unknown_claim", "t1", with("may_act", map[string]any{"sub": "x"}), ReasonNone},
		{"claim_in_another_case", "t1", modified(func(c map[string]any) {
			delete(c, "perms")
			c["Perms"] = []string{}
		}), ReasonMalformed},
		{"claim_twice", "t1", signRaw(t, validHeader, `{"iss":"felix-auth","iss":"felix-auth"}`, ours), ReasonMalformed},
		{"nbf_null", "t1", with("nbf", nil), ReasonMalformed},
		{"act_null", "t1", with("act", nil), ReasonMalformed},
		{"act_duplicate_sub", "t1", with("act", json.RawMessage(`{"sub":"a","sub":"b"}`)), ReasonMalformed},
		{"exp_with_an_exponent", "t1", with("exp", json.Number("2e9")), ReasonMalformed},
		{"claims_not_utf8", "t1", signRaw(t, validHeader, "{\"sub\":\"\xff\"}", ours), ReasonMalformed},
		{"claims_no_object", "t1", signRaw(t, validHeader, `[]`, ours), ReasonMalformed},
		{"claims_null", "t1", signRaw(t, validHeader, `null`, ours), ReasonIssuer},
		{"critical_extension", "t1", header("crit", []string{"b64"}), ReasonMalformed},
		{"other_type", "t1", header("typ", "at+jwt"), ReasonMalformed},
		{"type_in_another_case", "t1", header("typ", "jwt"), ReasonNone},
		{"alg_not_a_string", "t1", header("alg", 1), ReasonMalformed},
		{"empty", "t1", "", ReasonMalformed},
		{"dots", "t1", "..", ReasonMalformed},
		{"four_parts", "t1", good + ".", ReasonMalformed},
		{"padded", "t1", good + "=", ReasonMalformed},
		{"line_break", "t1", good[:10] + "\n" + good[10:], ReasonMalformed},
		{"encoding_before_algorithm", "t1", hs256(t, ours) + "~", ReasonMalformed},
		{"no_signature", "t1", strings.TrimSuffix(good, signature), ReasonSignature},
		{"too_large", "t1", good + strings.Repeat("A", MaxTokenBytes), ReasonMalformed},
		{"too_large_and_no_tenant", "t1/", good + strings.Repeat("A", MaxTokenBytes), ReasonMalformed},
		{"too_many_permissions", "t1", with("perms", many), ReasonMalformed}, // also exceeds MaxTokenBytes
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			now := start
			v := newVerifier(t, AudienceBroker, &fixedKeys{keys: map[string][]Key{
				"t1": {ours.Key(), second.Key()}, "t2": {theirs.Key()}, "t3": {ours.Key()}, "t4": {},
				longestTenant: {ours.Key()},
			}}, &now)
			id, err := v.Verify(t.Context(), tt.tenant, tt.token)
			if got := ReasonOf(err); got != tt.want {
				t.Fatalf("got %v (%s), want %v", got, DetailOf(err), tt.want)
			}
			if tt.want == ReasonNone {
				if err != nil || id == nil {
					t.Errorf("got %v, %v, want an identity", id, err)
				}
				return
			}
			if id != nil || errcode.Of(err) != errcode.AuthenticationFailed || err.Error() != "the token was rejected" {
				t.Errorf("got %v and %v of kind %v, want no identity and the generic message", id, err, errcode.Of(err))
			}
		})
	}
}

// This includes the unused trailing bits of the last base64 character.
func TestFlippedSignatureBitIsRejected(t *testing.T) {
	signer, now := newSigner(t, "k1", 1), start
	v := newVerifier(t, AudienceBroker, &fixedKeys{keys: map[string][]Key{"t1": {signer.Key()}}}, &now)
	good := mint(t, validClaims(t), signer)
	const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
	for i := strings.LastIndexByte(good, '.') + 1; i < len(good); i++ {
		for bit := range 6 {
			b := []byte(good)
			b[i] = alphabet[strings.IndexByte(alphabet, b[i])^1<<bit]
			if _, err := v.Verify(t.Context(), "t1", string(b)); err == nil {
				t.Fatalf("character %d, bit %d: accepted", i, bit)
			}
		}
	}
}

func TestMalformedInputDoesNotFetchKeys(t *testing.T) {
	signer, now := newSigner(t, "k1", 1), start
	keys := &fixedKeys{keys: map[string][]Key{"t1": {signer.Key()}}}
	v := newVerifier(t, AudienceBroker, keys, &now)
	good := mint(t, validClaims(t), signer)
	for _, in := range [][2]string{
		{"t/1", good},
		{"%2e%2e", good},
		{"", good},
		{strings.Repeat("t", 10<<10), good},
		{"t1", hs256(t, signer)},
		{"t1", signRaw(t, map[string]any{"alg": "none"}, rawClaims(nil), signer)},
		{"t1", "a.b.c"},
	} {
		if _, err := v.Verify(t.Context(), in[0], in[1]); err == nil {
			t.Errorf("%.20q: accepted", in[0])
		}
	}
	if keys.calls != 0 {
		t.Errorf("keys were fetched %d times, want 0", keys.calls)
	}
}

func TestKeysUnavailable(t *testing.T) {
	now := start
	v := newVerifier(t, AudienceBroker, &fixedKeys{err: errors.New("connection refused")}, &now)
	_, err := v.Verify(t.Context(), "t1", mint(t, validClaims(t), newSigner(t, "k1", 1)))
	if ReasonOf(err) != ReasonKeysUnavailable || errcode.Of(err) != errcode.AuthenticationFailed {
		t.Errorf("got %v of kind %v", DetailOf(err), errcode.Of(err))
	}
}

func TestVerifierOptions(t *testing.T) {
	for _, o := range []VerifierOptions{{Audience: AudienceBroker}, {Audience: "felix", Keys: &fixedKeys{}}} {
		if _, err := NewVerifier(o); err == nil {
			t.Errorf("%+v: accepted", o)
		}
	}
}

func TestControlPlaneAcceptsOnlyItsOwnTokens(t *testing.T) {
	signer, now := newSigner(t, "k1", 1), start
	v := newVerifier(t, AudienceControlPlane, &fixedKeys{keys: map[string][]Key{"t1": {signer.Key()}}}, &now)
	for audience, want := range map[string]Reason{AudienceControlPlane: ReasonNone, AudienceBroker: ReasonAudience} {
		c := validClaims(t)
		c.Audience = audience
		if _, err := v.Verify(t.Context(), "t1", mint(t, c, signer)); ReasonOf(err) != want {
			t.Errorf("%s: got %+v, want %v", audience, err, want)
		}
	}
}

func TestVerifierUsesTheSystemClockByDefault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		signer, c := newSigner(t, "k1", 1), validClaims(t)
		keys := &fixedKeys{keys: map[string][]Key{"t1": {signer.Key()}}}
		v, err := NewVerifier(VerifierOptions{Audience: AudienceBroker, Keys: keys})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Until(c.Issued))
		if _, err := v.Verify(t.Context(), "t1", mint(t, c, signer)); err != nil {
			t.Errorf("got %+v", err)
		}
	})
}

func TestIdentityWithoutASessionNeverChanges(t *testing.T) {
	id := &Identity{Tenant: "t1", Principal: "p:alice"}
	if got, err := id.Current(); got != id || err != nil {
		t.Errorf("got %v, %v, want the same identity", got, err)
	}
}
