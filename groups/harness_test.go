package groups

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

var errDisk = errcode.New(errcode.StorageFailed, "test: disk")

// harness runs a Coordinator on in-memory shards.
type harness struct {
	t      testing.TB
	c      *Coordinator
	shards [metadata.GroupsPartitions]*projectiontest.Log
	opts   Options
	// session is the members' session timeout. The default is long, so that members do not expire on a slow machine.
	session time.Duration

	mu      sync.Mutex
	img     *metadata.Image
	openErr error                          // returned by term
	loads   [metadata.GroupsPartitions]int // calls to term
}

var (
	topicA = ids.TopicID{1, 2, 3}
	topicB = ids.TopicID{1, 2, 4}
)

const self ids.BrokerID = 1

func newHarness(t testing.TB, change ...func(*Options)) *harness {
	t.Helper()
	h := &harness{t: t, session: 10 * time.Minute}
	for i := range h.shards {
		h.shards[i] = projectiontest.NewLog()
	}
	h.img = h.buildImage(1, topicA, topicB)
	h.opts = Options{Image: h.currentImage, InitialRebalanceDelay: -1}
	for _, f := range change {
		f(&h.opts)
	}
	h.start()
	return h
}

func (h *harness) term(id ids.ShardID) (*replica.Term, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.openErr != nil {
		return nil, h.openErr
	}
	h.loads[id.Partition]++
	return h.shards[id.Partition].Term()
}

func (h *harness) currentImage() *metadata.Image {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.img
}

// buildImage returns metadata with the groups topic and the given topics. version is also used as the leader epoch.
func (h *harness) buildImage(version uint64, topics ...ids.TopicID) *metadata.Image {
	h.t.Helper()
	base := h.img
	if base == nil {
		base = metadata.NewImage(nil)
	}
	b := metadata.NewBuilder(base)
	if h.img == nil {
		for _, tenant := range []string{"default", "t", "u"} {
			b.PutTenant(metadata.Tenant{Name: tenant})
		}
	}
	put := func(id ids.TopicID, tenant, ns, name string, partitions int) {
		t := &metadata.Topic{
			ID: id, Tenant: tenant, Namespace: ns, Name: name, Durable: true, Consistency: metadata.ConsistencyLeader,
		}
		for range partitions {
			t.Partitions = append(t.Partitions, metadata.Partition{
				Leader: self, Epoch: ids.LeaderEpoch(version), Replicas: []ids.BrokerID{self},
			})
		}
		if err := b.PutTopic(t); err != nil {
			h.t.Fatal(err)
		}
	}
	put(metadata.GroupsTopicID, metadata.SystemTenant, metadata.SystemNamespace, metadata.GroupsTopicName,
		metadata.GroupsPartitions)
	for _, id := range []ids.TopicID{topicA, topicB} {
		if slices.Contains(topics, id) {
			put(id, "t", "default", string('a'+rune(id[2])-3), 4)
		} else if t := b.Current().TopicByID(id); t != nil {
			b.DeleteTopic(t)
			b.RecordDeletions([]ids.TopicID{id})
		}
	}
	return b.Build(version)
}

// recreateTenant returns metadata in which the tenant has been deleted and created again, with version as its
// incarnation.
func (h *harness) recreateTenant(version uint64, name string) *metadata.Image {
	b := metadata.NewBuilder(h.currentImage())
	b.DeleteTenant(name)
	b.SetLastTenantDeletion(version)
	b.PutTenant(metadata.Tenant{Name: name, Incarnation: version})
	return b.Build(version)
}

// setImage makes img the current metadata and applies it to the coordinator.
func (h *harness) setImage(img *metadata.Image) {
	h.mu.Lock()
	h.img = img
	h.mu.Unlock()
	h.opts.Host.MetadataChanged()
	h.c.Apply(img)
}

func (h *harness) start() {
	h.t.Helper()
	h.opts.Host = projectiontest.NewHost(len(h.shards), true, h.term)
	c, err := New(h.opts)
	if err != nil {
		h.t.Fatal(err)
	}
	h.c = c
	if err := c.Start(h.t.Context()); err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { _ = c.Close(context.Background()) })
	h.opts.Host.Start()
	h.waitLoaded()
}

// restart closes the coordinator and starts a new one on the same shards.
func (h *harness) restart() {
	h.t.Helper()
	if err := h.c.Close(h.t.Context()); err != nil {
		h.t.Fatal(err)
	}
	h.start()
}

// waitLoaded waits until no shard is loading.
func (h *harness) waitLoaded() {
	h.t.Helper()
	testutil.Eventually(h.t, "shards are loaded", func() bool { return !h.c.eachShard(func(*shard) {}) })
}

// log returns the log of the shard that stores group k.
func (h *harness) log(k Key) *projectiontest.Log { return h.shards[h.c.ShardOf(k)] }

var testKey = Key{Tenant: "t", Group: "g"}

// itemResults holds the arguments of a done callback: a request-level error and per-item errors.
type itemResults struct {
	err      error
	itemErrs []error
}

// commit commits offsets[i] for partition i of topicA and returns the channel for the result.
func (h *harness) commit(k Key, member string, generation int32, offsets ...int64) <-chan itemResults {
	r := &CommitRequest{Key: k, MemberID: member, Generation: generation, RetentionMs: -1}
	for p, off := range offsets {
		r.Offsets = append(r.Offsets, OffsetCommit{Topic: topicA, Partition: int32(p), Offset: off, LeaderEpoch: -1})
	}
	ch := make(chan itemResults, 1)
	h.c.Commit(r, func(err error, itemErrs []error) { ch <- itemResults{err, itemErrs} })
	return ch
}

// mustCommit commits offsets as a standalone consumer, or fails the test.
func (h *harness) mustCommit(k Key, offsets ...int64) {
	h.t.Helper()
	if o := receive(h.t, h.commit(k, "", -1, offsets...)); o.err != nil {
		h.t.Fatalf("commit: %v", o.err)
	}
}

// receive returns the next value from ch, or fails the test after a minute.
func receive[T any](t testing.TB, ch <-chan T) T {
	t.Helper()
	select {
	case v := <-ch:
		return v
	case <-time.After(time.Minute):
		t.Fatal("timed out waiting for a result")
		panic("unreachable")
	}
}

func wantNoResult[T any](t testing.TB, ch <-chan T) {
	t.Helper()
	select {
	case v := <-ch:
		t.Fatalf("unexpected result %+v", v)
	default:
	}
}

// offsetOf returns the committed offset for partition p of topicA, or -1.
func (h *harness) offsetOf(k Key, p int32) int64 {
	h.t.Helper()
	o, ok, err := h.c.Offset(k, topicA, p)
	if err != nil {
		h.t.Fatalf("offset: %v", err)
	}
	if !ok {
		return -1
	}
	return o.Offset
}

func (h *harness) join(k Key, member string) <-chan *JoinResult {
	ch := make(chan *JoinResult, 1)
	h.c.Join(&JoinRequest{
		Key: k, MemberID: member, ClientID: "c", ClientHost: "/127.0.0.1", SessionTimeout: h.session,
		RebalanceTimeout: time.Minute,
		ProtocolType:     "consumer", Protocols: []Protocol{{Name: "range", Metadata: subscription("a")}},
	}, func(r *JoinResult) { ch <- r })
	return ch
}

func (h *harness) sync(k Key, r *JoinResult) <-chan *SyncResult {
	ch := make(chan *SyncResult, 1)
	req := &SyncRequest{Key: k, MemberID: r.MemberID, Generation: r.Generation}
	if r.Leader == r.MemberID {
		for _, m := range r.Members {
			req.Assignments = append(req.Assignments, Assignment{
				MemberID: m.MemberID, Bytes: []byte("assignment for " + m.MemberID),
			})
		}
	}
	h.c.Sync(req, func(r *SyncResult) { ch <- r })
	return ch
}

// newStableGroup creates a stable group with one member and returns that member's join result.
func (h *harness) newStableGroup(k Key) *JoinResult {
	h.t.Helper()
	r := receive(h.t, h.join(k, ""))
	if r.Err != nil {
		h.t.Fatalf("join: %v", r.Err)
	}
	if s := receive(h.t, h.sync(k, r)); s.Err != nil {
		h.t.Fatalf("sync: %v", s.Err)
	}
	return r
}

// subscription encodes a ConsumerProtocolSubscription for topics.
func subscription(topics ...string) []byte {
	b := []byte{0, 1, 0, 0, 0, byte(len(topics))}
	for _, t := range topics {
		b = append(append(b, 0, byte(len(t))), t...)
	}
	return append(b, 0, 0, 0, 0)
}

func (h *harness) list(tenant string) []Listing {
	h.t.Helper()
	var out []Listing
	if err := h.c.List(tenant, 0, func(o Listing) bool { out = append(out, o); return true }); err != nil {
		h.t.Fatalf("list: %v", err)
	}
	return out
}

// wantErr fails the test unless err is want.
func wantErr(t testing.TB, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}

// newTerm ends the term of testKey's shard and makes this node its leader again.
func (h *harness) newTerm() {
	h.log(testKey).Resign()
	h.log(testKey).Lead()
	h.setImage(h.buildImage(h.currentImage().Version()+1, topicA, topicB))
	testutil.Eventually(h.t, "the state of the old term is discarded", func() bool {
		return !errors.Is(h.c.visit(shardOf(testKey), func(*shard) {}), ErrNotCoordinator)
	})
}

// newReplayShard returns an empty shard that is not attached to a runtime.
func newReplayShard() *shard {
	image := metadata.NewImage(nil)
	opts := Options{Image: func() *metadata.Image { return image }}
	return newShard(&Coordinator{groups: budget.New(budget.Unlimited), opts: opts}, 0, nil)
}

// replay returns the state that l's records yield, before any purging.
func replay(tb testing.TB, l *projectiontest.Log) (*shard, error) {
	tb.Helper()
	s := newReplayShard()
	if err := projection.Replay(tb.Context(), l.Replica.Term(), s); err != nil {
		return nil, err
	}
	return s, s.restoreGroups(time.Now())
}

func logOf(tb testing.TB, batches ...[]byte) *projectiontest.Log {
	tb.Helper()
	l := projectiontest.NewLog()
	for _, b := range batches {
		l.Append(tb, b)
	}
	return l
}
