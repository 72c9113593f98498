package auth

import (
	"slices"
	"testing"
)

func TestIsPrincipal(t *testing.T) {
	external := ExternalPrincipal("https://idp.example", "alice")
	for subject, want := range map[string]bool{
		"user:alice": true, external: true, GroupSubject("https://idp.example", "devs"): true,
		"role:readers": false, "cafe": false, external + "-readers": false,
	} {
		if got := IsPrincipal(subject); got != want {
			t.Errorf("%s: got %t, want %t", subject, got, want)
		}
	}
}

// Stored rules contain these names. They include the issuer, so that a provider cannot act for another's subjects.
func TestNamesOfAProvidersSubjectsAndGroups(t *testing.T) {
	const want = "8844f38bbb223c85782d86fb1620b14b563ee3d8fc15e4fb78c3e8f2e1f41806" // SHA-256 of ISSUER|SUBJECT
	if got := ExternalPrincipal("https://idp.example", "alice"); got != want {
		t.Errorf("got the principal %s, want %s", got, want)
	}
	if got := GroupSubject("https://idp.example", "devs"); got != "group:https://idp.example#devs" {
		t.Errorf("got the group %s", got)
	}
}

func TestAdministratorsHavePermissionsOnlyOnTheirOwnLevel(t *testing.T) {
	want := permissions(t, "tenant.manage:tenant:t", "rbac.view:tenant:t", "rbac.policy.manage:tenant:t",
		"rbac.assignment.manage:tenant:t")
	if got := TenantAdminPermissions("t"); !slices.Equal(got, want) {
		t.Errorf("of a tenant: got %v, want %v", got, want)
	}
	want = permissions(t, "tenant.manage:cluster:*", "node.view:cluster:*", "node.manage:cluster:*")
	if got := ClusterAdminPermissions(); !slices.Equal(got, want) {
		t.Errorf("of the cluster: got %v, want %v", got, want)
	}
}
