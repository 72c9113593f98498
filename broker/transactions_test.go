package broker

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

func syncTransactions(o *Options) { o.Shared.SyncTransactions = true }

// appendTransactional appends the first batch of producer 7 in an epoch, without starting its commit.
func appendTransactional(t *testing.T, s *Shard, epoch int16) AppendResult {
	t.Helper()
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{
		Producer: &recordbatch.Producer{ID: 7, Epoch: epoch}, Transactional: true,
	})
	b.Append(s.b.opts.Now().UnixMilli(), nil, []byte(strings.Repeat("v", 5000)))
	in := AppendInput{RequireAll: true, DeferCommit: true}
	in.Records, _ = b.Build() // Append rejects an invalid batch
	in.Verification, _ = s.BeginVerification(7, epoch)
	res, err := s.Append(in)
	if err != nil {
		t.Fatal(err)
	}
	return res
}

// losePower restarts all nodes on disks that have lost a part of their unsynced data. The disk of the node destroyed
// is lost entirely.
func (c *testCluster) losePower(rnd *rand.Rand, destroyed ids.BrokerID) {
	for b := ids.BrokerID(1); b <= 3; b++ {
		c.nodes[b].mem = c.nodes[b].mem.CrashImage(rnd)
	}
	c.nodes[destroyed].mem = vfstest.NewMem()
	for b := ids.BrokerID(1); b <= 3; b++ {
		c.nodes[b].stop()
		c.execute(metadata.RegisterNode{ID: nodeID(b), PeerAddr: "old:1", Directory: "d", Rebooted: true})
	}
	for b := ids.BrokerID(1); b <= 3; b++ {
		c.nodes[b].disk = vfstest.NewFault(c.nodes[b].mem)
		c.start(b)
	}
}

// The leader's disk is destroyed too, which proves that followers sync.
func TestTransactionalWritesSurvivePowerFailureOfAllNodes(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, level := range []metadata.Consistency{metadata.ConsistencyQuorum, metadata.ConsistencyLeader} {
		configure := func(t *metadata.Topic) { t.Consistency, t.KafkaSemantics = level, true }
		runCluster(t, log.SyncPeriodic, configure, func(t *testing.T, c *testCluster) {
			c.configureBroker = syncTransactions
			rnd := rand.New(rand.NewPCG(1, 0))
			restart := func() *Shard {
				c.losePower(rnd, c.partition().Leader)
				c.converge()
				_, s := c.leader()
				return s
			}
			c.acked = nil // that record is not synced
			s := restart()
			for epoch := range int16(3) {
				res := appendTransactional(t, s, epoch)
				s.Commit(false)
				c.must(s.block(t.Context(), s.term.Await, &Waiter{Until: res.Next, Level: res.Level}, ErrQuorumTimeout))
				if s = restart(); len(s.log.OpenTransactions()) != 1 {
					t.Fatalf("%s: the acknowledged batch was lost", level)
				}
				wait, err := s.b.WriteMarker(t.Context(), c.id, ids.NoEpoch,
					replica.EndTransaction{ProducerID: 7, ProducerEpoch: epoch, Commit: true})
				c.must(err)
				c.must(wait())
				if s = restart(); len(s.log.OpenTransactions()) != 0 {
					t.Fatalf("%s: the acknowledged marker was lost", level)
				}
			}
		})
	}
}

func TestOnlyTransactionsWaitForASync(t *testing.T) {
	disk, meta := vfstest.NewMem(), newStubMetadata()
	topic := meta.addStream(t, "t", "orders", true, 1)
	tb := newTestBroker(t, meta, disk, log.SyncPeriodic, syncTransactions)
	s := tb.shard(t, topic, 0)
	tb.mustPublish(t, s, "before")
	appendTransactional(t, s, 0)
	if b := s.Bounds(); b.HighWatermark != 1 {
		t.Errorf("got %+v before the sync", b)
	}

	// A retry of the batch would be acknowledged as a duplicate.
	restarted := newTestBroker(t, meta, disk.ProcessKillImage(), log.SyncPeriodic, syncTransactions)
	if b := restarted.shard(t, topic, 0).log.Bounds(); b.DurableEnd != 2 {
		t.Errorf("got %+v after a restart", b)
	}

	s.Commit(true)
	tb.mustPublish(t, s, "after")
	if b := s.log.Bounds(); b.DurableEnd != 2 {
		t.Errorf("got %+v after a record outside the transaction", b)
	}
}
