package idp

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/golang-jwt/jwt/v5"

	"github.com/felixlog/felix/metadata"
)

func parseClaims(t *testing.T, text string) (claims jwt.MapClaims) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &claims); err != nil {
		t.Fatal(err)
	}
	return claims
}

func TestClaimNameIsAPathUnlessAClaimHasThatName(t *testing.T) {
	for _, c := range []struct {
		name, claims string
		found        bool
	}{
		{"a.b", `{"a": {"b": "x"}}`, true},
		{"a.b.c", `{"a": {"b": {"c": "x"}}}`, true},
		{"https://example.com/a", `{"https://example.com/a": "x"}`, true},
		{"a.b", `{"a.b": "x", "a": {"b": "y"}}`, true},
		{"a.b", `{"a.b": null, "a": {"b": "x"}}`, false},
		{"a", `{"a": {"b": "x"}}`, false},
		{"b", `{"a": {"b": "x"}}`, false},
		{"a.b", `{"b": "x"}`, false},
		{"a.b", `{"a": "x"}`, false},
		{"a.b", `{"a": [{"b": "x"}]}`, false},
		{"a.b.c", `{"a": {"c": "x"}}`, false},
		{"", `{"": "x"}`, false},
	} {
		claims := parseClaims(t, c.claims)
		var want []string
		if c.found {
			want = []string{"x"}
		}
		if got := stringsIn(claims, c.name); !slices.Equal(got, want) {
			t.Errorf("groups %q in %s: got %q, want %q", c.name, c.claims, got, want)
		}
		if got := nameIn(claims, c.name); got != strings.Join(want, "") {
			t.Errorf("name %q in %s: got %q, want %q", c.name, c.claims, got, want)
		}
		err := checkAudience(&metadata.Issuer{AudienceClaim: c.name, Audiences: []string{"x"}}, claims)
		if (err == nil) != c.found {
			t.Errorf("audience %q in %s: got %v", c.name, c.claims, err)
		}
	}
}

func TestUnverifiedEmailAddressIsNoName(t *testing.T) {
	for _, c := range []struct{ name, claims, want string }{
		{"email", `{"email": "a@b", "email_verified": false}`, ""},
		{"user.email", `{"user": {"email": "a@b", "email_verified": false}}`, ""},
		{"user.email", `{"user": {"email": "a@b", "email_verified": true}}`, "a@b"},
	} {
		if got := nameIn(parseClaims(t, c.claims), c.name); got != c.want {
			t.Errorf("%q in %s: got %q, want %q", c.name, c.claims, got, c.want)
		}
	}
}

func TestDescriptionOfGroupsHasALimitedLength(t *testing.T) {
	groups := slices.Repeat([]string{strings.Repeat("g", 1000)}, maxDescribedGroups+500)
	got := DescribeGroups(&metadata.Issuer{GroupsClaim: "groups"}, groups)
	if len(got) > 4096 || !strings.Contains(got, "and 500 more") {
		t.Errorf("got %q", got)
	}
}
