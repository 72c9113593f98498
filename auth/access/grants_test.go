package access

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
)

// Rules, and the permissions to check for them.
const (
	readA, mayReadA = "kafka.read kafka-topic:t/a", "kafka.read:kafka-topic:t/a"
	readB, mayReadB = "kafka.read kafka-topic:t/b", "kafka.read:kafka-topic:t/b"
	manageTenant    = "tenant.manage tenant:t"
	manageRules     = "rbac.policy.manage tenant:t"
	alterCluster    = "kafka.alter kafka-cluster:t/kafka-cluster"
)

// expectPermissions compares two lists in any order.
func expectPermissions(t *testing.T, got, want []auth.Permission) {
	t.Helper()
	byText := func(a, b auth.Permission) int { return strings.Compare(a.String(), b.String()) }
	if !slices.Equal(slices.SortedFunc(slices.Values(got), byText), slices.SortedFunc(slices.Values(want), byText)) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestPermissionsOfListsEachUnconditionalGrantOnce(t *testing.T) {
	f := newEmptyFixture(t)
	f.assign("user:shop", "role:ops")
	f.addRules("user:shop", readA, "deny "+readB, "kafka.write from 192.0.2.1 kafka-topic:t/a")
	f.addRules("role:ops", readA, manageTenant)
	f.addRules("group:devs", readB)
	f.addRules("user:other", manageRules)
	expectPermissions(t, PermissionsOf(f.image, "t", "user:shop", "group:devs"),
		f.permissions(mayReadA, mayReadB, "tenant.manage:tenant:t"))
}

func TestDenialsOfIncludesThoseOfRolesAndOfAllUsers(t *testing.T) {
	f := newEmptyFixture(t)
	f.assign("user:shop", "role:ops")
	for subject, topic := range map[string]string{"user:shop": "a", "role:ops": "b", auth.AllUsers: "c", "user:other": "d"} {
		f.addRules(subject, "deny kafka.read kafka-topic:t/"+topic, "kafka.write kafka-topic:t/"+topic)
	}
	f.assign(auth.AllUsers, "user:other") // an earlier version accepted this, although it has no effect
	var got []auth.Permission
	for _, r := range DenialsOf(f.image, "t", "user:shop") {
		got = append(got, r.Permission)
	}
	expectPermissions(t, got, f.permissions(mayReadA, mayReadB, "kafka.read:kafka-topic:t/c"))
}

func TestManagingAUserGivesNoFurtherPermissions(t *testing.T) {
	const manageNodes, viewRules = "node.manage cluster:*", "rbac.view tenant:t"
	const alterFromHost = "kafka.alter from 10.0.0.1 kafka-cluster:t/kafka-cluster"
	for _, tt := range []struct {
		name          string
		holder        []string
		user          string // a rule of the user's role
		manage, scram bool   // the results of MayManagePrincipal and MayAlterSCRAM
	}{
		{"no permission", nil, readA, false, false},
		{"only manages rules", []string{manageRules}, readA, false, false},
		{"implied ACL", []string{manageTenant}, readA, true, true},
		{"implied stream permission", []string{manageTenant}, "stream.publish stream:t/default/a", true, true},
		{"implied work in a queue", []string{manageTenant}, "group.consume group:t/default/a/g", true, true},
		{"implied management of a queue", []string{manageTenant}, "group.manage group:t/default/a/g", true, true},
		{"implied schema permission", []string{manageTenant}, "schema.write subject:t/a", true, true},
		{"permission that the holder lacks", []string{manageTenant}, viewRules, false, false},
		{"permission that the holder has", []string{manageTenant, viewRules}, viewRules, true, true},
		{"permission that the holder may grant", []string{manageTenant, manageRules}, viewRules, true, true},
		{"cluster permission that the holder lacks", []string{manageTenant, manageRules}, manageNodes, false, false},
		{"cluster permission that the holder has", []string{manageTenant, manageNodes}, manageNodes, true, true},
		{"user manages ACLs", []string{manageTenant}, alterCluster, false, false},
		{"user manages ACLs from one host", []string{manageTenant}, alterFromHost, false, false},
		{"both manage ACLs", []string{manageTenant, manageRules}, alterCluster, true, true},
		{"user may not manage ACLs", []string{manageTenant}, "deny " + alterCluster, true, true},
		{"Alter, and the user has only ACLs", []string{alterCluster}, readA, false, true},
		{"Alter, and the user has a permission", []string{alterCluster}, manageTenant, false, false},
		{"Alter is denied", []string{manageTenant, "deny " + alterCluster}, readA, true, false},
	} {
		f := newEmptyFixture(t)
		f.addRules("user:holder", tt.holder...)
		f.addRules("role:ops", tt.user)
		f.assign("user:shop", "role:ops")
		g := f.identify("user:holder").Grants
		manage, scram := MayManagePrincipal(f.image, g, "t", "user:shop"), MayAlterSCRAM(f.image, g, "t", "user:shop")
		if manage != tt.manage || scram != tt.scram {
			t.Errorf("%s: got %t and %t for SCRAM, want %t and %t", tt.name, manage, scram, tt.manage, tt.scram)
		}
		if got := MayManagePrincipal(f.image, g, "t", "", "user:shop"); got != tt.manage {
			t.Errorf("%s: got %t for the user as a further subject", tt.name, got)
		}
	}
}

func TestTokenLimitsWhatTheRulesAllow(t *testing.T) {
	for _, tt := range []struct {
		name   string
		origin *auth.Origin
		want   string // the topics that the session may read
	}{
		{"unrestricted", &auth.Origin{Unrestricted: true}, "both rule host everyone"},
		{"restricted", &auth.Origin{}, "both"},
		{"signed with a key file", nil, "both token"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newEmptyFixture(t)
			f.addRules("user:shop", "kafka.read kafka-topic:t/both", "kafka.read kafka-topic:t/rule",
				"kafka.read from 192.0.2.1 kafka-topic:t/host", "kafka.read kafka-topic:t/denied*",
				"deny kafka.read kafka-topic:t/denied")
			f.addRules(auth.AllUsers, "kafka.read kafka-topic:t/everyone", "deny kafka.read kafka-topic:t/denied-to-all")
			f.identify("user:shop") // a session of the same principal must not lend its permissions
			id := f.tokenSession(auth.Claims{Principal: "user:shop", Origin: tt.origin, Permissions: f.permissions(
				"kafka.read:kafka-topic:t/both", "kafka.read:kafka-topic:t/token", "kafka.read:kafka-topic:t/denied*",
			)}).From(office)
			for _, topic := range []string{"both", "rule", "host", "everyone", "token", "denied", "denied-to-all"} {
				f.expectAllowed(id, "kafka.read:kafka-topic:t/"+topic, slices.Contains(strings.Fields(tt.want), topic))
			}
		})
	}
}

func TestTokensOfOnePrincipalKeepTheirOwnPermissions(t *testing.T) {
	for _, origin := range []*auth.Origin{nil, {}} {
		f := newEmptyFixture(t)
		f.addRules("user:shop", readA, readB)
		a := f.tokenSession(auth.Claims{Principal: "user:shop", Origin: origin, Permissions: f.permissions(mayReadA)})
		b := f.tokenSession(auth.Claims{Principal: "user:shop", Origin: origin, Permissions: f.permissions(mayReadB)})
		f.expectAllowed(a, mayReadB, false)
		f.expectAllowed(b, mayReadB, true)
		f.expectAllowed(b, mayReadA, false)
	}
}

func TestCachedGrantsStayWithTheirTenantAndPrincipal(t *testing.T) {
	f := newEmptyFixture(t)
	f.apply(metadata.CreateTenant{Name: "other"})
	f.addRules("user:shop", readA)
	f.addRules(auth.AllUsers, readB)
	f.expectAllowed(f.identify("user:shop"), mayReadA, true)
	f.expectAllowed(f.identify("user:other"), mayReadA, false)
	f.expectAllowed(f.identify("user:other"), mayReadB, true)
	namesake, err := f.Identify("other", "user:shop", auth.Origin{})
	f.check(err)
	f.expectAllowed(namesake, mayReadA, false)
	f.expectAllowed(namesake, "kafka.read:kafka-topic:other/b", false)
}

// Otherwise each connection would hold a copy of its principal's rules.
func TestSessionsOfAPrincipalShareTheirGrants(t *testing.T) {
	f := newEmptyFixture(t)
	var acls []metadata.Policy
	for i := range 3000 { // enough for the sessions to overlap while they are compiled
		acls = append(acls, policy("user:shop", fmt.Sprint("kafka.read kafka-topic:t/", i)))
	}
	f.apply(metadata.ChangeACLs{Add: acls})
	f.check(EnsureSigningKey(t.Context(), f, "t")) // a later change would empty the cache
	var grants [8]*auth.Grants
	var wg sync.WaitGroup
	for i := range grants {
		wg.Go(func() { grants[i] = f.grantsOf(f.image, unrestricted("t", "user:shop")) })
	}
	wg.Wait()
	token := f.tokenSession(auth.Claims{Principal: "user:shop", Origin: &auth.Origin{Unrestricted: true}})
	for i, g := range grants {
		if g != token.Grants {
			t.Errorf("session %d has its own copy", i)
		}
	}
}

func TestGrantsThatWereCompiledDuringAChangeAreNotCached(t *testing.T) {
	f := newEmptyFixture(t)
	f.addRules("user:shop", readA)
	before, stale := f.image, f.identify("user:shop").Grants
	f.apply(metadata.DeletePolicy{Policy: policy("user:shop", readA)})
	f.identify("user:other")
	f.grants.store(before, grantKey{tenant: "t", principal: "user:shop"}, stale, auth.ACLs{}, 1) // a slow session finishes
	f.expectAllowed(f.identify("user:shop"), mayReadA, false)
}

func TestGrantCacheHasALimitedSize(t *testing.T) {
	const rules = 100
	f := newEmptyFixture(t)
	var permissions []auth.Permission
	for i := range rules {
		permissions = append(permissions, f.permissions(fmt.Sprint("stream.publish:stream:t/default/", i))...)
	}
	token := auth.NewGrants("t", permissions)
	for i := range maxCachedPermissions/rules + 10 {
		f.grantsOf(f.image, &auth.Identity{Tenant: "t", Principal: strconv.Itoa(i), Grants: token})
		if n := len(f.grants.entries); n*rules > maxCachedPermissions {
			t.Fatalf("the cache has %d principals with %d permissions each", n, rules)
		}
	}
}
