package controller

import (
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// InitializeTenant is atomic, works for new and existing tenants, and succeeds only once per tenant.
func TestInitializeTenant(t *testing.T) {
	s := newTestState(t)
	validCommand := func(name string, key int) metadata.InitializeTenant {
		return metadata.InitializeTenant{
			Name: name, DisplayName: "A", Key: metadata.KeyFromSeed(keySeed(key)),
			Policies: []metadata.Policy{
				{Subject: "role:admin", Object: "tenant:" + name, Action: "tenant.manage"},
				{Subject: "p:op", Object: "cluster:*", Action: "node.view"},
			},
			Groupings: []metadata.Grouping{{User: "p:a", Role: "role:admin"}},
		}
	}
	for _, invalidate := range []func(*metadata.InitializeTenant){
		func(c *metadata.InitializeTenant) { c.Name = "a/b" },
		func(c *metadata.InitializeTenant) { c.Policies[1].Object = "tenant:other" },
		func(c *metadata.InitializeTenant) { c.Policies[1].Action = "no.such" },
		func(c *metadata.InitializeTenant) { c.Groupings[0].User = "" },
		func(c *metadata.InitializeTenant) { c.Key.Seed = nil },
	} {
		c := validCommand("acme", 1)
		invalidate(&c)
		before := s.image
		if res := s.applyNext(c); res.Err == nil {
			t.Errorf("invalid command %+v was accepted", c)
		}
		if s.image.Tenant("acme") != nil || s.image.PolicyCount() != before.PolicyCount() || s.image.RuleBytes() != 0 {
			t.Error("a rejected command changed the metadata")
		}
	}
	if res := s.applyNext(validCommand("acme", 1)); res.Err != nil {
		t.Fatal(res.Err)
	}
	k, hasKey := s.image.Tenant("acme").CurrentKey()
	if !hasKey || k.ID != metadata.KeyFromSeed(keySeed(1)).ID || s.image.PolicyCount() != 2 ||
		s.image.GroupingCount() != 1 || s.image.Tenant("acme").DisplayName != "A" {
		t.Errorf("tenant %+v with %d policies", s.image.Tenant("acme"), s.image.PolicyCount())
	}
	if res := s.applyNext(validCommand("acme", 2)); conflictCode(res.Err) != metadata.ConflictInitialized {
		t.Errorf("second initialization: %v, want a conflict", res.Err)
	}

	// An existing tenant keeps its signing key and display name.
	s.applyNext(metadata.CreateTenant{Name: "made", DisplayName: "M", Key: metadata.KeyFromSeed(keySeed(3))})
	c := validCommand("made", 4)
	c.DisplayName = ""
	if res := s.applyNext(c); res.Err != nil {
		t.Fatal(res.Err)
	}
	if tenant := s.image.Tenant("made"); len(tenant.Keys) != 1 ||
		tenant.Keys[0].ID != metadata.KeyFromSeed(keySeed(3)).ID || tenant.DisplayName != "M" || !tenant.Bootstrapped {
		t.Errorf("got %+v", tenant)
	}
	// A deleted tenant can be initialized again.
	s.applyNext(metadata.DeleteTenant{Name: "acme"})
	if res := s.applyNext(validCommand("acme", 5)); res.Err != nil || errcode.Of(res.Err) != errcode.OK {
		t.Errorf("initialize after deletion: %v", res.Err)
	}
	again, err := DecodeSnapshot(EncodeSnapshot(s.image), nil)
	if err != nil || !again.Tenant("acme").Bootstrapped || again.Tenant("default").Bootstrapped {
		t.Errorf("snapshot did not preserve Bootstrapped: %v", err)
	}
}
