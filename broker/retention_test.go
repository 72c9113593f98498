package broker

import (
	"context"
	"maps"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/diskreserve"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

const pendingDeletionMetric = "felix_storage_pending_deletion_bytes"

// sizeLimited is the config of a topic that keeps only its active segment, which holds one largeValue.
var (
	sizeLimited = map[string]string{"segment.bytes": "1048576", "retention.bytes": "1", "retention.ms": "-1"}
	largeValue  = strings.Repeat("x", 600_000)
)

func appendSegments(t *testing.T, s *Shard, n int) {
	t.Helper()
	for range n {
		if _, err := appendInternal(s, internalBatch(t, "key", largeValue)); err != nil {
			t.Fatal(err)
		}
	}
}

// segmentFiles returns the names of the segment files of a log.
func segmentFiles(t *testing.T, b *Broker, id ids.ShardID) (names []string) {
	t.Helper()
	entries, err := b.opts.Shared.FS.ReadDir(b.files.shardDir(id))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if strings.HasSuffix(e.Name, ".log") {
			names = append(names, e.Name)
		}
	}
	return names
}

func onSegments(kind vfstest.OpKind, dir string) func(vfstest.Op) bool {
	return func(op vfstest.Op) bool {
		return op.Kind == kind && strings.HasPrefix(op.Path, dir) && strings.HasSuffix(op.Path, ".log")
	}
}

func runSizeLimitedCluster(t *testing.T, test func(*testing.T, *testCluster)) {
	t.Helper()
	runCluster(t, log.SyncNone, func(t *metadata.Topic) { quorumStream(t); t.Overrides = sizeLimited }, test)
}

// wantSegmentsAfter advances the time and checks the number of segment files on each node.
func (c *testCluster) wantSegmentsAfter(d time.Duration, want int) {
	c.t.Helper()
	time.Sleep(d)
	for b, n := range c.nodes {
		if got := segmentFiles(c.t, n.b, c.id); len(got) != want {
			c.t.Errorf("broker %d has the segments %v, want %d", b, got, want)
		}
	}
}

func TestAllReplicasEnforceTheSizeLimitWhenTheLogRolls(t *testing.T) {
	runSizeLimitedCluster(t, func(t *testing.T, c *testCluster) {
		_, s := c.leader()
		appendSegments(t, s, 3)
		c.wantSegmentsAfter(2*time.Second, 1)
	})
}

func TestSizeLimitIsEnforcedOnceTheRolledSegmentCommits(t *testing.T) {
	runSizeLimitedCluster(t, func(t *testing.T, c *testCluster) {
		n, s := c.leader()
		gate := make(chan struct{})
		for _, b := range []ids.BrokerID{2, 3} {
			c.nodes[b].disk.Add(vfstest.Rule{Block: gate, Match: onSegments(vfstest.OpWrite, "")})
		}
		appendSegments(t, s, 2)
		time.Sleep(3 * retentionPause / 2)
		if got := segmentFiles(t, n.b, c.id); len(got) != 2 {
			t.Errorf("before the commit, the leader has the segments %v, want two", got)
		}
		if got := n.counter(t, pendingDeletionMetric); got < float64(len(largeValue)) {
			t.Errorf("%v bytes await deletion, want one segment", got)
		}
		close(gate)
		c.wantSegmentsAfter(2*time.Second, 1)
	})
}

func TestRollsShareConfirmationsAndDeleteNothingWithoutOne(t *testing.T) {
	runSizeLimitedCluster(t, func(t *testing.T, c *testCluster) {
		n, s := c.leader()
		calls, cutOff := n.countConfirmations()
		for range 5 {
			appendSegments(t, s, 1)
			time.Sleep(retentionPause / 10)
		}
		c.wantSegmentsAfter(2*time.Second, 1)
		if got := calls.Swap(0); got > 2 {
			t.Errorf("%d calls to the controller for four rolls, want at most 2", got)
		}

		cutOff.Store(true)
		appendSegments(t, s, 1)
		c.wantSegmentsAfter(confirmBackoff/2, 2)
		if got := calls.Load(); got != 1 {
			t.Errorf("%d failed calls to the controller, want 1", got)
		}
		cutOff.Store(false)
		c.wantSegmentsAfter(confirmBackoff, 1)
	})
}

func TestSlowDeletionDoesNotDelayOtherLogs(t *testing.T) {
	// Blocks are freed by the close, or by the unlink if no descriptor can be spared.
	for _, slow := range []vfstest.OpKind{vfstest.OpClose, vfstest.OpRemove} {
		t.Run(slow.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk, gate := vfstest.NewFault(vfstest.NewMem()), make(chan struct{})
				tb := newTestBroker(t, newStubMetadata(), disk, log.SyncNone)
				topic := tb.meta.addTopic(t, "t", 2, sizeLimited)
				stuck, other := tb.shard(t, topic, 0), tb.shard(t, topic, 1)
				disk.Add(vfstest.Rule{Block: gate, Match: onSegments(slow, tb.b.files.shardDir(stuck.id))})
				for _, s := range []*Shard{stuck, other} {
					appendSegments(t, s, 3)
					time.Sleep(2 * time.Second)
				}
				if got := segmentFiles(t, tb.b, other.id); len(got) != 1 {
					t.Errorf("the other log has the segments %v, want one", got)
				}
				if got := int(tb.counter(t, pendingDeletionMetric)) / len(largeValue); got != 2 {
					t.Errorf("%d segments await deletion, want 2", got)
				}
				close(gate)
				time.Sleep(2 * time.Second)
				if got := tb.counter(t, pendingDeletionMetric); got != 0 {
					t.Errorf("%v bytes await deletion at the end", got)
				}
			})
		})
	}
}

// The status of a full disk advises a lower retention.ms, and not a lower retention.bytes.
func TestOnlyALowerRetentionTimeFreesTheFirstSegmentOnAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const firstSegment = "00000000000000000000.log"
		mem := vfstest.NewMem()
		disk, node := vfstest.NewFault(mem), &testNode{}
		reserve, err := diskreserve.Open(diskreserve.Options{
			FS: mem, Dir: "reserve", Space: node.space, Logger: zap.NewNop(),
		})
		if err != nil {
			t.Fatal(err)
		}
		tb := newTestBroker(t, newStubMetadata(), disk, log.SyncNone, func(o *Options) {
			o.Shared.Reserve = reserve
		})
		config := map[string]string{"retention.ms": "-1"}
		s := tb.shard(t, tb.meta.addTopic(t, "t", 1, config), 0)
		appendSegments(t, s, 1)

		// Only the released reserve is left, which has no capacity for records.
		node.full.Store(true)
		reserve.Check()
		node.released.Store(64 << 10)
		disk.Add(vfstest.Rule{Err: syscall.ENOSPC, Match: func(op vfstest.Op) bool {
			return op.Kind == vfstest.OpWrite && op.Len > 4096
		}})
		if _, err := appendInternal(s, internalBatch(t, "key", "value")); err == nil {
			t.Fatal("the full disk accepted a record")
		}

		freedBy := func(name string) bool {
			config = maps.Clone(config)
			config[name] = "1"
			tb.meta.addTopic(t, "t", 1, config)
			time.Sleep(2 * time.Second)
			return segmentFiles(t, tb.b, s.id)[0] != firstSegment && tb.counter(t, pendingDeletionMetric) == 0
		}
		if freedBy("retention.bytes") {
			t.Error("a lower retention.bytes deleted the only segment")
		}
		if !freedBy("retention.ms") {
			t.Error("a lower retention.ms freed no space")
		}
	})
}

// countConfirmations counts the calls that a node makes to confirm its cleanups. They fail while cutOff is set.
func (n *testNode) countConfirmations() (calls *atomic.Int64, cutOff *atomic.Bool) {
	calls, cutOff = new(atomic.Int64), new(atomic.Bool)
	n.b.opts.Cluster.ConfirmCleanup = func(context.Context, time.Time) error {
		if calls.Add(1); cutOff.Load() {
			return controller.ErrNotController
		}
		return nil
	}
	return calls, cutOff
}

func TestLowerRetentionTimeAppliesSoonAfterTheControllerReturns(t *testing.T) {
	configure := func(t *metadata.Topic) {
		quorumStream(t)
		t.Overrides = map[string]string{"segment.bytes": "1048576", "retention.ms": "-1"}
	}
	runCluster(t, log.SyncNone, configure, func(t *testing.T, c *testCluster) {
		n, s := c.leader()
		appendSegments(t, s, 2)
		calls, cutOff := n.countConfirmations()
		c.setConfigs("retention.bytes=100000000")
		if c.wantSegmentsAfter(2*time.Second, 2); calls.Load() != 0 {
			t.Errorf("%d calls to the controller for a limit that deletes nothing", calls.Load())
		}
		cutOff.Store(true)
		c.setConfigs("retention.ms=1")
		c.wantSegmentsAfter(confirmBackoff/2, 2)
		cutOff.Store(false)
		c.wantSegmentsAfter(confirmBackoff, 1)
	})
}

func TestDeletedRecordsLeaveTheDiskOnceTheirTransactionEnds(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		config := map[string]string{"segment.bytes": "1048576", "retention.ms": "-1"}
		s := tb.shard(t, tb.meta.addTopic(t, "t", 1, config), 0)
		appendSegments(t, s, 1) // can be deleted at once
		appendTransactional(t, s, 0)
		appendSegments(t, s, 2)
		_, err := s.DeleteRecords(t.Context(), 3)
		testutil.Must(t, err)
		time.Sleep(2 * time.Second)
		_, err = s.term.Append(log.AppendInput{End: &log.EndTransaction{ProducerID: 7}})
		testutil.Must(t, err)
		if time.Sleep(2 * time.Second); segmentFiles(t, tb.b, s.id)[0] != "00000000000000000003.log" {
			t.Errorf("the segments %v remain, want none below offset 3", segmentFiles(t, tb.b, s.id))
		}
	})
}

func TestExcessThatADeletionLeavesNeedsNoFurtherRoll(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		config := map[string]string{"segment.bytes": "1048576", "retention.ms": "-1"}
		s := tb.shard(t, tb.meta.addTopic(t, "t", 1, config), 0)
		wantSegments := func(desc string, want int) {
			t.Helper()
			if time.Sleep(2 * time.Second); len(segmentFiles(t, tb.b, s.id)) != want {
				t.Errorf("%s: got the segments %v, want %d", desc, segmentFiles(t, tb.b, s.id), want)
			}
		}
		appendSegments(t, s, 1)
		appendTransactional(t, s, 0) // its timestamp is much later, so it starts a segment
		appendSegments(t, s, 2)
		wantSegments("without a limit", 3)
		tb.meta.addTopic(t, "t", 1, sizeLimited)
		wantSegments("during the transaction", 2)
		_, err := s.term.Append(log.AppendInput{End: &log.EndTransaction{ProducerID: 7}})
		testutil.Must(t, err)
		wantSegments("after the transaction", 1)
	})
}

func TestLogThatKeepsRollingOccupiesOneRetentionWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, gate := vfstest.NewFault(vfstest.NewMem()), make(chan struct{})
		tb := newTestBroker(t, newStubMetadata(), disk, log.SyncNone, func(o *Options) { o.DiskConcurrency = 2 })
		topic := tb.meta.addTopic(t, "t", 2, sizeLimited)
		stuck, other := tb.shard(t, topic, 0), tb.shard(t, topic, 1)
		disk.Add(vfstest.Rule{Block: gate, Match: onSegments(vfstest.OpRemove, tb.b.files.shardDir(stuck.id))})
		wantOneSegment := func(s *Shard) {
			t.Helper()
			if time.Sleep(2 * time.Second); len(segmentFiles(t, tb.b, s.id)) != 1 {
				t.Errorf("partition %d has the segments %v, want one", s.id.Partition, segmentFiles(t, tb.b, s.id))
			}
		}
		for _, segments := range []int{2, 1, 1} {
			appendSegments(t, stuck, segments)
			time.Sleep(time.Second)
		}
		appendSegments(t, other, 2)
		wantOneSegment(other)
		close(gate)
		wantOneSegment(stuck) // including those that rolled during the job
	})
}

func TestFailedDeletionIsReportedAndNotRetriedInEachRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFault(vfstest.NewMem())
		tb := newTestBroker(t, newStubMetadata(), disk, log.SyncNone)
		s := tb.shard(t, tb.meta.addTopic(t, "t", 1, sizeLimited), 0)
		disk.Add(vfstest.Rule{Err: syscall.EACCES, Match: onSegments(vfstest.OpRemove, "")})
		appendSegments(t, s, 2)
		time.Sleep(30 * time.Second)
		if got := tb.counter(t, "felix_broker_maintenance_failures_total"); got < 1 || got > 2 {
			t.Errorf("%v failures were reported in 30 seconds, want one or two", got)
		}
		disk.Clear()
	})
}

func TestMaintenanceSkipsEphemeralAndDeletedShards(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		tb.shard(t, tb.meta.addStream(t, "t", "memory", false, 1, withOverride("cleanup.policy", "compact")), 0)
		topic := tb.meta.addTopic(t, "t", 1, sizeLimited)
		s := tb.shard(t, topic, 0)
		appendSegments(t, s, 2)
		synctest.Wait()
		appendSegments(t, s, 1) // the next round will include the log
		tb.meta.update(func(b *metadata.Builder) { b.DeleteTopic(topic) })
		time.Sleep(2 * time.Minute)
		if got := tb.counter(t, "felix_broker_maintenance_failures_total"); got != 0 {
			t.Errorf("%v failures were reported", got)
		}
	})
}
