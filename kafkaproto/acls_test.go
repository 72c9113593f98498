package kafkaproto

import (
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestACLsAreDisabledForAnonymousClients(t *testing.T) {
	h := newBrokerHarness(t, nil)
	describe := kmsg.NewPtrDescribeACLsRequest()
	describe.Version = 3
	if resp := h.roundTrip(describe).(*kmsg.DescribeACLsResponse); resp.ErrorCode != 54 || resp.ErrorMessage == nil {
		t.Errorf("describe: %+v", resp)
	}
	create := kmsg.NewPtrCreateACLsRequest()
	create.Version, create.Creations = 3, make([]kmsg.CreateACLsRequestCreation, 2)
	if resp := h.roundTrip(create).(*kmsg.CreateACLsResponse); len(resp.Results) != 2 ||
		resp.Results[1].ErrorCode != 54 {
		t.Errorf("create: %+v", resp)
	}
	remove := kmsg.NewPtrDeleteACLsRequest()
	remove.Version, remove.Filters = 3, make([]kmsg.DeleteACLsRequestFilter, 2)
	if resp := h.roundTrip(remove).(*kmsg.DeleteACLsResponse); len(resp.Results) != 2 ||
		resp.Results[1].ErrorCode != 54 {
		t.Errorf("delete: %+v", resp)
	}
}

// Version 0 has no pattern type, so the handlers rely on the decoder's default.
func TestACLVersion0MeansLiteralNames(t *testing.T) {
	describe := &kmsg.DescribeACLsRequest{}
	create := &kmsg.CreateACLsRequest{Creations: make([]kmsg.CreateACLsRequestCreation, 1)}
	remove := &kmsg.DeleteACLsRequest{Filters: make([]kmsg.DeleteACLsRequestFilter, 1)}
	for _, req := range []kmsg.Request{describe, create, remove} {
		if err := req.ReadFrom(req.AppendTo(nil)); err != nil {
			t.Fatal(err)
		}
	}
	if describe.ResourcePatternType != literal || create.Creations[0].ResourcePatternType != literal ||
		remove.Filters[0].ResourcePatternType != literal {
		t.Errorf("got %+v, %+v and %+v", describe, create, remove)
	}
}

// anyACL matches every ACL.
var anyACL = aclFilter{
	ResourceType: kmsg.ACLResourceTypeAny, ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
	Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny,
}

// aclText formats all parts of an ACL.
func aclText(a *kmsg.CreateACLsRequestCreation) string {
	return fmt.Sprintf("%s %s from %s to %s %s %s %s",
		a.PermissionType, a.Principal, a.Host, a.Operation, a.ResourcePatternType, a.ResourceType, a.ResourceName)
}

// wantACLs checks that got has the aclText of each of want, in any order.
func wantACLs(t *testing.T, desc string, got []string, want ...*kmsg.CreateACLsRequestCreation) {
	t.Helper()
	var texts []string
	for _, a := range want {
		texts = append(texts, aclText(a))
	}
	slices.Sort(texts)
	if !slices.Equal(slices.Sorted(slices.Values(got)), texts) {
		t.Errorf("%s: got %q, want %q", desc, got, texts)
	}
}

// createACLs returns the error code that all of the ACLs get.
func createACLs(c *client, list ...*kmsg.CreateACLsRequestCreation) int16 {
	c.t.Helper()
	req := &kmsg.CreateACLsRequest{Version: 3}
	for _, a := range list {
		req.Creations = append(req.Creations, *a)
	}
	results := c.roundTrip(req).(*kmsg.CreateACLsResponse).Results
	differs := func(r kmsg.CreateACLsResponseResult) bool { return r.ErrorCode != results[0].ErrorCode }
	if len(results) != len(list) || slices.ContainsFunc(results, differs) {
		c.t.Fatalf("got %+v, want %d equal results", results, len(list))
	}
	return results[0].ErrorCode
}

func describeACLsRequest(f aclFilter) *kmsg.DescribeACLsRequest {
	return &kmsg.DescribeACLsRequest{
		Version: 3, ResourceType: f.ResourceType, ResourceName: f.ResourceName, ResourcePatternType: f.ResourcePatternType,
		Principal: f.Principal, Host: f.Host, Operation: f.Operation, PermissionType: f.PermissionType,
	}
}

// describeACLs returns the aclText of each ACL that matches f.
func describeACLs(c *client, f aclFilter) (list []string, code int16) {
	c.t.Helper()
	resp := c.roundTrip(describeACLsRequest(f)).(*kmsg.DescribeACLsResponse)
	for _, r := range resp.Resources {
		for _, a := range r.ACLs {
			list = append(list, aclText(&kmsg.CreateACLsRequestCreation{
				ResourceType: r.ResourceType, ResourceName: r.ResourceName, ResourcePatternType: r.ResourcePatternType,
				Principal: a.Principal, Host: a.Host, Operation: a.Operation, PermissionType: a.PermissionType,
			}))
		}
	}
	return list, resp.ErrorCode
}

// deleteACLs returns the aclText of each deleted ACL, and the error code of each filter.
func deleteACLs(c *client, filters ...aclFilter) (list []string, codes []int16) {
	c.t.Helper()
	req := &kmsg.DeleteACLsRequest{Version: 3}
	for _, f := range filters {
		req.Filters = append(req.Filters, kmsg.DeleteACLsRequestFilter(f))
	}
	for _, r := range c.roundTrip(req).(*kmsg.DeleteACLsResponse).Results {
		codes = append(codes, r.ErrorCode)
		for _, a := range r.MatchingACLs {
			list = append(list, aclText(&kmsg.CreateACLsRequestCreation{
				ResourceType: a.ResourceType, ResourceName: a.ResourceName, ResourcePatternType: a.ResourcePatternType,
				Principal: a.Principal, Host: a.Host, Operation: a.Operation, PermissionType: a.PermissionType,
			}))
		}
	}
	return list, codes
}

// wantStoredACLs checks the ACLs for topics that an administrator sees.
func wantStoredACLs(t *testing.T, admin *client, want ...*kmsg.CreateACLsRequestCreation) {
	t.Helper()
	topics := anyACL
	topics.ResourceType = kmsg.ACLResourceTypeTopic
	got, code := describeACLs(admin, topics)
	wantCode(t, "list", code, errcode.OK)
	wantACLs(t, "stored", got, want...)
}

func TestACLAPIsRequirePermission(t *testing.T) {
	const ok, denied = errcode.OK, errcode.UnauthorizedCluster
	for _, tc := range []struct {
		name         string
		rules        []string
		list, change errcode.Kind
	}{
		{"no rules", nil, denied, denied},
		{"rbac.view", []string{"rbac.view" + onTenant}, ok, denied},
		{"rbac.policy.manage", []string{"rbac.policy.manage" + onTenant}, denied, ok},
		{"one namespace", []string{"rbac.view namespace:default/n", "rbac.policy.manage namespace:default/n"}, denied, denied},
		{"Describe on the cluster", []string{"kafka.describe" + onCluster}, ok, denied},
		{"Alter on the cluster", []string{"kafka.alter" + onCluster}, ok, ok},
		{"Alter is denied", []string{"kafka.all" + onCluster, "deny kafka.alter" + onCluster}, ok, denied},
	} {
		memnet.Run(t, tc.name, func(t *testing.T) {
			h := newUserHarness(t, nil)
			admin, c := h.connectAs("admin"), h.connectAs("app", tc.rules...)
			old, added := topicACL("old", literal, kmsg.ACLOperationRead), topicACL("new", literal, kmsg.ACLOperationRead)
			wantCode(t, "setup", createACLs(admin, old), ok)
			filter := anyACL
			filter.ResourceName = &old.ResourceName

			listed, code := describeACLs(c, filter)
			wantCode(t, "describe", code, tc.list)
			if (len(listed) > 0) != (tc.list == ok) {
				t.Errorf("listed %q", listed)
			}
			wantCode(t, "create", createACLs(c, added), tc.change)
			deleted, codes := deleteACLs(c, filter)
			wantCode(t, "delete", codes[0], tc.change)
			if tc.change == ok {
				wantACLs(t, "deleted", deleted, old)
				wantStoredACLs(t, admin, added)
			} else {
				wantACLs(t, "deleted", deleted)
				wantStoredACLs(t, admin, old)
			}
		})
	}
}

func TestACLsAreDisabledWithoutAnAuthorizer(t *testing.T) {
	for authorizer, want := range map[access.Authorizer]errcode.Kind{
		access.NoAuthorizer: errcode.SecurityDisabled, access.DenyByDefault: errcode.OK,
	} {
		memnet.Test(t, func(t *testing.T) {
			admin := newUserHarness(t, func(o *Options) {
				o.Access.UseKafkaRules(access.KafkaRules{Tenant: "default", Authorizer: authorizer})
			}).connectAs("admin")
			wantCode(t, "create", createACLs(admin, topicACL("pay", literal, kmsg.ACLOperationRead)), want)
			_, code := describeACLs(admin, anyACL)
			wantCode(t, "describe", code, want)
			_, codes := deleteACLs(admin, anyACL)
			wantCode(t, "delete", codes[0], want)
		})
	}
}

// The expected matches are those of Kafka's ResourcePatternFilter and AccessControlEntryFilter.
func TestACLFiltersSelectWhatIsListedAndDeleted(t *testing.T) {
	type (
		creation = kmsg.CreateACLsRequestCreation
		acls     = []*creation
	)
	const read, match, anyPattern = kmsg.ACLOperationRead, kmsg.ACLResourcePatternTypeMatch, kmsg.ACLResourcePatternTypeAny
	variant := func(change func(*creation)) *creation {
		a := topicACL("other", literal, read)
		change(a)
		return a
	}
	var (
		exact, samePrefix  = topicACL("pay", literal, read), topicACL("pay", prefixed, read)
		short, shortPrefix = topicACL("pa", literal, read), topicACL("pa", prefixed, read)
		star, starPrefix   = topicACL("*", literal, read), topicACL("*", prefixed, read)
		longPrefix         = topicACL("payroll", prefixed, read)

		group = variant(func(a *creation) { a.ResourceType = kmsg.ACLResourceTypeGroup })
		write = variant(func(a *creation) { a.Operation = kmsg.ACLOperationWrite })
		deny  = variant(func(a *creation) { a.PermissionType = kmsg.ACLPermissionTypeDeny })
		user  = variant(func(a *creation) { a.Principal = "User:b" })
		host  = variant(func(a *creation) { a.Host = "10.0.0.7" })

		all = acls{exact, samePrefix, short, shortPrefix, star, starPrefix, longPrefix, group, write, deny, user, host}
	)
	named := func(name string, pattern kmsg.ACLResourcePatternType) func(*aclFilter) {
		return func(f *aclFilter) { f.ResourceName, f.ResourcePatternType = &name, pattern }
	}
	for _, tc := range []struct {
		name   string
		change func(*aclFilter)
		want   acls
	}{
		{"everything", func(*aclFilter) {}, all},
		{"resource type", func(f *aclFilter) { f.ResourceType = group.ResourceType }, acls{group}},
		{"operation", func(f *aclFilter) { f.Operation = write.Operation }, acls{write}},
		{"All is not a wildcard", func(f *aclFilter) { f.Operation = kmsg.ACLOperationAll }, nil},
		{"permission", func(f *aclFilter) { f.PermissionType = deny.PermissionType }, acls{deny}},
		{"principal", func(f *aclFilter) { f.Principal = &user.Principal }, acls{user}},
		{"host", func(f *aclFilter) { f.Host = &host.Host }, acls{host}},
		{"literal name", named("pay", literal), acls{exact}},
		{"literal star", named("*", literal), acls{star}},
		{"prefixed name", named("pay", prefixed), acls{samePrefix}},
		{"name with any pattern", named("pay", anyPattern), acls{exact, samePrefix}},
		{"MATCH", named("pay", match), acls{exact, samePrefix, shortPrefix, star}},
		{"MATCH without a name", func(f *aclFilter) { f.ResourcePatternType = match }, all},
		{
			"all prefixes", func(f *aclFilter) { f.ResourcePatternType = prefixed },
			acls{samePrefix, shortPrefix, starPrefix, longPrefix},
		},
	} {
		memnet.Run(t, tc.name, func(t *testing.T) {
			admin, filter := newUserHarness(t, nil).connectAs("admin"), anyACL
			tc.change(&filter)
			wantCode(t, "create", createACLs(admin, all...), errcode.OK)
			listed, code := describeACLs(admin, filter)
			wantCode(t, "describe", code, errcode.OK)
			wantACLs(t, "listed", listed, tc.want...)

			deleted, codes := deleteACLs(admin, filter)
			wantCode(t, "delete", codes[0], errcode.OK)
			wantACLs(t, "deleted", deleted, tc.want...)
			// The administrator's own rules are not ACLs, so no filter removes them.
			left, code := describeACLs(admin, anyACL)
			wantCode(t, "describe the rest", code, errcode.OK)
			wantACLs(t, "deleted and left", append(left, deleted...), all...)
		})
	}
}

func TestDeletedACLIsReportedForEachFilterThatMatchesIt(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		admin := newUserHarness(t, nil).connectAs("admin")
		var acls []*kmsg.CreateACLsRequestCreation
		for i := range 100 {
			acls = append(acls, topicACL(fmt.Sprint("t", i), literal, kmsg.ACLOperationRead))
		}
		wantCode(t, "create", createACLs(admin, acls...), errcode.OK)
		topics := anyACL
		topics.ResourceType = kmsg.ACLResourceTypeTopic

		deleted, codes := deleteACLs(admin, slices.Repeat([]aclFilter{topics}, maxDeleteMatches/len(acls)+1)...)
		wantCode(t, "too many matches", codes[0], errcode.InvalidRequest)
		wantACLs(t, "too many matches", deleted)
		wantStoredACLs(t, admin, acls...)

		deleted, _ = deleteACLs(admin, topics, topics)
		wantACLs(t, "deleted", deleted, slices.Concat(acls, acls)...)
		wantStoredACLs(t, admin)
	})
}

func TestACLFilterWithUnknownElementIsRejected(t *testing.T) {
	for name, change := range map[string]func(*aclFilter){
		"resource type": func(f *aclFilter) { f.ResourceType = kmsg.ACLResourceTypeUnknown },
		"pattern type":  func(f *aclFilter) { f.ResourcePatternType = kmsg.ACLResourcePatternTypeUnknown },
		"operation":     func(f *aclFilter) { f.Operation = kmsg.ACLOperationUnknown },
		"permission":    func(f *aclFilter) { f.PermissionType = kmsg.ACLPermissionTypeUnknown },
	} {
		memnet.Run(t, name, func(t *testing.T) {
			admin, invalid, valid := newUserHarness(t, nil).connectAs("admin"), anyACL, anyACL
			kept, removed := topicACL("a", literal, kmsg.ACLOperationRead), topicACL("b", literal, kmsg.ACLOperationRead)
			wantCode(t, "create", createACLs(admin, kept, removed), errcode.OK)
			change(&invalid)
			valid.ResourceName = &removed.ResourceName

			_, code := describeACLs(admin, invalid)
			wantCode(t, "describe", code, errcode.InvalidRequest)
			_, codes := deleteACLs(admin, invalid, valid)
			wantCode(t, "the invalid filter", codes[0], errcode.InvalidRequest)
			wantCode(t, "the valid filter", codes[1], errcode.OK)
			wantStoredACLs(t, admin, kept)
		})
	}
}

func TestDescribeACLsListsEachResourceOnce(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		admin := newUserHarness(t, nil).connectAs("admin")
		wantCode(t, "create", createACLs(admin,
			topicACL("pay", literal, kmsg.ACLOperationRead), topicACL("pay", literal, kmsg.ACLOperationWrite)), errcode.OK)
		resources := admin.roundTrip(describeACLsRequest(anyACL)).(*kmsg.DescribeACLsResponse).Resources
		if len(resources) != 1 || len(resources[0].ACLs) != 2 {
			t.Errorf("got %+v, want one resource with two ACLs", resources)
		}
	})
}

func TestInvalidACLFailsItsWholeRequest(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		admin := newUserHarness(t, nil).connectAs("admin")
		allow, deny := topicACL("*", literal, kmsg.ACLOperationRead), topicACL("", literal, kmsg.ACLOperationRead)
		deny.PermissionType = kmsg.ACLPermissionTypeDeny
		wantCode(t, "without a name", createACLs(admin, allow, deny), errcode.InvalidRequest)
		wantStoredACLs(t, admin)
		deny.ResourceName = "pay"
		wantCode(t, "with a name", createACLs(admin, allow, deny), errcode.OK)
		wantStoredACLs(t, admin, allow, deny)
	})
}

func TestACLsOfOtherTenantsAreNotListedOrDeleted(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		h := newUserHarness(t, nil)
		foreign := metadata.Policy{Tenant: "other", Subject: "user:a", Action: "kafka.read", Object: "kafka-topic:other/x"}
		h.propose(metadata.CreateTenant{Name: "other"})
		h.propose(metadata.PutPolicy{Policy: foreign})
		admin, own := h.connectAs("admin"), topicACL("pay", literal, kmsg.ACLOperationRead)
		wantCode(t, "create", createACLs(admin, own), errcode.OK)
		wantStoredACLs(t, admin, own)
		deleted, _ := deleteACLs(admin, anyACL)
		wantACLs(t, "deleted", deleted, own)
		if !h.b.Image().HasPolicy(foreign) {
			t.Error("the other tenant's ACL was deleted")
		}
	})
}

func TestEachChangedACLIsAuditedOnce(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		h := newUserHarness(t, nil)
		admin := h.connectAs("admin")
		entries := func(api string) []string {
			return []string{
				"administrative change: user:admin " + api + " kafka.read on kafka-topic:default/a for user:a",
				"administrative change: user:admin " + api + " kafka.write on kafka-topic:default/b* for user:a",
			}
		}
		createACLs(admin, topicACL("a", literal, kmsg.ACLOperationRead), topicACL("b", prefixed, kmsg.ACLOperationWrite))
		h.audit.want(t, entries("CreateAcls")...)
		deleteACLs(h.connectAs("app"), anyACL)
		h.audit.want(t, "permission denied: user:app DeleteAcls cluster")
		deleteACLs(admin, anyACL, anyACL)
		h.audit.want(t, entries("DeleteAcls")...)
	})
}

// A change that the controller did not store is not reported as done. A denied request does not reach the controller.
func TestACLChangesFailWithoutController(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		h := newUserHarness(t, nil)
		admin, a := h.connectAs("admin"), topicACL("pay", literal, kmsg.ACLOperationRead)
		wantCode(t, "setup", createACLs(admin, a), errcode.OK)
		testutil.Must(t, h.meta.Close())

		wantCode(t, "create", createACLs(admin, topicACL("new", literal, kmsg.ACLOperationRead)), errcode.NotController)
		deleted, codes := deleteACLs(admin, anyACL)
		wantCode(t, "delete", codes[0], errcode.NotController)
		wantACLs(t, "deleted", deleted)
		_, codes = deleteACLs(h.connectAs("app"), anyACL)
		wantCode(t, "delete without permission", codes[0], errcode.UnauthorizedCluster)
	})
}
