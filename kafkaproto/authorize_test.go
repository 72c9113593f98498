package kafkaproto

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestTopicAdminRequiresPermission(t *testing.T) {
	h := newBrokerHarness(t, withPermissions("stream.manage default/mine", "stream.subscribe default/read",
		"stream.manage default/read2", "stream.publish default/write"))
	h.createTopics(1, "read", "write", "hidden")
	resp := h.roundTrip(newCreateTopicsRequest(5, topicSpec{name: "mine", partitions: 1, factor: 1}, topicSpec{
		name: "hidden", partitions: 0, factor: 0,
		configs: map[string]string{"x": "y"},
	}, topicSpec{name: "missing", partitions: 1, factor: 1})).(*kmsg.CreateTopicsResponse)
	for i, want := range []errcode.Kind{errcode.OK, errcode.UnauthorizedTopic, errcode.UnauthorizedTopic} {
		wantCode(t, resp.Topics[i].Topic, resp.Topics[i].ErrorCode, want)
	}
	list := kmsg.NewPtrListOffsetsRequest()
	list.SetVersion(1)
	for _, name := range []string{"read", "write", "hidden", "missing"} {
		rt := kmsg.NewListOffsetsRequestTopic()
		rt.Topic = name
		rp := kmsg.NewListOffsetsRequestTopicPartition()
		rp.Timestamp = -1
		rt.Partitions = append(rt.Partitions, rp)
		list.Topics = append(list.Topics, rt)
	}
	topics := h.roundTrip(list).(*kmsg.ListOffsetsResponse).Topics
	for i, want := range []errcode.Kind{errcode.OK, errcode.OK, errcode.UnauthorizedTopic, errcode.UnauthorizedTopic} {
		wantCode(t, "list offsets of "+topics[i].Topic, topics[i].Partitions[0].ErrorCode, want)
	}
	hidden := h.findTopic("hidden").ID
	del := withVersion(kmsg.NewPtrDeleteTopicsRequest(), 6)
	for _, d := range []deleteTarget{
		{name: new("hidden")}, {name: new("missing")}, {id: hidden}, {id: h.findTopic("read").ID},
	} {
		rt := kmsg.NewDeleteTopicsRequestTopic()
		rt.Topic, rt.TopicID = d.name, d.id
		del.Topics = append(del.Topics, rt)
	}
	gone := h.roundTrip(del).(*kmsg.DeleteTopicsResponse).Topics
	for i, want := range []errcode.Kind{
		errcode.UnauthorizedTopic, errcode.UnauthorizedTopic, errcode.UnknownTopicID, errcode.UnauthorizedTopic,
	} {
		wantCode(t, fmt.Sprint("deletion ", i), gone[i].ErrorCode, want)
	}
	if gone[2].Topic != nil {
		t.Errorf("response leaks the name of a hidden topic: %s", *gone[2].Topic)
	}
	if orEmpty(gone[3].Topic) != "read" {
		t.Errorf("the name of a topic that the caller may read is %q", orEmpty(gone[3].Topic))
	}
}

// Without permission, every group API returns GROUP_AUTHORIZATION_FAILED and does not call the coordinator.
func TestGroupAPIsRequirePermission(t *testing.T) {
	h, fake := newGroupHarness(t, func(o *Options) {
		o.Anonymous = &Caller{
			Tenant: testTenant, Permissions: permissionSet{"stream.subscribe default/t": true, "kafka.read /b": true},
		}
	})
	h.backend.addTopic("default", "t", 1)
	c := h.dial()
	commit := withVersion(kmsg.NewPtrOffsetCommitRequest(), 8)
	commit.Group = "a"
	commit.Topics = []kmsg.OffsetCommitRequestTopic{
		{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{}}},
	}
	fetch := withVersion(kmsg.NewPtrOffsetFetchRequest(), 7)
	fetch.Group = "a"
	remove := withVersion(kmsg.NewPtrOffsetDeleteRequest(), 0)
	remove.Group = "b" // the caller has group.consume on b, but not group.manage
	remove.Topics = []kmsg.OffsetDeleteRequestTopic{
		{Topic: "t", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}},
	}
	join, sync := withVersion(kmsg.NewPtrJoinGroupRequest(), 5), withVersion(kmsg.NewPtrSyncGroupRequest(), 3)
	heartbeat, leave := withVersion(kmsg.NewPtrHeartbeatRequest(), 3), withVersion(kmsg.NewPtrLeaveGroupRequest(), 3)
	join.Group, sync.Group, heartbeat.Group, leave.Group = "a", "a", "a", "a"
	describe := withVersion(kmsg.NewPtrDescribeGroupsRequest(), 6)
	drop := withVersion(kmsg.NewPtrDeleteGroupsRequest(), 2)
	describe.Groups, drop.Groups = []string{"a"}, []string{"b"}
	for desc, got := range map[string]int16{
		"commit":    c.roundTrip(commit).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode,
		"fetch":     c.roundTrip(fetch).(*kmsg.OffsetFetchResponse).ErrorCode,
		"remove":    c.roundTrip(remove).(*kmsg.OffsetDeleteResponse).ErrorCode,
		"join":      c.roundTrip(join).(*kmsg.JoinGroupResponse).ErrorCode,
		"sync":      c.roundTrip(sync).(*kmsg.SyncGroupResponse).ErrorCode,
		"heartbeat": c.roundTrip(heartbeat).(*kmsg.HeartbeatResponse).ErrorCode,
		"leave":     c.roundTrip(leave).(*kmsg.LeaveGroupResponse).ErrorCode,
		"describe":  c.roundTrip(describe).(*kmsg.DescribeGroupsResponse).Groups[0].ErrorCode,
		"delete":    c.roundTrip(drop).(*kmsg.DeleteGroupsResponse).Groups[0].ErrorCode,
	} {
		wantCode(t, desc, got, errcode.UnauthorizedGroup)
	}
	if len(loadField(fake, &fake.joins))+len(loadField(fake, &fake.syncs))+
		len(loadField(fake, &fake.requested))+len(loadField(fake, &fake.deleted)) != 0 {
		t.Error("an unauthorized request reached the coordinator")
	}
}

// topicRequests lists APIs that take a topic name. Each send function makes a request and returns the topic's error
// code.
var topicRequests = []struct {
	name string
	send func(c *client, topic string) int16
}{
	{"Produce", func(c *client, topic string) int16 {
		req := newProduceRequest(topic, 0, slices.Clone(oneRecord))
		return c.roundTrip(req).(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode
	}},
	{"Fetch", func(c *client, topic string) int16 {
		req := newFetchRequest(topic, 0)
		req.MaxWaitMillis = 0
		return c.roundTrip(req).(*kmsg.FetchResponse).Topics[0].Partitions[0].ErrorCode
	}},
	{"ListOffsets", func(c *client, topic string) int16 {
		req := kmsg.NewPtrListOffsetsRequest()
		req.Version = 7
		req.Topics = []kmsg.ListOffsetsRequestTopic{
			{
				Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{
					{Timestamp: -1, CurrentLeaderEpoch: -1},
				},
			},
		}
		return c.roundTrip(req).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].ErrorCode
	}},
	{"OffsetForLeaderEpoch", func(c *client, topic string) int16 {
		req := kmsg.NewPtrOffsetForLeaderEpochRequest()
		req.Version = 4
		req.Topics = []kmsg.OffsetForLeaderEpochRequestTopic{
			{Topic: topic, Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{CurrentLeaderEpoch: -1}}},
		}
		return c.roundTrip(req).(*kmsg.OffsetForLeaderEpochResponse).Topics[0].Partitions[0].ErrorCode
	}},
	{"Metadata", func(c *client, topic string) int16 {
		req := newMetadataRequest(9, topic)
		req.AllowAutoTopicCreation = false
		return c.roundTrip(req).(*kmsg.MetadataResponse).Topics[0].ErrorCode
	}},
	{"DescribeTopicPartitions", func(c *client, topic string) int16 {
		req := kmsg.NewPtrDescribeTopicPartitionsRequest()
		req.ResponsePartitionLimit = 100
		req.Topics = []kmsg.DescribeTopicPartitionsRequestTopic{{Topic: topic}}
		return c.roundTrip(req).(*kmsg.DescribeTopicPartitionsResponse).Topics[0].ErrorCode
	}},
	{"DescribeConfigs", func(c *client, topic string) int16 {
		req := kmsg.NewPtrDescribeConfigsRequest()
		req.Resources = []kmsg.DescribeConfigsRequestResource{
			{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic},
		}
		return c.roundTrip(req).(*kmsg.DescribeConfigsResponse).Resources[0].ErrorCode
	}},
	{"DeleteRecords", func(c *client, topic string) int16 {
		req := kmsg.NewPtrDeleteRecordsRequest()
		req.Topics = []kmsg.DeleteRecordsRequestTopic{
			{Topic: topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 0}}},
		}
		return c.roundTrip(req).(*kmsg.DeleteRecordsResponse).Topics[0].Partitions[0].ErrorCode
	}},
	{"DescribeProducers", func(c *client, topic string) int16 {
		req := kmsg.NewPtrDescribeProducersRequest()
		req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: topic, Partitions: []int32{0}}}
		return c.roundTrip(req).(*kmsg.DescribeProducersResponse).Topics[0].Partitions[0].ErrorCode
	}},
}

// In-memory streams cannot be reached by name or ID and are not listed.
func TestInMemoryStreamsAreHidden(t *testing.T) {
	h := newBrokerHarness(t, nil)
	oneRecord = makeBatch(t, 1, []byte("x"))
	res, err := h.meta.Propose(t.Context(), metadata.CreateTopics{Topics: []metadata.NewTopic{
		{
			ID: ids.TopicID{1: 1}, Tenant: "default", Namespace: "default", Name: "memory", Partitions: 1,
			ReplicationFactor: 1, CreateNamespace: true,
		},
	}})
	if err != nil || len(res.Items) != 1 || res.Items[0].Err != nil {
		t.Fatal(err, res.Items)
	}
	testutil.Eventually(t, "the stream exists", func() bool {
		return h.b.Image().Topic("default", "default", "memory") != nil
	})
	memory := h.b.Image().Topic("default", "default", "memory")
	for _, r := range topicRequests {
		if got := r.send(h.client, "memory"); got != 3 {
			t.Errorf("%s: %d, want 3", r.name, got)
		}
	}
	produce := newProduceRequest("", 0, oneRecord)
	produce.Version, produce.Topics[0].TopicID = 13, memory.ID
	if got := produceSummary(h.client, produce); got != "100@-1" {
		t.Errorf("produce by id: %s", got)
	}
	fetch := newFetchRequest("", 0)
	fetch.Version, fetch.Topics[0].TopicID = 13, memory.ID
	if got := fetchSummary(h.client, fetch); got != "100:-1" {
		t.Errorf("fetch by id: %s", got)
	}
	all := kmsg.NewPtrMetadataRequest()
	all.Version = 12
	if topics := h.roundTrip(all).(*kmsg.MetadataResponse).Topics; len(topics) != 0 {
		t.Errorf("listed: %+v", topics)
	}
}

// An unauthorized caller gets TOPIC_AUTHORIZATION_FAILED whether or not the topic exists, and writes nothing. An
// unauthenticated caller is disconnected.
func TestTopicAPIsRequirePermission(t *testing.T) {
	h := newBrokerHarness(t, func(o *Options) {
		o.Anonymous, o.Verifier = nil, tokenVerifier{
			"all": {identity: Identity{Caller: Caller{Tenant: "default", Principal: "all"}}},
			"nothing": {
				identity: Identity{
					Caller: Caller{
						Tenant: "default", Principal: "nothing", Permissions: permissionSet{"stream.subscribe default/other": true},
					},
				},
			},
		}
	})
	oneRecord = makeBatch(t, 1, []byte("x"))
	if res := h.b.Admin().CreateTopics(t.Context(), &Caller{Tenant: "default"}, []broker.NewTopic{
		{Namespace: "default", Stream: "existing", Partitions: 1, ReplicationFactor: 1},
	}, false); res[0].Err != nil {
		t.Fatal(res[0].Err)
	}
	logIn := func(token string) *client {
		c := h.dial()
		handshake(c, 1, "PLAIN")
		if resp := authenticate(c, 2, "\x00default\x00"+token); resp.ErrorCode != 0 {
			t.Fatalf("got %+v", resp)
		}
		return c
	}
	c := logIn("nothing")
	for _, r := range topicRequests {
		for _, topic := range []string{"existing", "missing"} {
			if got := r.send(c, topic); got != 29 {
				t.Errorf("%s of topic %q: %d, want 29", r.name, topic, got)
			}
		}
	}
	id := h.b.Image().Topic("default", "default", "existing").ID
	fetch := newFetchRequest("", 0)
	fetch.Version, fetch.Topics[0].TopicID = 13, id
	if got := fetchSummary(c, fetch); got != "29:-1" && got != "100:-1" {
		t.Errorf("fetch by id: %s", got)
	}
	all := kmsg.NewPtrMetadataRequest()
	all.Version = 12
	if topics := c.roundTrip(all).(*kmsg.MetadataResponse).Topics; len(topics) != 0 {
		t.Errorf("listed: %+v", topics)
	}
	// With acks=0, the error closes the connection.
	acksZero := newProduceRequest("existing", 0, slices.Clone(oneRecord))
	acksZero.Acks = 0
	d := logIn("nothing")
	d.send(acksZero)
	d.wantClosed()
	if got := fetchSummary(logIn("all"), newFetchRequest("existing", 0)); got != "0:0" {
		t.Errorf("fetch after rejected writes = %s, want an empty topic", got)
	}
	for _, req := range []kmsg.Request{
		newProduceRequest("existing", 0, slices.Clone(oneRecord)), newFetchRequest("existing", 0),
		kmsg.NewPtrInitProducerIDRequest(),
	} {
		c := h.dial()
		c.send(req)
		c.wantClosed()
	}
}

// tryProduce writes a record to partition 0 and returns the error code.
func tryProduce(c *client, topic string) int16 {
	c.t.Helper()
	req := newProduceRequest(topic, 0, makeBatch(c.t, 1, []byte("x")))
	return c.roundTrip(req).(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode
}

// tryFetch reads partition 0 without waiting and returns the error code.
func tryFetch(c *client, topic string) int16 {
	c.t.Helper()
	req := newFetchRequest(topic, 0)
	req.MaxWaitMillis = 0
	return c.roundTrip(req).(*kmsg.FetchResponse).Topics[0].Partitions[0].ErrorCode
}

// A connection caches its latest successful check.
func TestAllowedRequestDoesNotAuthorizeADifferentOne(t *testing.T) {
	h := newHarness(t, func(o *Options) {
		o.Anonymous = &Caller{Tenant: testTenant, Permissions: permissionSet{"stream.publish n/a": true}}
	})
	h.backend.addTopic("n", "a", 1)
	h.backend.addTopic("n", "b", 1)
	h.backend.addTopic("m", "a", 1)
	c := h.dial()
	for _, tc := range []struct {
		name, topic string
		send        func(*client, string) int16
	}{
		{"another stream", "n.b", tryProduce},
		{"another namespace", "m.a", tryProduce},
		{"another operation", "n.a", tryFetch},
	} {
		wantCode(t, "allowed request", tryProduce(c, "n.a"), errcode.OK)
		wantCode(t, tc.name, tc.send(c, tc.topic), errcode.UnauthorizedTopic)
		wantCode(t, tc.name+", repeated", tc.send(c, tc.topic), errcode.UnauthorizedTopic)
	}
}

// moveToLogDir sends AlterReplicaLogDirs for partition 0 and returns the error code.
func moveToLogDir(c *client, topic string) int16 {
	c.t.Helper()
	req := &kmsg.AlterReplicaLogDirsRequest{Version: 2, Dirs: []kmsg.AlterReplicaLogDirsRequestDir{
		{Dir: "/felix", Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{{Topic: topic, Partitions: []int32{0}}}},
	}}
	return c.roundTrip(req).(*kmsg.AlterReplicaLogDirsResponse).Topics[0].Partitions[0].ErrorCode
}

func TestMovingAReplicaRequiresAlterOnTheCluster(t *testing.T) {
	for rule, want := range map[string]errcode.Kind{
		"kafka.alter" + onCluster:         errcode.OK,
		"kafka.describe" + onCluster:      errcode.UnauthorizedCluster,
		"kafka.all kafka-topic:default/a": errcode.UnauthorizedCluster,
	} {
		memnet.Run(t, rule, func(t *testing.T) {
			h := newUserHarness(t, nil)
			h.createTopics(1, "a")
			wantCode(t, "move", moveToLogDir(h.connectAs("app", rule), "a"), want)
		})
	}
}

// All tenants share the topic behind __consumer_offsets, so no permission allows changing it.
func TestOffsetsTopicCannotBeManaged(t *testing.T) {
	h := newBrokerHarness(t, func(o *Options) { o.Groups = newFakeGroups() })
	h.propose(metadata.CreateTopics{Topics: []metadata.NewTopic{metadata.GroupsTopic()}})
	h.createTopics(1, "ordinary")
	const internal = "__consumer_offsets"
	for name, send := range map[string]func(c *client, topic string) int16{
		"AlterReplicaLogDirs": moveToLogDir,
		"CreatePartitions": func(c *client, topic string) int16 {
			req := &kmsg.CreatePartitionsRequest{
				ValidateOnly: true, Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: 100}},
			}
			return c.roundTrip(req).(*kmsg.CreatePartitionsResponse).Topics[0].ErrorCode
		},
		"AlterConfigs": func(c *client, topic string) int16 {
			req := &kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{
				{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic},
			}}
			return c.roundTrip(req).(*kmsg.AlterConfigsResponse).Resources[0].ErrorCode
		},
		"DeleteRecords": func(c *client, topic string) int16 {
			req := &kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{
				{Topic: topic, Partitions: make([]kmsg.DeleteRecordsRequestTopicPartition, 1)},
			}}
			return c.roundTrip(req).(*kmsg.DeleteRecordsResponse).Topics[0].Partitions[0].ErrorCode
		},
	} {
		wantCode(t, name+" of an ordinary topic", send(h.client, "ordinary"), errcode.OK)
		wantCode(t, name, send(h.client, internal), errcode.InvalidTopic)
	}
	described := describeConfigs(t, h, 4, kmsg.ConfigResourceTypeTopic, internal, false)
	wantCode(t, "DescribeConfigs", described.ErrorCode, errcode.OK)
}

func TestOnlyUnknownTopicsWaitForTheController(t *testing.T) {
	var syncs atomic.Int32
	h := newBrokerHarness(t, func(o *Options) {
		o.SyncMetadata = func(context.Context) error { syncs.Add(1); return nil }
	})
	h.createTopics(1, "a")
	wantCode(t, "known topic", moveToLogDir(h.client, "a"), errcode.OK)
	if n := syncs.Load(); n != 0 {
		t.Errorf("%d waits for a known topic", n)
	}
	wantCode(t, "unknown topic", moveToLogDir(h.client, "b"), errcode.UnknownShard)
	if n := syncs.Load(); n != 1 {
		t.Errorf("%d waits for an unknown topic, want 1", n)
	}
}

func TestOnlyOperatorsSeeTheDataDirectory(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		h := newUserHarness(t, nil)
		h.grant("operator", "node.manage cluster:*")
		for user, want := range map[string]string{"admin": "/felix", "operator": adaptBroker(h.b).LogDir()} {
			resp := h.connectAs(user).roundTrip(&kmsg.DescribeLogDirsRequest{Version: 4}).(*kmsg.DescribeLogDirsResponse)
			if len(resp.Dirs) != 1 || resp.Dirs[0].Dir != want {
				t.Errorf("%s got %+v, want the directory %s", user, resp, want)
			}
		}
	})
}

// As in Kafka, a caller that may not describe the cluster is not told what else it may do.
func TestClusterOperationsRequireDescribe(t *testing.T) {
	for op, want := range map[kmsg.ACLOperation]int32{
		kmsg.ACLOperationCreate: 0, kmsg.ACLOperationAlter: opAlter | opDescribe,
	} {
		a := topicACL(auth.KafkaClusterName, literal, op)
		a.ResourceType = kmsg.ACLResourceTypeCluster
		if got := clusterOperations(callerWithACL(t, a)); got != want {
			t.Errorf("%s: got %b, want %b", op, got, want)
		}
	}
}
