package controller

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestPutAndDeleteAccessRules(t *testing.T) {
	s := newTestState(t)
	policy := func(subject, object, action string) metadata.Policy {
		return metadata.Policy{Tenant: "default", Subject: subject, Object: object, Action: action}
	}
	good := policy("role:r", "stream:default/n/*", "stream.publish")
	for _, p := range []metadata.Policy{
		good, policy("role:a", "tenant:default", "tenant.manage"),
		policy("role:r", "stream:default/a/*", "stream.publish"), policy("p:o", "cluster:*", "node.view"),
		policy("group:https://idp#a b", "cache:default/n/c/k*", "cache.read"),
	} {
		if res := s.applyNext(metadata.PutPolicy{Policy: p}); res.Err != nil || res.Unchanged {
			t.Errorf("%+v: %+v", p, res)
		}
	}
	if res := s.applyNext(metadata.PutPolicy{Policy: good}); !res.Unchanged {
		t.Errorf("repeated PutPolicy: %+v", res)
	}
	for _, p := range []metadata.Policy{
		policy("", "tenant:default", "rbac.view"), policy("a\n", "tenant:default", "rbac.view"),
		policy("a\xff", "tenant:default", "rbac.view"),
		policy(strings.Repeat("s", 1025), "tenant:default", "rbac.view"), policy("a", "tenant:other", "rbac.view"),
		policy("a", "tenant:*", "rbac.view"),
		policy("a", "stream:*", "stream.publish"), policy("a", "node:*", "node.manage"),
		policy("a", "cluster:nodes", "node.view"), policy("a", "tenant:default", "no.such"),
		policy("a", "cache:default/n/c/k", "cache.manage"), policy("a", "", ""),
		policy("a", "stream:default/n/"+strings.Repeat("s", 1024), "stream.publish"),
	} {
		if res := s.applyNext(metadata.PutPolicy{Policy: p}); errcode.Of(res.Err) != errcode.InvalidRequest {
			t.Errorf("%.80v: %v", p, res.Err)
		}
	}
	gone := good
	gone.Tenant, gone.Object = "none", "stream:none/n/*"
	if res := s.applyNext(metadata.PutPolicy{Policy: gone}); errcode.Of(res.Err) != errcode.ResourceNotFound {
		t.Errorf("unknown tenant: %v", res.Err)
	}
	var order []string
	for p := range s.image.PoliciesAfter(metadata.Policy{Tenant: "default"}) {
		order = append(order, p.Subject+" "+p.Object+" "+p.Action)
	}
	if len(order) != 5 || !slices.IsSorted(order) {
		t.Errorf("policies %q", order)
	}
	if err := s.applyNext(metadata.DeletePolicy{Policy: policy("role:r", "stream:default/n/*", "stream.subscribe")}).Err; errcode.Of(err) != errcode.ResourceNotFound {
		t.Errorf("delete of a missing rule: %v", err)
	}
	if err := s.applyNext(metadata.DeletePolicy{Policy: good}).Err; err != nil || s.image.HasPolicy(good) ||
		s.image.PolicyCount() != 4 {
		t.Errorf("deleted: %v, %d left", err, s.image.PolicyCount())
	}

	pair := func(user, role string) metadata.Grouping {
		return metadata.Grouping{Tenant: "default", User: user, Role: role}
	}
	for _, g := range []metadata.Grouping{
		pair("p:a", "role:r"), pair("role:r", "role:s"), pair("role:s", "role:r"), pair("group:g", "role:t"),
		pair("p:b", "role:u"),
	} {
		if res := s.applyNext(metadata.PutGrouping{Grouping: g}); res.Err != nil || res.Unchanged {
			t.Errorf("%+v: %+v", g, res)
		}
	}
	if got := s.image.SubjectsOf("default", "p:a", "group:g"); !cmp.Equal(got, []string{"p:a", "group:g", "role:r", "role:t", "role:s"}) {
		t.Errorf("subjects %q", got)
	}
	for _, g := range []metadata.Grouping{
		pair("", "r"), pair("u", ""), pair("u\x00", "r"), pair("u", strings.Repeat("r", 1025)), pair("r", "r"),
	} {
		if res := s.applyNext(metadata.PutGrouping{Grouping: g}); errcode.Of(res.Err) != errcode.InvalidRequest {
			t.Errorf("%.80v: %v", g, res.Err)
		}
	}
	if err := s.applyNext(metadata.DeleteGrouping{Grouping: pair("p:a", "role:none")}).Err; errcode.Of(err) != errcode.ResourceNotFound {
		t.Errorf("delete of a missing rule: %v", err)
	}
	if err := s.applyNext(metadata.DeleteGrouping{Grouping: pair("p:a", "role:r")}).Err; err != nil ||
		s.image.GroupingCount() != 4 {
		t.Errorf("deleted: %v", err)
	}
	s.applyNext(metadata.DeleteTenant{Name: "default"})
	if s.image.PolicyCount() != 0 || s.image.GroupingCount() != 0 || s.image.RuleBytes() != 0 {
		t.Errorf("%d policies, %d groupings, %d bytes outlived the tenant",
			s.image.PolicyCount(), s.image.GroupingCount(), s.image.RuleBytes())
	}
}

func TestPerTenantRuleLimits(t *testing.T) {
	testutil.SlowWithRace(t)
	s := newTestState(t)
	b := metadata.NewBuilder(s.image)
	for i := range metadata.MaxPolicies {
		b.PutPolicy(metadata.Policy{
			Tenant: "default", Subject: fmt.Sprint("s", i), Object: "tenant:default", Action: "rbac.view",
		})
		b.PutGrouping(metadata.Grouping{Tenant: "default", User: fmt.Sprint("s", i%metadata.MaxGroupings), Role: "r"})
	}
	s.image = b.Build(s.image.Version() + 1)
	if res := s.applyNext(metadata.PutPolicy{Policy: metadata.Policy{Tenant: "default", Subject: "s", Object: "tenant:default", Action: "rbac.view"}}); errcode.Of(res.Err) != errcode.PolicyViolation {
		t.Errorf("policies: %v", res.Err)
	}
	if res := s.applyNext(metadata.PutGrouping{Grouping: metadata.Grouping{Tenant: "default", User: "u", Role: "r"}}); errcode.Of(res.Err) != errcode.PolicyViolation {
		t.Errorf("groupings: %v", res.Err)
	}
}
