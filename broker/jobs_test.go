package broker

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

// runWithExpiredJobs runs a cluster with the built-in retention. The test gets the leader, whose log ends with three
// expired segments, and the offset of the first of them.
func runWithExpiredJobs(t *testing.T, test func(t *testing.T, c *testCluster, n *testNode, s *Shard, first ids.Offset)) {
	t.Helper()
	configure := func(t *metadata.Topic) {
		quorumStream(t)
		t.Overrides = map[string]string{"segment.bytes": "1048576"}
	}
	runCluster(t, log.SyncNone, configure, func(t *testing.T, c *testCluster) {
		c.update(func(b *metadata.Builder) { b.SetMetadataVersion(metadata.MetadataLatest) })
		n, s := c.leader()
		appendSegments(t, s, 4)
		c.converge()
		testutil.Must(t, s.Term().AdvanceStart(s.Bounds().End-3)) // the first segment also has a recent record
		time.Sleep(2 * time.Second)
		test(t, c, n, s, s.Bounds().Start)
	})
}

func (n *testNode) wantStartAfterRetention(t *testing.T, s *Shard, want ids.Offset) {
	t.Helper()
	n.b.MaintainOnce(t.Context())
	if got := s.Bounds().Start; got != want {
		t.Errorf("the log starts at %d, want %d", got, want)
	}
}

func TestShardWithoutAQueueKeepsNoExpiredRecord(t *testing.T) {
	runWithExpiredJobs(t, func(t *testing.T, _ *testCluster, n *testNode, s *Shard, first ids.Offset) {
		n.wantStartAfterRetention(t, s, first+3)
	})
}

func TestEveryRecordIsKeptUntilTheQueuesHaveSetTheirFloor(t *testing.T) {
	runWithExpiredJobs(t, func(t *testing.T, c *testCluster, n *testNode, s *Shard, first ids.Offset) {
		testutil.Must(t, n.b.opts.Shared.FS.MkdirAll(n.b.files.shardDir(c.id.WithKind(ids.QueueLog)), 0o700))
		n.wantStartAfterRetention(t, s, first)

		s.KeepJobsFrom(first + 1)
		n.wantStartAfterRetention(t, s, first+1)
		if got := s.KeptBytes(first + 1); got < 2*int64(len(largeValue)) || got > 3*int64(len(largeValue)) {
			t.Errorf("%d bytes are kept, want two segments", got)
		}
		time.Sleep(2 * time.Second)
		if got := n.counter(t, pendingDeletionMetric); got != 0 {
			t.Errorf("%v bytes await deletion, although they are kept", got)
		}
	})
}

func TestLowerLimitAndChosenRetentionDeleteKeptJobsWithinSeconds(t *testing.T) {
	testutil.SlowWithRace(t)
	for config, segments := range map[string]int{
		"felix.retention.jobs.bytes=1300000": 2, "retention.ms=604800000": 1, "retention.ms=2592000000": 1,
	} {
		runWithExpiredJobs(t, func(_ *testing.T, c *testCluster, _ *testNode, s *Shard, first ids.Offset) {
			s.KeepJobsFrom(first)
			c.wantSegmentsAfter(2*time.Second, 3)
			c.setConfigs(config)
			c.wantSegmentsAfter(2*time.Second, segments)
		})
	}
}

func TestPlanIsCheckedAgainAfterItsConfirmation(t *testing.T) {
	testutil.SlowWithRace(t)
	for name, meanwhile := range map[string]func(c *testCluster, s *Shard, first ids.Offset){
		"a seek":          func(_ *testCluster, s *Shard, first ids.Offset) { s.KeepJobsFrom(first + 1) },
		"a longer period": func(c *testCluster, _ *Shard, _ ids.Offset) { c.setConfigs("retention.ms=-1") },
	} {
		t.Run(name, func(t *testing.T) {
			runWithExpiredJobs(t, func(t *testing.T, c *testCluster, n *testNode, s *Shard, first ids.Offset) {
				s.KeepJobsFrom(first + 2)
				n.b.opts.Cluster.ConfirmCleanup = func(context.Context, time.Time) error {
					meanwhile(c, s, first)
					return nil
				}
				n.wantStartAfterRetention(t, s, first)
				if deleting := s.KeepJobsFrom(first); deleting > first {
					t.Errorf("the discarded plan still claims the records below %d", deleting)
				}
			})
		})
	}
}

func TestHigherLimitStopsAPlanThatWouldDeleteJobs(t *testing.T) {
	runWithExpiredJobs(t, func(t *testing.T, c *testCluster, n *testNode, s *Shard, first ids.Offset) {
		s.KeepJobsFrom(first)
		var planned atomic.Bool
		n.b.opts.Cluster.ConfirmCleanup = func(context.Context, time.Time) error {
			if !planned.Swap(true) {
				c.setConfigs("felix.retention.jobs.bytes=-1")
			}
			return nil
		}
		c.setConfigs("felix.retention.jobs.bytes=1300000")
		time.Sleep(2 * time.Second)
		if start := s.Bounds().Start; !planned.Load() || start != first {
			t.Errorf("the log starts at %d, want %d; a plan was made: %t", start, first, planned.Load())
		}
	})
}

func TestNewQueueStopsAPlanThatWasMadeWithoutOne(t *testing.T) {
	runWithExpiredJobs(t, func(t *testing.T, _ *testCluster, n *testNode, s *Shard, first ids.Offset) {
		n.b.opts.Cluster.ConfirmCleanup = func(context.Context, time.Time) error {
			s.KeepJobsFrom(0)
			return nil
		}
		n.wantStartAfterRetention(t, s, first)
	})
}

func TestQueueLearnsOfADeletionBeforeTheLogStartMoves(t *testing.T) {
	runWithExpiredJobs(t, func(t *testing.T, _ *testCluster, _ *testNode, s *Shard, first ids.Offset) {
		s.KeepJobsFrom(first + 2)
		plan, _ := s.planCleanup(t.Context(), time.Now())
		if !s.reserveDeletion(plan.keep, plan.Start()) {
			t.Fatal("the plan was rejected")
		}
		if deleting := s.KeepJobsFrom(first); deleting != first+2 || s.Bounds().Start != first {
			t.Errorf("got %d with the start %d, want %d with %d", deleting, s.Bounds().Start, first+2, first)
		}
	})
}

func TestNodeThatDoesNotServeAssumesAQueue(t *testing.T) {
	runWithExpiredJobs(t, func(t *testing.T, c *testCluster, leader *testNode, _ *Shard, _ ids.Offset) {
		for b, n := range c.nodes {
			if got := n.b.registry.get(c.id).mayHaveQueue(); got != (n != leader) {
				t.Errorf("broker %d: got %t", b, got)
			}
		}
	})
}
