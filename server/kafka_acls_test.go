package server

import (
	"bytes"
	"fmt"
	"math"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// clusterACL holds the overrides for an ACL on the cluster.
func clusterACL(op kmsg.ACLOperation, more ...any) []any {
	return append([]any{"ResourceType", kmsg.ACLResourceTypeCluster, "ResourceName", "kafka-cluster", "Operation", op}, more...)
}

func TestDenialsHostsAndAllUsersApplyToOpenConnections(t *testing.T) {
	s := startSecuredNode(t)
	s.addUser("default", "app")
	admin, app, fetch := s.addAdmin("default"), s.login("app"), s.request(kmsg.Fetch, 13)
	for _, step := range []struct {
		principal, host string
		permission      kmsg.ACLPermissionType
		want            int16
	}{
		{"User:*", "10.0.0.1", kmsg.ACLPermissionTypeAllow, 29},
		{"Group:app", "*", kmsg.ACLPermissionTypeAllow, 29},
		{"User:*", "127.0.0.1", kmsg.ACLPermissionTypeAllow, 0},
		{"User:app", "10.0.0.1", kmsg.ACLPermissionTypeDeny, 0},
		{"User:app", "127.0.0.0/8", kmsg.ACLPermissionTypeDeny, 29},
	} {
		admin.want(s.request(kmsg.CreateACLs, 3,
			"Principal", step.principal, "Host", step.host, "PermissionType", step.permission), 0)
		app.want(fetch, step.want)
	}
	s.apply(metadata.DeleteUser{Tenant: "default", Name: "app"})
	s.addUser("default", "app")
	s.login("app").want(fetch, 29) // the denial outlives its user
}

func TestOneInvalidACLStoresNoneOfTheRequest(t *testing.T) {
	s := startSecuredNode(t)
	admin := s.addAdmin("default")
	before := s.controller.Image().PolicyCount()
	req := s.request(kmsg.CreateACLs, 3).(*kmsg.CreateACLsRequest)
	req.Creations = append(req.Creations, req.Creations[0])
	req.Creations[1].Principal = "User:\x00" // only the controller rejects this
	admin.want(req, 42)
	if added := s.controller.Image().PolicyCount() - before; added != 0 {
		t.Errorf("%d ACLs were stored", added)
	}
}

func TestTenThousandACLsImportInOneRequest(t *testing.T) {
	testutil.SlowWithRace(t)
	s := startSecuredNode(t)
	admin := s.addAdmin("default")
	req := s.request(kmsg.CreateACLs, 3, "Principal", "User:*").(*kmsg.CreateACLsRequest)
	for i := 1; i < 10_000; i++ {
		req.Creations = append(req.Creations, req.Creations[0])
		req.Creations[i].ResourceName = fmt.Sprint("t", i)
	}
	admin.want(req, 0)
	listed := admin.want(s.request(kmsg.DescribeACLs, 3, "Principal", nil, "ResourceName", nil), 0)
	if n := len(listed.(*kmsg.DescribeACLsResponse).Resources); n != 10_000 {
		t.Errorf("listed %d resources, want 10000", n)
	}
}

func TestClusterACLsStayWithinTheirTenantAndWithinKafka(t *testing.T) {
	s := startSecuredNode(t)
	s.addUser("default", "bystander")
	s.addUser("other", "app")
	s.addUser("other", "native", "cache.read:cache:other/*/*")
	s.addAdmin("other").want(s.request(kmsg.CreateACLs, 3, clusterACL(kmsg.ACLOperationAll, "Principal", "User:*")...), 0)
	s.login("bystander").want(s.request(kmsg.DescribeLogDirs, 4), 31)

	app := s.login("other/app")
	broker := []any{"ResourceType", kmsg.ConfigResourceTypeBroker, "ResourceName", "1", "ConfigNames", nil}
	for _, req := range []kmsg.Request{
		s.request(kmsg.DescribeLogDirs, 4, "Topics", nil), s.request(kmsg.DescribeConfigs, 4, broker...),
	} {
		got := app.want(req, 0).AppendTo(nil)
		if bytes.Contains(got, []byte(s.config.DataDir)) || bytes.Contains(got, []byte("orders")) {
			t.Errorf("%T reveals a path or another tenant's topic: %q", req, got)
		}
	}
	app.want(s.request(kmsg.IncrementalAlterConfigs, 1, append(broker, "ResourceName", "")...), 31)
	app.want(s.request(kmsg.CreateTopics, 5), 0)
	app.want(s.request(kmsg.InitProducerID, 4), 0)
	app.want(s.request(kmsg.CreateACLs, 3, "Principal", "User:new"), 0)
	app.want(s.request(kmsg.AlterUserSCRAMCredentials, 0, "Name", "new"), 0)
	app.want(s.request(kmsg.AlterUserSCRAMCredentials, 0, "Name", "native"), 31)
	app.want(s.request(kmsg.AlterUserSCRAMCredentials, 0, "Name", "admin"), 31)
}

func TestAdministratorCanRemoveDenialsOfEverything(t *testing.T) {
	s := startSecuredNode(t)
	admin := s.addAdmin("default")
	deny := []any{"Principal", "User:*", "Operation", kmsg.ACLOperationAll, "PermissionType", 2}
	for kind, name := range map[kmsg.ACLResourceType]string{
		kmsg.ACLResourceTypeCluster: "kafka-cluster", kmsg.ACLResourceTypeTopic: "*", kmsg.ACLResourceTypeGroup: "*",
	} {
		admin.want(s.request(kmsg.CreateACLs, 3, append(deny, "ResourceType", kind, "ResourceName", name)...), 0)
	}
	admin = s.login("admin")
	admin.want(s.request(kmsg.DescribeLogDirs, 4), 31)
	admin.want(s.request(kmsg.OffsetCommit, 8), 30)
	filter := append(deny, "ResourceType", kmsg.ACLResourceTypeAny, "ResourceName", nil)
	admin.want(s.request(kmsg.DescribeACLs, 3, filter...), 0)
	admin.want(s.request(kmsg.DeleteACLs, 3, filter...), 0)
	admin.want(s.request(kmsg.DescribeLogDirs, 4), 0)
	admin.want(s.request(kmsg.OffsetCommit, 8), 0)
}

func TestMissingTopicHasAuthorizedOperationsIfItMayBeDescribed(t *testing.T) {
	s := startSecuredNode(t)
	s.addUser("default", "app", "kafka.read:kafka-topic:default/readable", "kafka.create:kafka-topic:default/hidden")
	app := s.login("app")
	for topic, want := range map[string]struct {
		code       int16
		operations int32
	}{"readable": {3, 1<<kmsg.ACLOperationRead | 1<<kmsg.ACLOperationDescribe}, "hidden": {29, math.MinInt32}} {
		resp := app.want(s.request(kmsg.DescribeTopicPartitions, 0, "Topic", topic), want.code)
		described := resp.(*kmsg.DescribeTopicPartitionsResponse).Topics[0].AuthorizedOperations
		resp = app.want(s.request(kmsg.Metadata, 9, "Topic", topic, "IncludeTopicAuthorizedOperations", true), want.code)
		listed := resp.(*kmsg.MetadataResponse).Topics[0].AuthorizedOperations
		if described != want.operations || listed != want.operations {
			t.Errorf("%s: got operations %b and %b, want %b", topic, described, listed, want.operations)
		}
	}
}

func TestStreamAndQueuePermissionsImplyNoGroupsOrTransactions(t *testing.T) {
	s := startSecuredNode(t)
	s.addUser("default", "app", "ns.manage:namespace:default/*", "group.manage:group:default/default/orders/billing")
	app := s.login("app")
	app.want(s.request(kmsg.OffsetCommit, 8), 30)
	app.want(s.request(kmsg.DeleteGroups, 2), 30)
	app.want(s.txnRequest(kmsg.EndTxn, 3), 53)
}
