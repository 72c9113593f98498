package raw_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/raw"
)

var _ = register(
	Case{
		ID:   "metadata.foreign-cursor",
		What: "DescribeTopicPartitions with a cursor on another topic",
		Want: codeName(42),
	},
	Case{
		ID:   "metadata.franz-go",
		What: "franz-go with default settings lists topics (the other clients: compat/clients)",
		Want: "listed",
	},
	Case{
		ID:   "admin.describe-cluster",
		What: "DescribeCluster, endpoint type brokers; endpoint type controllers",
		Want: "0, brokers; MISMATCHED_ENDPOINT_TYPE (114)",
	},
	Case{
		ID:   "admin.describe-topic-partitions",
		What: "DescribeTopicPartitions of three topics, limit 2, then by cursor",
		Want: "sorted pages, all partitions once",
	},
	Case{ID: "metadata.v0", What: "Metadata v0, empty list", Want: "all"},
	Case{ID: "metadata.v1-null", What: "Metadata v1, null list", Want: "all"},
	Case{ID: "metadata.v1-empty", What: "Metadata v1, empty list", Want: "none, brokers listed"},
	Case{ID: "metadata.id", What: "Metadata v12 by id", Want: "0, the topic"},
	Case{ID: "metadata.unknown-id", What: "Metadata v12, unknown id", Want: "UNKNOWN_TOPIC_ID (100), null name"},
	Case{
		ID:   "metadata.id-v10",
		What: "Metadata v10 with an id; v11 with a null name",
		Want: "INVALID_REQUEST (42); INVALID_REQUEST (42)",
	},
	Case{
		ID:   "metadata.name",
		What: "Metadata for an invalid name, creation allowed",
		Want: "INVALID_TOPIC_EXCEPTION (17)",
	},
	Case{
		ID:   "metadata.dots",
		What: "Metadata for `.`, `..` and a name of 250 characters",
		Want: "INVALID_TOPIC_EXCEPTION (17); INVALID_TOPIC_EXCEPTION (17); INVALID_TOPIC_EXCEPTION (17)",
	},
	Case{
		ID:   "metadata.prefixed",
		What: "Metadata for a missing topic whose name starts with `default.`",
		Want: "UNKNOWN_TOPIC_OR_PARTITION (3)",
	},
	Case{
		ID:   "metadata.operations",
		What: "authorized operations when not asked for (v8, v12)",
		Want: "-2147483648 -2147483648",
	},
	Case{
		ID:   "auto-create.off",
		What: "missing topic, creation not allowed by the request",
		Want: "UNKNOWN_TOPIC_OR_PARTITION (3), not created",
	},
	Case{
		ID:   "auto-create.on",
		What: "missing topic, creation allowed, 50 requests in parallel",
		Want: "created once, every error code is 0, 3 or 5",
	},
	Case{
		ID:   "auto-create.v1",
		What: "Metadata v1, which has no allow_auto_topic_creation field, for a missing topic",
		Want: "created",
	},
	Case{
		ID:   "metadata.same",
		What: "Metadata and DescribeCluster on several connections and versions",
		Want: "same cluster id, controller, broker ids, addresses and topic ids",
	},
	Case{ID: "metadata.controller", What: "controller id", Want: "one of the listed brokers"},
	Case{
		ID:   "metadata.address",
		What: "leaders and replicas appear in the broker list at the address that the client dialed",
		Want: "yes",
	},
	Case{
		ID:   "auto-create.partitions",
		What: "successful Metadata responses with no partitions during auto-creation",
		Want: "none",
	},
)

func TestMetadata(t *testing.T) {
	c := dial(t)
	topic, other := c.newTopic(2), c.newTopic(1)
	id := c.topicID(topic)
	has := func(resp *kmsg.MetadataResponse) string {
		var found int
		for _, m := range resp.Topics {
			if *m.Topic == topic || *m.Topic == other {
				found++
			}
		}
		if found == 2 {
			return "all"
		}
		return fmt.Sprintf("%d topics, %d of ours", len(resp.Topics), found)
	}
	v0 := metadataRequest(0)
	v0.Topics = []kmsg.MetadataRequestTopic{}
	expect(t, "metadata.v0", has(do[*kmsg.MetadataResponse](c, v0)))
	expect(t, "metadata.v1-null", has(c.metadata(1)))
	v1 := metadataRequest(1)
	v1.Topics = []kmsg.MetadataRequestTopic{}
	resp := do[*kmsg.MetadataResponse](c, v1)
	none := fmt.Sprintf("%d topics", len(resp.Topics))
	if len(resp.Topics) == 0 && len(resp.Brokers) > 0 {
		none = "none, brokers listed"
	}
	expect(t, "metadata.v1-empty", none)

	byID := func(version int16, id [16]byte) kmsg.MetadataResponseTopic {
		req := metadataRequest(version)
		rt := kmsg.NewMetadataRequestTopic()
		rt.TopicID = id
		if version < 12 && id != [16]byte{} {
			rt.Topic = kmsg.StringPtr("")
		}
		req.Topics = append(req.Topics, rt)
		return do[*kmsg.MetadataResponse](c, req).Topics[0]
	}
	found := byID(12, id)
	got := codeName(found.ErrorCode)
	if found.Topic != nil && *found.Topic == topic && len(found.Partitions) == 2 && found.TopicID == id {
		got += ", the topic"
	}
	expect(t, "metadata.id", got)
	unknown := byID(12, [16]byte{9, 9, 9})
	got = codeName(unknown.ErrorCode)
	if unknown.Topic == nil {
		got += ", null name"
	}
	expect(t, "metadata.unknown-id", got)
	allowed := metadataRequest(12, "raw.not legal")
	allowed.AllowAutoTopicCreation = true
	expect(t, "metadata.name", codeName(do[*kmsg.MetadataResponse](c, allowed).Topics[0].ErrorCode))
	allowed = metadataRequest(12, ".", "..", strings.Repeat("n", 250))
	allowed.AllowAutoTopicCreation = true
	var codes []int16
	for _, m := range do[*kmsg.MetadataResponse](c, allowed).Topics {
		codes = append(codes, m.ErrorCode)
	}
	expect(t, "metadata.dots", codeNames(codes...))
	expect(t, "metadata.prefixed", codeName(c.metadata(12, "default."+
		strings.TrimPrefix(uniqueName(t), "raw.")).Topics[0].ErrorCode))
	operations := func(version int16) int32 { return c.metadata(version, topic).Topics[0].AuthorizedOperations }
	expect(t, "metadata.operations", fmt.Sprint(operations(8), operations(12)))
}

func TestMetadataRejectsTopicIDsBeforeV12(t *testing.T) {
	code := func(version int16, topic *string, id [16]byte) string {
		c := dial(t)
		req := metadataRequest(version)
		rt := kmsg.NewMetadataRequestTopic()
		rt.Topic, rt.TopicID = topic, id
		req.Topics = append(req.Topics, rt)
		frame, correlation := c.Encode(req)
		if topic == nil {
			// kmsg encodes a nil name as empty in v10 and v11, so patch the length byte to mean null.
			i := strings.LastIndex(string(frame), string(append(id[:], 1)))
			frame[i+16] = 0
		}
		if err := c.SendBytes(frame); err != nil {
			t.Fatal(err)
		}
		resp, err := c.Receive(req, correlation)
		if err != nil {
			return err.Error()
		}
		return codeName(resp.(*kmsg.MetadataResponse).Topics[0].ErrorCode)
	}
	id := [16]byte{7, 7, 7}
	expect(t, "metadata.id-v10", code(10, kmsg.StringPtr(uniqueName(t)), id)+"; "+code(11, nil, id))
}

func TestAutoCreation(t *testing.T) {
	c := dial(t)
	missing := uniqueName(t)
	first := codeName(c.metadata(12, missing).Topics[0].ErrorCode)
	if c.metadata(12, missing).Topics[0].ErrorCode == 3 {
		first += ", not created"
	}
	expect(t, "auto-create.off", first)

	topic := uniqueName(t)
	const parallel = 50
	results := make([]string, parallel)
	var empty sync.Map
	var wait sync.WaitGroup
	for i := range parallel {
		d := dial(t)
		wait.Go(func() {
			req := metadataRequest(9, topic)
			req.AllowAutoTopicCreation = true
			resp, err := d.Do(req)
			if err != nil {
				results[i] = err.Error()
				return
			}
			m := resp.(*kmsg.MetadataResponse).Topics[0]
			if code := m.ErrorCode; code != 0 && code != 3 && code != 5 {
				results[i] = codeName(code)
			}
			if m.ErrorCode == 0 && len(m.Partitions) == 0 {
				empty.Store(i, true)
			}
		})
	}
	wait.Wait()
	got := "created once, every error code is 0, 3 or 5"
	for _, a := range results {
		if a != "" {
			got = a
		}
	}
	await(t, "the created topic", func() bool { return c.metadata(9, topic).Topics[0].ErrorCode == 0 })
	id := c.topicID(topic)
	c.metadata(9, topic)
	if c.topicID(topic) != id {
		got = "created twice"
	}
	expect(t, "auto-create.on", got)
	none := "none"
	empty.Range(func(any, any) bool {
		none = "some"
		return false
	})
	expect(t, "auto-create.partitions", none)

	old := uniqueName(t)
	c.metadata(1, old)
	await(t, "creation by Metadata v1", func() bool { return c.metadata(9, old).Topics[0].ErrorCode == 0 })
	expect(t, "auto-create.v1", "created")
}

func TestMetadataIsConsistentAcrossConnections(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	views := map[string]bool{}
	for range 3 {
		d := dial(t)
		for version := int16(10); version <= 12; version++ {
			m := d.metadata(version, topic)
			b := m.Brokers[0]
			views[fmt.Sprintf("%s %d %d %s:%d %x", *m.ClusterID, m.ControllerID, b.NodeID, b.Host, b.Port,
				m.Topics[0].TopicID)] = true
		}
		req := kmsg.NewPtrDescribeClusterRequest()
		cluster := do[*kmsg.DescribeClusterResponse](d, req)
		b := cluster.Brokers[0]
		views[fmt.Sprintf("%s %d %d %s:%d %x", cluster.ClusterID, cluster.ControllerID, b.NodeID, b.Host, b.Port,
			d.topicID(topic))] = true
	}
	got := "same cluster id, controller, broker ids, addresses and topic ids"
	if len(views) != 1 {
		got = fmt.Sprint(views)
	}
	expect(t, "metadata.same", got)
}

func TestMetadataReferencesListedBrokers(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(3)
	m := c.metadata(12, topic)
	var ids []int32
	addresses := "yes"
	host, portText, err := net.SplitHostPort(server.Addr())
	if err != nil {
		t.Fatal(err)
	}
	port, err := strconv.Atoi(portText)
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range m.Brokers {
		ids = append(ids, b.NodeID)
		if b.Host != host || b.Port != int32(port) {
			addresses = fmt.Sprintf("%s:%d", b.Host, b.Port)
		}
	}
	got := "one of the listed brokers"
	if !slices.Contains(ids, m.ControllerID) {
		got = fmt.Sprintf("%d, brokers %v", m.ControllerID, ids)
	}
	expect(t, "metadata.controller", got)
	for _, p := range m.Topics[0].Partitions {
		if !slices.Contains(ids, p.Leader) || len(p.Replicas) == 0 || !slices.Contains(ids, p.Replicas[0]) ||
			len(p.ISR) == 0 {
			addresses = fmt.Sprintf("leader %d replicas %v in-sync %v", p.Leader, p.Replicas, p.ISR)
		}
	}
	expect(t, "metadata.address", addresses)
}

func TestDescribeCluster(t *testing.T) {
	c := dial(t)
	req := kmsg.NewPtrDescribeClusterRequest()
	req.Version, req.EndpointType = 1, 1
	resp := do[*kmsg.DescribeClusterResponse](c, req)
	got := codeName(resp.ErrorCode)
	if len(resp.Brokers) == 1 && resp.ClusterID != "" && resp.ControllerID == resp.Brokers[0].NodeID {
		got += ", brokers"
	}
	req.EndpointType = 2
	expect(t, "admin.describe-cluster", got+"; "+codeName(do[*kmsg.DescribeClusterResponse](c, req).ErrorCode))
}

func TestDescribeTopicPartitions(t *testing.T) {
	c := dial(t)
	topics := []string{c.newTopic(1), c.newTopic(3), c.newTopic(1)}
	slices.Sort(topics)
	req := kmsg.NewPtrDescribeTopicPartitionsRequest()
	req.ResponsePartitionLimit = 2
	for _, topic := range []string{topics[2], topics[0], topics[1]} {
		rt := kmsg.NewDescribeTopicPartitionsRequestTopic()
		rt.Topic = topic
		req.Topics = append(req.Topics, rt)
	}
	var seen, want []string
	for _, topic := range topics {
		for p := range len(c.metadata(9, topic).Topics[0].Partitions) {
			want = append(want, fmt.Sprintf("%s/%d", topic, p))
		}
	}
	pages := 0
	for ; pages < 10; pages++ {
		resp := do[*kmsg.DescribeTopicPartitionsResponse](c, req)
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				seen = append(seen, fmt.Sprintf("%s/%d", stringOrNull(topic.Topic), p.Partition))
			}
		}
		if resp.NextCursor == nil {
			break
		}
		cursor := kmsg.NewDescribeTopicPartitionsRequestCursor()
		cursor.Topic, cursor.Partition = resp.NextCursor.Topic, resp.NextCursor.Partition
		req.Cursor = &cursor
	}
	got := fmt.Sprint(seen)
	if slices.Equal(seen, want) && pages > 0 {
		got = "sorted pages, all partitions once"
	}
	expect(t, "admin.describe-topic-partitions", got)
}

func TestFranzGoListsTopics(t *testing.T) {
	topic := dial(t).newTopic(2)
	ctx, cancel := context.WithTimeout(context.Background(), raw.Timeout)
	defer cancel()
	topics, err := kadm.NewClient(newFranzClient(t)).ListTopics(ctx)
	if err != nil {
		t.Fatal(err)
	}
	got := "not listed"
	if d, ok := topics[topic]; ok && d.Err == nil && len(d.Partitions) == 2 {
		got = "listed"
	}
	expect(t, "metadata.franz-go", got)
}

func TestCursorMustNameRequestedTopic(t *testing.T) {
	c := dial(t)
	resp := do[*kmsg.DescribeTopicPartitionsResponse](c, &kmsg.DescribeTopicPartitionsRequest{
		Topics: []kmsg.DescribeTopicPartitionsRequestTopic{{Topic: c.newTopic(1)}},
		Cursor: &kmsg.DescribeTopicPartitionsRequestCursor{Topic: "-"}, ResponsePartitionLimit: 10,
	})
	expect(t, "metadata.foreign-cursor", codeName(resp.Topics[0].ErrorCode))
}
