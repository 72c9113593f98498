package broker

import (
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

func TestRetentionRunsDuringSlowCompaction(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		fill := func(name, key, value string) *Shard {
			s := tb.shard(t, tb.meta.addTopic(t, name, 1, map[string]string{"segment.bytes": "1048576", key: value}), 0)
			for range 6 {
				batch := nativeBatch(t, tb.pool, strings.Repeat("x", 600_000))
				if _, err := appendInternal(s, batch.Bytes()); err != nil {
					t.Fatal(err)
				}
				batch.Release()
			}
			time.Sleep(3 * time.Second)
			return s
		}
		fill("compacted", "cleanup.policy", "compact")
		if size := fill("limited", "retention.bytes", "1000000").SizeBytes(); size > 1_300_000 {
			t.Errorf("log has %d bytes, want two segments", size)
		}
	}, func(o *Options) {
		o.MaintenanceInterval, o.Shared.CompactionLimiter = time.Second, log.NewCompactionLimiter(1000)
	})
}

func TestInternalLogsAreCompactedWhileATopicsCompactionIsStuck(t *testing.T) {
	testutil.SlowWithRace(t)
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFault(vfstest.NewMem())
		tb := newTestBroker(t, newStubMetadata(), disk, log.SyncNone, func(o *Options) {
			o.MaintenanceInterval = time.Second
		})
		addShard := func(id ids.TopicID) *Shard {
			return tb.shard(t, tb.meta.addStream(t, "t", id.String(), true, 1, func(t *metadata.Topic) {
				t.ID, t.Overrides = id, map[string]string{"segment.bytes": "1048576", "cleanup.policy": "compact"}
			}), 0)
		}
		fill := func(s *Shard) {
			for range 6 {
				if _, err := appendInternal(s, internalBatch(t, "key", strings.Repeat("x", 600_000))); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(3 * time.Second)
		}
		topic, groups, gate := addShard(ids.TopicID{9}), addShard(metadata.GroupsTopicID), make(chan struct{})
		defer close(gate)
		disk.Add(vfstest.Rule{Block: gate, Match: func(op vfstest.Op) bool {
			return op.Kind == vfstest.OpRead && strings.HasPrefix(op.Path, tb.b.files.shardDir(topic.id))
		}})
		if fill(topic); len(disk.Fired()) != 1 {
			t.Fatalf("the compaction of the topic is not stuck: blocked calls %v", disk.Fired())
		}
		second := addShard(ids.TopicID{10}) // must not occupy the loop of the internal logs
		disk.Add(vfstest.Rule{Block: gate, Match: onSegments(vfstest.OpRead, tb.b.files.shardDir(second.id))})
		fill(second)
		if fill(groups); groups.SizeBytes() > 1_300_000 {
			t.Errorf("the internal log has %d bytes, want two batches", groups.SizeBytes())
		}

		id := tb.meta.addTopic(t, "jobs", 1, nil).Shard(0)
		id.Kind = ids.QueueLog
		queue, err := tb.b.Leaders().AwaitShard(t.Context(), id, time.Time{})
		if err != nil {
			t.Fatal(err)
		}
		appendSegments(t, queue, queueSegmentBytes/len(largeValue)+1)
		if time.Sleep(3 * time.Second); queue.SizeBytes() > 1_300_000 {
			t.Errorf("the state log of a queue has %d bytes, want two batches", queue.SizeBytes())
		}
	})
}

func TestOpenAndRemovalResumeAfterDescriptorsReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFault(vfstest.NewMem())
		noDescriptors := vfstest.Rule{Err: syscall.EMFILE, Match: func(op vfstest.Op) bool {
			return op.Kind == vfstest.OpReadDir || op.Kind == vfstest.OpRemoveAll
		}}
		tb := newTestBroker(t, newStubMetadata(), disk, log.SyncNone)
		topic := tb.meta.addStream(t, "t", "orders", true, 1)
		disk.Add(noDescriptors)
		if _, err := tb.b.Shard(topic, 0); err == nil {
			t.Fatal("shard opened without descriptors")
		}
		disk.Clear()
		time.Sleep(time.Second)
		tb.mustPublish(t, tb.shard(t, topic, 0), "a")

		disk.Add(noDescriptors)
		tb.b.deleteTopic(topic)
		disk.Clear()
		tb.b.MaintainOnce(t.Context())
		if left, err := disk.ReadDir("data/shards"); err != nil || len(left) > 0 {
			t.Errorf("files of the deleted topic: %v, %v", left, err)
		}
	})
}

func TestOnlyAConfirmedLeaderDeletes(t *testing.T) {
	expiring := func(t *metadata.Topic) {
		quorumStream(t)
		t.Overrides = map[string]string{"retention.ms": "1000"}
	}
	runCluster(t, log.SyncNone, expiring, func(t *testing.T, c *testCluster) {
		wantDeleted := func(want bool) {
			t.Helper()
			for range 2 {
				time.Sleep(2 * time.Second)
				for _, n := range c.nodes {
					n.b.MaintainOnce(t.Context())
				}
			}
			for b, n := range c.nodes {
				if got := n.b.registry.get(c.id).log.Bounds(); (got.Start == got.End) != want {
					t.Errorf("broker %d has offsets %d to %d", b, got.Start, got.End)
				}
			}
		}
		c.nodes[1].leaseAge.Store(int64(testLease)) // cut off from the controllers
		wantDeleted(false)
		c.nodes[1].leaseAge.Store(0)
		wantDeleted(true)
	})
}
