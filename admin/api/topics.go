package api

import (
	"cmp"
	"strings"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// createTopic creates a stream as Kafka's CreateTopics does: with the same defaults, and with its namespace.
func createTopic(c *call) (response, error) {
	var req apitypes.TopicRequest
	if err := c.readBody(&req); err != nil {
		return response{}, err
	}
	if err := required("stream", req.Stream); err != nil {
		return response{}, err
	}
	namespace := c.params["namespace"]
	err := cmp.Or(
		c.authorizeStream(auth.KafkaCreate, namespace, req.Stream),
		checkRange("shards", req.Shards, metadata.MaxPartitionsPerTopic),
		checkRange("replication_factor", req.ReplicationFactor, metadata.MaxStreamReplicas),
	)
	if err != nil {
		return response{}, err
	}
	if metadata.IsReservedTopic(namespace, req.Stream) {
		return response{}, badRequest("the name %s is reserved for an internal topic", req.Stream)
	}
	item, err := c.proposeItem(metadata.CreateTopics{Topics: []metadata.NewTopic{{
		ID: ids.NewTopicID(), Tenant: c.params["tenant"], Namespace: namespace, Name: req.Stream, CreateNamespace: true,
		Partitions:        int32(valueOr(req.Shards, int64(c.server.opts.DefaultPartitions))),
		ReplicationFactor: c.replicationFactor(req.ReplicationFactor, true),
		Durable:           true, KafkaSemantics: true, Overrides: req.Configs,
	}}})
	if err != nil {
		return response{}, err
	}
	return created(streamOf(item.Topic)), nil
}

func getTopicConfigs(c *call) (response, error) {
	t, err := c.stream(auth.KafkaDescribeConfigs)
	if err != nil {
		return response{}, err
	}
	out := apitypes.TopicConfigs{Effective: map[string]string{}, Overrides: t.Overrides}
	for _, d := range kafkaconfig.TopicConfigs() {
		out.Effective[d.Name] = d.Value(t.Config)
	}
	out.Effective[metadata.ConfigConsistency] = strings.ToLower(consistencyName(t.Consistency))
	return ok(out), nil
}
