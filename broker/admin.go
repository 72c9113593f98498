package broker

import (
	"cmp"
	"context"
	"slices"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// Admin authorizes the requests of clients that change the metadata, and proposes them to the controller. It is safe
// for concurrent use.
type Admin struct {
	metadata Metadata
	apply    func() // updates this node's shards to the latest image
	// These hold Options.DefaultPartitions, DefaultReplicationFactor, AutoCreateNamespaces and SchemaRegistryOff.
	partitions        int32
	replicationFactor func() int
	createNamespaces  bool
	registryOff       bool
}

// DefaultReplicationFactor is used when a topic is created with replication factor -1.
func (a *Admin) DefaultReplicationFactor() int16 { return int16(a.replicationFactor()) }

// NewTopic describes a topic to create.
type NewTopic struct {
	Namespace, Stream string
	// Partitions and ReplicationFactor may be -1 for the broker's default. They are ignored if Assignment is set.
	Partitions        int32
	ReplicationFactor int16
	// Assignment lists the replicas of each partition, leader first. If it is nil, the controller chooses them.
	Assignment [][]ids.BrokerID
	// Configs holds the topic config overrides, unparsed.
	Configs map[string]string
}

// TopicName identifies a topic in the caller's tenant: by ID if it is nonzero, otherwise by name.
type TopicName struct {
	ID                ids.TopicID
	Namespace, Stream string
}

// NewPartitions is a request to grow a topic to a total of Count partitions.
type NewPartitions struct {
	Topic      TopicName
	Count      int32
	Assignment [][]ids.BrokerID // replicas of the added partitions; nil lets the controller choose
}

// ConfigChanges is an atomic update to one topic's configs. If Replace is set, configs not listed in Changes revert
// to their defaults.
type ConfigChanges struct {
	Topic   TopicName
	Replace bool
	Changes []kafkaconfig.ConfigChange
}

// TopicResult is the result for one topic of an admin request. Results are in request order.
type TopicResult struct {
	// Topic is the topic after the change (or the proposed change, with validateOnly), or just before its deletion.
	// It is nil on error.
	Topic *metadata.Topic
	Err   error // carries an errcode.Kind
}

// DefaultPartitions returns the partition count of topics created without an explicit count.
func (a *Admin) DefaultPartitions() int32 { return a.partitions }

// CreateTopics creates durable topics for Kafka clients. Each topic succeeds or fails independently, and is visible
// in this node's metadata on return. With validateOnly, it returns the same results but creates nothing.
//
// Authorization is checked first (UnauthorizedTopic). The other error kinds are InvalidTopic, TopicExists,
// InvalidPartitions, InvalidReplicationFactor, InvalidReplicaAssignment, InvalidConfig, NotController,
// PolicyViolation (the namespace does not exist and the caller may not create it) and QuorumTimeout (the outcome is
// unknown).
func (a *Admin) CreateTopics(ctx context.Context, caller *Caller, topics []NewTopic, validateOnly bool) []TopicResult {
	cmd := metadata.CreateTopics{Topics: make([]metadata.NewTopic, 0, len(topics)), ValidateOnly: validateOnly}
	out := newTopicResults(len(topics))
	for i := range topics {
		t := &topics[i]
		if !caller.MayCreateTopic(t.Namespace, t.Stream) {
			out.deny(i, TopicCreate, t.Namespace, t.Stream)
			continue
		}
		if err := a.checkRegistry(t.Configs); err != nil {
			out.results[i].Err = err
			continue
		}
		out.include(i)
		cmd.Topics = append(cmd.Topics, a.newTopic(caller, t))
	}
	return out.propose(ctx, a, caller, cmd)
}

// checkRegistry rejects topic configs that need the schema registry, if that is off.
func (a *Admin) checkRegistry(configs map[string]string) error {
	if !a.registryOff {
		return nil
	}
	return a.metadata.Image().CheckWithoutRegistry(configs)
}

// newTopic converts a client's request to the controller's form, with a new topic ID and this broker's defaults.
func (a *Admin) newTopic(caller *Caller, t *NewTopic) metadata.NewTopic {
	n := metadata.NewTopic{
		ID: ids.NewTopicID(), Tenant: caller.Tenant, Namespace: t.Namespace, Name: t.Stream,
		CreateNamespace: a.createNamespaces || caller.Allowed(NamespaceManage, t.Namespace, ""),
		Partitions:      t.Partitions, ReplicationFactor: t.ReplicationFactor, Assignment: t.Assignment,
		Durable: true, KafkaSemantics: true, Overrides: t.Configs,
	}
	if n.Partitions == -1 {
		n.Partitions = a.partitions
	}
	if n.ReplicationFactor == -1 {
		n.ReplicationFactor = a.DefaultReplicationFactor()
	}
	return n
}

// CreateTopic auto-creates a topic with the broker's defaults. It is like CreateTopics, but succeeds if the topic
// already exists. It fails with NoLeader, which clients retry, if a mirror is going to create the topic.
func (a *Admin) CreateTopic(ctx context.Context, caller *Caller, namespace, stream string) error {
	name := ids.StreamName(namespace, stream)
	if m := a.metadata.Image().MirrorReserving(ctx, caller.Tenant, name); m != nil {
		return errcode.Newf(errcode.NoLeader, "mirror %s is going to copy topic %s", m.Name, name)
	}
	res := a.CreateTopics(ctx, caller, []NewTopic{
		{Namespace: namespace, Stream: stream, Partitions: -1, ReplicationFactor: -1},
	}, false)
	if errcode.Of(res[0].Err) == errcode.TopicExists {
		return nil
	}
	return res[0].Err
}

// DeleteTopics deletes topics and their records. On return, clients of this node can no longer reach them.
//
// The error kinds are UnauthorizedTopic, UnknownShard for an unknown name, and UnknownTopicID for an ID that is
// unknown or that the caller may not describe.
func (a *Admin) DeleteTopics(ctx context.Context, caller *Caller, topics []TopicName) []TopicResult {
	cmd := metadata.DeleteTopics{Topics: make([]metadata.TopicRef, 0, len(topics))}
	out := newTopicResults(len(topics))
	for i := range topics {
		if ref, ok := a.resolve(caller, TopicDelete, &topics[i], i, out); ok {
			cmd.Topics = append(cmd.Topics, ref)
		}
	}
	return out.propose(ctx, a, caller, cmd)
}

// CreatePartitions adds partitions to topics. Besides the errors of DeleteTopics, it reports
// InvalidReplicaAssignment, and InvalidPartitions if the count does not increase or the topic was not created through
// the Kafka API.
func (a *Admin) CreatePartitions(
	ctx context.Context, caller *Caller, topics []NewPartitions, validateOnly bool,
) []TopicResult {
	cmd := metadata.CreatePartitions{Topics: make([]metadata.NewPartitions, 0, len(topics)), ValidateOnly: validateOnly}
	out := newTopicResults(len(topics))
	for i := range topics {
		if ref, ok := a.resolve(caller, TopicAlter, &topics[i].Topic, i, out); ok {
			cmd.Topics = append(cmd.Topics, metadata.NewPartitions{
				Topic: ref, Count: topics[i].Count, Assignment: topics[i].Assignment,
			})
		}
	}
	return out.propose(ctx, a, caller, cmd)
}

// ReassignPartitions starts or cancels changes of replica sets. Besides the errors of DeleteTopics, it reports
// InvalidReplicaAssignment and NoReassignmentInProgress.
func (a *Admin) ReassignPartitions(ctx context.Context, caller *Caller, changes []metadata.Reassignment) []TopicResult {
	var cmd metadata.ReassignPartitions
	out := newTopicResults(len(changes))
	for i, change := range changes {
		if _, ok := a.resolve(caller, ClusterAlter, &TopicName{ID: change.Topic}, i, out); ok {
			cmd.Changes = append(cmd.Changes, change)
		}
	}
	return out.propose(ctx, a, caller, cmd)
}

// AlterTopicConfigs changes topic configs. The changes are in effect on this node on return. Besides the errors of
// DeleteTopics, it reports InvalidConfig for an unknown name or invalid value.
func (a *Admin) AlterTopicConfigs(
	ctx context.Context, caller *Caller, topics []ConfigChanges, validateOnly bool,
) []TopicResult {
	cmd := metadata.SetTopicConfigs{Topics: make([]metadata.TopicConfigChange, 0, len(topics)), ValidateOnly: validateOnly}
	out := newTopicResults(len(topics))
	for i := range topics {
		ref, ok := a.resolve(caller, TopicAlterConfigs, &topics[i].Topic, i, out)
		if !ok {
			continue
		}
		set := map[string]string{}
		for _, ch := range topics[i].Changes {
			if ch.Op == kafkaconfig.ConfigSet {
				set[ch.Name] = ch.Value
			}
		}
		if err := a.checkRegistry(set); err != nil {
			out.exclude(i, err)
			continue
		}
		cmd.Topics = append(cmd.Topics, metadata.TopicConfigChange{
			Topic: ref, Replace: topics[i].Replace, Changes: a.withoutUnknownDeletes(topics[i].Changes),
		})
	}
	return out.propose(ctx, a, caller, cmd)
}

// withoutUnknownDeletes drops deletions of unknown configs, which succeed in Kafka. MirrorMaker deletes every config
// that has its default value on the source cluster, including those that only older Kafka releases know.
func (a *Admin) withoutUnknownDeletes(changes []kafkaconfig.ConfigChange) []kafkaconfig.ConfigChange {
	finalized := a.metadata.Image().MetadataVersion()
	return slices.DeleteFunc(slices.Clone(changes), func(ch kafkaconfig.ConfigChange) bool {
		d := kafkaconfig.TopicConfigByName(ch.Name)
		// A controller of the previous release does not know the configs above the finalized version.
		unknown := d == nil || metadata.MetadataVersion(d.Since) > finalized
		return ch.Op == kafkaconfig.ConfigDelete && unknown
	})
}

// AlterTopicDefaults changes the cluster-wide defaults of topic configs. They are in effect on this node on return. It
// fails with UnauthorizedCluster unless the caller manages the cluster.
func (a *Admin) AlterTopicDefaults(ctx context.Context, caller *Caller, cmd metadata.SetTopicDefaults) error {
	return a.alterCluster(ctx, caller, cmd, false) // the controller handles cmd.ValidateOnly
}

// ThrottleNode changes a broker's replication throttles. It requires the same permission as AlterTopicDefaults.
func (a *Admin) ThrottleNode(ctx context.Context, caller *Caller, cmd metadata.ThrottleNode, validateOnly bool) error {
	return a.alterCluster(ctx, caller, cmd, validateOnly)
}

func (a *Admin) alterCluster(ctx context.Context, caller *Caller, cmd metadata.Command, authorizeOnly bool) error {
	if !caller.Authenticated() || !caller.ManagesCluster {
		return errcode.Newf(errcode.UnauthorizedCluster,
			"node.manage permission is required on cluster:*; for anonymous clients, set FELIX_KAFKA_ANONYMOUS_CLUSTER_ADMIN")
	}
	if authorizeOnly {
		return nil
	}
	return a.change(ctx, caller, cmd)
}

// change proposes cmd and puts it into effect on this node.
func (a *Admin) change(ctx context.Context, caller *Caller, cmd metadata.Command) error {
	res, err := a.metadata.Propose(ctx, caller.guard(cmd))
	if err != nil {
		return err
	}
	a.apply()
	return res.Err
}

// ChangeAccess applies a command that changes the users or access rules of the caller's tenant. The front end must have
// authorized it.
func (a *Admin) ChangeAccess(ctx context.Context, caller *Caller, cmd metadata.Command) error {
	res, err := a.metadata.Propose(ctx, caller.guard(cmd))
	if err != nil {
		return err
	}
	return res.Err
}

// resolve looks up the topic of request item i, authorizes the action on it, and records the result in out.
// A topic ID that the caller may not describe is reported as unknown.
func (a *Admin) resolve(
	caller *Caller, action Action, t *TopicName, i int, out *topicResults,
) (metadata.TopicRef, bool) {
	namespace, stream := t.Namespace, t.Stream
	onCluster := action == ClusterAlter && caller.AllowedCluster(action) ||
		action == TopicDelete && caller.AllowedCluster(ClusterDelete)
	if !t.ID.IsZero() {
		have := a.metadata.Image().TopicByID(t.ID)
		if have == nil || !caller.Authenticated() || have.Tenant != caller.Tenant || have.Internal ||
			!onCluster && !caller.Allowed(TopicDescribe, have.Namespace, have.Name) &&
				!caller.Allowed(action, have.Namespace, have.Name) {
			out.results[i].Err = errcode.Newf(errcode.UnknownTopicID, "there is no topic with id %s", t.ID.Base64())
			return metadata.TopicRef{}, false
		}
		namespace, stream = have.Namespace, have.Name
	}
	if !onCluster && !caller.Allowed(action, namespace, stream) {
		out.deny(i, action, namespace, stream)
		return metadata.TopicRef{}, false
	}
	out.include(i)
	return metadata.TopicRef{ID: t.ID, Tenant: caller.Tenant, Namespace: namespace, Name: stream}, true
}

// topicResults collects the results of an admin request in which some items fail locally and the rest are proposed to
// the controller.
type topicResults struct {
	results  []TopicResult
	proposed []int // maps each item of the proposed command to its index in results
}

func newTopicResults(n int) *topicResults { return &topicResults{results: make([]TopicResult, n)} }

// include marks request item i as part of the command for the controller.
func (o *topicResults) include(i int) { o.proposed = append(o.proposed, i) }

// exclude fails request item i, which must be the latest one that was included.
func (o *topicResults) exclude(i int, err error) {
	o.proposed, o.results[i].Err = o.proposed[:len(o.proposed)-1], err
}

// deny fails request item i with an authorization error.
func (o *topicResults) deny(i int, action Action, namespace, stream string) {
	o.results[i].Err = errcode.Newf(errcode.UnauthorizedTopic, "stream.manage or %s permission is required on %s",
		action, ids.StreamName(namespace, stream))
}

// propose sends cmd to the controller, unless every item has already failed, and returns the merged results. It
// applies the new metadata to the open shards first, so the caller immediately sees its own change.
func (o *topicResults) propose(ctx context.Context, a *Admin, caller *Caller, cmd metadata.Command) []TopicResult {
	if len(o.proposed) == 0 {
		return o.results
	}
	res, err := a.metadata.Propose(ctx, caller.guard(cmd))
	if err == nil {
		err = res.Err
	}
	if err == nil && len(res.Items) != len(o.proposed) {
		err = errcode.Newf(errcode.Internal, "broker: %d results for %d items", len(res.Items), len(o.proposed))
	}
	for k, i := range o.proposed {
		if err != nil {
			o.results[i].Err = err
			continue
		}
		o.results[i] = TopicResult{Topic: res.Items[k].Topic, Err: res.Items[k].Err}
	}
	a.apply()
	return o.results
}

// AlterGroupConfig changes the configs of a Kafka consumer group in the caller's tenant. It requires
// GroupAlterConfigs. Setting a dead-letter config also requires StreamPublish on the dead-letter topic.
func (a *Admin) AlterGroupConfig(
	ctx context.Context, caller *Caller, cmd metadata.SetGroupConfig, validateOnly bool,
) error {
	if !caller.AllowedGroup(GroupAlterConfigs, cmd.Group) {
		return errcode.Newf(errcode.UnauthorizedGroup, "kafka.alter_configs permission is required on the group")
	}
	cmd.Tenant, cmd.Topic = caller.Tenant, ids.TopicID{} // the permission does not cover the settings of a queue
	grant, err := a.authorizeDeadLetters(caller, cmd)
	if err != nil {
		return err
	}
	if cmd.SetsOrder() {
		grant.Sources = caller.readableTopics()
	}
	cmd.Grant = grant // replaces one that a broker has forwarded
	if validateOnly {
		_, err := cmd.Resolve(a.metadata.Image())
		return err
	}
	return a.change(ctx, caller, cmd)
}

func (a *Admin) authorizeDeadLetters(caller *Caller, cmd metadata.SetGroupConfig) (metadata.DeadLetterGrant, error) {
	topic, err := cmd.DeadLetterTopicToAuthorize(a.metadata.Image())
	if err != nil || topic == "" {
		return metadata.DeadLetterGrant{}, err
	}
	if namespace, stream := ids.ParseStreamName(topic); !caller.Allowed(StreamPublish, namespace, stream) {
		return metadata.DeadLetterGrant{}, errcode.Newf(errcode.UnauthorizedTopic,
			"permission to write to the dead-letter topic %s is required", topic)
	}
	author := caller.deadLetterAuthor(a.metadata.Image())
	return metadata.DeadLetterGrant{Topic: topic, Sources: caller.readableTopics(), Author: author}, nil
}

// ClientQuotas returns the client quotas of the caller's tenant, sorted by entity. It fails with UnauthorizedCluster
// if the caller lacks ClusterDescribeConfigs.
func (a *Admin) ClientQuotas(caller *Caller) ([]*metadata.ClientQuota, error) {
	if !caller.AllowedCluster(ClusterDescribeConfigs) {
		return nil, errTenantManageRequired
	}
	return a.metadata.Image().Quotas(caller.Tenant).List(), nil
}

// AlterClientQuotas changes client quotas in the caller's tenant, ignoring any tenant named in changes. The changes
// are in effect on this node on return.
//
// It returns one error per change. The kinds are UnauthorizedCluster, InvalidRequest, NotController, PolicyViolation
// (too many quotas) and QuorumTimeout (the outcome is unknown).
func (a *Admin) AlterClientQuotas(
	ctx context.Context, caller *Caller, changes []metadata.QuotaChange, validateOnly bool,
) []error {
	out := make([]error, len(changes))
	err := AuthorizeQuotaChange(caller)
	if err == nil && len(changes) > 0 {
		for i := range changes {
			changes[i].Entity.Tenant = caller.Tenant
		}
		var res metadata.Result
		res, err = a.metadata.Propose(ctx,
			caller.guard(metadata.SetClientQuotas{Changes: changes, ValidateOnly: validateOnly}))
		if err == nil {
			err = res.Err
		}
		if err == nil && len(res.Items) != len(changes) {
			err = errcode.Newf(errcode.Internal, "broker: %d results for %d items", len(res.Items), len(changes))
		}
		for i := range res.Items {
			if err == nil {
				out[i] = res.Items[i].Err
			}
		}
	}
	if err != nil {
		for i := range out {
			out[i] = err
		}
	}
	return out
}

// AuthorizeQuotaChange returns an error unless caller may change the client quotas of its tenant.
func AuthorizeQuotaChange(caller *Caller) error {
	if !caller.AllowedCluster(ClusterAlterConfigs) {
		return errTenantManageRequired
	}
	return nil
}

var errTenantManageRequired = errcode.New(errcode.UnauthorizedCluster,
	"client quotas require the tenant.manage permission, or an ACL for the configs of the cluster")

// CacheTopic returns the internal topic that stores c, and creates it on first use. The front end must authorize the
// caller first.
func (a *Admin) CacheTopic(ctx context.Context, caller *Caller, c *metadata.Cache) (*metadata.Topic, error) {
	if t := a.metadata.Image().TopicByID(c.ID); t != nil {
		return t, nil
	}
	res, err := a.metadata.Propose(ctx,
		caller.guard(metadata.PlaceCache{Tenant: c.Tenant, Namespace: c.Namespace, Name: c.Name}))
	image := a.metadata.Image()
	if t := image.TopicByID(c.ID); t != nil {
		return t, nil
	}
	if now := image.Cache(c.Tenant, c.Namespace, c.Name); now == nil || now.ID != c.ID {
		return nil, ErrUnknownShard
	}
	return nil, cmp.Or[error](err, res.Err, ErrNoLeader)
}
