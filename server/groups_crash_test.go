package server_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/metadata"
)

// fixedMetadata is a broker.Metadata with a fixed image.
type fixedMetadata struct{ img *metadata.Image }

func (m fixedMetadata) Image() *metadata.Image   { return m.img }
func (m fixedMetadata) Changed() <-chan struct{} { return make(chan struct{}) }
func (m fixedMetadata) Propose(context.Context, metadata.Command) (metadata.Result, error) {
	panic("not implemented")
}

var crashTopicID = ids.TopicID{1}

// startGroups starts a broker on disk and a group coordinator on top of it. memory may be nil.
func startGroups(
	t *testing.T, disk *vfstest.Mem, mode log.SyncMode, memory *budget.Node,
) (*broker.Broker, *groups.Coordinator) {
	t.Helper()
	const self = 1
	b := metadata.NewBuilder(metadata.NewImage(nil))
	b.PutNode(metadata.Node{ID: "node", Broker: self, Live: true})
	b.PutTenant(metadata.Tenant{Name: "t"})
	n := metadata.GroupsTopic()
	for _, topic := range []*metadata.Topic{
		{ID: n.ID, Tenant: n.Tenant, Namespace: n.Namespace, Name: n.Name, Internal: true, Overrides: n.Overrides},
		{ID: metadata.TransactionsTopicID, Tenant: n.Tenant, Namespace: n.Namespace, Name: "txn", Internal: true},
		{ID: crashTopicID, Tenant: "t", Namespace: "default", Name: "a"},
	} {
		topic.Durable, topic.Consistency = true, metadata.ConsistencyLeader
		for range n.Partitions {
			topic.Partitions = append(topic.Partitions, metadata.Partition{Leader: self, Replicas: []ids.BrokerID{self}})
		}
		if err := b.PutTopic(topic); err != nil {
			t.Fatal(err)
		}
	}
	img := b.Build(1)
	if err := disk.MkdirAll("data", 0o700); err != nil {
		t.Fatal(err)
	}
	if err := disk.SyncDir("."); err != nil {
		t.Fatal(err)
	}
	j, err := journal.Open(disk, "data/journal", journal.Options{})
	if err != nil {
		t.Fatal(err)
	}
	syncer := log.NewSyncer(mode, time.Hour, 2)
	syncer.Start()
	node, err := broker.New(broker.Options{
		Metadata: fixedMetadata{img}, Self: self, Dir: "data/shards", CommitOnSync: mode == log.SyncOnCommit,
		Shared: &log.Shared{
			FS: disk, Journal: j, Syncer: syncer, Pool: buf.NewPool(1 << 20), Now: time.Now, SyncTransactions: true,
			Memory: memory,
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	c, err := groups.New(groups.Options{
		Image: func() *metadata.Image { return img }, InitialRebalanceDelay: -1,
		Host: node.Projections(),
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := node.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = c.Close(context.Background())
		_ = node.Close(context.Background())
		syncer.Close()
		_ = j.Close()
	})
	testutil.Eventually(t, "groups are loaded", func() bool {
		return c.List("t", 0, func(groups.Listing) bool { return true }) == nil
	})
	return node, c
}

func awaitCallback[T any](t *testing.T, call func(done func(T))) T {
	t.Helper()
	ch := make(chan T, 1)
	call(func(v T) { ch <- v })
	select {
	case v := <-ch:
		return v
	case <-time.After(time.Minute):
		t.Fatal("timed out waiting for the callback")
		panic("unreachable")
	}
}

// After a power loss that keeps an arbitrary part of the unsynced data, all acknowledged offsets are present and the
// member keeps its generation and assignment.
func TestGroupStateSurvivesPowerLoss(t *testing.T) {
	for seed := range uint64(5) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			disk := vfstest.NewMem()
			_, c := startGroups(t, disk, log.SyncOnCommit, nil)
			k := groups.Key{Tenant: "t", Group: "g"}
			joined := awaitCallback(t, func(done func(*groups.JoinResult)) {
				c.Join(&groups.JoinRequest{
					Key: k, ClientID: "c", SessionTimeout: 10 * time.Minute, RebalanceTimeout: time.Minute,
					ProtocolType: "consumer", Protocols: []groups.Protocol{{Name: "range", Metadata: []byte("m")}},
				}, done)
			})
			if joined.Err != nil {
				t.Fatal(joined.Err)
			}
			sync := &groups.SyncRequest{
				Key: k, MemberID: joined.MemberID, Generation: joined.Generation,
				Assignments: []groups.Assignment{{MemberID: joined.MemberID, Bytes: []byte("all")}},
			}
			if r := awaitCallback(t, func(done func(*groups.SyncResult)) { c.Sync(sync, done) }); r.Err != nil {
				t.Fatal(r.Err)
			}
			commit := func(c *groups.Coordinator, offset int64) error {
				return awaitCallback(t, func(done func(error)) {
					c.Commit(&groups.CommitRequest{
						Key: k, MemberID: joined.MemberID, Generation: joined.Generation, RetentionMs: -1,
						Offsets: []groups.OffsetCommit{{Topic: crashTopicID, Partition: 2, Offset: offset, LeaderEpoch: -1}},
					}, func(err error, _ []error) { done(err) })
				})
			}
			for offset := range int64(20) {
				if err := commit(c, offset); err != nil {
					t.Fatal(err)
				}
			}
			_, c = startGroups(t, disk.CrashImage(rand.New(rand.NewPCG(seed, 1))), log.SyncOnCommit, nil)
			if o, ok, err := c.Offset(k, crashTopicID, 2); err != nil || !ok || o.Offset != 19 {
				t.Errorf("offset %+v, %v, %v, want 19", o, ok, err)
			}
			if err := c.Heartbeat(k, joined.MemberID, "", joined.Generation); err != nil {
				t.Errorf("heartbeat: %v", err)
			}
			sync.Assignments = nil
			if r := awaitCallback(t, func(done func(*groups.SyncResult)) { c.Sync(sync, done) }); r.Err != nil || string(r.Assignment) != "all" {
				t.Errorf("sync: %+v", r)
			}
			if err := commit(c, 20); err != nil {
				t.Errorf("commit: %v", err)
			}
		})
	}
}
