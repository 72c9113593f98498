package topiccmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
)

// This file translates topic operations for streams that are reachable only through the control API.

// requireControl returns an error if the control API is not configured. feature names the reason for using it.
func (a *topicAdmin) requireControl(feature string) error {
	if a.control != nil {
		return nil
	}
	return cli.UsageErrorf("%s requires the control API: use a context without --brokers, "+
		"or pass --controlplane-url and its credentials too", feature)
}

// streamConfigs returns a stream's settings as topic configs, sorted by name.
func streamConfigs(s *apitypes.Stream) kafkaconn.ConfigList {
	if s.Consistency == "" {
		return nil // an ACL denies DescribeConfigs
	}
	own := func(name, value string) kafkaconn.ConfigEntry {
		return kafkaconn.ConfigEntry{Name: name, Value: value, Source: kafkaconn.SourceTopic}
	}
	list := kafkaconn.ConfigList{own(kafkaconn.ConfigConsistency, strings.ToLower(s.Consistency))}
	list[0].Pending = pendingLevel(s)
	effective := s.EffectiveRetention
	if effective == nil {
		return list // in memory
	}
	compacted := false
	add := func(name string, configured *int64, value, scale int64) {
		source := kafkaconn.SourceCluster
		if configured != nil {
			// The API omits the cleanup policy, but only compaction disables a configured limit.
			compacted = compacted || value == apitypes.Unlimited
			source, value = kafkaconn.SourceTopic, *configured
		}
		list = append(list, kafkaconn.ConfigEntry{Name: name, Value: fmt.Sprint(max(value*scale, -1)), Source: source})
	}
	add(kafkaconn.ConfigMaxSize, s.Retention.MaxSizeBytes, effective.MaxSizeBytes, 1)
	add(kafkaconn.ConfigMaxAge, s.Retention.MaxAgeSeconds, effective.MaxAgeSeconds, 1000)
	if compacted {
		list = slices.Insert(list, 0, own(kafkaconn.ConfigCleanup, "compact"))
	}
	return list
}

// streamPatch is the inverse of streamConfigs. It rejects changes that the control API cannot express.
func streamPatch(changes configChanges) (apitypes.StreamPatch, error) {
	patch := apitypes.StreamPatch{Retention: &apitypes.RetentionPatch{}}
	for name, value := range changes {
		var err error
		switch {
		case name == kafkaconn.ConfigMaxAge:
			patch.Retention.MaxAgeSeconds, err = limitPatch(name, value, 1000)
		case name == kafkaconn.ConfigMaxSize:
			patch.Retention.MaxSizeBytes, err = limitPatch(name, value, 1)
		case name == kafkaconn.ConfigConsistency && value != nil:
			patch.Consistency = new(string)
			*patch.Consistency, err = cli.Consistencies.Parse("consistency", *value)
		default:
			err = kafkaRequiredError("the config " + name)
		}
		if err != nil {
			return patch, err
		}
	}
	return patch, nil
}

func limitPatch(name string, value *string, scale int64) (apitypes.LimitPatch, error) {
	if value == nil {
		return apitypes.LimitPatch{Present: true}, nil
	}
	n, err := strconv.ParseInt(*value, 10, 64)
	if err != nil || n <= 0 || n%scale != 0 {
		return apitypes.LimitPatch{}, kafkaRequiredError(name + "=" + *value)
	}
	return apitypes.LimitPatch{Present: true, Value: new(n / scale)}, nil
}

// patchStream updates a stream, and stores its new settings in t.
func (a *topicAdmin) patchStream(ctx context.Context, t *topic, patch apitypes.StreamPatch) error {
	t.stream = new(apitypes.Stream)
	err := a.control.Do(ctx, http.MethodPatch, a.control.StreamPath(t.name), patch, t.stream)
	return cli.WithOp("change topic "+t.name.String(), err)
}

func optionalCount(n int64) *int64 {
	if n == serverDefault {
		return nil
	}
	return &n
}

// createTopicByAPI creates the same topic as CreateTopics would.
func (a *topicAdmin) createTopicByAPI(ctx context.Context, name cli.StreamName, f *createFlags) (CreateResult, error) {
	req := apitypes.TopicRequest{
		Stream: name.Stream, Configs: map[string]string{},
		Shards: optionalCount(int64(f.partitions)), ReplicationFactor: optionalCount(int64(f.replicas)),
	}
	for config, value := range f.changes {
		req.Configs[config] = *value
	}
	var s apitypes.Stream
	err := a.control.Do(ctx, http.MethodPost, a.control.TenantPath("namespaces", name.Namespace, "topics"), req, &s)
	if alreadyExists(err) {
		return CreateResult{}, kerr.TopicAlreadyExists
	}
	a.warnIfCompacted(name, streamConfigs(&s))
	result := CreateResult{Partitions: s.Shards, Replicas: s.ReplicationFactor}
	return result, cli.WithOp("create topic "+name.String(), err)
}

// createStream creates a stream, and its namespace if necessary. Like CreateTopics, it returns
// kerr.TopicAlreadyExists if the name is in use.
func (a *topicAdmin) createStream(ctx context.Context, name cli.StreamName, f *createFlags) (CreateResult, error) {
	if err := a.requireControl("--durable=false, --routing or a topic that Kafka clients cannot name"); err != nil {
		return CreateResult{}, err
	}
	patch, err := streamPatch(f.changes)
	if err != nil {
		return CreateResult{}, err
	}
	req := apitypes.StreamRequest{
		Stream: name.Stream, Durable: f.durable, Consistency: cmp.Or(patch.Consistency, new(apitypes.ConsistencyAuto)),
		Retention: &apitypes.Retention{
			MaxAgeSeconds: patch.Retention.MaxAgeSeconds.Value, MaxSizeBytes: patch.Retention.MaxSizeBytes.Value,
		},
	}
	req.Shards, req.ReplicationFactor = optionalCount(int64(f.partitions)), optionalCount(int64(f.replicas))
	req.Routing = new(cmp.Or(f.routing, kafkaconn.RoutingMurmur2))
	var s apitypes.Stream
	c, path := a.control, a.control.TenantPath("namespaces", name.Namespace, "streams")
	status, err := c.DoWithStatus(ctx, http.MethodPost, path, req, &s)
	if cli.ExitStatusOf(err) == cli.ExitNotFound {
		err = c.Do(ctx, http.MethodPost, cli.NamespacesPath(c), map[string]string{"namespace": name.Namespace}, nil)
		if err == nil || alreadyExists(err) {
			status, err = c.DoWithStatus(ctx, http.MethodPost, path, req, &s)
		}
	}
	if status == http.StatusOK || alreadyExists(err) {
		return CreateResult{}, kerr.TopicAlreadyExists
	}
	result := CreateResult{Partitions: s.Shards, Replicas: s.ReplicationFactor}
	return result, cli.WithOp("create topic "+name.String(), err)
}

func alreadyExists(err error) bool {
	e, ok := errors.AsType[*cli.APIError](err)
	return ok && e.Code == "exists"
}
