package api

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
)

// naiveCoversRole is a reference implementation of roleChecker.coversRole without memoization.
func naiveCoversRole(s scope, role string) bool {
	some := false
	for _, subject := range s.call.image.SubjectsOf(acme, role) {
		for p := range s.call.image.PoliciesOf(acme, subject) {
			if !s.coversPolicy(p) {
				return false
			}
			some = true
		}
	}
	return some || s.tenantWide
}

// This test uses random role graphs, including chains and cycles, and queries the roles in random order.
func TestRoleCheckerMatchesReference(t *testing.T) {
	const roles = 9
	in, err := auth.ParseObject("namespace:acme/ns")
	if err != nil {
		t.Fatal(err)
	}
	var outcomes [2]int
	for seed := range uint64(1000) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		name := func() string { return fmt.Sprintf("r%d", rnd.IntN(roles)) }
		b := metadata.NewBuilder(metadata.NewImage(nil))
		b.PutTenant(metadata.Tenant{Name: acme})
		for range rnd.IntN(2 * roles) {
			b.PutGrouping(metadata.Grouping{Tenant: acme, User: name(), Role: name()})
		}
		for range rnd.IntN(5) {
			object := []string{"stream:acme/ns/s", "stream:acme/ns/*", "stream:acme/else/s"}[rnd.IntN(3)]
			b.PutPolicy(metadata.Policy{Tenant: acme, Subject: name(), Object: object, Action: "stream.publish"})
		}
		c := &call{
			params: map[string]string{"tenant": acme}, request: httptest.NewRequest(http.MethodGet, "/", http.NoBody),
			image:    b.Build(1),
			identity: &auth.Identity{},
		}
		s := scope{call: c, objects: []auth.Object{in}, tenantWide: rnd.IntN(2) == 0}
		together := s.newRoleChecker()
		for _, i := range append(rnd.Perm(roles), rnd.Perm(roles)...) {
			role := fmt.Sprintf("r%d", i)
			want := naiveCoversRole(s, role)
			got, err := together.coversRole(role)
			alone, aloneErr := s.newRoleChecker().coversRole(role)
			if err != nil || aloneErr != nil || got != want || alone != want {
				t.Fatalf("seed %d: %s: shared checker = %t, %v; new checker = %t, %v; want %t",
					seed, role, got, err, alone, aloneErr, want)
			}
			if want {
				outcomes[1]++
			} else {
				outcomes[0]++
			}
		}
	}
	if min(outcomes[0], outcomes[1]) < 2000 {
		t.Errorf("random graphs produced too few of one outcome: %v", outcomes)
	}
}

// Listing a long chain of inherited roles allocates linearly, and stops if the request is canceled.
func TestListingRoleChainIsLinear(t *testing.T) {
	r := newFixture(t)
	token := r.token(acme, "rbac.view:tenant:acme")
	none := func(int) string { return "" }
	const few, many = 300, 8 * 300
	grow := func(from, to int) {
		for i := from; i < to; i++ {
			r.propose(metadata.PutGrouping{
				Grouping: metadata.Grouping{
					Tenant: acme, User: fmt.Sprintf("r%05d", i), Role: fmt.Sprintf("r%05d", i+1),
				},
			})
		}
	}
	const path = "/v1/tenants/acme/rbac/groupings"
	grow(0, few)
	before := r.allocatedBytes(http.StatusOK, http.MethodGet, path, token, none)
	grow(few, many)
	if after := r.allocatedBytes(http.StatusOK, http.MethodGet, path, token, none); after > 2*many/few*before {
		t.Errorf("listing %d groupings allocated %d bytes, but %d allocated %d", few, before, many, after)
	}
	if n := len(r.do(http.MethodGet, path, token, "").list); n != many {
		t.Errorf("listed %d groupings, want %d", n, many)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	w := httptest.NewRecorder()
	r.s.httpAPI.Handler.ServeHTTP(w, newRequest(http.MethodGet, path, token, "").WithContext(ctx))
	if w.Code != http.StatusServiceUnavailable {
		t.Errorf("canceled request: status %d, want 503", w.Code)
	}
}
