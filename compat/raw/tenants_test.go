package raw_test

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var _ = register(
	Case{
		ID:   "tenants.admin-apis",
		What: "access another tenant's topic through each admin API",
		Want: "DescribeConfigs 3, AlterConfigs 3, IncrementalAlterConfigs 3, ElectLeaders 3 and not listed, " +
			"AlterPartitionReassignments 3, AlterReplicaLogDirs 3, DescribeLogDirs nothing, DescribeProducers " +
			"3, DescribeTopicPartitions 3, ListConfigResources nothing, DeleteRecords 3, CreatePartitions 3, " +
			"DeleteTopics 3",
		OnlyFelix: "Kafka has no tenants",
	},
	Case{
		ID:        "tenants.quotas",
		What:      "two tenants set and remove quotas for the same user name",
		Want:      "acme: producer_byte_rate 1000; beta: none, 2000, none; acme still 1000",
		OnlyFelix: "Kafka has no tenants",
	},
	Case{
		ID:        "tenants.cluster",
		What:      "DescribeCluster by two tenants",
		Want:      "the same cluster, broker and controller",
		OnlyFelix: "Kafka has no tenants",
	},
	Case{
		ID:        "tenants.groups",
		What:      "the same group id in two tenants: members, generations, states",
		Want:      "acme: Stable with 1 member, generation 2; beta: Stable with 1 member, generation 1",
		OnlyFelix: "Kafka has no tenants",
	},
	Case{
		ID:        "tenants.offsets",
		What:      "the same group id and topic name in two tenants: committed offsets, all of them",
		Want:      "acme: 1, 1 topic; beta: 2, 1 topic",
		OnlyFelix: "Kafka has no tenants",
	},
	Case{
		ID:        "tenants.group-admin",
		What:      "listing, describing, deleting and leaving across tenants",
		Want:      "listed: own groups only; other tenant's member: UNKNOWN_MEMBER_ID (25); deleted: own group only",
		OnlyFelix: "Kafka has no tenants",
	},
	Case{
		ID:        "tenants.topics",
		What:      "two tenants with the same topic name",
		Want:      "separate data, listings and ids",
		OnlyFelix: "Kafka has no tenants",
	},
)

func TestTopicsAreIsolatedByTenant(t *testing.T) {
	if skipUnlessFelix(t, "tenants.topics") {
		return
	}
	a, b := dialSASL(t, "acme", "acme-secret"), dialSASL(t, "beta", "beta-secret")
	topic := uniqueName(t)
	a.createTopic(topic, 1)
	got := "separate data, listings and ids"
	if code := b.metadata(12, topic).Topics[0].ErrorCode; code != 3 && code != 29 {
		got = "beta sees acme's topic: " + codeName(code)
	}
	for _, m := range b.metadata(12).Topics {
		if *m.Topic == topic {
			got = "beta lists acme's topic"
		}
	}
	b.createTopic(topic, 1)
	a.mustProduce(topic, 0, valueBatch("of acme"))
	b.mustProduce(topic, 0, valueBatch("of beta"))
	if sa, sb := a.storedValues(topic, 0), b.storedValues(topic, 0); sa != "of acme" || sb != "of beta" {
		got = sa + "|" + sb
	}
	id := a.topicID(topic)
	if b.topicID(topic) == id {
		got = "one id for both"
	}
	req := fetchRequest("", 0, 0)
	req.Version, req.Topics[0].TopicID = 13, id
	if p := b.fetchOne(req); p.ErrorCode == 0 {
		got = "beta reads acme's topic by its id"
	}
	expect(t, "tenants.topics", got)
}

// adminTopicProbes access a topic through each admin API. Each returns the error code, or whether a listing includes
// the topic.
var adminTopicProbes = []struct {
	api  string
	send func(c *client, topic string) any
}{
	{"DescribeConfigs", func(c *client, topic string) any {
		req := kmsg.NewPtrDescribeConfigsRequest()
		req.Version, req.Resources = 4, []kmsg.DescribeConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic,
		}}
		return do[*kmsg.DescribeConfigsResponse](c, req).Resources[0].ErrorCode
	}},
	{"AlterConfigs", func(c *client, topic string) any {
		req := kmsg.NewPtrAlterConfigsRequest()
		req.Version, req.Resources = 2, []kmsg.AlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic,
		}}
		return do[*kmsg.AlterConfigsResponse](c, req).Resources[0].ErrorCode
	}},
	{"IncrementalAlterConfigs", func(c *client, topic string) any {
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		req.Version = 1
		req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic,
		}}
		return do[*kmsg.IncrementalAlterConfigsResponse](c, req).Resources[0].ErrorCode
	}},
	{"ElectLeaders", func(c *client, topic string) any {
		for _, m := range do[*kmsg.ElectLeadersResponse](c, electRequest(2, 0, "", 0)).Topics {
			if m.Topic == topic {
				return "listed"
			}
		}
		return fmt.Sprintf("%d and not listed", do[*kmsg.ElectLeadersResponse](c,
			electRequest(2, 0, topic, 0)).Topics[0].Partitions[0].ErrorCode)
	}},
	{"AlterPartitionReassignments", func(c *client, topic string) any {
		return do[*kmsg.AlterPartitionAssignmentsResponse](c,
			reassignRequest(1, topic, nil)).Topics[0].Partitions[0].ErrorCode
	}},
	{"AlterReplicaLogDirs", func(c *client, topic string) any {
		req := kmsg.NewPtrAlterReplicaLogDirsRequest()
		req.Version = 2
		req.Dirs = []kmsg.AlterReplicaLogDirsRequestDir{{
			Dir: "/x", Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{{Topic: topic, Partitions: []int32{0}}},
		}}
		return do[*kmsg.AlterReplicaLogDirsResponse](c, req).Topics[0].Partitions[0].ErrorCode
	}},
	{"DescribeLogDirs", func(c *client, topic string) any {
		req := kmsg.NewPtrDescribeLogDirsRequest() // null topics selects all
		req.Version = 4
		for _, d := range do[*kmsg.DescribeLogDirsResponse](c, req).Dirs {
			for _, m := range d.Topics {
				if m.Topic == topic {
					return "the topic"
				}
			}
		}
		return "nothing"
	}},
	{"DescribeProducers", func(c *client, topic string) any {
		req := kmsg.NewPtrDescribeProducersRequest()
		req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: topic, Partitions: []int32{0}}}
		return do[*kmsg.DescribeProducersResponse](c, req).Topics[0].Partitions[0].ErrorCode
	}},
	{"DescribeTopicPartitions", func(c *client, topic string) any {
		req := kmsg.NewPtrDescribeTopicPartitionsRequest()
		req.ResponsePartitionLimit = 100
		req.Topics = []kmsg.DescribeTopicPartitionsRequestTopic{{Topic: topic}}
		return do[*kmsg.DescribeTopicPartitionsResponse](c, req).Topics[0].ErrorCode
	}},
	{"ListConfigResources", func(c *client, topic string) any {
		req := kmsg.NewPtrListConfigResourcesRequest()
		req.Version, req.ResourceTypes = 1, []int8{2}
		for _, r := range do[*kmsg.ListConfigResourcesResponse](c, req).ConfigResources {
			if r.Name == topic {
				return "the topic"
			}
		}
		return "nothing"
	}},
	{"DeleteRecords", func(c *client, topic string) any {
		code, _ := c.deleteRecords(topic, 0, 0)
		return code
	}},
	{"CreatePartitions", func(c *client, topic string) any {
		req := kmsg.NewPtrCreatePartitionsRequest()
		req.Version, req.TimeoutMillis, req.Topics = 3, 10000,
			[]kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: 9}}
		return do[*kmsg.CreatePartitionsResponse](c, req).Topics[0].ErrorCode
	}},
	{"DeleteTopics", func(c *client, topic string) any { return c.deleteTopic(topic).ErrorCode }},
}

func TestAdminAPIsAreIsolatedByTenant(t *testing.T) {
	if skipUnlessFelix(t, "tenants.admin-apis") && skipUnlessFelix(t, "tenants.quotas") &&
		skipUnlessFelix(t, "tenants.cluster") {
		return
	}
	a, b := dialSASL(t, "acme", "acme-secret"), dialSASL(t, "beta", "beta-secret")
	topic := uniqueName(t)
	a.createTopic(topic, 1)
	a.mustProduce(topic, 0, valueBatch("of acme"))
	got := ""
	for i, probe := range adminTopicProbes {
		if i > 0 {
			got += ", "
		}
		got += fmt.Sprint(probe.api, " ", probe.send(b, topic))
	}
	expect(t, "tenants.admin-apis", got)
	if s := a.storedValues(topic, 0); s != "of acme" {
		t.Errorf("acme's topic holds %q afterwards", s)
	}

	user := uniqueName(t)
	set := func(c *client, rate float64) string {
		if code := do[*kmsg.AlterClientQuotasResponse](c, quotaRequest(1, user, rate)).Entries[0].ErrorCode; code != 0 {
			t.Fatal(codeName(code))
		}
		return c.describeQuota(1, user)
	}
	got = "acme: " + set(a, 1000) + "; beta: " + b.describeQuota(1, user)
	if set(b, 2000) == "producer_byte_rate 2000" {
		got += ", 2000"
	}
	got += ", " + set(b, 0)
	if a.describeQuota(1, user) == "producer_byte_rate 1000" {
		got += "; acme still 1000"
	}
	set(a, 0)
	expect(t, "tenants.quotas", got)

	cluster := func(c *client) string {
		req := kmsg.NewPtrDescribeClusterRequest()
		req.Version, req.EndpointType = 1, 1
		resp := do[*kmsg.DescribeClusterResponse](c, req)
		return fmt.Sprintf("%s %s %d %+v", codeName(resp.ErrorCode), resp.ClusterID, resp.ControllerID, resp.Brokers)
	}
	got = "the same cluster, broker and controller"
	if ca, cb := cluster(a), cluster(b); ca != cb {
		got = ca + "; " + cb
	}
	expect(t, "tenants.cluster", got)
}

func TestGroupsAreIsolatedByTenant(t *testing.T) {
	for _, id := range []string{"tenants.groups", "tenants.offsets", "tenants.group-admin"} {
		if skipUnlessFelix(t, id) && id == "tenants.group-admin" {
			return
		}
	}
	acme, beta := dialSASL(t, "acme", "acme-secret"), dialSASL(t, "beta", "beta-secret")
	group, only := newGroupAt(t, acme), newGroupAt(t, acme)
	beta.awaitCoordinator(group)
	topic := acme.newTopic(1)
	beta.createTopic(topic, 1)
	mine, theirs := newMemberOn(dialSASL(t, "acme", "acme-secret"), group),
		newMemberOn(dialSASL(t, "beta", "beta-secret"), group)
	mine.mustJoin()
	syncAll([]*member{mine})
	mine.mustJoin()
	syncAll([]*member{mine})
	theirs.mustJoin()
	syncAll([]*member{theirs})
	a, b := acme.describeGroup(group), beta.describeGroup(group)
	expect(t, "tenants.groups", fmt.Sprintf("acme: %s with %d member, generation %d; beta: %s with %d member, generation %d",
		a.State, len(a.Members), mine.generation, b.State, len(b.Members), theirs.generation))
	foreign := beta.heartbeat(group, mine.id, nil, mine.generation)

	acme.leave(group, mine.id)
	beta.leave(group, theirs.id)
	acme.mustCommit(group, topic, map[int32]int64{0: 1})
	beta.mustCommit(group, topic, map[int32]int64{0: 2})
	acme.mustCommit(only, topic, map[int32]int64{0: 3})
	_, allOfA := acme.offsetFetch(acme.offsetFetchRequest(8, group, ""))
	_, allOfB := beta.offsetFetch(beta.offsetFetchRequest(8, group, ""))
	expect(t, "tenants.offsets", fmt.Sprintf("acme: %d, %d topic; beta: %d, %d topic",
		acme.mustFetchOffset(group, topic, 0), len(allOfA), beta.mustFetchOffset(group, topic, 0), len(allOfB)))

	got := "listed: the other's too"
	listA, listB := acme.listGroups(5, nil, nil), beta.listGroups(5, nil, nil)
	_, both := listA[group]
	_, its := listB[group]
	_, seen := listA[only]
	if _, leak := listB[only]; both && its && seen && !leak {
		got = "listed: own groups only"
	}
	if codes := acme.deleteGroups(group); codes[0] != 0 {
		t.Fatal(codeName(codes[0]))
	}
	deleted := "deleted: the other's too"
	if beta.mustFetchOffset(group, topic, 0) == 2 && acme.mustFetchOffset(group, topic, 0) == -1 {
		deleted = "deleted: own group only"
	}
	expect(t, "tenants.group-admin", fmt.Sprintf("%s; other tenant's member: %s; %s", got, codeName(foreign), deleted))
}
