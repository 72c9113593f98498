package api

import (
	"cmp"
	"iter"
	"math"
	"net/http"
	"slices"
	"strings"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// streamOf returns the API representation of t for the caller.
func (c *call) streamOf(t *metadata.Topic) apitypes.Stream {
	b := apitypes.Stream{
		TenantID: t.Tenant, Namespace: t.Namespace, Stream: t.Name, Kind: t.Kind.String(), Shards: len(t.Partitions),
		ReplicationFactor: t.ReplicationFactor, TopicID: t.ID.String(),
		Delivery: t.Delivery.String(), Durable: t.Durable, Partitioner: t.Routing.String(), Tiered: t.Tiered(),
	}
	if !c.deniedConfigs(t) {
		addSettings(&b, t)
	}
	if t.ReadOnly() {
		b.Mirror = t.Mirror.Name
	}
	if t.Routing == metadata.RoutingJumpHash {
		b.Routing = t.Routing.String()
	}
	for i := range t.Partitions {
		if tier := t.Partitions[i].Tier; tier != nil {
			b.RemoteBytes += tier.Bytes
		}
	}
	return b
}

// deniedConfigs reports whether an ACL hides the configs of t from the caller. It also applies to the response to a
// change, because an empty change would otherwise read them.
func (c *call) deniedConfigs(t *metadata.Topic) bool {
	return c.identity.Grants.DeniedTopic(auth.KafkaDescribeConfigs, t.Namespace, t.Name)
}

// addSettings sets the fields of b that Kafka clients read as topic configs.
func addSettings(b *apitypes.Stream, t *metadata.Topic) {
	b.Retention, b.Consistency = new(retentionOf(t.Retention())), consistencyName(t.Consistency)
	b.SchemaValidation = schemaValidationOf(t)
	if t.Durable {
		b.EffectiveRetention = effectiveRetention(t.Config)
	}
	for i := range t.Partitions {
		if t.KeepsFormerLevel(&t.Partitions[i]) {
			b.ShardsAtFormerLevel++
		}
	}
}

// retentionOf converts retention limits to their API form. Kafka clients can set values that the API cannot express:
// fractions of a second are rounded up, and unlimited retention is omitted.
func retentionOf(r metadata.Retention) apitypes.Retention {
	var b apitypes.Retention
	if r.Ms > 0 {
		b.MaxAgeSeconds = new(ceilSeconds(r.Ms))
	}
	if r.Bytes > 0 {
		b.MaxSizeBytes = &r.Bytes
	}
	return b
}

func effectiveRetention(c *kafkaconfig.TopicConfig) *apitypes.EffectiveRetention {
	r := &apitypes.EffectiveRetention{MaxAgeSeconds: apitypes.Unlimited, MaxSizeBytes: apitypes.Unlimited}
	if c.CleanupDelete && c.RetentionMs >= 0 {
		r.MaxAgeSeconds = ceilSeconds(c.RetentionMs)
	}
	if c.CleanupDelete && c.RetentionBytes >= 0 {
		r.MaxSizeBytes = c.RetentionBytes
	}
	return r
}

func ceilSeconds(ms int64) int64 { return ms/1000 + min(ms%1000, 1) }

// API names of the consistency levels. Topic configs spell them differently.
const (
	consistencyLeader = "Leader"
	consistencyQuorum = "Quorum"
)

func consistencyName(c metadata.Consistency) string {
	if c == metadata.ConsistencyQuorum || c == metadata.ConsistencyReported {
		return consistencyQuorum
	}
	return consistencyLeader
}

// isUserStream reports whether t exists and is not an internal topic.
func isUserStream(t *metadata.Topic) bool { return t != nil && !t.Internal }

func listStreams(c *call) (response, error) {
	tenant, namespace := c.params["tenant"], c.params["namespace"]
	selects, err := c.parseSelection(auth.StreamManage, auth.StreamSubscribe, "stream", func(name string) bool {
		return c.mayUseStream(namespace, name)
	})
	if err != nil {
		return response{}, err
	}
	p, err := c.parsePage("streams", 1)
	if err != nil {
		return response{}, err
	}
	if c.image.Namespace(tenant, namespace) == nil {
		return response{}, notFound("namespace %s does not exist", truncate(namespace))
	}
	allowed := filter(streamsAfter(c.image, tenant, namespace, p), func(t *metadata.Topic) bool {
		return isUserStream(t) && !c.identity.Grants.DeniedTopic(auth.KafkaDescribe, namespace, t.Name) &&
			selects(t.Name, c.identity.Grants.Allowed(auth.StreamManage, tenant, namespace, t.Name))
	})
	return ok(paginate(p, allowed, func(t *metadata.Topic) []string { return []string{t.Name} },
		func(t *metadata.Topic) any { return c.streamOf(t) })), nil
}

// listTenantStreams lists the streams of all namespaces that the caller may use or manage, by topic name.
func listTenantStreams(c *call) (response, error) {
	p, visible, err := c.tenantStreams("tenant-streams")
	if err != nil {
		return response{}, err
	}
	return ok(paginate(p, visible, func(n namedTopic) []string { return []string{n.name} },
		func(n namedTopic) any { return c.streamOf(n.topic) })), nil
}

// namedTopic is a topic with its full name.
type namedTopic struct {
	name  string
	topic *metadata.Topic
}

// tenantStreams parses the search and the page of a request. It returns the matching streams after the cursor that the
// caller may see, in the order of their full names.
func (c *call) tenantStreams(kind string) (page, iter.Seq[namedTopic], error) {
	return c.streamsWhere(kind, func(namespace, name string) bool {
		grants := c.identity.Grants
		if grants.DeniedTopic(auth.KafkaDescribe, namespace, name) {
			return false
		}
		return grants.Allowed(auth.StreamManage, c.params["tenant"], namespace, name) || c.mayUseStream(namespace, name)
	})
}

// streamsWhere is like tenantStreams, with another rule for the streams that the caller may see.
func (c *call) streamsWhere(
	kind string, visible func(namespace, name string) bool,
) (page, iter.Seq[namedTopic], error) {
	search, err := c.query("search")
	if err != nil {
		return page{}, nil, err
	}
	p, err := c.parsePage(kind, 1)
	if err != nil {
		return page{}, nil, err
	}
	// The image is ordered by namespace, which would list every topic without a prefix under "default".
	var found []namedTopic
	tenant, search := c.params["tenant"], strings.ToLower(search)
	c.image.TopicsOf(tenant, func(t *metadata.Topic) bool {
		if name := t.FullName(); isUserStream(t) && strings.Contains(strings.ToLower(name), search) {
			found = append(found, namedTopic{name, t})
		}
		return true
	})
	slices.SortFunc(found, func(a, b namedTopic) int { return strings.Compare(a.name, b.name) })
	return p, filter(itemsAfter(found, p, func(n namedTopic) string { return n.name }), func(n namedTopic) bool {
		return visible(n.topic.Namespace, n.topic.Name)
	}), nil
}

// streamsAfter iterates, in name order, over a namespace's streams after p's cursor.
func streamsAfter(m *metadata.Image, tenant, namespace string, p page) iter.Seq[*metadata.Topic] {
	after := ""
	if p.after != nil {
		after = p.after[0]
	}
	return func(yield func(*metadata.Topic) bool) {
		for t := range topicsAfter(m, tenant, namespace, after) {
			if t.Tenant != tenant || t.Namespace != namespace || !yield(t) {
				return
			}
		}
	}
}

// topicsAfter iterates over the topics after the given key, ordered by tenant, namespace and name.
func topicsAfter(m *metadata.Image, tenant, namespace, name string) iter.Seq[*metadata.Topic] {
	return func(yield func(*metadata.Topic) bool) { m.TopicsAfter(tenant, namespace, name, yield) }
}

// stream authorizes the caller for op and returns the stream named in the path.
func (c *call) stream(op auth.Action) (*metadata.Topic, error) {
	namespace, name := c.params["namespace"], c.params["stream"]
	if err := c.authorizeStream(op, namespace, name); err != nil {
		return nil, err
	}
	t := c.image.Topic(c.params["tenant"], namespace, name)
	if !isUserStream(t) {
		return nil, streamNotFound(namespace, name)
	}
	return t, nil
}

func streamNotFound(namespace, name string) error {
	return notFound("stream %s does not exist", truncate(ids.StreamName(namespace, name)))
}

// visibleStream returns the stream named in the path. With the visible parameter, any permission to use it suffices.
func visibleStream(c *call) (*metadata.Topic, error) {
	namespace, name := c.params["namespace"], c.params["stream"]
	tenant, grants := c.params["tenant"], c.identity.Grants
	object := "stream:" + tenant + "/" + truncate(namespace) + "/" + truncate(name)
	switch visible, err := c.boolQuery("visible"); {
	case err != nil:
		return nil, err
	case !visible:
		return c.stream(auth.KafkaDescribe)
	case grants.DeniedTopic(auth.KafkaDescribe, namespace, name):
		return nil, c.forbid(auth.KafkaDescribe, object+", which an ACL denies")
	case !grants.MayDescribeStream(tenant, namespace, name):
		return nil, c.forbid(auth.StreamSubscribe, object) // the least that would be enough
	}
	if t := c.image.Topic(tenant, namespace, name); isUserStream(t) {
		return t, nil
	}
	return nil, streamNotFound(namespace, name)
}

func getStream(c *call) (response, error) {
	t, err := visibleStream(c)
	if err != nil {
		return response{}, err
	}
	return ok(c.streamOf(t)), nil
}

func createStream(c *call) (response, error) {
	var req apitypes.StreamRequest
	if err := c.readBody(&req); err != nil {
		return response{}, err
	}
	return c.createOne(apitypes.ResourcesRequest{Streams: []apitypes.StreamRequest{req}})
}

// replicationFactor returns the requested replication factor or the default. In-memory data is not replicated.
func (c *call) replicationFactor(requested *int64, durable bool) int16 {
	if requested == nil && durable {
		return int16(c.server.opts.DefaultReplicationFactor())
	}
	return int16(valueOr(requested, 1))
}

// newStream validates the fields of a create request and converts it to a command item. The state machine validates
// combinations of fields.
func (c *call) newStream(req *apitypes.StreamRequest) (metadata.NewStream, error) {
	n := metadata.NewStream{
		TopicRef:          c.newTopicRef(req.Stream),
		Shards:            int32(valueOr(req.Shards, 1)),
		ReplicationFactor: c.replicationFactor(req.ReplicationFactor, req.Durable),
		Durable:           req.Durable,
		AnyRouting:        req.Routing == nil,
	}
	err := cmp.Or(
		metadata.ValidateStreamName(n.Namespace, n.Name),
		checkRange("shards", req.Shards, metadata.MaxStreamShards),
		checkRange("replication_factor", req.ReplicationFactor, metadata.MaxStreamReplicas),
		parseEnum(&n.Consistency, req.Consistency, initialConsistency(n.ReplicationFactor)),
		parseEnum(&n.Kind, req.Kind, metadata.ParseStreamKind),
		parseEnum(&n.Delivery, req.Delivery, metadata.ParseDelivery),
		parseEnum(&n.Routing, req.Routing, metadata.ParseRouting),
		parseRetention(&n.Retention, req.Retention),
		checkRegion(req.Region),
	)
	return n, err
}

// initialConsistency returns the parser for the level in a create request with the given number of replicas.
func initialConsistency(replicas int16) func(string) (metadata.Consistency, error) {
	return func(s string) (metadata.Consistency, error) {
		if s == apitypes.ConsistencyAuto {
			return metadata.ConsistencyDefault.Resolve(int(replicas)), nil
		}
		return parseConsistency(s)
	}
}

func parseConsistency(s string) (metadata.Consistency, error) {
	switch s {
	case consistencyLeader:
		return metadata.ConsistencyLeader, nil
	case consistencyQuorum:
		return metadata.ConsistencyQuorum, nil
	default:
		return 0, badRequest("unknown consistency %.64q: use %s or %s", s, consistencyLeader, consistencyQuorum)
	}
}

// parseRetention validates r and stores it in dst, unless r is nil. An omitted limit means the broker's default.
func parseRetention(dst *metadata.Retention, r *apitypes.Retention) error {
	if r == nil {
		return nil
	}
	*dst = metadata.Retention{Ms: valueOr(r.MaxAgeSeconds, 0) * 1000, Bytes: valueOr(r.MaxSizeBytes, 0)}
	return cmp.Or(
		checkRange("max_age_seconds", r.MaxAgeSeconds, math.MaxInt64/1000),
		checkRange("max_size_bytes", r.MaxSizeBytes, math.MaxInt64),
	)
}

// parseRetentionPatch validates p and stores the limits that it names in cmd.
func parseRetentionPatch(cmd *metadata.UpdateStream, p *apitypes.RetentionPatch) error {
	if p == nil {
		return nil
	}
	var r metadata.Retention
	if p.MaxAgeSeconds.Present {
		cmd.RetentionMs = &r.Ms
	}
	if p.MaxSizeBytes.Present {
		cmd.RetentionBytes = &r.Bytes
	}
	limits := apitypes.Retention{MaxAgeSeconds: p.MaxAgeSeconds.Value, MaxSizeBytes: p.MaxSizeBytes.Value}
	return parseRetention(&r, &limits)
}

// localRegion is the region that every node reports. The API has region fields only for the upstream project's tools.
const localRegion = "local"

// checkRegion rejects a request to place a stream in any other region.
func checkRegion(region *string) error {
	switch {
	case region == nil || *region == localRegion:
		return nil
	case *region == "":
		return badRequest("region must not be empty: omit it to allow any region")
	default:
		return newError(http.StatusConflict, codeRegionNotAllowed, "region %s has no nodes", truncate(*region))
	}
}

func patchStream(c *call) (response, error) {
	if err := c.authorizeStream(auth.KafkaAlterConfigs, c.params["namespace"], c.params["stream"]); err != nil {
		return response{}, err
	}
	var req struct {
		apitypes.StreamPatch
		Stream  any `json:"stream"`
		Kind    any `json:"kind"`
		Shards  any `json:"shards"`
		Region  any `json:"region"`
		Routing any `json:"routing"`
	}
	if err := c.readBody(&req); err != nil {
		return response{}, err
	}
	t, err := c.stream(auth.KafkaAlterConfigs)
	if err != nil {
		return response{}, err
	}
	cmd, err := updateCommand(metadata.TopicRef{ID: t.ID, Tenant: t.Tenant}, &req.StreamPatch)
	err = cmp.Or(
		immutable("stream", req.Stream),
		immutable("kind", req.Kind),
		immutable("shards", req.Shards),
		immutable("region", req.Region),
		immutable("routing", req.Routing),
		err,
	)
	if err != nil {
		return response{}, err
	}
	if t, err = c.patchTopic(t, cmd); err != nil {
		return response{}, err
	}
	return ok(c.streamOf(t)), nil
}

// patchTopic applies cmd to t whatever it deletes, and returns the changed topic.
func (c *call) patchTopic(t *metadata.Topic, cmd metadata.Command) (*metadata.Topic, error) {
	_, err := c.planner().ChangeTopic(t, cmd, new(apitypes.TopicChangeRequest))
	return cmp.Or(c.server.opts.Controller.Image().TopicByID(t.ID), t), err
}

func updateCommand(ref metadata.TopicRef, req *apitypes.StreamPatch) (metadata.Command, error) {
	cmd := metadata.UpdateStream{
		Stream: ref, Durable: req.Durable, ReplicationFactor: int16(valueOr(req.ReplicationFactor, 0)),
	}
	if req.Delivery != nil {
		cmd.Delivery = new(metadata.Delivery)
	}
	err := cmp.Or(
		checkRange("replication_factor", req.ReplicationFactor, metadata.MaxStreamReplicas),
		parseEnum(&cmd.Consistency, req.Consistency, parseConsistency),
		parseRetentionPatch(&cmd, req.Retention),
		parseEnum(cmd.Delivery, req.Delivery, metadata.ParseDelivery),
	)
	return cmd, err
}

func deleteStream(c *call) (response, error) {
	t, err := c.stream(auth.KafkaDelete)
	if err != nil {
		return response{}, err
	}
	_, err = c.planner().DeleteTopic(t, new(apitypes.TopicDeletionRequest))
	return noContent(), err
}
