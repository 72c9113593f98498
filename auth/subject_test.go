package auth

import "testing"

func TestAllowedSubject(t *testing.T) {
	// Reading the subject orders-value, reading all subjects, and any action on any subject.
	type access struct{ subject, all, some bool }
	accessIn := func(tenant string, g *Grants) access {
		return access{
			g.AllowedSubject(SchemaRead, tenant, "orders-value"), g.AllowedSubject(SchemaRead, tenant, ""),
			g.AllowedAnySubject(tenant),
		}
	}
	for granted, want := range map[string]access{
		"tenant.manage:tenant:t1":             {true, true, true},
		"schema.read:subject:t1/*":            {true, true, true},
		"schema.read:subject:t1/orders-*":     {true, false, true},
		"schema.read:subject:t1/orders-value": {true, false, true},
		"schema.read:subject:t1/orders-":      {false, false, true},
		"schema.write:subject:t1/*":           {false, false, true},
		"schema.read:subject:t2/*":            {},
		"ns.manage:namespace:t1/*":            {},
	} {
		g := grants(t, granted)
		if got := accessIn("t1", g); got != want {
			t.Errorf("%s: got %+v, want %+v", granted, got, want)
		}
		if got := accessIn("t1", NewGrants("t1", g.SubjectPermissions("t1"))); got != want {
			t.Errorf("%s, rebuilt from SubjectPermissions: got %+v, want %+v", granted, got, want)
		}
		if got, list := accessIn("t2", g), g.SubjectPermissions("t2"); got != (access{}) || len(list) > 0 {
			t.Errorf("%s, in another tenant: got %+v and %v", granted, got, list)
		}
		if g.AllowedSubject(StreamPublish, "t1", "orders-value") {
			t.Errorf("%s: an action on streams is allowed on a subject", granted)
		}
	}
}
