package auth

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// FuzzToken checks that no input panics, that only the genuine token verifies, and that parsing is deterministic.
func FuzzToken(f *testing.F) {
	signer := newSigner(f, "k1", 1)
	good := mint(f, validClaims(f), signer)
	for _, seed := range []string{
		"", ".", "..", "a.b.c", good, good[:len(good)-1], good + "A", strings.ToUpper(good), hs256(f, signer),
		signRaw(f, validHeader, rawClaims(func(c map[string]any) { c["perms"] = 7 }), signer),
		signRaw(f, validHeader, `{"iss":"felix-auth","iss":1}`, signer),
		signRaw(f, map[string]any{"alg": "none"}, rawClaims(nil), signer),
		signRaw(f, `{"alg":"EdDSA","crit":["x"]}`, `{"a":{"a":{"a":[[[]]]}}}`, signer),
	} {
		f.Add(seed)
	}
	v, err := NewVerifier(VerifierOptions{
		Audience: AudienceBroker, Keys: &fixedKeys{keys: map[string][]Key{"t1": {signer.Key()}}},
		Now: func() time.Time { return start }, CacheBytes: -1,
	})
	if err != nil {
		f.Fatal(err)
	}
	known := map[string]bool{good: true}
	f.Fuzz(func(t *testing.T, token string) {
		id, err := v.Verify(t.Context(), "t1", token)
		if (id == nil) == (err == nil) {
			t.Fatalf("got %v and %v", id, err)
		}
		if err != nil && token != "" && len(token) > 20 && strings.Contains(DetailOf(err), token) {
			t.Errorf("the error contains the token")
		}
		if err == nil && !known[token] {
			// Any other token that verifies is a forgery.
			t.Errorf("%q verifies", token)
		}
		u, err := ParseUnverified(token)
		if err == nil {
			if again, err := ParseUnverified(token); err != nil || cmp.Diff(u, again) != "" {
				t.Errorf("second parse differs: %v", err)
			}
		}
	})
}

// FuzzPermission checks that a parsed permission round-trips, allows its own object, and allows nothing in another
// tenant.
func FuzzPermission(f *testing.F) {
	for _, seed := range []string{
		"", ":", "stream.publish:stream:t1/ns/orders", "tenant.manage:tenant:t1", "tenant.manage:cluster:*",
		"node.manage:node:n1",
		"cache.read:cache:t1/ns/c/room1/*", "group.consume:group:t1/ns/*/*", "stream.fly:stream:t1/a/b",
		"ns.manage:namespace:t1/*", "kafka.read:kafka-topic:t1/a*", "kafka.all:kafka-group:t1/*",
		"kafka.write:kafka-txn:t1/x",
		"stream.publish:" + strings.Repeat("\x00", 65), // produces the longest error
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, in string) {
		p, err := ParsePermission(in)
		if err != nil {
			if len(err.Error()) > 400 {
				t.Errorf("an error of %d bytes", len(err.Error()))
			}
			return
		}
		if p.String() != in {
			t.Errorf("%q formats as %q", in, p)
		}
		o := p.Object
		g := NewGrants(o.Tenant, []Permission{p})
		if o.Kind == StreamObject && !g.Allowed(p.Action, o.Tenant, o.Namespace, o.Name) {
			t.Errorf("%q does not allow itself", in)
		}
		other := o.Tenant + "x"
		if g.Allowed(p.Action, other, o.Namespace, o.Name) || g.AllowedCache(p.Action, other, o.Namespace, o.Name) ||
			g.AllowedGroup(p.Action, other, o.Namespace, o.Name, o.Leaf) || g.AllowedTenant(p.Action, other) {
			t.Errorf("%q allows something in another tenant", in)
		}
		for _, e := range Expand([]Permission{p}) {
			if back, err := ParsePermission(e.String()); err != nil || back != e {
				t.Errorf("%q expands to %q, which parses as %v, %v", in, e, back, err)
			}
		}
	})
}

// FuzzObject checks that a parsed object round-trips and has wildcards only in valid positions.
func FuzzObject(f *testing.F) {
	for _, seed := range []string{
		"", "tenant:t1", "namespace:t1/*", "stream:t1/ns/orders", "stream:t1/*/*", "cache:t1/ns/c/k",
		"cache:t1/ns/c/k*", "group:t1/ns/s/g", "cluster:*",
		"node:n1", "stream:t1/*/orders", "tenant:*", "kafka-topic:t1/a*", "kafka-group:t1/*", "kafka-txn:t1/x",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, in string) {
		o, err := ParseObject(in)
		if err != nil {
			return
		}
		if o.String() != in {
			t.Errorf("%q formats as %q", in, o)
		}
		if o.Kind == ClusterObject {
			return
		}
		if strings.Contains(o.Tenant, Any) || o.Namespace == Any && o.Name != Any && o.Kind != NamespaceObject ||
			o.Kind == NodeObject && strings.Contains(o.Name, Any) {
			t.Errorf("%q has a misplaced wildcard: %+v", in, o)
		}
	})
}
