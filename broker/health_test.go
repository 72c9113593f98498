package broker

import (
	"context"
	"os"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
	"github.com/felixlog/felix/replica"
)

// corrupt overwrites the last byte of a broker's segment.
func (c *testCluster) corrupt(b ids.BrokerID) {
	n := c.nodes[b]
	f, err := n.mem.OpenFile(path.Join(n.b.files.shardDir(c.id), "00000000000000000000.log"), os.O_RDWR, 0)
	c.must(err)
	size, err := f.Size()
	c.must(err)
	_, err = f.WriteAt([]byte{0xff}, size-1)
	c.must(err)
	c.must(f.Close())
}

// removeCheckpoints makes the next start of a stopped node scan its active segment.
func (c *testCluster) removeCheckpoints(b ids.BrokerID) {
	n := c.nodes[b]
	for _, name := range []string{"checkpoint.0", "checkpoint.1"} {
		c.must(n.mem.RemoveAll(path.Join(n.b.files.shardDir(c.id), name)))
	}
}

func (c *testCluster) rebuilds(b ids.BrokerID) float64 {
	return c.nodes[b].counter(c.t, "felix_broker_replication_rebuilds_total")
}

func (c *testCluster) awaitResignation() {
	c.t.Helper()
	c.await("another leader", func() bool { return c.partition().Leader != 1 })
}

func isSync(op vfstest.Op) bool { return op.Kind == vfstest.OpSync || op.Kind == vfstest.OpDatasync }

func TestMissingReplicaIsRebuilt(t *testing.T) {
	testutil.SlowWithRace(t)
	runClusters(t, func(t *testing.T, c *testCluster) {
		for _, b := range []ids.BrokerID{1, 3} {
			c.nodes[b].stop()
			c.must(c.nodes[b].mem.RemoveAll("data/shards"))
			c.start(b)
			c.write()
			c.converge()
			if c.rebuilds(b) == 0 {
				t.Errorf("broker %d counted no rebuild", b)
			}
		}
	})
}

func TestOnlyCompleteCopyIsNotDiscarded(t *testing.T) {
	runCluster(t, log.SyncNone, func(*metadata.Topic) {}, func(t *testing.T, c *testCluster) {
		c.nodes[2].stop()
		c.nodes[3].stop()
		c.write()
		c.corrupt(1)
		_, s := c.leader()
		if _, _, err := s.Read(context.Background(), 1, 1<<20, true, nil); err == nil {
			t.Fatal("read a corrupt batch")
		}
		time.Sleep(5 * repairInterval)
		c.write()
		if c.rebuilds(1) > 0 || s.Bounds().End != 3 {
			t.Errorf("the log was discarded: %+v", s.Bounds())
		}
	})
}

func TestLeaderWithFailedDiskResignsAndRecovers(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, fails := range []func(vfstest.Op) bool{isSync, func(op vfstest.Op) bool { return op.Kind == vfstest.OpWrite }} {
		runClusters(t, func(t *testing.T, c *testCluster) {
			n, s := c.leader()
			n.disk.Add(vfstest.Rule{
				Err: syscall.EIO, Match: func(op vfstest.Op) bool { return fails(op) && strings.Contains(op.Path, "shards") },
			})
			<-n.publish(t, s, OnCommit, "uncertain")
			s.log.RequestSync()
			c.awaitResignation()
			for range 3 {
				c.write()
				time.Sleep(repairInterval)
			}
			n.disk.Clear()
			c.converge()
		})
	}
}

func TestLeaderWithFullDiskResignsAndRecovers(t *testing.T) {
	runClusters(t, func(t *testing.T, c *testCluster) {
		n := c.nodes[1]
		n.full.Store(true)
		n.b.opts.Shared.Reserve.Check()
		c.awaitResignation()
		c.write()
		c.await("broker 1 to leave the in-sync set", func() bool { return slices.Contains(c.partition().Lagging(), 1) })
		n.full.Store(false)
		n.b.opts.Shared.Reserve.Check()
		c.converge()
		if c.rebuilds(1) > 0 {
			t.Error("an intact replica was rebuilt")
		}
	})
}

func TestShardIsReadableAfterAllDisksFill(t *testing.T) {
	runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
		fill := func(b ids.BrokerID) {
			n := c.nodes[b]
			n.full.Store(true)
			n.b.opts.Shared.Reserve.Check()
			n.released.Store(48 << 20)
		}
		fill(3)
		fill(1)
		c.awaitResignation()
		fill(2)
		_, s := c.leader()
		chunks, _, err := s.Read(context.Background(), 0, 1<<20, true, nil)
		c.must(err)
		if got := chunkValues(t, chunks, 0); !slices.Contains(got, c.acked[0]) {
			t.Errorf("read %q, want %q", got, c.acked)
		}
	})
}

func TestStateLogsMayUseTheDiskReserve(t *testing.T) {
	for id, want := range map[ids.ShardID]log.ReserveUse{
		{Topic: metadata.GroupsTopicID}:       log.ReserveForAll,
		{Topic: metadata.TransactionsTopicID}: log.ReserveForAll,
		{Kind: ids.QueueLog}:                  log.ReserveForAll,
		{Topic: ids.TopicID{1}}:               log.ReserveForTombstones, // a cache
	} {
		topic := &metadata.Topic{ID: id.Topic, Internal: id.Kind != ids.QueueLog, Config: &kafkaconfig.TopicConfig{}}
		if got := LogConfig(topic, id.Kind).ReserveUse; got != want {
			t.Errorf("%v: got %d, want %d", id, got, want)
		}
	}
}

func TestLeaderWithStalledSyncResignsAndRecovers(t *testing.T) {
	testutil.SlowWithRace(t)
	runClusters(t, func(t *testing.T, c *testCluster) {
		n, s := c.leader()
		stall, resume := context.WithCancel(t.Context())
		n.mem.SetHook(func(op vfstest.Op) {
			if isSync(op) && strings.Contains(op.Path, "shards") {
				<-stall.Done()
			}
		})
		n.publish(t, s, OnCommit, "uncertain")
		s.log.RequestSync()
		c.awaitResignation()
		c.write()
		resume()
		c.converge()
	})
}

func TestDiskThatIsMostlyFrozenIsSlow(t *testing.T) {
	for period, want := range map[int]bool{1: false, 8: true} { // in checks; the disk responds once in each period
		h, checks := &Health{logger: zap.NewNop()}, 0
		h.cluster = &ClusterOptions{DiskStalled: func() bool { return checks%period != 0 }}
		for ; checks < slowChecks; checks++ {
			h.checkDisk()
		}
		if h.DiskSlow() != want || h.DiskStalled() {
			t.Errorf("period %d: slow = %t, stalled = %t", period, h.DiskSlow(), h.DiskStalled())
		}
	}
}

func TestFailbackToAStallingDiskBacksOff(t *testing.T) {
	runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
		var waits []time.Duration
		for range 2 {
			n, s := c.leader()
			stall, resume := context.WithCancel(t.Context())
			n.mem.SetHook(func(op vfstest.Op) {
				if isSync(op) && strings.Contains(op.Path, "shards") {
					<-stall.Done()
				}
			})
			n.publish(t, s, OnCommit, "uncertain")
			s.log.RequestSync()
			c.awaitResignation()
			resume()
			start := time.Now()
			c.await("the failback", func() bool { return c.partition().Leader == 1 })
			waits = append(waits, time.Since(start))
		}
		if waits[1] < 2*waits[0] {
			t.Errorf("the leadership returned after %v", waits)
		}
	})
}

func TestBlockedManagerStopsLeaseRenewal(t *testing.T) {
	stalled := true
	var hung atomic.Bool
	h := &Health{logger: zap.NewNop(), manager: replica.NewManager(replica.ManagerOptions{})}
	h.cluster = &ClusterOptions{DiskStalled: func() bool { return stalled }, OnHung: hung.Store}
	synctest.Test(t, func(t *testing.T) {
		for range stallChecks {
			h.checkDisk() // with no tick in between
		}
		if !hung.Load() {
			t.Error("clients stay connected")
		}
		start := time.Now()
		time.AfterFunc(time.Minute, func() {
			stalled = false
			h.checkDisk()
		})
		if h.AwaitResponsive(t.Context()); time.Since(start) < time.Minute {
			t.Error("a hung node may renew its lease")
		}
	})
}

func TestPromotedReplicaThatCannotBeOpenedHandsBack(t *testing.T) {
	pair := func(t *metadata.Topic) {
		t.KafkaSemantics, t.ReplicationFactor, t.Partitions[0].Replicas = true, 2, []ids.BrokerID{1, 2}
	}
	runCluster(t, log.SyncNone, pair, func(_ *testing.T, c *testCluster) {
		c.nodes[1].stop()
		c.nodes[2].stop()
		c.corrupt(2)
		c.removeCheckpoints(2)
		// The failover marks broker 1 as lagging, although it has every record.
		c.execute(metadata.StopNode{Broker: 1, Incarnation: 1, Surrender: true})
		c.start(2)
		c.start(1)
		c.write()
		c.converge()
	})
}
