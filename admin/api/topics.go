package api

import (
	"cmp"
	"maps"
	"slices"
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
		c.checkRegistry(req.Configs),
	)
	if err != nil {
		return response{}, err
	}
	if metadata.IsReservedTopic(namespace, req.Stream) {
		return response{}, badRequest("the name %s is reserved for an internal topic", req.Stream)
	}
	n := metadata.NewTopic{
		ID: ids.NewTopicID(), Tenant: c.params["tenant"], Namespace: namespace, Name: req.Stream, CreateNamespace: true,
		Partitions:        int32(valueOr(req.Shards, int64(c.server.opts.DefaultPartitions))),
		ReplicationFactor: c.replicationFactor(req.ReplicationFactor, true),
		Durable:           true, KafkaSemantics: true, Overrides: req.Configs, Routing: metadata.RoutingMurmur2,
	}
	if err := parseEnum(&n.Routing, req.Routing, metadata.ParseRouting); err != nil {
		return response{}, err
	}
	if n.Routing != metadata.RoutingMurmur2 {
		if err := checkRange("shards", new(int64(n.Partitions)), metadata.MaxStreamShards); err != nil {
			return response{}, err
		}
		// Without an override, a native stream would have Leader consistency with any number of replicas.
		level := consistencyName(metadata.ConsistencyDefault.Resolve(int(n.ReplicationFactor)))
		n.KafkaSemantics, n.Overrides = false, map[string]string{metadata.ConfigConsistency: strings.ToLower(level)}
		maps.Copy(n.Overrides, req.Configs)
	}
	item, err := c.proposeItem(metadata.CreateTopics{Topics: []metadata.NewTopic{n}})
	if err != nil {
		return response{}, err
	}
	return created(c.streamOf(item.Topic)), nil
}

// addPartitions grows a topic as Kafka's CreatePartitions does.
func addPartitions(c *call) (response, error) {
	if err := c.authorizeStream(auth.KafkaAlter, c.params["namespace"], c.params["stream"]); err != nil {
		return response{}, err
	}
	var req apitypes.PartitionsRequest
	if err := c.readBody(&req); err != nil {
		return response{}, err
	}
	if err := checkRange("count", &req.Count, metadata.MaxPartitionsPerTopic); err != nil {
		return response{}, err
	}
	t, err := c.stream(auth.KafkaAlter)
	if err != nil {
		return response{}, err
	}
	item, err := c.proposeItem(metadata.CreatePartitions{Topics: []metadata.NewPartitions{{
		Topic: metadata.TopicRef{ID: t.ID, Tenant: t.Tenant}, Count: int32(req.Count),
	}}})
	if err != nil {
		return response{}, err
	}
	return ok(c.streamOf(item.Topic)), nil
}

// patchTopicConfigs changes configs as Kafka's IncrementalAlterConfigs does.
func patchTopicConfigs(c *call) (response, error) {
	if err := c.authorizeStream(auth.KafkaAlterConfigs, c.params["namespace"], c.params["stream"]); err != nil {
		return response{}, err
	}
	var req apitypes.TopicConfigsPatch
	if err := c.readBody(&req); err != nil {
		return response{}, err
	}
	t, err := c.stream(auth.KafkaAlterConfigs)
	if err != nil {
		return response{}, err
	}
	cmd, err := c.configsCommand(t, &req)
	if err != nil {
		return response{}, err
	}
	if t, err = c.patchTopic(t, cmd); err != nil {
		return response{}, err
	}
	if c.deniedConfigs(t) {
		return ok(apitypes.TopicConfigs{Effective: map[string]string{}}), nil
	}
	return ok(topicConfigsOf(t)), nil
}

func (c *call) configsCommand(t *metadata.Topic, req *apitypes.TopicConfigsPatch) (metadata.Command, error) {
	if !t.Durable {
		return nil, badRequest("%s is in memory, so it has no topic configs", t.FullName())
	}
	changes, err := configChanges(req, func(name string) bool { return kafkaconfig.TopicConfigByName(name) != nil })
	change := metadata.TopicConfigChange{Topic: metadata.TopicRef{ID: t.ID, Tenant: t.Tenant}, Changes: changes}
	return metadata.SetTopicConfigs{Topics: []metadata.TopicConfigChange{change}}, cmp.Or(err, c.checkRegistry(req.Set))
}

// configChanges converts req. The controller validates the values, and the names that are set.
func configChanges(req *apitypes.TopicConfigsPatch, known func(string) bool) (all []kafkaconfig.ConfigChange, _ error) {
	if len(req.Set)+len(req.Reset) > kafkaconfig.MaxOverrides {
		return nil, badRequest("a request can change at most %d configs", kafkaconfig.MaxOverrides)
	}
	for _, name := range slices.Sorted(maps.Keys(req.Set)) {
		all = append(all, kafkaconfig.ConfigChange{Name: name, Op: kafkaconfig.ConfigSet, Value: req.Set[name]})
	}
	for _, name := range req.Reset {
		if _, both := req.Set[name]; both || !known(name) {
			return nil, badRequest("cannot reset %s: it is unknown, or is also in set", truncate(name))
		}
		all = append(all, kafkaconfig.ConfigChange{Name: name, Op: kafkaconfig.ConfigDelete})
	}
	return all, nil
}

func getTopicConfigs(c *call) (response, error) {
	t, err := c.stream(auth.KafkaDescribeConfigs)
	if err != nil {
		return response{}, err
	}
	return ok(topicConfigsOf(t)), nil
}

func topicConfigsOf(t *metadata.Topic) apitypes.TopicConfigs {
	out := apitypes.TopicConfigs{Effective: map[string]string{}, Overrides: t.Overrides}
	for _, d := range kafkaconfig.TopicConfigs() {
		out.Effective[d.Name] = d.Value(t.Config)
	}
	out.Effective[metadata.ConfigConsistency] = strings.ToLower(consistencyName(t.Consistency))
	return out
}
