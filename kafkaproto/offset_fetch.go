package kafkaproto

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// OffsetFetch, versions 1 to 10.
//
//	2   null topics mean all; group-level error, which version 1 repeats for each partition
//	3   throttle_time_ms
//	5   committed leader epoch
//	6   flexible
//	7   require_stable
//	8   multiple groups per request
//	9   member id and epoch, used only by KIP-848 groups
//	10  topic ids instead of names
//
// A partition without a committed offset returns -1 and no error, even if the group does not exist. A request for all
// offsets omits deleted and unauthorized topics. With require_stable, a partition that has an offset in an open
// transaction gets UNSTABLE_OFFSET_COMMIT.
//
// A request for a mirrored partition is delayed until the mirror has copied the group's latest offset. If that takes
// long, the partition gets UNSTABLE_OFFSET_COMMIT with require_stable, and otherwise the group gets
// COORDINATOR_LOAD_IN_PROGRESS, as it does in a request for all offsets. A caller that may read neither the topic nor
// the group never waits. A topic that a mirror has yet to create gets the same errors, without the delay.
//
// Differences from Kafka: duplicate groups and partitions are returned once, so that a request cannot amplify the
// response.

const (
	// maxCopyDelay is how long the start of a wait for a mirror is hidden from the client, because some retry badly or
	// not at all. It covers a normal wait. The connection's heartbeats wait too, so it must stay well below a session
	// timeout.
	maxCopyDelay     = 6 * time.Second
	copyPollInterval = 250 * time.Millisecond
)

// offsetQuery is the part of an OffsetFetch request for one group.
type offsetQuery struct {
	group  string
	all    bool
	topics []kmsg.OffsetFetchRequestGroupTopic
	member string // "" unless a member of a consumer group is asking
	epoch  int32
}

func handleOffsetFetch(c *call) {
	req := c.req.(*kmsg.OffsetFetchRequest)
	resp := c.emptyResponse().(*kmsg.OffsetFetchResponse)
	c.conn.awaitOffsetWrites(c.slot)
	f := offsetFetcher{c: c, image: c.image(), requireStable: req.RequireStable}
	if c.version < 8 {
		want := offsetQuery{group: req.Group, all: c.version >= 2 && req.Topics == nil}
		for i := range req.Topics {
			want.topics = append(want.topics, kmsg.OffsetFetchRequestGroupTopic{
				Topic: req.Topics[i].Topic, Partitions: req.Topics[i].Partitions,
			})
		}
		found := f.fetchGroups([]offsetQuery{want})[0]
		resp.ErrorCode, resp.Topics = found.ErrorCode, legacyOffsetTopics(found.Topics)
		c.reply(resp)
		return
	}
	queries := make([]offsetQuery, 0, len(req.Groups))
	seen := make(map[string]struct{}, len(req.Groups))
	for i := range req.Groups {
		requested := &req.Groups[i]
		if _, duplicate := seen[requested.Group]; duplicate {
			continue
		}
		seen[requested.Group] = struct{}{}
		queries = append(queries, offsetQuery{
			group: requested.Group, all: requested.Topics == nil, topics: requested.Topics,
			member: orEmpty(requested.MemberID), epoch: requested.MemberEpoch,
		})
	}
	resp.Groups = f.fetchGroups(queries)
	c.reply(resp)
}

// offsetFetcher builds the groups of an OffsetFetch response.
type offsetFetcher struct {
	c     *call
	image *metadata.Image

	requireStable bool
	unstable      map[groups.TopicPartition]bool // of the current group
	waiter        *mirrorWaiter                  // likewise
	waitingSince  time.Time                      // when the newest of the request's waits for a mirror began
}

// fetchGroups returns a result for each query. It repeats them while a wait for a mirror is young.
func (f *offsetFetcher) fetchGroups(queries []offsetQuery) []kmsg.OffsetFetchResponseGroup {
	out := make([]kmsg.OffsetFetchResponseGroup, len(queries))
	for began, failure, first := time.Now(), f.c.failure, true; ; f.image, first = f.c.image(), false {
		f.waitingSince, f.c.failure = time.Time{}, failure // only the last attempt counts for the metrics
		for i := range queries {
			// A complete list of offsets holds memory, which a repetition would reserve again.
			if first || !queries[i].all || out[i].ErrorCode != 0 {
				out[i] = f.fetchGroup(&queries[i])
			}
		}
		waited := max(time.Since(began), time.Since(f.waitingSince))
		if waited >= maxCopyDelay || await.Sleep(f.c.context(), copyPollInterval) != nil {
			return out
		}
	}
}

// namesMirroredTopic reports whether a query may have to wait for a mirror.
func (f *offsetFetcher) namesMirroredTopic(want *offsetQuery) bool {
	return slices.ContainsFunc(want.topics, func(requested kmsg.OffsetFetchRequestGroupTopic) bool {
		t, err := f.c.authorizeOffsetTopic(f.image, requested.Topic, requested.TopicID)
		if errors.Is(err, errNoTopic) {
			return f.image.MirrorReserving(f.c.context(), f.c.caller().Tenant, requested.Topic) != nil
		}
		return err == nil && t != nil && t.Mirror != nil
	})
}

// confirm checks that this node is still the coordinator, and finds the group's unstable offsets if required.
func (f *offsetFetcher) confirm(key groups.Key) error {
	if err := f.c.stopped(); err != nil { // each group may take a round trip to the followers
		return err
	}
	if !f.requireStable {
		return f.c.srv.opts.Groups.Confirm(key)
	}
	list, err := f.c.srv.opts.Groups.ConfirmStable(key)
	f.unstable = make(map[groups.TopicPartition]bool, len(list))
	for _, tp := range list {
		f.unstable[tp] = true
	}
	return err
}

func (f *offsetFetcher) fetchGroup(want *offsetQuery) kmsg.OffsetFetchResponseGroup {
	out := kmsg.NewOffsetFetchResponseGroup()
	out.Group = want.group
	key, err := f.c.authorizeGroup(want.group, broker.GroupDescribe)
	if err == nil {
		err = f.confirm(key) // a deposed coordinator must not return stale offsets
	}
	fromMember := want.member != "" || want.epoch > 0
	if err == nil && fromMember {
		err = f.c.srv.opts.Groups.CheckMemberEpoch(key, want.member, want.epoch)
	}
	if err == nil {
		f.waiter = f.c.waiterOf(key)
		f.waiter.waiting = false // until await finds a topic that is not ready
	}
	switch {
	case err != nil:
	case want.all:
		if err = f.admitAll(key); err == nil {
			out.Topics, err = f.fetchAll(key)
		}
	default:
		out.Topics, err = f.fetchPartitions(key, want.topics)
	}
	if err == nil {
		return out
	}
	code, kind := f.c.errorCode(err), errcode.Of(err)
	temporary := kind == errcode.CoordinatorLoading || kind == errcode.NotCoordinator ||
		kind == errcode.CoordinatorNotAvailable
	switch {
	case f.c.version < 2:
		out.Topics = partitionErrors(want.topics, code)
	case temporary && f.namesMirroredTopic(want):
		// A wait makes it likely that a client meets a change of coordinator. Without an error on the partitions, aiokafka
		// concludes that they have no offsets, and librdkafka never repeats the request (its issue 5586).
		out.ErrorCode = code
		if f.requireStable {
			code = f.c.kindCode(errcode.UnstableOffsetCommit)
		}
		out.Topics = partitionErrors(want.topics, code)
	default:
		out.ErrorCode, out.Topics = code, []kmsg.OffsetFetchResponseGroupTopic{}
	}
	return out
}

// fetchPartitions returns the committed offsets of the listed partitions. A returned error applies to the whole
// group.
func (f *offsetFetcher) fetchPartitions(
	key groups.Key, topics []kmsg.OffsetFetchRequestGroupTopic,
) ([]kmsg.OffsetFetchResponseGroupTopic, error) {
	out := make([]kmsg.OffsetFetchResponseGroupTopic, 0, len(topics))
	seen := map[partitionKey]struct{}{}
	var rejected []kmsg.OffsetFetchResponseGroupTopic // as in Kafka, unknown IDs and unauthorized topics come last
	var waitErr error
	for i := range topics {
		requested := &topics[i]
		name := requested.Topic
		if f.c.version >= 10 {
			name = string(requested.TopicID[:])
		}
		t, topicErr := f.c.authorizeOffsetTopic(f.image, requested.Topic, requested.TopicID)
		if f.c.version < 10 && errcode.Of(topicErr) == errcode.UnknownShard {
			topicErr = nil // an unknown topic name is reported as having no committed offsets
		}
		isRejected := topicErr != nil
		if !isRejected && (t == nil || t.Mirror != nil) {
			// The loop continues after an error, so that the client waits for all its topics at once.
			var groupErr error
			topicErr, groupErr = f.admit(key, t, requested)
			waitErr = cmp.Or(waitErr, groupErr)
		}
		result := kmsg.NewOffsetFetchResponseGroupTopic()
		result.Topic, result.TopicID = requested.Topic, requested.TopicID
		result.Partitions = make([]kmsg.OffsetFetchResponseGroupTopicPartition, 0, len(requested.Partitions))
		for _, p := range requested.Partitions {
			if _, duplicate := seen[partitionKey{name, p}]; duplicate {
				continue
			}
			seen[partitionKey{name, p}] = struct{}{}
			part := uncommittedResult(p)
			switch {
			case topicErr != nil:
				part.ErrorCode = f.c.errorCode(topicErr)
			case t != nil && f.unstable[groups.TopicPartition{Topic: t.ID, Partition: p}]:
				part.ErrorCode = f.c.kindCode(errcode.UnstableOffsetCommit)
			case t != nil:
				o, ok, err := f.c.srv.opts.Groups.Offset(key, t.ID, p)
				if err != nil {
					return nil, err
				}
				if ok {
					part = committedResult(&o)
				}
			}
			result.Partitions = append(result.Partitions, part)
		}
		if isRejected {
			rejected = append(rejected, result)
		} else {
			out = append(out, result)
		}
	}
	return append(out, rejected...), waitErr
}

// admit returns an error if the client must wait for the offsets of a mirrored topic. A client that has set
// require_stable retries single partitions, and can use the others meanwhile. Other clients retry only an error of the
// group. t is nil if no topic has the requested name.
func (f *offsetFetcher) admit(
	key groups.Key, t *metadata.Topic, requested *kmsg.OffsetFetchRequestGroupTopic,
) (topicErr, groupErr error) {
	err := f.await(key, f.waiter.name(), t, requested.Topic, requested.Partitions)
	if _, waits := errors.AsType[*groups.WaitError](err); waits && f.requireStable {
		return errcode.New(errcode.UnstableOffsetCommit, err.Error()), nil
	}
	return nil, err
}

// await returns a *groups.WaitError while the client must wait for partitions of t, or of the missing topic name.
func (f *offsetFetcher) await(
	key groups.Key, client string, t *metadata.Topic, name string, partitions []int32,
) (err error) {
	namespace, stream := ids.ParseStreamName(name)
	if t != nil {
		namespace, stream = t.Namespace, t.Name
	}
	caller := f.c.caller()
	readsTopic := caller.Allowed(broker.StreamSubscribe, namespace, stream)
	if !readsTopic && !caller.AllowedGroup(broker.GroupConsume, key.Group) {
		return nil // a monitor can neither consume from an outdated offset nor commit one
	}
	if t == nil {
		err = f.c.srv.opts.Groups.AdmitMissing(key, name)
	} else {
		err = f.c.srv.opts.Groups.AdmitFetch(key, t, partitions, client)
	}
	if wait, waits := errors.AsType[*groups.WaitError](err); waits {
		f.waiter.waiting = true
		if wait.Since.After(f.waitingSince) {
			f.waitingSince = wait.Since
		}
	}
	return err
}

// admitAll is like admit for every mirrored topic in which the group has offsets. Its error always applies to the
// group, because Kafka's Admin client leaves out a partition that has an error.
func (f *offsetFetcher) admitAll(key groups.Key) (waitErr error) {
	// Felix's own tools start no consumer, and must work while the source is down.
	if isFelixTool(f.c.clientID) || string(f.c.clientID) == "felix-mirror" || !f.hasMirror() {
		return nil
	}
	list, err := f.c.srv.opts.Groups.AllOffsets(key) // not kept during the wait, so it reserves no memory
	if err != nil {
		return err
	}
	partitions := map[ids.TopicID][]int32{}
	for i := range list {
		partitions[list[i].Topic] = append(partitions[list[i].Topic], list[i].Partition)
	}
	// Monitors send this request. Their admission must not let a consumer on the same connection start later.
	client := f.waiter.name() + "/all"
	for id, requested := range partitions {
		if t := f.image.TopicByID(id); t != nil && t.Mirror != nil && f.nameOf(id) != "" {
			// The loop continues after an error, so that the client waits for all its topics at once.
			waitErr = cmp.Or(waitErr, f.await(key, client, t, "", requested))
		}
	}
	return waitErr
}

func (f *offsetFetcher) hasMirror() bool {
	for m := range f.image.Mirrors() {
		if m.Tenant == f.c.caller().Tenant {
			return true
		}
	}
	return false
}

// fetchAll returns the group's committed offsets for all topics that the caller may read.
func (f *offsetFetcher) fetchAll(key groups.Key) ([]kmsg.OffsetFetchResponseGroupTopic, error) {
	list, err := f.allOffsets(key)
	if err != nil {
		return nil, err
	}
	out := []kmsg.OffsetFetchResponseGroupTopic{}
	for len(list) > 0 {
		n := 1
		for n < len(list) && list[n].Topic == list[0].Topic {
			n++
		}
		if name := f.nameOf(list[0].Topic); name != "" {
			result := kmsg.NewOffsetFetchResponseGroupTopic()
			result.Topic, result.TopicID = name, list[0].Topic
			for i := range list[:n] {
				part := committedResult(&list[i])
				if f.unstable[groups.TopicPartition{Topic: list[i].Topic, Partition: part.Partition}] {
					part = uncommittedResult(part.Partition)
					part.ErrorCode = f.c.kindCode(errcode.UnstableOffsetCommit)
				}
				result.Partitions = append(result.Partitions, part)
			}
			out = append(out, result)
		}
		list = list[n:]
	}
	return out, nil
}

// allOffsets returns a group's offsets and reserves the memory for reporting them.
func (f *offsetFetcher) allOffsets(key groups.Key) ([]groups.CommittedOffset, error) {
	list, err := f.c.srv.opts.Groups.AllOffsets(key)
	if err != nil {
		return nil, err
	}
	bytes := int64(len(list)) * describedPartitionBytes
	if bytes <= maxUnreservedBytes {
		return list, f.c.reserve(bytes)
	}
	// Do not keep a large copy while waiting for its memory.
	if err := f.c.reserve(bytes); err != nil {
		return nil, err
	}
	return f.c.srv.opts.Groups.AllOffsets(key)
}

// nameOf returns the name of a topic, or "" if it does not exist or the caller may not read it.
func (f *offsetFetcher) nameOf(id ids.TopicID) string {
	caller := f.c.caller()
	t := f.c.srv.topicByID(f.image, caller.Tenant, id)
	if t == nil || !caller.Allowed(broker.TopicDescribe, t.Namespace, t.Name) {
		return ""
	}
	return topicNameOf(t)
}

// partitionErrors repeats a group-level error on every partition.
func partitionErrors(topics []kmsg.OffsetFetchRequestGroupTopic, code int16) []kmsg.OffsetFetchResponseGroupTopic {
	out := make([]kmsg.OffsetFetchResponseGroupTopic, 0, len(topics))
	for i := range topics {
		result := kmsg.NewOffsetFetchResponseGroupTopic()
		result.Topic, result.TopicID = topics[i].Topic, topics[i].TopicID
		for _, p := range topics[i].Partitions {
			part := uncommittedResult(p)
			part.ErrorCode = code
			result.Partitions = append(result.Partitions, part)
		}
		out = append(out, result)
	}
	return out
}

// uncommittedResult returns the response entry for a partition with no committed offset.
func uncommittedResult(partition int32) kmsg.OffsetFetchResponseGroupTopicPartition {
	out := kmsg.NewOffsetFetchResponseGroupTopicPartition()
	out.Partition, out.Offset, out.LeaderEpoch, out.Metadata = partition, -1, -1, new(string)
	return out
}

func committedResult(o *groups.CommittedOffset) kmsg.OffsetFetchResponseGroupTopicPartition {
	out := kmsg.NewOffsetFetchResponseGroupTopicPartition()
	out.Partition, out.Offset, out.LeaderEpoch, out.Metadata = o.Partition, o.Offset, o.LeaderEpoch, &o.Metadata
	return out
}

// legacyOffsetTopics converts topics to the response format of version 7 and earlier.
func legacyOffsetTopics(list []kmsg.OffsetFetchResponseGroupTopic) []kmsg.OffsetFetchResponseTopic {
	out := make([]kmsg.OffsetFetchResponseTopic, 0, len(list))
	for i := range list {
		t := kmsg.NewOffsetFetchResponseTopic()
		t.Topic = list[i].Topic
		t.Partitions = make([]kmsg.OffsetFetchResponseTopicPartition, 0, len(list[i].Partitions))
		for j := range list[i].Partitions {
			from := &list[i].Partitions[j]
			p := kmsg.NewOffsetFetchResponseTopicPartition()
			p.Partition, p.Offset, p.LeaderEpoch = from.Partition, from.Offset, from.LeaderEpoch
			p.Metadata, p.ErrorCode = from.Metadata, from.ErrorCode
			t.Partitions = append(t.Partitions, p)
		}
		out = append(out, t)
	}
	return out
}
