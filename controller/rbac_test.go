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

// acl returns a Kafka ACL for a topic of the default tenant.
func acl(subject, action, topic string) metadata.Policy {
	return metadata.Policy{Tenant: "default", Subject: subject, Action: action, Object: "kafka-topic:default/" + topic}
}

// expectPolicies checks all policies of the default tenant, in their stored order.
func (f testFleet) expectPolicies(want ...metadata.Policy) {
	f.t.Helper()
	var got []metadata.Policy
	for p := range f.image.PoliciesAfter(metadata.Policy{Tenant: "default"}) {
		got = append(got, *p)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		f.t.Errorf("policies (-want +got):\n%s", diff)
	}
}

func TestACLsChangeAtomically(t *testing.T) {
	f := newTestFleet(t, 0, "")
	a, b, c := acl("user:u", "kafka.read", "a"), acl("user:u", "kafka.read", "b"), acl("user:u", "kafka.read", "c")
	f.run(errcode.OK, metadata.ChangeACLs{Add: []metadata.Policy{a, b}})
	f.reject(errcode.InvalidRequest, "subject is empty",
		metadata.ChangeACLs{Remove: []metadata.Policy{a}, Add: []metadata.Policy{c, acl("", "kafka.read", "d")}})
	f.run(errcode.OK, metadata.ChangeACLs{Remove: []metadata.Policy{a}, Add: []metadata.Policy{b, c}})
	f.expectPolicies(b, c)
}

func TestChangingACLsCannotChangeOtherPolicies(t *testing.T) {
	f := newTestFleet(t, 0, "")
	held := metadata.Policy{Tenant: "default", Subject: "user:admin", Action: "tenant.manage", Object: "tenant:default"}
	f.run(errcode.OK, metadata.PutPolicy{Policy: held})
	wanted, ordinary := held, acl("user:u", "kafka.read", "a")
	wanted.Subject = "user:u"
	f.reject(errcode.InvalidRequest, "not a Kafka resource", metadata.ChangeACLs{Add: []metadata.Policy{ordinary, wanted}})
	f.reject(errcode.InvalidRequest, "not a Kafka resource", metadata.ChangeACLs{Remove: []metadata.Policy{held}})
	f.run(errcode.OK, metadata.ChangeACLs{Add: []metadata.Policy{ordinary}})
}

func TestRepeatedRoleAssignmentIsUnchanged(t *testing.T) {
	s := newTestState(t)
	put := metadata.PutGrouping{Grouping: metadata.Grouping{
		Tenant: "default", User: "u", Role: strings.Repeat("r", metadata.MaxSubjectLength),
	}}
	for _, want := range []bool{false, true} {
		if res := s.applyNext(put); res.Err != nil || res.Unchanged != want {
			t.Errorf("got %+v, want Unchanged to be %t", res, want)
		}
	}
}

func TestAccessCommandsRequireAnExistingTenant(t *testing.T) {
	const noTenant, noUser, noIssuer = `tenant "none" does not exist`, `user "u" does not exist`, "does not trust this issuer"
	f := newTestFleet(t, 0, "")
	for _, c := range []struct {
		want string
		cmd  metadata.Command
	}{
		{noTenant, metadata.PutGrouping{Grouping: metadata.Grouping{Tenant: "none", User: "u", Role: "r"}}},
		{noTenant, metadata.CreateUser{User: metadata.User{Tenant: "none", Name: "u"}}},
		{noUser, metadata.AlterCredentials{Tenant: "none", Name: "u", Create: true, Set: hashesOf("a")}},
		{noTenant, metadata.PutIssuer{Tenant: "none", Issuer: metadata.Issuer{URL: testIssuer}}},
		{noIssuer, metadata.DeleteIssuer{Tenant: "none", URL: testIssuer}},
		{noIssuer, metadata.CreateLogin{Login: metadata.Login{Tenant: "none", Principal: "p", ID: "1", Issuer: testIssuer}}},
		{noTenant, metadata.RevokePrincipal{Revocation: metadata.Revocation{Tenant: "none", Principal: "p", At: 1}}},
		{noTenant, metadata.RetireSigningKey{Tenant: "none", ID: "k"}},
	} {
		f.reject(errcode.ResourceNotFound, c.want, c.cmd)
	}
	f.run(errcode.OK, metadata.PutGrouping{Grouping: metadata.Grouping{Tenant: "default", User: "u", Role: "r"}})
}

func TestAllKindsOfRulesShareOneSizeLimit(t *testing.T) {
	f := newLoginFleet(t)
	f.run(errcode.OK, newUser("alice", hashesOf("a")...))
	b, padding := metadata.NewBuilder(f.image), make([]byte, metadata.MaxLoginBytes/2)
	free := func() int { return metadata.MaxRuleBytes - b.Current().RuleBytes() }
	grouping := metadata.Grouping{Tenant: "default", User: "u", Role: "r"}
	for i := 0; free() > grouping.Bytes(); i++ {
		l := newTestLogin(fmt.Sprint(i), "1")
		l.Request = padding[:min(len(padding), free()-grouping.Bytes()-l.Bytes())]
		b.PutLogin(&l)
	}
	f.image = b.Build(f.image.Version() + 1)
	if res := f.applyNext(metadata.PutGrouping{Grouping: grouping}); res.Err != nil {
		t.Errorf("a rule that just fits: %v", res.Err)
	}
	grouping.Role = "s"
	for _, cmd := range []metadata.Command{
		metadata.PutGrouping{Grouping: grouping},
		metadata.PutPolicy{Policy: acl("user:u", "kafka.read", "a")},
		newUser("bob"),
		metadata.CreateLogin{Login: newTestLogin("bob", "1")},
		revoke("bob", 1),
	} {
		res := f.applyNext(cmd)
		if errcode.Of(res.Err) != errcode.PolicyViolation || f.image.RuleBytes() != metadata.MaxRuleBytes {
			t.Errorf("%T: got %v, and the rules have %d bytes", cmd, res.Err, f.image.RuleBytes())
		}
	}
	if res := f.applyNext(forAlice(metadata.AlterCredentials{Add: hashesOf("b")})); res.Err != nil {
		t.Errorf("a rotation needs no further space, but got %v", res.Err)
	}
}
