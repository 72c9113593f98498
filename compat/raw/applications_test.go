package raw_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/raw"
)

// Behaviour that Debezium, MirrorMaker, lag monitors and admin consoles depend on.
var _ = register(
	Case{
		ID:   "create-topics.any-name",
		What: "create, produce to and read topics that start with `__debezium-heartbeat.`, `default.` and `.`",
		Want: "x; x; x",
	},
	Case{
		ID:   "configs.delete-unknown",
		What: "SET retention.ms=-1 and DELETE message.format.version, as MirrorMaker does for a Kafka 3 source",
		Want: "0",
	},
	Case{
		ID:   "invalid-batch.record-errors",
		What: "record_errors for a batch whose records 0 and 2 have no key, sent to a compacted topic",
		Want: "[INVALID_RECORD (87) 0 2]",
	},
	Case{
		ID:   "idempotence.recreated",
		What: "a producer continues its sequence after the topic is deleted and recreated",
		Want: "0, stored",
	},
	Case{
		ID:   "admin.cluster-operations",
		What: "DescribeCluster: authorized operations of an unrestricted client, as a bit set",
		Want: "1111110100000",
	},
	Case{
		ID:   "offsets-topic.internal",
		What: "`__consumer_offsets`: internal flag; Produce; CreateTopics",
		Want: "true; INVALID_TOPIC_EXCEPTION (17); TOPIC_ALREADY_EXISTS (36)",
	},
	Case{
		ID:   "offsets-topic.records",
		What: "records in `__consumer_offsets` after an offset commit and a rebalance",
		Want: "partition 0 at 7; consumer group with 1 member",
	},
	Case{
		ID: "offsets-topic.end",
		What: "partitions of `__consumer_offsets` with no record just before the end offset, after a share group; " +
			"a consumer-protocol group; an open, a committed and an aborted transaction; a deleted topic",
		Want: "0; 0; 0; 0; 0; 0",
	},
)

func TestTopicNamesWithoutNamespace(t *testing.T) {
	c := dial(t)
	var got []string
	for _, prefix := range []string{"__debezium-heartbeat.", "default.", "."} {
		topic := prefix + uniqueName(t)
		c.createTopic(topic, 1)
		c.mustProduce(topic, 0, valueBatch("x"))
		got = append(got, c.storedValues(topic, 0))
	}
	expect(t, "create-topics.any-name", strings.Join(got, "; "))
}

func TestDeleteUnknownConfig(t *testing.T) {
	c := dial(t)
	expect(t, "configs.delete-unknown", codeName(c.alterTopicConfigs(c.newTopic(1), false,
		configChange{key: "retention.ms", value: "-1"}, configChange{op: 1, key: "message.format.version"})))
}

func TestEveryInvalidRecordIsReported(t *testing.T) {
	c := dial(t)
	batch := raw.NewBatch(now(), raw.Record{}, raw.Record{Key: []byte("k")}, raw.Record{}).Encode()
	expect(t, "invalid-batch.record-errors", c.produceSummary(9, c.newTopic(1, "cleanup.policy=compact"), batch))
}

func TestProducerSurvivesTopicRecreation(t *testing.T) {
	c := dial(t)
	topic, id := c.newTopic(1), c.producerID()
	c.mustProduce(topic, 0, idempotentBatch(id, 0, 0, 3))
	c.deleteTopic(topic)
	await(t, "the deletion", func() bool { return c.listOffsets(7, topic, 0, -1).ErrorCode != 0 })
	c.createTopic(topic, 1)
	expect(t, "idempotence.recreated", produceOutcome(c, topic, idempotentBatch(id, 0, 3, 3)))
}

func TestClusterAuthorizedOperations(t *testing.T) {
	req := kmsg.NewPtrDescribeClusterRequest()
	req.IncludeClusterAuthorizedOperations = true
	resp := do[*kmsg.DescribeClusterResponse](dial(t), req)
	expect(t, "admin.cluster-operations", fmt.Sprintf("%b", resp.ClusterAuthorizedOperations))
}

// TestOffsetsTopic checks that __consumer_offsets is read-only and holds commits and group metadata in Kafka's format.
func TestOffsetsTopic(t *testing.T) {
	const name = "__consumer_offsets"
	c := dial(t)
	topic, group := c.newTopic(1), newGroup(t)
	c.mustCommit(group, topic, map[int32]int64{0: 7})
	joinAndSyncMembers(t, group, 1, func(int, *member) {})
	m := c.metadata(12, name).Topics[0]
	expect(t, "offsets-topic.internal", fmt.Sprint(m.IsInternal, "; ", codeNames(
		c.produce(name, 0, valueBatch("x")).ErrorCode,
		do[*kmsg.CreateTopicsResponse](c, createRequest(name, 1, 1)).Topics[0].ErrorCode,
	)))

	var commit, members string
	for p := range int32(len(m.Partitions)) {
		for _, r := range c.fetchRecords(name, p, c.mustListOffset(name, p, -2)) {
			var (
				offsetKey   kmsg.OffsetCommitKey
				offsetValue kmsg.OffsetCommitValue
				groupKey    kmsg.GroupMetadataKey
				groupValue  kmsg.GroupMetadataValue
			)
			switch {
			case offsetKey.ReadFrom(r.Key) == nil && offsetKey.Version == 1 && offsetKey.Group == group &&
				offsetKey.Topic == topic && offsetValue.ReadFrom(r.Value) == nil:
				commit = fmt.Sprintf("partition %d at %d", offsetKey.Partition, offsetValue.Offset)
			case groupKey.ReadFrom(r.Key) == nil && groupKey.Version == 2 && groupKey.Group == group &&
				groupValue.ReadFrom(r.Value) == nil && len(groupValue.Members) > 0:
				members = fmt.Sprintf("%s group with %d member", groupValue.ProtocolType, len(groupValue.Members))
			}
		}
	}
	expect(t, "offsets-topic.records", commit+"; "+members)
}

// Lag monitors such as kminion export nothing until they have received the last record of every partition.
func TestOffsetsTopicEndsWithARecord(t *testing.T) {
	const name = "__consumer_offsets"
	c := dial(t)
	var got []string
	check := func() {
		incomplete := 0
		for p := range int32(len(c.metadata(12, name).Topics[0].Partitions)) {
			end := c.mustListOffset(name, p, -1)
			if end > 0 && len(c.fetchRecords(name, p, end-1)) == 0 {
				incomplete++
			}
		}
		got = append(got, fmt.Sprint(incomplete))
	}
	newShareQueue(t, 1).acquire(1)
	check()
	topic := c.newTopic(1)
	c.newConsumer(newGroup(t), topic).awaitPartitions(1)
	check()
	p, group := newTxnProducer(t, true), newGroup(t)
	p.must(p.commitOffset(group, 1))
	check()
	p.must(p.end(true))
	p.awaitMarkers()
	check()
	p.must(p.commitOffset(group, 2), p.end(false))
	p.awaitMarkers()
	check()
	c.mustCommit(newGroup(t), topic, map[int32]int64{0: 7})
	c.deleteTopic(topic)
	check()
	expect(t, "offsets-topic.end", strings.Join(got, "; "))
}
