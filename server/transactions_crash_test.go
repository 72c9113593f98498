package server_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/txn"
)

// crashNode is a broker with both coordinators on a simulated disk. Its periodic sync never runs.
type crashNode struct {
	t      *testing.T
	broker *broker.Broker
	groups *groups.Coordinator
	txns   *txn.Service
}

// startCrashNode starts a node whose first producer ID is 7. memory may be nil.
func startCrashNode(t *testing.T, disk *vfstest.Mem, memory *budget.Node) *crashNode {
	n := &crashNode{t: t}
	var producers atomic.Int64
	n.broker, n.groups = startGroups(t, disk, log.SyncPeriodic, memory)
	n.txns = txn.NewService(txn.ServiceOptions{
		Options: txn.Options{
			Host: n.broker.Projections(), Memory: memory.Share(budget.CommittedOffsets),
			NewProducerID: func(context.Context) (int64, error) { return 6 + producers.Add(1), nil },
		},
		Self: n.broker.Self(), Image: n.broker.Image, Records: n.broker, Offsets: n.groups,
		RPC: rpc.NewEndpoint("node", nil),
	})
	t.Cleanup(func() { n.txns.Close(context.Background()) })
	n.broker.Projections().MetadataChanged()
	synctest.Wait()
	return n
}

func (n *crashNode) check(_ any, err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *crashNode) shard(id ids.ShardID) *broker.Shard {
	s, err := n.broker.Leaders().AwaitShard(n.t.Context(), id, time.Time{})
	n.check(nil, err)
	return s
}

// produce writes the producer's first batch to a partition and waits for its acknowledgement.
func (n *crashNode) produce(id ids.ShardID, p txn.Producer) {
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{
		Producer: &recordbatch.Producer{ID: p.ID, Epoch: p.Epoch}, Transactional: true,
	})
	b.Append(time.Now().UnixMilli(), nil, []byte(strings.Repeat("v", 5000)))
	records, err := b.Build()
	n.check(nil, err)
	v, _ := n.shard(id).BeginVerification(p.ID, p.Epoch)
	n.check(n.shard(id).Append(broker.AppendInput{Records: records, Verification: v}))
	synctest.Wait()
}

// The producer outlives the failure, so it would commit the rest of a transaction that has lost a part.
func TestTransactionSurvivesPowerFailureAfterEachStep(t *testing.T) {
	id, group := txn.Key{Tenant: "t", ID: "pay"}, groups.Key{Tenant: "t", Group: "g"}
	partitions := []ids.ShardID{{Topic: crashTopicID}, {Topic: crashTopicID, Partition: 1}}
	var offsets []ids.ShardID
	for i := range int32(metadata.GroupsPartitions) {
		offsets = append(offsets, ids.ShardID{Topic: metadata.GroupsTopicID, Partition: i})
	}
	p := txn.Producer{ID: 7}
	steps := []func(context.Context, *crashNode){
		func(ctx context.Context, n *crashNode) { n.check(n.txns.Init(ctx, id, "", txn.NoProducer, 60_000)) },
		func(ctx context.Context, n *crashNode) { n.check(nil, n.txns.Add(ctx, id, p, partitions)) },
		func(_ context.Context, n *crashNode) { n.produce(partitions[0], p) },
		func(_ context.Context, n *crashNode) { n.produce(partitions[1], p) },
		func(ctx context.Context, n *crashNode) { n.check(nil, n.txns.Add(ctx, id, p, offsets)) },
		func(_ context.Context, n *crashNode) {
			n.check(n.groups.CommitInTransaction(&groups.TxnCommitRequest{
				CommitRequest: groups.CommitRequest{
					Key: group, Generation: -1, Offsets: []groups.OffsetCommit{{Topic: crashTopicID, Offset: 5}},
				},
				ProducerID: p.ID, Verify: func() (int32, error) { return 0, nil },
			}))
		},
		func(ctx context.Context, n *crashNode) { n.check(n.txns.End(ctx, id, p, true, false)) },
		func(context.Context, *crashNode) {}, // the markers
	}
	for seed := range uint64(4) {
		synctest.Test(t, func(t *testing.T) {
			disk, rnd := vfstest.NewMem(), rand.New(rand.NewPCG(seed, 0))
			for _, step := range steps {
				step(t.Context(), startCrashNode(t, disk, nil))
				disk = disk.CrashImage(rnd)
			}
			n := startCrashNode(t, disk, nil)
			for _, id := range partitions {
				if b := n.shard(id).Bounds(); b.End < 2 || b.LastStable != b.End {
					t.Errorf("seed %d: partition %d has %+v, want a record and a marker", seed, id.Partition, b)
				}
			}
			if o, _, err := n.groups.Offset(group, crashTopicID, 0); err != nil || o.Offset != 5 {
				t.Errorf("seed %d: got offset %+v, %v", seed, o, err)
			}
		})
	}
}

// Flink's exactly-once sink uses a new transactional ID for each checkpoint.
func TestNewTransactionalIDsAreNeverRefusedAtThreeTimesTheLimit(t *testing.T) {
	testutil.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		const day, idBytes = 24 * time.Hour, 400
		ctx, memory := t.Context(), budget.NewNode(2<<20)
		n, partition := startCrashNode(t, vfstest.NewMem(), memory), []ids.ShardID{{Topic: crashTopicID}}
		commit := func(id string) txn.Producer {
			k := txn.Key{Tenant: "t", ID: id}
			p, err := n.txns.Init(ctx, k, "flink", txn.NoProducer, 60_000)
			n.check(nil, err)
			n.check(nil, n.txns.Add(ctx, k, p, partition))
			n.produce(partition[0], p)
			n.check(n.txns.End(ctx, k, p, true, true))
			return p
		}
		limit := memory.Share(budget.CommittedOffsets).For(budget.Owner{Tenant: "t", User: "flink"}).Limit() / idBytes
		perDay, daily := 3*limit/7+1, commit("daily")
		for i := range 14 * perDay {
			commit(fmt.Sprint("sink-", i))
			time.Sleep(day / time.Duration(perDay))
			if (i+1)%perDay == 0 && commit("daily").ID != daily.ID {
				t.Fatalf("the daily ID has expired on day %d", (i+1)/perDay)
			}
		}
		if _, err := n.txns.Describe(ctx, txn.Key{Tenant: "t", ID: fmt.Sprint("sink-", 10*perDay)}); !errors.Is(err, txn.ErrNotFound) {
			t.Errorf("an ID that was used four days ago: got %v, want that it has expired early", err)
		}
		if rejected := memory.Rejections(); len(rejected) > 0 {
			t.Errorf("status reports the rejections %+v", rejected)
		}
	})
}
