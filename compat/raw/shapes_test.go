package raw_test

import (
	"crypto/rand"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// shape is a request whose fields could be read as invalid: a name beside an ID, an empty string for null, or a duplicate.
// Real clients send some of these, so Kafka's response decides, not the protocol's definition.
type shape struct {
	Case
	request func(*shareMember) kmsg.Request
}

const (
	accepted = "0"
	invalid  = "INVALID_REQUEST (42)"
)

func same(id, what, want string, request func(*shareMember) kmsg.Request) shape {
	return shape{Case{ID: "shapes." + id, What: what, Want: want}, request}
}

// onKafka records that Kafka's response differs.
func (s shape) onKafka(want, why string) shape {
	s.WantKafka, s.Why = want, why
	return s
}

// onlyFelix records why the request cannot be sent to Kafka.
func (s shape) onlyFelix(why string) shape {
	s.OnlyFelix = why
	return s
}

var shapes = slices.Concat(topicShapes, configShapes, quotaShapes, groupShapes)

var _ = func() struct{} {
	for _, s := range shapes {
		register(s.Case)
	}
	return struct{}{}
}()

func TestUnusualRequestsGetKafkasResponse(t *testing.T) {
	for _, s := range shapes {
		t.Run(s.ID, func(t *testing.T) {
			if s.OnlyFelix != "" && skipUnlessFelix(t, s.ID) {
				return
			}
			m := newShareMember(t)
			resp, closed := m.try(s.request(m))
			if resp == nil {
				expect(t, s.ID, closed)
				return
			}
			codes := slices.DeleteFunc(errorCodes(reflect.ValueOf(resp).Elem()), func(code int16) bool { return code == 0 })
			slices.Sort(codes)
			if codes = slices.Compact(codes); len(codes) == 0 {
				codes = []int16{0}
			}
			expect(t, s.ID, codeNames(codes...))
		})
	}
}

// errorCodes returns all error codes in a response, at any depth.
func errorCodes(v reflect.Value) (codes []int16) {
	switch v.Kind() {
	case reflect.Slice:
		for i := range v.Len() {
			codes = append(codes, errorCodes(v.Index(i))...)
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			if field.Name == "ErrorCode" {
				codes = append(codes, int16(value.Int()))
			} else if field.IsExported() {
				codes = append(codes, errorCodes(value)...)
			}
		}
	default:
	}
	return codes
}

func metadataOf(topics ...kmsg.MetadataRequestTopic) kmsg.Request {
	return &kmsg.MetadataRequest{Version: 12, Topics: topics, AllowAutoTopicCreation: true}
}

func deletionOf(topics ...kmsg.DeleteTopicsRequestTopic) kmsg.Request {
	return &kmsg.DeleteTopicsRequest{Version: 6, TimeoutMillis: 10_000, Topics: topics}
}

func creationWith(change func(*kmsg.CreateTopicsRequestTopic)) func(*shareMember) kmsg.Request {
	return func(m *shareMember) kmsg.Request {
		req := createRequest(m.topic+"-new", 1, 1)
		change(&req.Topics[0])
		return req
	}
}

func partitionsOf(topics ...kmsg.CreatePartitionsRequestTopic) kmsg.Request {
	return &kmsg.CreatePartitionsRequest{Version: 3, TimeoutMillis: 10_000, Topics: topics}
}

func cursorOn(topic string, partition int32, topics ...string) kmsg.Request {
	req := kmsg.NewPtrDescribeTopicPartitionsRequest()
	req.Cursor = &kmsg.DescribeTopicPartitionsRequestCursor{Topic: topic, Partition: partition}
	for _, name := range topics {
		req.Topics = append(req.Topics, kmsg.DescribeTopicPartitionsRequestTopic{Topic: name})
	}
	return req
}

var topicShapes = []shape{
	same("metadata-empty-name", "Metadata with an ID and an empty name", accepted, func(m *shareMember) kmsg.Request {
		return metadataOf(kmsg.MetadataRequestTopic{TopicID: m.topicUUID, Topic: new("")})
	}),
	same("metadata-other-name", "Metadata with an ID and an invalid name", accepted, func(m *shareMember) kmsg.Request {
		return metadataOf(kmsg.MetadataRequestTopic{TopicID: m.topicUUID, Topic: new("a b")})
	}),
	same("metadata-unknown-id", "Metadata with an unknown ID and a topic's name", "UNKNOWN_TOPIC_ID (100)",
		func(m *shareMember) kmsg.Request {
			return metadataOf(kmsg.MetadataRequestTopic{TopicID: [16]byte{9, 9}, Topic: &m.topic})
		}),
	same("metadata-mixed", "Metadata with a topic by ID twice, and by name", accepted, func(m *shareMember) kmsg.Request {
		byID := kmsg.MetadataRequestTopic{TopicID: m.topicUUID}
		return metadataOf(byID, byID, kmsg.MetadataRequestTopic{Topic: &m.topic})
	}),
	same("delete-empty-name", "DeleteTopics with an ID and an empty name", invalid, func(m *shareMember) kmsg.Request {
		return deletionOf(kmsg.DeleteTopicsRequestTopic{TopicID: m.topicUUID, Topic: new("")})
	}),
	same("delete-both", "DeleteTopics with an ID and its name", invalid, func(m *shareMember) kmsg.Request {
		return deletionOf(kmsg.DeleteTopicsRequestTopic{TopicID: m.topicUUID, Topic: &m.topic})
	}),
	same("delete-neither", "DeleteTopics without an ID or a name", invalid, func(*shareMember) kmsg.Request {
		return deletionOf(kmsg.DeleteTopicsRequestTopic{})
	}),
	same("delete-name-twice", "DeleteTopics with a name twice", invalid, func(m *shareMember) kmsg.Request {
		return deletionOf(slices.Repeat([]kmsg.DeleteTopicsRequestTopic{{Topic: &m.topic}}, 2)...)
	}),
	same("delete-id-twice", "DeleteTopics with an ID twice", invalid, func(m *shareMember) kmsg.Request {
		return deletionOf(slices.Repeat([]kmsg.DeleteTopicsRequestTopic{{TopicID: m.topicUUID}}, 2)...)
	}),
	same("create-null-config", "CreateTopics with a null config value", "INVALID_CONFIG (40)",
		creationWith(func(t *kmsg.CreateTopicsRequestTopic) {
			t.Configs = []kmsg.CreateTopicsRequestTopicConfig{{Name: "retention.ms"}}
		})),
	same("create-config-twice", "CreateTopics with a config twice", accepted,
		creationWith(func(t *kmsg.CreateTopicsRequestTopic) {
			t.Configs = slices.Repeat([]kmsg.CreateTopicsRequestTopicConfig{{Name: "retention.ms", Value: new("5")}}, 2)
		})),
	same("partitions-twice", "CreatePartitions with a topic twice", invalid, func(m *shareMember) kmsg.Request {
		return partitionsOf(slices.Repeat([]kmsg.CreatePartitionsRequestTopic{{Topic: m.topic, Count: 2}}, 2)...)
	}),
	same("partitions-empty-assignment", "CreatePartitions with an empty list of assignments",
		"INVALID_REPLICA_ASSIGNMENT (39)", func(m *shareMember) kmsg.Request {
			empty := []kmsg.CreatePartitionsRequestTopicAssignment{}
			return partitionsOf(kmsg.CreatePartitionsRequestTopic{Topic: m.topic, Count: 2, Assignment: empty})
		}),
	same("cursor-negative", "DescribeTopicPartitions with a cursor at partition -1", invalid,
		func(m *shareMember) kmsg.Request { return cursorOn(m.topic, -1, m.topic) }),
	same("cursor-empty", "DescribeTopicPartitions with a cursor on an empty name", invalid,
		func(m *shareMember) kmsg.Request { return cursorOn("", 0, m.topic) }),
	same("describe-twice", "DescribeTopicPartitions with a topic twice", accepted,
		func(m *shareMember) kmsg.Request { return cursorOn(m.topic, 0, m.topic, m.topic) }),
	same("fetch-twice", "Fetch with a partition twice", accepted, func(m *shareMember) kmsg.Request {
		req := fetchRequest(m.topic, 0, 0)
		req.Topics = append(req.Topics, req.Topics[0])
		return req
	}),
	same("election-type", "ElectLeaders with an unknown type", invalid, func(m *shareMember) kmsg.Request {
		topics := []kmsg.ElectLeadersRequestTopic{{Topic: m.topic, Partitions: []int32{0}}}
		return &kmsg.ElectLeadersRequest{Version: 2, ElectionType: 7, Topics: topics, TimeoutMillis: 10_000}
	}),
	same("half-a-producer", "InitProducerId with a producer ID but no epoch", invalid, func(*shareMember) kmsg.Request {
		return &kmsg.InitProducerIDRequest{Version: 4, ProducerID: 5, ProducerEpoch: -1}
	}),
	same("half-an-epoch", "InitProducerId with an epoch but no producer ID", invalid, func(*shareMember) kmsg.Request {
		return &kmsg.InitProducerIDRequest{Version: 4, ProducerID: -1}
	}),
	same("produce-empty-id", "Produce with an empty transactional ID", accepted, func(m *shareMember) kmsg.Request {
		req := produceRequest(9, -1, m.topic, partitionData{0, valueBatch("v")})
		req.TransactionID = new("")
		return req
	}),
	same("find-empty-id", "FindCoordinator for an empty transactional ID", accepted, func(m *shareMember) kmsg.Request {
		req := &kmsg.FindCoordinatorRequest{Version: 4, CoordinatorType: 1, CoordinatorKeys: []string{"id"}}
		await(m.t, "the transactions topic", func() bool {
			return do[*kmsg.FindCoordinatorResponse](m.client, req).Coordinators[0].ErrorCode == 0
		})
		req.CoordinatorKeys = []string{""}
		return req
	}),
	same("describe-empty-id", "DescribeTransactions for an empty transactional ID", invalid,
		func(*shareMember) kmsg.Request {
			return &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{""}}
		}),
}

type alteration = kmsg.IncrementalAlterConfigsRequestResourceConfig

func alterationOf(kind kmsg.ConfigResourceType, name string, changes ...alteration) *kmsg.IncrementalAlterConfigsRequest {
	return &kmsg.IncrementalAlterConfigsRequest{Version: 1, Resources: []kmsg.IncrementalAlterConfigsRequestResource{
		{ResourceType: kind, ResourceName: name, Configs: changes},
	}}
}

func assignmentIntervals(value string) func(*shareMember) kmsg.Request {
	return func(m *shareMember) kmsg.Request {
		return alterationOf(kmsg.ConfigResourceTypeGroupConfig, m.group,
			alteration{Name: "consumer.assignment.interval.ms", Value: &value},
			alteration{Name: "share.assignment.interval.ms", Value: &value})
	}
}

func throttleRate(value string) func(*shareMember) kmsg.Request {
	return func(m *shareMember) kmsg.Request {
		req := alterationOf(kmsg.ConfigResourceTypeBroker, fmt.Sprint(m.metadata(9).Brokers[0].NodeID),
			alteration{Name: "leader.replication.throttled.rate", Value: &value})
		req.ValidateOnly = true
		return req
	}
}

func replacementOf(topic string, times int, configs ...kmsg.AlterConfigsRequestResourceConfig) kmsg.Request {
	resource := kmsg.AlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic, Configs: configs}
	return &kmsg.AlterConfigsRequest{Version: 2, Resources: slices.Repeat([]kmsg.AlterConfigsRequestResource{resource}, times)}
}

func configsOf(times int, kind kmsg.ConfigResourceType, name string) kmsg.Request {
	resources := []kmsg.DescribeConfigsRequestResource{{ResourceType: kind, ResourceName: name, ConfigNames: []string{}}}
	return &kmsg.DescribeConfigsRequest{Version: 4, Resources: slices.Repeat(resources, times)}
}

var configShapes = []shape{
	same("alter-twice", "IncrementalAlterConfigs with a resource twice", invalid, func(m *shareMember) kmsg.Request {
		req := alterationOf(kmsg.ConfigResourceTypeTopic, m.topic, alteration{Name: "retention.ms", Value: new("5")})
		req.Resources = append(req.Resources, req.Resources[0])
		return req
	}),
	same("alter-null", "IncrementalAlterConfigs that sets null", invalid, func(m *shareMember) kmsg.Request {
		return alterationOf(kmsg.ConfigResourceTypeTopic, m.topic, alteration{Name: "retention.ms"})
	}),
	same("alter-delete-empty", "IncrementalAlterConfigs that deletes with an empty value", accepted,
		func(m *shareMember) kmsg.Request {
			change := alteration{Name: "retention.ms", Op: kmsg.IncrementalAlterConfigOpDelete, Value: new("")}
			return alterationOf(kmsg.ConfigResourceTypeTopic, m.topic, change)
		}),
	same("replace-twice", "AlterConfigs with a resource twice", invalid,
		func(m *shareMember) kmsg.Request { return replacementOf(m.topic, 2) }).onlyFelix("Kafka never responds"),
	same("replace-null", "AlterConfigs with a null value", invalid, func(m *shareMember) kmsg.Request {
		return replacementOf(m.topic, 1, kmsg.AlterConfigsRequestResourceConfig{Name: "retention.ms"})
	}),
	same("replace-key-twice", "AlterConfigs with a key twice", invalid, func(m *shareMember) kmsg.Request {
		config := kmsg.AlterConfigsRequestResourceConfig{Name: "retention.ms", Value: new("5")}
		return replacementOf(m.topic, 1, config, config)
	}),
	same("configs-twice", "DescribeConfigs with a resource twice and an empty list of keys", accepted,
		func(m *shareMember) kmsg.Request { return configsOf(2, kmsg.ConfigResourceTypeTopic, m.topic) }),
	same("configs-other-broker", "DescribeConfigs for another broker", invalid,
		func(*shareMember) kmsg.Request { return configsOf(1, kmsg.ConfigResourceTypeBroker, "999") }),
	same("configs-padded-broker", "DescribeConfigs for this broker's ID with a leading zero", accepted,
		func(m *shareMember) kmsg.Request {
			return configsOf(1, kmsg.ConfigResourceTypeBroker, fmt.Sprint("0", m.metadata(9).Brokers[0].NodeID))
		}),
	same("throttle-spaces", "a replication throttle with spaces around it", accepted, throttleRate(" 1000 ")),
	same("throttle-0", "a replication throttle of 0", invalid, throttleRate("0")).
		onKafka(accepted, "A replica could never catch up"),
	same("assignment-interval-0", "set a group's assignment intervals to 0", accepted, assignmentIntervals("0")),
	same("assignment-interval", "set a group's assignment intervals to 500", "INVALID_CONFIG (40)", assignmentIntervals("500")).
		onKafka(accepted, "Felix never delays an assignment"),
}

type (
	quotaEntity    = kmsg.AlterClientQuotasRequestEntryEntity
	quotaComponent = kmsg.DescribeClientQuotasRequestComponent
)

// quotaChange validates a change of producer_byte_rate, which it repeats as often as it has values.
func quotaChange(entries int, entity []quotaEntity, values ...float64) func(*shareMember) kmsg.Request {
	entry := kmsg.AlterClientQuotasRequestEntry{Entity: entity}
	for _, v := range values {
		entry.Ops = append(entry.Ops, kmsg.AlterClientQuotasRequestEntryOp{Key: "producer_byte_rate", Value: v})
	}
	return func(*shareMember) kmsg.Request {
		return &kmsg.AlterClientQuotasRequest{
			Version: 1, ValidateOnly: true, Entries: slices.Repeat([]kmsg.AlterClientQuotasRequestEntry{entry}, entries),
		}
	}
}

func quotaFilter(components ...quotaComponent) func(*shareMember) kmsg.Request {
	return func(*shareMember) kmsg.Request {
		return &kmsg.DescribeClientQuotasRequest{Version: 1, Components: components}
	}
}

var someUser = []quotaEntity{{Type: "user", Name: new("u")}}

var quotaShapes = []shape{
	same("quota-entity-twice", "AlterClientQuotas with an entity twice", invalid, quotaChange(2, someUser, 1000)),
	same("quota-type-twice", "AlterClientQuotas with a type twice in one entity", accepted,
		quotaChange(1, slices.Repeat(someUser, 2), 1000)),
	same("quota-key-twice", "AlterClientQuotas with a key twice", accepted, quotaChange(1, someUser, 1000, 2000)).
		onKafka(invalid, "The last value counts"),
	same("quota-empty-name", "AlterClientQuotas with an empty name", invalid,
		quotaChange(1, []quotaEntity{{Type: "user", Name: new("")}}, 1000)),
	same("quota-no-entity", "AlterClientQuotas with an empty entity", invalid, quotaChange(1, nil, 1000)),
	same("quota-fraction", "AlterClientQuotas with a rate of 1000.5", invalid, quotaChange(1, someUser, 1000.5)),
	same("quota-rounding", "AlterClientQuotas with a rate of 1000.0000001", accepted, quotaChange(1, someUser, 1000.0000001)),
	same("filter-null", "DescribeClientQuotas with an exact match of null", invalid, quotaFilter(quotaComponent{EntityType: "user"})),
	same("filter-default-empty", "DescribeClientQuotas for the default, with an empty name", invalid,
		quotaFilter(quotaComponent{EntityType: "user", MatchType: 1, Match: new("")})),
	same("filter-any-empty", "DescribeClientQuotas for any name, with an empty name", invalid,
		quotaFilter(quotaComponent{EntityType: "user", MatchType: 2, Match: new("")})),
	same("filter-twice", "DescribeClientQuotas with a type twice", invalid,
		quotaFilter(slices.Repeat([]quotaComponent{{EntityType: "user", MatchType: 2}}, 2)...)),
	same("filter-empty-type", "DescribeClientQuotas with an empty type", invalid, quotaFilter(quotaComponent{MatchType: 2})),
	same("filter-ip-and-user", "DescribeClientQuotas for an IP address and a user", invalid,
		quotaFilter(quotaComponent{EntityType: "ip", MatchType: 2}, quotaComponent{EntityType: "user", MatchType: 2})),
	same("filter-match-type", "DescribeClientQuotas with an unknown match type", invalid,
		quotaFilter(quotaComponent{EntityType: "user", MatchType: 9})),
}

func consumerJoin(change func(*kmsg.ConsumerGroupHeartbeatRequest)) func(*shareMember) kmsg.Request {
	return func(m *shareMember) kmsg.Request {
		req := &kmsg.ConsumerGroupHeartbeatRequest{
			Version: 1, Group: m.group, MemberID: rand.Text(), RebalanceTimeoutMillis: 60_000,
			SubscribedTopicNames: []string{m.topic}, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
		}
		change(req)
		return req
	}
}

func shareJoin(change func(*kmsg.ShareGroupHeartbeatRequest)) func(*shareMember) kmsg.Request {
	return func(m *shareMember) kmsg.Request {
		req := &kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: m.group, MemberID: m.id, SubscribedTopicNames: []string{m.topic}}
		change(req)
		return req
	}
}

func shareFetchWith(change func(*kmsg.ShareFetchRequest)) func(*shareMember) kmsg.Request {
	return func(m *shareMember) kmsg.Request {
		req := m.open().fetchRequest(1)
		change(req)
		return req
	}
}

type consumerRequest = kmsg.ConsumerGroupHeartbeatRequest

var groupShapes = []shape{
	same("join-names-and-regex", "ConsumerGroupHeartbeat with topics and an empty regex", accepted,
		consumerJoin(func(r *consumerRequest) { r.SubscribedTopicRegex = new("") })),
	same("join-no-topics", "ConsumerGroupHeartbeat that joins with an empty list of topics", accepted,
		consumerJoin(func(r *consumerRequest) { r.SubscribedTopicNames = []string{} })),
	same("join-topic-twice", "ConsumerGroupHeartbeat with a topic twice", accepted,
		consumerJoin(func(r *consumerRequest) { r.SubscribedTopicNames = slices.Repeat(r.SubscribedTopicNames, 2) })),
	same("join-null-partitions", "ConsumerGroupHeartbeat that joins with null partitions", invalid,
		consumerJoin(func(r *consumerRequest) { r.Topics = nil })),
	same("join-no-timeout", "ConsumerGroupHeartbeat that joins without a rebalance timeout", invalid,
		consumerJoin(func(r *consumerRequest) { r.RebalanceTimeoutMillis = -1 })),
	same("join-blank-group", "ConsumerGroupHeartbeat with a blank group", invalid,
		consumerJoin(func(r *consumerRequest) { r.Group = " " })),
	same("join-epoch", "ConsumerGroupHeartbeat with epoch -3", invalid,
		consumerJoin(func(r *consumerRequest) { r.MemberEpoch = -3 })),
	same("leave-no-instance", "ConsumerGroupHeartbeat with epoch -2 and no instance ID", invalid,
		consumerJoin(func(r *consumerRequest) { r.MemberEpoch = -2 })),
	same("share-no-topics", "ShareGroupHeartbeat that joins with an empty list of topics", invalid,
		shareJoin(func(r *kmsg.ShareGroupHeartbeatRequest) { r.SubscribedTopicNames = []string{} })),
	same("share-epoch", "ShareGroupHeartbeat with epoch -2", invalid,
		shareJoin(func(r *kmsg.ShareGroupHeartbeatRequest) { r.MemberEpoch = -2 })),
	same("share-long-member", "ShareGroupHeartbeat with a member ID of 37 bytes", invalid,
		shareJoin(func(r *kmsg.ShareGroupHeartbeatRequest) { r.MemberID = strings.Repeat("m", 37) })),
	same("share-empty-member", "ShareGroupHeartbeat with an empty member ID", invalid,
		shareJoin(func(r *kmsg.ShareGroupHeartbeatRequest) { r.MemberID = "" })),
	same("share-null-group", "ShareFetch with a null group", invalid,
		shareFetchWith(func(r *kmsg.ShareFetchRequest) { r.GroupID = nil })),
	same("share-fetch-twice", "ShareFetch with a partition twice", accepted,
		shareFetchWith(func(r *kmsg.ShareFetchRequest) { r.Topics = slices.Repeat(r.Topics, 2) })),
	same("share-renew-and-fetch", "ShareFetch that renews locks and asks for records", invalid,
		shareFetchWith(func(r *kmsg.ShareFetchRequest) { r.IsRenewAck = true })),
	same("share-acquire-mode", "ShareFetch with an unknown acquire mode", invalid,
		shareFetchWith(func(r *kmsg.ShareFetchRequest) { r.ShareAcquireMode = 9 })).
		onKafka("UNKNOWN_SERVER_ERROR (-1)", "The error names the cause"),
	same("share-negative-start", "AlterShareGroupOffsets with the start offset -1", invalid, func(m *shareMember) kmsg.Request {
		partitions := []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: -1}}
		return &kmsg.AlterShareGroupOffsetsRequest{
			GroupID: m.group, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{Topic: m.topic, Partitions: partitions}},
		}
	}).onKafka(accepted, "A queue's position is always within the log"),
}
