package controller

import (
	"cmp"
	"context"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func findMirror(m *metadata.Image, name string) (*metadata.Mirror, error) {
	if mirror := m.Mirror(name); mirror != nil {
		return mirror, nil
	}
	return nil, errcode.Newf(errcode.ResourceNotFound, "mirror %.128q does not exist", name)
}

func putMirror(b *metadata.Builder, c metadata.PutMirror) error {
	m, next := b.Current(), c.Mirror
	if next.Bytes() > metadata.MaxMirrorBytes {
		return errcode.Newf(errcode.InvalidRequest, "the mirror's settings exceed %d bytes", metadata.MaxMirrorBytes)
	}
	if c.Create {
		if err := checkNewMirror(m, &next); err != nil {
			return err
		}
		next.Cutover = metadata.Cutover{Importing: next.Registry.URL != ""}
		next.Reserved = sortedReservations(next.Reserved)
		b.PutMirror(&next)
		if m.NextProducerID() < metadata.MinRandomProducerID {
			b.SetNextProducerID(min(max(c.NextProducerID, metadata.MinRandomProducerID), metadata.MaxRandomProducerID))
		}
		return nil
	}
	old, err := findMirror(m, next.Name)
	if err != nil {
		return err
	}
	if old.Tenant != next.Tenant || old.ClusterID != next.ClusterID {
		return metadata.Conflictf(metadata.ConflictExists, "mirror %s was replaced by another one", next.Name)
	}
	if old.Cutover.FailedOver {
		return errFailedOver(old)
	}
	if next.Tiered && !old.Tiered {
		if err := checkSharedStore(m); err != nil {
			return err
		}
	}
	next.Paused, next.Cutover, next.LeftOut, next.Reserved = old.Paused, old.Cutover, old.LeftOut, old.Reserved
	if !slices.Equal(old.Topics, next.Topics) || !slices.Equal(old.ExcludeTopics, next.ExcludeTopics) {
		next.Cutover.Closed = false // the operator asks for more topics
	}
	if next.Registry.URL != "" && old.Registry != next.Registry {
		next.Cutover.Importing = true
	}
	b.PutMirror(&next)
	return nil
}

func checkNewMirror(m *metadata.Image, next *metadata.Mirror) error {
	err := metadata.ValidateName("mirror", next.Name)
	switch {
	case err != nil:
		return err
	case !m.Features().Has(metadata.DenseOffsets):
		// Without the feature, each new leader appends a batch, which would take an offset of the source.
		return metadata.Conflictf("missing_prerequisite",
			"a mirror requires the feature %[1]v: run felixctl features finalize %[1]v", metadata.DenseOffsets)
	case m.Mirror(next.Name) != nil:
		return metadata.Conflictf(metadata.ConflictExists, "mirror %s already exists", next.Name)
	case m.Tenant(next.Tenant) == nil:
		return errcode.Newf(errcode.ResourceNotFound, "tenant %.64q does not exist", next.Tenant)
	case len(slices.Collect(m.Mirrors())) >= metadata.MaxMirrors:
		return errcode.Newf(errcode.LimitExceeded, "the cluster has reached its limit of %d mirrors", metadata.MaxMirrors)
	case next.Tiered:
		return checkSharedStore(m)
	}
	return nil
}

func pauseMirror(b *metadata.Builder, c metadata.PauseMirror) error {
	old, err := findMirror(b.Current(), c.Name)
	if err == nil && old.Paused != c.Paused {
		next := *old
		next.Paused = c.Paused
		b.PutMirror(&next)
	}
	return err
}

func (s *state) deleteMirror(b *metadata.Builder, c metadata.DeleteMirror) error {
	mirror, err := findMirror(b.Current(), c.Name)
	if err != nil {
		return err
	}
	inUse := func(t *metadata.Topic) bool { return t.ReadOnly() && t.Mirror.Name == c.Name }
	topics := mirror.TopicsIn(b.Current())
	if i := slices.IndexFunc(topics, inUse); i >= 0 && !c.DeleteTopics {
		return metadata.Conflictf("mirror_in_use", "mirror %s still has read-only topics, such as %s: "+
			"promote them first, or delete them with felixctl mirror rm --delete-topics", c.Name, topics[i].FullName())
	}
	s.deleteMatchingTopics(b, mirror.Tenant, inUse)
	for _, t := range mirror.TopicsIn(b.Current()) {
		// A stopped topic keeps its stop offsets, but must not belong to a later mirror with the same name.
		editMirroredTopic(b, t, func(m *metadata.MirroredTopic) { m.Name, m.DetachedMs = "", c.AtMs })
	}
	b.DeleteMirror(c.Name)
	return nil
}

func (s *state) syncMirror(b *metadata.Builder, c metadata.SyncMirror) (res metadata.Result) {
	mirror := b.Current().Mirror(c.Name)
	if mirror == nil || mirror.ClusterID != c.ClusterID {
		return errorResult(errcode.ResourceNotFound, "mirror %.128q no longer exists", c.Name)
	}
	res.Items = make([]metadata.ItemResult, len(c.Topics))
	for i := range c.Topics {
		if t := &c.Topics[i]; t.New != nil {
			res.Items[i].Err = s.createMirroredTopic(b, mirror, t)
		} else {
			res.Items[i].Err = s.updateMirroredTopic(b, mirror, t)
		}
	}
	for i := range c.Settings {
		res.Items = append(res.Items, metadata.ItemResult{Err: copySettings(b, mirror, &c.Settings[i])})
	}
	editReservations(b, c.Name, c.Reserve, c.Release)
	return res
}

// editReservations changes Mirror.Reserved. It also removes the names that have a copy.
func editReservations(b *metadata.Builder, mirrorName string, reserve, release []string) {
	old := b.Current().Mirror(mirrorName)
	if old == nil {
		return
	}
	released := map[string]bool{}
	for _, name := range release {
		released[name] = true
	}
	next := *old
	next.Reserved = sortedReservations(slices.DeleteFunc(slices.Concat(old.Reserved, reserve), func(name string) bool {
		namespace, stream := ids.ParseStreamName(name)
		t := b.Current().Topic(old.Tenant, namespace, stream)
		hasCopy := t != nil && t.Mirror != nil && t.Mirror.Name == mirrorName
		return hasCopy || released[name]
	}))
	if !slices.Equal(next.Reserved, old.Reserved) {
		b.PutMirror(&next)
	}
}

// sortedReservations returns names in the form of Mirror.Reserved.
func sortedReservations(names []string) []string {
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	return names[:min(len(names), metadata.MaxReservedTopics)]
}

// checkNotReserved rejects a new topic whose name a mirror has reserved.
func checkNotReserved(m *metadata.Image, n *metadata.NewTopic) error {
	name := ids.StreamName(n.Namespace, n.Name)
	mirror := m.MirrorReserving(context.Background(), n.Tenant, name)
	if mirror == nil || m.Topic(n.Tenant, n.Namespace, n.Name) != nil {
		return nil
	}
	return errcode.Newf(errcode.PolicyViolation, "mirror %[1]s is going to copy topic %[2]s: wait for the copy, or "+
		"add the name to the patterns of felixctl mirror set %[1]s --exclude-topics", mirror.Name, name)
}

// excludeFromMirror keeps the mirror of t from copying that name again.
func excludeFromMirror(b *metadata.Builder, t *metadata.Topic) {
	old := b.Current().Mirror(t.Mirror.Name)
	if old == nil || old.ExcludesByName(t.FullName()) {
		return
	}
	next := *old
	next.ExcludeTopics = append(slices.Clip(old.ExcludeTopics), regexp.QuoteMeta(t.FullName()))
	b.PutMirror(&next)
}

// reserveDeletedCopies reserves the names of the copies among topics, which have just been deleted. This must be part
// of the deletion, because a running client requests a missing topic at once. A topic that has stopped no longer
// belongs to the source, so it is excluded instead.
func reserveDeletedCopies(b *metadata.Builder, topics []*metadata.Topic) {
	names := map[string][]string{} // by mirror
	for _, t := range topics {
		if t.InMirrorState(metadata.MirrorStopping, metadata.MirrorStopped) {
			excludeFromMirror(b, t)
		} else if t.Mirror != nil {
			names[t.Mirror.Name] = append(names[t.Mirror.Name], t.FullName())
		}
	}
	for _, mirror := range slices.Sorted(maps.Keys(names)) {
		editReservations(b, mirror, names[mirror], nil)
	}
}

func (s *state) createMirroredTopic(b *metadata.Builder, mirror *metadata.Mirror, c *metadata.SourceTopic) error {
	n := c.New
	switch {
	case mirror.Paused:
		return errcode.New(errcode.PolicyViolation, "the mirror is paused")
	case mirror.Cutover.Closed:
		return errcode.New(errcode.PolicyViolation, "the mirror has stopped")
	case mirror.ExcludesByName(n.Name): // the tracker may have seen a deletion before its exclusion
		return errcode.New(errcode.PolicyViolation, "the mirror excludes the topic")
	case n.Epoch < 0 || n.Epoch > math.MaxInt32/2:
		return errcode.Newf(errcode.InvalidRequest, "the source's leader epoch %d is out of range", n.Epoch)
	}
	routing, err := metadata.ParseRouting(cmp.Or(n.Partitioner, metadata.RoutingMurmur2.String()))
	if err != nil {
		return errcode.Newf(errcode.InvalidConfig, "this cluster lacks the source's partitioner %.64q", n.Partitioner)
	}
	overrides := c.Configs
	if mirror.Tiers(c.Configs) {
		overrides = map[string]string{"remote.storage.enable": "true"}
		maps.Copy(overrides, c.Configs)
	}
	namespace, name := ids.ParseStreamName(n.Name)
	created, err := s.createTopic(b, &metadata.NewTopic{
		ID: c.ID, Tenant: mirror.Tenant, Namespace: namespace, Name: name, CreateNamespace: true,
		Partitions: int32(len(n.Starts)), ReplicationFactor: n.ReplicationFactor,
		Durable: true, KafkaSemantics: true, Overrides: overrides,
	})
	if err != nil {
		return err
	}
	next := *created
	next.Routing = routing // after a failover, each key's records must continue in the same partition
	next.HasCommits = c.HasCommits && !next.Tiered()
	next.Mirror = &metadata.MirroredTopic{
		Name: mirror.Name, SourceID: n.SourceID, FirstEpoch: n.Epoch + metadata.MirrorEpochMargin, SyncedMs: c.SyncedMs,
	}
	if mirror.Cutover.PromoteAll && !slices.Contains(mirror.LeftOut, n.Name) {
		next.Mirror.State, next.Mirror.NoSchedules = metadata.MirrorPromoting, mirror.Cutover.NoSchedules
	}
	if mirror.Registry.URL != "" && !mirror.Cutover.Importing { // all earlier topics had stopped
		editCutover(b, mirror, func(c *metadata.Cutover) { c.Importing = true })
	}
	for _, start := range n.Starts {
		next.Mirror.Shards = append(next.Mirror.Shards, metadata.MirroredShard{Accounted: start})
	}
	startMirroredPartitions(&next, 0)
	b.ReplaceTopic(created, &next)
	if !next.Tiered() {
		return nil
	}
	// Only a topic that is already a copy may have a local retention above its retention.
	limited := next.Clone()
	limited.Overrides = maps.Clone(next.Overrides)
	limited.Overrides["local.retention.bytes"] = strconv.FormatInt(mirror.LocalBytes(), 10)
	_, err = putTopic(b, limited)
	return err
}

// startMirroredPartitions gives the new partitions of t, which begin at index from, their first leader epoch.
func startMirroredPartitions(t *metadata.Topic, from int) {
	t.Partitions = slices.Clone(t.Partitions)
	for i := from; i < len(t.Partitions); i++ {
		t.Partitions[i].Epoch, t.Partitions[i].TermStart = t.Mirror.FirstEpoch, t.Mirror.FirstEpoch
	}
}

func (s *state) updateMirroredTopic(b *metadata.Builder, mirror *metadata.Mirror, c *metadata.SourceTopic) (err error) {
	t := b.Current().TopicByID(c.ID)
	if t == nil || !t.Copying() || t.Mirror.Name != mirror.Name {
		return nil // it has changed since the source was read
	}
	// After a promotion, retention would delete the records that compaction keeps on the source.
	if t.Tiered() && strings.Contains(c.Configs["cleanup.policy"], "compact") {
		return failMirroredTopic(b, t, "the source now compacts the topic, which a tiered copy cannot follow", false)
	}
	next := t.Clone()
	next.Mirror = t.Mirror.Clone()
	next.Mirror.SyncedMs, next.Mirror.Copied = max(t.Mirror.SyncedMs, c.SyncedMs), t.Mirror.Copied || c.Copied
	next.HasCommits = t.HasCommits || c.HasCommits && !t.Tiered() // a tiered copy cannot serve the state
	if c.Stalled != nil {
		next.Mirror.Stalled = *c.Stalled
	}
	if existing := len(t.Partitions); int(c.Partitions) > existing {
		if next.Partitions, err = s.morePartitions(b.Current(), t, &metadata.NewPartitions{Count: c.Partitions}); err != nil {
			return err
		}
		// The source may have grown in several steps since it was last read.
		next.Growths = s.growthsOf(b.Current(), t, c.Partitions-1)
		startMirroredPartitions(next, existing)
		next.Mirror.Shards = append(next.Mirror.Shards, make([]metadata.MirroredShard, int(c.Partitions)-existing)...)
	}
	if len(c.Configs) > 0 {
		overrides := maps.Clone(c.Configs)
		for name, value := range t.Overrides {
			if !metadata.IsMirroredConfig(name) {
				overrides[name] = value
			}
		}
		if next.Overrides, err = checkOverrides(overrides); err != nil {
			return err
		}
	}
	_, err = putTopic(b, next)
	return err
}

// checkMirroredConfigs rejects a client's change of a config that a mirror copies.
func checkMirroredConfigs(t *metadata.Topic, overrides map[string]string) error {
	if !t.ReadOnly() {
		return nil
	}
	names := slices.AppendSeq(slices.Collect(maps.Keys(t.Overrides)), maps.Keys(overrides))
	slices.Sort(names)
	for _, name := range names {
		if metadata.IsMirroredConfig(name) && overrides[name] != t.Overrides[name] {
			return errcode.Newf(errcode.PolicyViolation, "mirror %s copies %s of topic %s: change it on the source",
				t.Mirror.Name, name, t.FullName())
		}
	}
	return nil
}

func reportMirroredShard(b *metadata.Builder, c metadata.ReportMirroredShard) error {
	t, err := newPartitionEditor(b).topic(c.Topic, c.Partition)
	switch {
	case err != nil:
		return err
	case t.Partitions[c.Partition].Leader != c.Broker:
		return errcode.Newf(errcode.FencedEpoch, "broker %d does not lead the shard", c.Broker)
	case c.Stopped || len(c.Aborting) > 0:
		return reportStop(b, t, &c)
	case !t.Copying():
		return errcode.New(errcode.PolicyViolation, "the topic is not being copied")
	case c.Failure != "":
		return failMirroredTopic(b, t, c.Failure, c.SourceDeleted)
	}
	editMirroredTopic(b, t, func(m *metadata.MirroredTopic) {
		shard := &m.Shards[c.Partition]
		if from := max(c.MissedFrom, shard.Accounted); from < c.MissedTo {
			shard.Missed += int64(c.MissedTo - from)
			shard.Accounted = c.MissedTo
		}
	})
	return nil
}

func failMirroredTopic(b *metadata.Builder, t *metadata.Topic, reason string, sourceDeleted bool) error {
	editMirroredTopic(b, t, func(m *metadata.MirroredTopic) {
		text := reason[:min(len(reason), metadata.MaxMirrorFailureBytes)]
		m.State, m.Failure = metadata.MirrorFailed, strings.ToValidUTF8(text, "")
		m.SourceDeleted, m.Stalled, m.NoSchedules = sourceDeleted, false, false
	})
	// The topics of a promotion stop together, because one may hold the output of another. A promotion of all topics goes
	// on if the source has deleted one. Its tracker checks that the name stays unused.
	m := b.Current().Mirror(t.Mirror.Name)
	goesOn := m.Cutover.PromoteAll && sourceDeleted
	if t.InMirrorState(metadata.MirrorPromoting) && !goesOn {
		return cancelPromotion(b, metadata.CancelPromotion{Name: m.Name})
	}
	return nil
}

func editMirroredTopic(b *metadata.Builder, t *metadata.Topic, edit func(*metadata.MirroredTopic)) {
	next := *t
	next.Mirror = t.Mirror.Clone()
	edit(next.Mirror)
	b.ReplaceTopic(t, &next)
}

func encodeMirror(m *metadata.Mirror) *metadatapb.Mirror {
	s := &m.Source
	return &metadatapb.Mirror{
		Name: m.Name, Tenant: m.Tenant, ClusterId: m.ClusterID, Topics: m.Topics, ExcludeTopics: m.ExcludeTopics,
		Groups: m.Groups, ExcludeGroups: m.ExcludeGroups, BytesPerSecond: m.BytesPerSecond, Paused: m.Paused,
		LeftOut:     m.LeftOut,
		RegistryUrl: m.Registry.URL, RegistryUser: m.Registry.User, RegistryPassword: m.Registry.Password,
		PromoteByMs: m.Cutover.PromoteByMs, PromoteAll: m.Cutover.PromoteAll, Stops: m.Cutover.Stops,
		Closed: m.Cutover.Closed, FailedOver: m.Cutover.FailedOver, Importing: m.Cutover.Importing,
		Reserved: m.Reserved, Addrs: s.Addrs, Tls: s.TLS, Ca: s.CA, Certificate: s.Certificate, Key: s.Key,
		Mechanism: s.Mechanism, User: s.User, Password: s.Password,
		TokenUrl: s.TokenURL, Scope: s.Scope, Extensions: s.Extensions,
		Tiered: m.Tiered, LocalRetentionBytes: m.LocalRetentionBytes, NoSchedules: m.Cutover.NoSchedules,
	}
}

func decodeMirror(m *metadatapb.Mirror) *metadata.Mirror {
	return &metadata.Mirror{
		Name: m.Name, Tenant: m.Tenant, ClusterID: m.ClusterId, Topics: m.Topics, ExcludeTopics: m.ExcludeTopics,
		Groups: m.Groups, ExcludeGroups: m.ExcludeGroups, BytesPerSecond: m.BytesPerSecond, Paused: m.Paused,
		LeftOut:  m.LeftOut,
		Registry: metadata.MirrorRegistry{URL: m.RegistryUrl, User: m.RegistryUser, Password: m.RegistryPassword},
		Reserved: m.Reserved, Tiered: m.Tiered, LocalRetentionBytes: m.LocalRetentionBytes,
		Cutover: metadata.Cutover{
			PromoteByMs: m.PromoteByMs, PromoteAll: m.PromoteAll, Stops: m.Stops,
			Closed: m.Closed, FailedOver: m.FailedOver, Importing: m.Importing, NoSchedules: m.NoSchedules,
		},
		Source: metadata.MirrorSource{
			Addrs: m.Addrs, TLS: m.Tls, CA: m.Ca, Certificate: m.Certificate, Key: m.Key,
			Mechanism: m.Mechanism, User: m.User, Password: m.Password,
			TokenURL: m.TokenUrl, Scope: m.Scope, Extensions: m.Extensions,
		},
	}
}

func encodeMirroredTopic(m *metadata.MirroredTopic) *metadatapb.MirroredTopic {
	if m == nil {
		return nil
	}
	return &metadatapb.MirroredTopic{
		Name: m.Name, SourceId: m.SourceID[:], State: uint32(m.State), Failure: m.Failure,
		FirstEpoch: int32(m.FirstEpoch), SyncedMs: m.SyncedMs, Copied: m.Copied, FailedOver: m.FailedOver,
		SourceDeleted: m.SourceDeleted, Stalled: m.Stalled, DetachedMs: m.DetachedMs, NoSchedules: m.NoSchedules,
		Shards: convert(m.Shards, func(s metadata.MirroredShard) *metadatapb.MirroredShard {
			return &metadatapb.MirroredShard{
				Accounted: int64(s.Accounted), Missed: s.Missed, Stopped: s.Stopped, Stop: int64(s.Stop),
				Aborted: convert(s.Aborted, func(t metadata.AbortedTransaction) *metadatapb.AbortedTransaction {
					return &metadatapb.AbortedTransaction{ProducerId: t.ProducerID, First: int64(t.First)}
				}),
			}
		}),
	}
}

func (a *deltaApplier) mirroredTopic(t *metadatapb.Topic) *metadata.MirroredTopic {
	m := t.Mirror
	if m == nil {
		return nil
	}
	state := decodeEnum(a, m.State, metadata.MirrorStopped)
	grown := state == metadata.MirrorStopped && len(m.Shards) < len(t.Partitions)
	if !a.check(grown || len(m.Shards) == len(t.Partitions), "invalid mirrored topic") {
		return nil
	}
	return &metadata.MirroredTopic{
		Name: m.Name, SourceID: a.id(m.SourceId), State: state, Failure: m.Failure, FailedOver: m.FailedOver,
		FirstEpoch: ids.LeaderEpoch(m.FirstEpoch), SyncedMs: m.SyncedMs, Copied: m.Copied,
		SourceDeleted: m.SourceDeleted, Stalled: m.Stalled, DetachedMs: m.DetachedMs, NoSchedules: m.NoSchedules,
		Shards: convert(m.Shards, func(s *metadatapb.MirroredShard) metadata.MirroredShard {
			return metadata.MirroredShard{
				Accounted: ids.Offset(s.Accounted), Missed: s.Missed, Stopped: s.Stopped, Stop: ids.Offset(s.Stop),
				Aborted: convert(s.Aborted, func(t *metadatapb.AbortedTransaction) metadata.AbortedTransaction {
					return metadata.AbortedTransaction{ProducerID: t.ProducerId, First: ids.Offset(t.First)}
				}),
			}
		}),
	}
}
