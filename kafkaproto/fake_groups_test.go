package kafkaproto

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/groups/streams"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// fakeGroups is a group coordinator that records its calls and returns canned results. While paused, it queues
// callbacks until resume.
type fakeGroups struct {
	quickMirrorAsked atomic.Bool

	mu       sync.Mutex
	paused   bool
	queued   []func()
	err      error // if set, returned by every call
	itemErrs []error
	join     groups.JoinResult
	sync     groups.SyncResult
	lists    map[string][]groups.Listing // by tenant
	listErr  error
	describe map[groups.Key]groups.Description
	offsets  map[groups.Key]map[groups.TopicPartition]groups.CommittedOffset

	joins        []groups.JoinRequest
	syncs        []groups.SyncRequest
	heartbeats   []string
	disconnected []string
	leaves       []groups.LeavingMember
	commits      []groups.CommitRequest
	deleted      []groups.Key
	requested    []groups.Key // groups passed to Heartbeat, Leave, Commit and DeleteOffsets
}

func newFakeGroups() *fakeGroups {
	return &fakeGroups{
		lists: map[string][]groups.Listing{}, describe: map[groups.Key]groups.Description{},
		offsets: map[groups.Key]map[groups.TopicPartition]groups.CommittedOffset{},
	}
}

// set runs change with g locked.
func (g *fakeGroups) set(change func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	change()
}

// loadField reads a field of g under its lock.
func loadField[T any](g *fakeGroups, field *T) T {
	g.mu.Lock()
	defer g.mu.Unlock()
	return *field
}

// finish runs callback, or queues it if g is paused.
func (g *fakeGroups) finish(callback func()) {
	g.mu.Lock()
	if g.paused {
		g.queued = append(g.queued, callback)
		g.mu.Unlock()
		return
	}
	g.mu.Unlock()
	callback()
}

func (g *fakeGroups) numQueued() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.queued)
}

// resume unpauses g and runs the queued callbacks.
func (g *fakeGroups) resume() {
	g.mu.Lock()
	held := g.queued
	g.queued, g.paused = nil, false
	g.mu.Unlock()
	for _, callback := range held {
		callback()
	}
}

// ShardOf puts groups "a..." in shard 0, "b..." in 1 and so on.
func (g *fakeGroups) ShardOf(k groups.Key) int32 {
	if k.Group == "" {
		return 0
	}
	return int32(k.Group[0]) - 'a'
}

func (g *fakeGroups) Join(r *groups.JoinRequest, done func(*groups.JoinResult)) {
	clone := *r
	clone.MayDescribe = nil // valid only during the call
	clone.Protocols = slices.Clone(r.Protocols)
	for i := range clone.Protocols {
		clone.Protocols[i].Metadata = slices.Clone(clone.Protocols[i].Metadata)
	}
	g.mu.Lock()
	g.joins = append(g.joins, clone)
	res := g.join
	if g.err != nil {
		res = groups.JoinResult{Err: g.err, MemberID: r.MemberID}
	}
	g.mu.Unlock()
	g.finish(func() { done(&res) })
}

func (g *fakeGroups) StreamsHeartbeat(_ *groups.StreamsHeartbeatRequest, done func(groups.StreamsHeartbeatResult)) {
	done(groups.StreamsHeartbeatResult{Err: loadField(g, &g.err)})
}

func (g *fakeGroups) StreamsDisconnect(_ groups.Key, member string, _ uint64) {
	g.set(func() { g.disconnected = append(g.disconnected, member) })
}

func (*fakeGroups) DescribeStreams(groups.Key) (streams.Description, error) {
	return streams.Description{}, groups.ErrGroupNotFound
}

func (*fakeGroups) InitialRebalanceDelay() time.Duration { return 3 * time.Second }

func (*fakeGroups) ConsumerHeartbeat(_ *groups.ConsumerHeartbeatRequest, done func(groups.ConsumerHeartbeatResult)) {
	done(groups.ConsumerHeartbeatResult{Err: groups.ErrUnknownMember})
}

func (*fakeGroups) CheckMemberEpoch(groups.Key, string, int32) error { return nil }

func (*fakeGroups) ShareHeartbeat(_ *groups.ShareHeartbeatRequest, done func(groups.ConsumerHeartbeatResult)) {
	done(groups.ConsumerHeartbeatResult{Err: groups.ErrGroupNotFound})
}

func (*fakeGroups) DescribeShare(groups.Key) (groups.ShareDescription, error) {
	return groups.ShareDescription{}, groups.ErrGroupNotFound
}

func (*fakeGroups) ShareTopics(groups.Key) ([]ids.TopicID, error) {
	return nil, groups.ErrGroupNotFound
}

func (*fakeGroups) ChangeShare(*groups.ShareChange) error { return groups.ErrGroupNotFound }

func (*fakeGroups) DescribeConsumer(groups.Key) (groups.ConsumerDescription, error) {
	return groups.ConsumerDescription{}, groups.ErrGroupNotFound
}

func (g *fakeGroups) Sync(r *groups.SyncRequest, done func(*groups.SyncResult)) {
	clone := *r
	clone.Assignments = slices.Clone(r.Assignments)
	for i := range clone.Assignments {
		clone.Assignments[i].Bytes = slices.Clone(clone.Assignments[i].Bytes)
	}
	g.mu.Lock()
	g.syncs = append(g.syncs, clone)
	res := g.sync
	if g.err != nil {
		res = groups.SyncResult{Err: g.err}
	}
	g.mu.Unlock()
	g.finish(func() { done(&res) })
}

func (g *fakeGroups) Heartbeat(k groups.Key, member, instance string, generation int32) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.requested = append(g.requested, k)
	g.heartbeats = append(g.heartbeats, strings.Join([]string{
		k.Tenant, k.Group, member, instance, string('0' + generation),
	}, "/"))
	return g.err
}

// finishBatch records a multi-item call and completes it with the canned errors.
func (g *fakeGroups) finishBatch(k groups.Key, done func(error, []error)) {
	g.mu.Lock()
	g.requested = append(g.requested, k)
	err, itemErrs := g.err, g.itemErrs
	g.mu.Unlock()
	g.finish(func() { done(err, itemErrs) })
}

func (g *fakeGroups) Leave(k groups.Key, members []groups.LeavingMember, done func(error, []error)) {
	g.set(func() { g.leaves = append(g.leaves, members...) })
	g.finishBatch(k, done)
}

func (g *fakeGroups) Commit(r *groups.CommitRequest, done func(error, []error)) {
	clone := *r
	clone.Offsets = slices.Clone(r.Offsets)
	g.set(func() { g.commits = append(g.commits, clone) })
	g.finishBatch(r.Key, func(err error, itemErrs []error) {
		g.set(func() {
			if g.offsets[clone.Key] == nil {
				g.offsets[clone.Key] = map[groups.TopicPartition]groups.CommittedOffset{}
			}
			for i := range clone.Offsets {
				o := &clone.Offsets[i]
				if err == nil && (i >= len(itemErrs) || itemErrs[i] == nil) {
					g.offsets[clone.Key][groups.TopicPartition{
						Topic: o.Topic, Partition: o.Partition,
					}] = groups.CommittedOffset{
						Topic: o.Topic, Partition: o.Partition, Offset: o.Offset, LeaderEpoch: o.LeaderEpoch,
						Metadata: o.Metadata,
					}
				}
			}
		})
		done(err, itemErrs)
	})
}

func (g *fakeGroups) Confirm(k groups.Key) error {
	_, _, err := g.Offset(k, ids.TopicID{}, 0)
	return err
}

func (g *fakeGroups) Offset(k groups.Key, topic ids.TopicID, partition int32) (groups.CommittedOffset, bool, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	o, ok := g.offsets[k][groups.TopicPartition{Topic: topic, Partition: partition}]
	return o, ok, g.err
}

func (g *fakeGroups) AllOffsets(k groups.Key) ([]groups.CommittedOffset, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	var out []groups.CommittedOffset
	for _, o := range g.offsets[k] {
		out = append(out, o)
	}
	slices.SortFunc(out, func(a, b groups.CommittedOffset) int {
		return cmp.Or(slices.Compare(a.Topic[:], b.Topic[:]), cmp.Compare(a.Partition, b.Partition))
	})
	return out, g.err
}

func (g *fakeGroups) DeleteOffsets(k groups.Key, list []groups.TopicPartition, done func(error, []error)) {
	g.set(func() {
		for _, tp := range list {
			delete(g.offsets[k], tp)
		}
	})
	g.finishBatch(k, done)
}

func (g *fakeGroups) List(tenant string, _ uint64, yield func(groups.Listing) bool) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, o := range g.lists[tenant] {
		if !yield(o) {
			break
		}
	}
	return g.listErr
}

func (g *fakeGroups) Describe(k groups.Key) (groups.Description, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	d, ok := g.describe[k]
	switch {
	case g.err != nil:
		return groups.Description{}, g.err
	case !ok:
		return groups.Description{}, groups.ErrGroupNotFound
	default:
		return d, nil
	}
}

func (g *fakeGroups) Delete(k groups.Key, done func(error)) {
	g.mu.Lock()
	g.deleted = append(g.deleted, k)
	err := g.err
	if err == nil && k.Group == "busy" {
		err = groups.ErrNonEmptyGroup
	}
	g.mu.Unlock()
	g.finish(func() { done(err) })
}

// newGroupHarness returns a harness with a fake coordinator. The groups topic has four shards: 0 is led by broker 1,
// 1 by broker 2, 2 has no leader, and 3 is led by an unknown broker.
func newGroupHarness(t testing.TB, change func(*Options)) (*harness, *fakeGroups) {
	t.Helper()
	fake := newFakeGroups()
	h := newHarness(t, func(o *Options) {
		o.Groups = fake
		if change != nil {
			change(o)
		}
	})
	h.backend.putGroupsTopic(1, 2, ids.NoBroker, 9)
	return h, fake
}

// putGroupsTopic creates the internal groups topic with one shard per leader.
func (n *fakeBackend) putGroupsTopic(leaders ...ids.BrokerID) {
	topic := &metadata.Topic{
		ID: metadata.GroupsTopicID, Tenant: metadata.SystemTenant, Namespace: metadata.SystemNamespace,
		Name:    metadata.GroupsTopicName,
		Durable: true, Internal: true,
	}
	for _, leader := range leaders {
		topic.Partitions = append(topic.Partitions, metadata.Partition{
			Leader: leader, Epoch: 3, Replicas: []ids.BrokerID{1},
		})
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	b := metadata.NewBuilder(n.image)
	b.PutTopic(topic)
	n.image = b.Build(n.image.Version() + 1)
}

// groupKey returns the key of a group in testTenant.
func groupKey(name string) groups.Key { return groups.Key{Tenant: testTenant, Group: name} }

// AdmitFetch behaves as if every mirror were paused, apart from "quick", whose offsets arrive after one attempt.
func (g *fakeGroups) AdmitFetch(_ groups.Key, t *metadata.Topic, _ []int32, _ string) error {
	if t.Mirror.Name == "quick" {
		if g.quickMirrorAsked.Swap(true) {
			return nil
		}
		return &groups.WaitError{Mirror: t.Mirror.Name, Since: time.Now()}
	}
	return &groups.WaitError{Mirror: t.Mirror.Name}
}

// AdmitMissing behaves as if a mirror had reserved the name "awaited".
func (*fakeGroups) AdmitMissing(_ groups.Key, topic string) error {
	if topic != "awaited" {
		return nil
	}
	return &groups.WaitError{Mirror: "m"}
}

func (g *fakeGroups) ConfirmStable(k groups.Key) ([]groups.TopicPartition, error) {
	return nil, g.Confirm(k)
}

func (*fakeGroups) CommitInTransaction(r *groups.TxnCommitRequest) ([]error, error) {
	_, err := r.Verify()
	return nil, err
}
