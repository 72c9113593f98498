package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// CreateTopics, versions 0 to 7.
//
//	1  validate_only; error messages
//	4  -1 partitions and replicas mean the broker's defaults; earlier versions get them too
//	5  partitions, replication factor and configurations in the response
//	6  THROTTLING_QUOTA_EXCEEDED
//	7  topic id
//
// Topics are created as durable streams. A missing namespace is also created, in single-node mode or if the caller has
// permission. Once the response is sent, Metadata lists the topic and its leaders. A duplicate topic gets one
// INVALID_REQUEST result.
//
// Differences from Kafka: versions 0 and 1 are still supported, names that differ only in '.' and '_' do not collide,
// and a topic may have 100,000 partitions.

var errDuplicateTopic = errcode.New(errcode.InvalidRequest, "duplicate topic name")

// createdTopicBytes estimates the memory of the result for one topic, excluding its partitions.
const createdTopicBytes = 4 << 10

func handleCreateTopics(c *call) {
	req := c.req.(*kmsg.CreateTopicsRequest)
	resp := c.emptyResponse().(*kmsg.CreateTopicsResponse)
	seen := keyCounts[string]{}
	for i := range req.Topics {
		seen.add(req.Topics[i].Topic)
	}
	resp.Topics = make([]kmsg.CreateTopicsResponseTopic, 0, len(req.Topics))
	var wanted []broker.NewTopic
	var indexes []int // index in resp.Topics of each element of wanted
	for i := range req.Topics {
		requested := &req.Topics[i]
		duplicate := seen.repeated(requested.Topic)
		if seen.markHandled(requested.Topic) {
			continue
		}
		out := kmsg.NewCreateTopicsResponseTopic()
		out.Topic = requested.Topic
		want, err := c.newTopic(requested)
		if err == nil { // the result has the topic's partitions and all its configs
			partitions := min(max(want.Partitions, 0), metadata.MaxPartitionsPerTopic)
			err = c.reserve(int64(partitions)*describedPartitionBytes + createdTopicBytes)
		}
		switch {
		case duplicate:
			out.ErrorCode, out.ErrorMessage = c.errorFields(errDuplicateTopic)
		case err != nil:
			out.ErrorCode, out.ErrorMessage = c.errorFields(err)
		default:
			wanted, indexes = append(wanted, want), append(indexes, len(resp.Topics))
		}
		resp.Topics = append(resp.Topics, out)
	}
	ctx, cancel := c.adminContext(req.TimeoutMillis)
	defer cancel()
	image := c.srv.backend.Image()
	for k, res := range c.admin().CreateTopics(ctx, c.caller(), wanted, req.ValidateOnly) {
		c.fillCreateResult(&resp.Topics[indexes[k]], res, image, req.ValidateOnly)
	}
	c.reply(resp)
}

// newTopic converts one topic of a CreateTopics request. It checks only the structure; the controller validates the
// values.
func (c *call) newTopic(requested *kmsg.CreateTopicsRequestTopic) (broker.NewTopic, error) {
	namespace, stream, err := splitTopicName(requested.Topic)
	if err != nil {
		return broker.NewTopic{}, err
	}
	t := broker.NewTopic{
		Namespace: namespace, Stream: stream,
		Partitions: requested.NumPartitions, ReplicationFactor: requested.ReplicationFactor,
	}
	if !c.caller().MayCreateTopic(namespace, stream) {
		return t, nil // skip validation so that the broker's authorization error takes precedence
	}
	if requested.Topic == metadataTopic {
		return t, errcode.Newf(errcode.InvalidRequest, "internal topic %s cannot be created", metadataTopic)
	}
	if metadata.IsReservedTopic(namespace, stream) {
		if c.srv.topicByName(c.image(), c.caller().Tenant, namespace, stream) != nil {
			return t, errcode.Newf(errcode.TopicExists, "internal topic %s already exists", stream)
		}
		return t, errInternalTopic
	}
	if len(requested.ReplicaAssignment) > 0 {
		if requested.NumPartitions != -1 || requested.ReplicationFactor != -1 {
			return t, errcode.Newf(errcode.InvalidRequest,
				"a manual replica assignment requires a partition count and replication factor of -1")
		}
		if t.Assignment, err = parseAssignment(requested.ReplicaAssignment); err != nil {
			return t, err
		}
	}
	for i := range requested.Configs {
		if requested.Configs[i].Value == nil {
			return t, errcode.Newf(errcode.InvalidConfig, "null value not supported for topic configs: %s",
				requested.Configs[i].Name)
		}
		if t.Configs == nil {
			t.Configs = make(map[string]string, len(requested.Configs))
		}
		t.Configs[requested.Configs[i].Name] = *requested.Configs[i].Value
	}
	return t, nil
}

// parseAssignment returns the replicas indexed by partition. Partitions must be unique and consecutive from 0.
func parseAssignment(list []kmsg.CreateTopicsRequestTopicReplicaAssignment) ([][]ids.BrokerID, error) {
	out := make([][]ids.BrokerID, len(list))
	for i := range list {
		p := list[i].Partition
		if p < 0 || int(p) >= len(list) {
			return nil, errcode.Newf(errcode.InvalidReplicaAssignment,
				"manually assigned partitions must be consecutive from 0: got partition %d of %d", p, len(list))
		}
		if out[p] != nil {
			return nil, errcode.Newf(errcode.InvalidReplicaAssignment, "partition %d is assigned twice", p)
		}
		out[p] = toBrokerIDs(list[i].Replicas)
	}
	return out, nil
}

func (c *call) fillCreateResult(
	out *kmsg.CreateTopicsResponseTopic, res broker.TopicResult, image *metadata.Image, validateOnly bool,
) {
	if res.Err != nil {
		out.ErrorCode, out.ErrorMessage = c.errorFields(res.Err)
		return
	}
	if !validateOnly {
		out.TopicID = res.Topic.ID
	}
	if c.version < 5 {
		return
	}
	if !c.caller().Allowed(broker.TopicDescribeConfigs, res.Topic.Namespace, res.Topic.Name) {
		out.ConfigErrorCode = errcode.UnauthorizedTopic.Kafka()
		return
	}
	out.NumPartitions, out.ReplicationFactor = int32(len(res.Topic.Partitions)), int16(res.Topic.ReplicationFactor)
	out.Configs = make([]kmsg.CreateTopicsResponseTopicConfig, 0, len(kafkaconfig.TopicConfigs()))
	for _, d := range kafkaconfig.TopicConfigs() {
		value, source := topicConfigValue(&d, res.Topic, image)
		cfg := kmsg.NewCreateTopicsResponseTopicConfig()
		cfg.Name, cfg.Value, cfg.Source = d.Name, &value, int8(source)
		out.Configs = append(out.Configs, cfg)
	}
}
