package raw_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
)

var _ = register(
	Case{
		ID:   "create-topics.counts",
		What: "CreateTopics v7 with 3 partitions and replication factor 1",
		Want: "0, 3 partitions, factor 1, topic id, configs",
	},
	Case{
		ID:   "create-topics.defaults",
		What: "CreateTopics with partition count -1 and replication factor -1",
		Want: "0, 1 partition, factor 1",
	},
	Case{ID: "create-topics.validate", What: "CreateTopics with validate_only", Want: "0, not created"},
	Case{ID: "create-topics.exists", What: "CreateTopics for an existing topic", Want: "TOPIC_ALREADY_EXISTS (36)"},
	Case{ID: "create-topics.name", What: "CreateTopics with an invalid name", Want: "INVALID_TOPIC_EXCEPTION (17)"},
	Case{ID: "create-topics.unknown-config", What: "CreateTopics with an unknown config", Want: "INVALID_CONFIG (40)"},
	Case{
		ID:   "create-topics.bad-config",
		What: "bad values: retention.ms=soon, cleanup.policy=maybe, compression.type=rar, max.message.bytes=-1",
		Want: "INVALID_CONFIG (40); INVALID_CONFIG (40); INVALID_CONFIG (40); INVALID_CONFIG (40)",
	},
	Case{
		ID:   "create-topics.duplicate",
		What: "CreateTopics with the same name twice",
		Want: "INVALID_REQUEST (42), not created",
	},
	Case{
		ID:   "create-topics.partitions",
		What: "CreateTopics with 0 partitions; with -2 partitions",
		Want: "INVALID_PARTITIONS (37); INVALID_PARTITIONS (37)",
	},
	Case{
		ID:   "create-topics.factor",
		What: "CreateTopics with replication factor 0; with factor 2 on a single broker",
		Want: "INVALID_REPLICATION_FACTOR (38); INVALID_REPLICATION_FACTOR (38)",
	},
	Case{
		ID:   "create-topics.assignment",
		What: "CreateTopics with a replica assignment: valid; unknown broker; combined with a partition count",
		Want: "0; INVALID_REPLICA_ASSIGNMENT (39); INVALID_REQUEST (42)",
	},
	Case{
		ID:   "create-topics.others",
		What: "CreateTopics with one valid and one invalid topic",
		Want: "0, created; INVALID_TOPIC_EXCEPTION (17)",
	},
	Case{ID: "delete-topics.name", What: "DeleteTopics by name (v6)", Want: "0, name and id in the response, gone"},
	Case{ID: "delete-topics.id", What: "DeleteTopics by id (v6)", Want: "0, name and id in the response, gone"},
	Case{
		ID:   "delete-topics.missing",
		What: "DeleteTopics with an unknown name; an unknown ID",
		Want: "UNKNOWN_TOPIC_OR_PARTITION (3); UNKNOWN_TOPIC_ID (100)",
	},
	Case{ID: "delete-topics.recreate", What: "recreate a deleted topic", Want: "new id, offsets from 0"},
	Case{
		ID:   "create-partitions.grow",
		What: "CreatePartitions 3 -> 6, produce to the last one",
		Want: "0, 6 partitions, 0",
	},
	Case{
		ID:   "create-partitions.shrink",
		What: "CreatePartitions from 6 to 3; from 6 to 6",
		Want: "INVALID_PARTITIONS (37); INVALID_PARTITIONS (37)",
	},
	Case{
		ID:   "create-partitions.missing",
		What: "CreatePartitions for an unknown topic",
		Want: "UNKNOWN_TOPIC_OR_PARTITION (3)",
	},
	Case{
		ID:   "create-partitions.validate",
		What: "CreatePartitions from 6 to 9 with validate_only",
		Want: "0, 6 partitions",
	},
	Case{ID: "delete-records.to-10", What: "DeleteRecords to 10 of 20", Want: "0, log start 10, ListOffsets -2: 10"},
	Case{ID: "delete-records.to-hw", What: "DeleteRecords to -1", Want: "0, log start 20, ListOffsets -2: 20"},
	Case{
		ID:   "delete-records.beyond",
		What: "DeleteRecords beyond the high watermark; below the log start; -2",
		Want: "OFFSET_OUT_OF_RANGE (1); 0, log start 20; OFFSET_OUT_OF_RANGE (1)",
	},
	Case{
		ID:   "delete-records.missing",
		What: "DeleteRecords of a missing topic and a missing partition",
		Want: "UNKNOWN_TOPIC_OR_PARTITION (3); UNKNOWN_TOPIC_OR_PARTITION (3)",
	},
	Case{
		ID:   "create-topics.create-v4",
		What: "CreateTopics v4 with partition count -1 and replication factor -1",
		Want: "0",
	},
	Case{
		ID:   "admin.unprefixed-topic",
		What: "use a topic with no namespace prefix in data and admin requests",
		Want: "0 everywhere",
	},
	Case{
		ID:   "delete-topics.deletes",
		What: "DeleteTopics v5 of an existing and a missing topic",
		Want: "one result per topic: 0; UNKNOWN_TOPIC_OR_PARTITION (3)",
	},
	Case{
		ID:   "create-topics.create-configs",
		What: "configs in the CreateTopics response",
		Want: "more than 20, with sources",
	},
	Case{
		ID:        "create-topics.usable-immediately",
		What:      "produce immediately after CreateTopics returns",
		Want:      "0",
		WantKafka: "0, or a retriable error",
		Why: "in Felix a topic is usable on a broker as soon as it responds; " +
			"Kafka may create the log slightly later",
	},
	Case{
		ID:   "metadata.new-id",
		What: "delete and create under one name: topic id, log end, leader epoch",
		Want: "new id, empty, epoch 0",
	},
)

// deleteRecords advances a partition's log start offset. An offset of -1 means the high watermark.
func (c *client) deleteRecords(topic string, partition int32, offset int64) (code int16, lowWatermark int64) {
	c.t.Helper()
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.Version, req.TimeoutMillis = 2, 10000
	rt := kmsg.NewDeleteRecordsRequestTopic()
	rt.Topic = topic
	rp := kmsg.NewDeleteRecordsRequestTopicPartition()
	rp.Partition, rp.Offset = partition, offset
	rt.Partitions = append(rt.Partitions, rp)
	req.Topics = append(req.Topics, rt)
	p := do[*kmsg.DeleteRecordsResponse](c, req).Topics[0].Partitions[0]
	return p.ErrorCode, p.LowWatermark
}

// deleteTopic deletes a topic by name with DeleteTopics v6 and returns the result.
func (c *client) deleteTopic(topic string) kmsg.DeleteTopicsResponseTopic {
	c.t.Helper()
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.Version, req.TimeoutMillis = 6, 10000
	rt := kmsg.NewDeleteTopicsRequestTopic()
	rt.Topic = &topic
	req.Topics = append(req.Topics, rt)
	return do[*kmsg.DeleteTopicsResponse](c, req).Topics[0]
}

// tryCreateTopic sends CreateTopics for one topic and returns the result, even on error. If change is not nil, it
// edits the request first.
func (c *client) tryCreateTopic(
	topic string, partitions int32, factor int16, change func(*kmsg.CreateTopicsRequest),
) kmsg.CreateTopicsResponseTopic {
	c.t.Helper()
	req := createRequest(topic, partitions, factor)
	if change != nil {
		change(req)
	}
	return do[*kmsg.CreateTopicsResponse](c, req).Topics[0]
}

// topicExists reports whether Metadata finds the topic.
func (c *client) topicExists(topic string) bool {
	c.t.Helper()
	return c.metadata(9, topic).Topics[0].ErrorCode != 3
}

func withConfig(key, value string) func(*kmsg.CreateTopicsRequest) {
	return func(req *kmsg.CreateTopicsRequest) {
		rc := kmsg.NewCreateTopicsRequestTopicConfig()
		rc.Name, rc.Value = key, &value
		req.Topics[0].Configs = append(req.Topics[0].Configs, rc)
	}
}

func TestCreateTopics(t *testing.T) {
	c := dial(t)
	topic := uniqueName(t)
	created := c.tryCreateTopic(topic, 3, 1, nil)
	got := fmt.Sprintf("%s, %d partitions, factor %d", codeName(created.ErrorCode), created.NumPartitions,
		created.ReplicationFactor)
	if created.TopicID != [16]byte{} {
		got += ", topic id"
	}
	if len(created.Configs) > 20 {
		got += ", configs"
	}
	expect(t, "create-topics.counts", got)
	sources := true
	for _, config := range created.Configs {
		sources = sources && config.Source != 0
	}
	got = fmt.Sprintf("%d, sources %v", len(created.Configs), sources)
	if len(created.Configs) > 20 && sources {
		got = "more than 20, with sources"
	}
	expect(t, "create-topics.create-configs", got)
	created = c.tryCreateTopic(uniqueName(t), -1, -1, nil)
	expect(t, "create-topics.defaults", fmt.Sprintf("%s, %d partition, factor %d", codeName(created.ErrorCode),
		created.NumPartitions, created.ReplicationFactor))

	only := uniqueName(t)
	got = codeName(c.tryCreateTopic(only, 1, 1, func(req *kmsg.CreateTopicsRequest) {
		req.ValidateOnly = true
	}).ErrorCode)
	if !c.topicExists(only) {
		got += ", not created"
	}
	expect(t, "create-topics.validate", got)
	expect(t, "create-topics.exists", codeName(c.tryCreateTopic(topic, 1, 1, nil).ErrorCode))
	expect(t, "create-topics.name", codeName(c.tryCreateTopic("raw.bad name", 1, 1, nil).ErrorCode))
	expect(t, "create-topics.unknown-config", codeName(c.tryCreateTopic(uniqueName(t), 1, 1,
		withConfig("no.such.config", "1")).ErrorCode))
	var codes []int16
	for _, kv := range [][2]string{{
		"retention.ms", "soon",
	}, {"cleanup.policy", "maybe"}, {"compression.type", "rar"}, {"max.message.bytes", "-1"}} {
		codes = append(codes, c.tryCreateTopic(uniqueName(t), 1, 1, withConfig(kv[0], kv[1])).ErrorCode)
	}
	expect(t, "create-topics.bad-config", codeNames(codes...))
	twice := uniqueName(t)
	got = codeName(c.tryCreateTopic(twice, 1, 1, func(req *kmsg.CreateTopicsRequest) {
		req.Topics = append(req.Topics, req.Topics[0])
	}).ErrorCode)
	if !c.topicExists(twice) {
		got += ", not created"
	}
	expect(t, "create-topics.duplicate", got)
	expect(t, "create-topics.partitions", codeNames(c.tryCreateTopic(uniqueName(t), 0, 1, nil).ErrorCode,
		c.tryCreateTopic(uniqueName(t), -2, 1, nil).ErrorCode))
	expect(t, "create-topics.factor", codeNames(c.tryCreateTopic(uniqueName(t), 1, 0, nil).ErrorCode,
		c.tryCreateTopic(uniqueName(t), 1, 2, nil).ErrorCode))
	broker := c.metadata(9).Brokers[0].NodeID
	assign := func(ids ...int32) func(*kmsg.CreateTopicsRequest) {
		return func(req *kmsg.CreateTopicsRequest) {
			ra := kmsg.NewCreateTopicsRequestTopicReplicaAssignment()
			ra.Replicas = ids
			req.Topics[0].ReplicaAssignment = append(req.Topics[0].ReplicaAssignment, ra)
		}
	}
	expect(t, "create-topics.assignment", codeNames(c.tryCreateTopic(uniqueName(t), -1, -1, assign(broker)).ErrorCode,
		c.tryCreateTopic(uniqueName(t), -1, -1, assign(broker+7)).ErrorCode,
		c.tryCreateTopic(uniqueName(t), 1, 1, assign(broker)).ErrorCode))

	good := uniqueName(t)
	req := createRequest(good, 1, 1)
	bad := kmsg.NewCreateTopicsRequestTopic()
	bad.Topic, bad.NumPartitions, bad.ReplicationFactor = "raw.bad name", 1, 1
	req.Topics = append(req.Topics, bad)
	results := map[string]int16{}
	for _, a := range do[*kmsg.CreateTopicsResponse](c, req).Topics {
		results[a.Topic] = a.ErrorCode
	}
	got = codeName(results[good])
	await(t, "the good topic", func() bool { return c.topicExists(good) })
	got += ", created"
	expect(t, "create-topics.others", got+"; "+codeName(results["raw.bad name"]))
	expect(t, "create-topics.create-v4", codeName(c.tryCreateTopic(uniqueName(t), -1, -1,
		func(req *kmsg.CreateTopicsRequest) { req.Version = 4 }).ErrorCode))
}

func TestDeleteTopics(t *testing.T) {
	c := dial(t)
	byName, byID := c.newTopic(1), c.newTopic(1)
	c.mustProduce(byName, 0, valueBatch("a"))
	idOfName, id := c.topicID(byName), c.topicID(byID)
	summarize := func(a kmsg.DeleteTopicsResponseTopic, topic string, id [16]byte) string {
		got := codeName(a.ErrorCode)
		if a.Topic != nil && *a.Topic == topic && a.TopicID == id {
			got += ", name and id in the response"
		}
		await(t, "the topic to be gone", func() bool { return !c.topicExists(topic) })
		return got + ", gone"
	}
	expect(t, "delete-topics.name", summarize(c.deleteTopic(byName), byName, idOfName))
	deleteID := func(id [16]byte) kmsg.DeleteTopicsResponseTopic {
		req := kmsg.NewPtrDeleteTopicsRequest()
		req.Version, req.TimeoutMillis = 6, 10000
		rt := kmsg.NewDeleteTopicsRequestTopic()
		rt.TopicID = id
		req.Topics = append(req.Topics, rt)
		return do[*kmsg.DeleteTopicsResponse](c, req).Topics[0]
	}
	expect(t, "delete-topics.id", summarize(deleteID(id), byID, id))
	expect(t, "delete-topics.missing", codeNames(c.deleteTopic(uniqueName(t)).ErrorCode,
		deleteID([16]byte{3, 1, 4}).ErrorCode))
	c.createTopic(byName, 1)
	got := "old id"
	if c.topicID(byName) != idOfName {
		got = "new id"
	}
	expect(t, "delete-topics.recreate", fmt.Sprintf("%s, offsets from %d", got,
		c.mustProduce(byName, 0, valueBatch("b"))))

	req := kmsg.NewPtrDeleteTopicsRequest()
	req.Version, req.TimeoutMillis = 5, 10000
	missing := uniqueName(t)
	req.TopicNames = []string{byName, missing}
	results := map[string]int16{}
	for _, a := range do[*kmsg.DeleteTopicsResponse](c, req).Topics {
		results[stringOrNull(a.Topic)] = a.ErrorCode
	}
	got = fmt.Sprint(results)
	if len(results) == 2 {
		got = "one result per topic: " + codeNames(results[byName], results[missing])
	}
	expect(t, "delete-topics.deletes", got)
}

func TestCreatePartitions(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(3)
	grow := func(topic string, count int32, validate bool) int16 {
		req := kmsg.NewPtrCreatePartitionsRequest()
		req.Version, req.TimeoutMillis, req.ValidateOnly = 3, 10000, validate
		rt := kmsg.NewCreatePartitionsRequestTopic()
		rt.Topic, rt.Count = topic, count
		req.Topics = append(req.Topics, rt)
		return do[*kmsg.CreatePartitionsResponse](c, req).Topics[0].ErrorCode
	}
	partitions := func() int { return len(c.metadata(9, topic).Topics[0].Partitions) }
	code := grow(topic, 6, false)
	await(t, "six partitions that serve", func() bool {
		return partitions() == 6 && c.listOffsets(7, topic, 5, -1).ErrorCode == 0
	})
	expect(t, "create-partitions.grow", fmt.Sprintf("%s, %d partitions, %s", codeName(code), partitions(),
		codeName(c.produce(topic, 5, valueBatch("x")).ErrorCode)))
	expect(t, "create-partitions.shrink", codeNames(grow(topic, 3, false), grow(topic, 6, false)))
	expect(t, "create-partitions.missing", codeName(grow(uniqueName(t), 3, false)))
	expect(t, "create-partitions.validate", fmt.Sprintf("%s, %d partitions", codeName(grow(topic, 9, true)),
		partitions()))
}

func TestDeleteRecords(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	for range 20 {
		c.mustProduce(topic, 0, valueBatch("x"))
	}
	remove := func(offset int64) string {
		code, low := c.deleteRecords(topic, 0, offset)
		if code != 0 {
			return codeName(code)
		}
		return fmt.Sprintf("0, log start %d", low)
	}
	first := func() string { return fmt.Sprintf(", ListOffsets -2: %d", c.mustListOffset(topic, 0, -2)) }
	expect(t, "delete-records.to-10", remove(10)+first())
	expect(t, "delete-records.to-hw", remove(-1)+first())
	expect(t, "delete-records.beyond", remove(21)+"; "+remove(5)+"; "+remove(-2))
	code1, _ := c.deleteRecords(uniqueName(t), 0, 0)
	code2, _ := c.deleteRecords(topic, 9, 0)
	expect(t, "delete-records.missing", codeNames(code1, code2))
}

func TestUnprefixedTopicName(t *testing.T) {
	c := dial(t)
	topic := "t40-" + strings.TrimPrefix(uniqueName(t), "raw.")
	c.createTopic(topic, 1)
	c.mustProduce(topic, 0, valueBatch("a", "b"))
	code1, low := c.deleteRecords(topic, 0, 1)
	code2, _ := c.topicConfigs(topic)
	codes := []int16{
		c.fetch(topic, 0, 1).ErrorCode, c.listOffsets(7, topic, 0, -1).ErrorCode, c.epochEnd(topic, -1, 0).ErrorCode,
		code1, code2, c.alterTopicConfigs(topic, false, configChange{
			0, "retention.ms", "60000",
		}), c.metadata(12, topic).Topics[0].ErrorCode,
		c.deleteTopic(topic).ErrorCode,
	}
	got := codeNames(codes...)
	if low == 1 && !slices.ContainsFunc(codes, func(code int16) bool { return code != 0 }) {
		got = "0 everywhere"
	}
	expect(t, "admin.unprefixed-topic", got)
}

func TestProduceImmediatelyAfterCreate(t *testing.T) {
	c := dial(t)
	got := "0"
	for range 20 {
		topic := uniqueName(t)
		resp := do[*kmsg.CreateTopicsResponse](c, createRequest(topic, 1, 1))
		if code := resp.Topics[0].ErrorCode; code != 0 {
			t.Fatal(codeName(code))
		}
		if code := c.produce(topic, 0, valueBatch("x")).ErrorCode; code != 0 {
			got = codeName(code)
			if code == 3 || code == 5 || code == 6 {
				got = "a retriable error"
			}
		}
	}
	if server.Kind() == harness.Kafka && (got == "0" || got == "a retriable error") {
		got = "0, or a retriable error"
	}
	expect(t, "create-topics.usable-immediately", got)
}

func TestRecreatedTopicStartsEmpty(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	id := c.topicID(topic)
	c.mustProduce(topic, 0, valueBatch("a", "b"))
	if code := c.deleteTopic(topic).ErrorCode; code != 0 {
		t.Fatal(codeName(code))
	}
	await(t, "the topic to be gone", func() bool { return c.metadata(9, topic).Topics[0].ErrorCode != 0 })
	c.createTopic(topic, 1)
	got := "old id"
	if c.topicID(topic) != id {
		got = "new id"
	}
	if c.mustListOffset(topic, 0, -1) == 0 && c.storedValues(topic, 0) == "" {
		got += ", empty"
	}
	got += fmt.Sprintf(", epoch %d", c.metadata(9, topic).Topics[0].Partitions[0].LeaderEpoch)
	expect(t, "metadata.new-id", got)
}
