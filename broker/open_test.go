package broker

import (
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

// latencyFS delays the listing and the sync of log directories, and records how many of these calls overlap.
type latencyFS struct {
	vfs.FS
	latency        time.Duration
	inFlight, peak atomic.Int64
}

func (f *latencyFS) delay(dir string) {
	if strings.Count(dir, "/") != 3 { // data/shards/topic/partition
		return
	}
	n := f.inFlight.Add(1)
	for peak := f.peak.Load(); peak < n && !f.peak.CompareAndSwap(peak, n); {
		peak = f.peak.Load()
	}
	time.Sleep(f.latency)
	f.inFlight.Add(-1)
}

func (f *latencyFS) ReadDir(name string) ([]vfs.DirEntry, error) {
	f.delay(name)
	return f.FS.ReadDir(name)
}

func (f *latencyFS) SyncDir(name string) error {
	f.delay(name)
	return f.FS.SyncDir(name)
}

// writeToAll appends a record to each shard of topic.
func (tb *testBroker) writeToAll(t *testing.T, topic *metadata.Topic) {
	t.Helper()
	for p := range int32(len(topic.Partitions)) {
		if _, err := appendInternal(tb.shard(t, topic, p), internalBatch(t, "key", "value")); err != nil {
			t.Fatal(err)
		}
	}
}

func TestManyLogsAreSyncedClosedAndOpenedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const shards, want = 40, 32
		meta, disk := newStubMetadata(), &latencyFS{FS: vfstest.NewMem(), latency: 2 * time.Millisecond}
		wantPeak := func(what string) {
			t.Helper()
			if got := disk.peak.Swap(0); got != want {
				t.Errorf("%d logs were %s at once, want %d", got, what, want)
			}
		}
		syncer := log.NewSyncer(log.SyncNone, 0, 0)
		syncer.Start()
		defer syncer.Close()
		tb := newTestBroker(t, meta, disk, log.SyncNone, func(o *Options) { o.Shared.Syncer = syncer })
		tb.writeToAll(t, meta.addTopic(t, "synced", shards, nil))
		for _, s := range tb.b.registry.all() {
			s.log.RequestSync()
		}
		time.Sleep(time.Second)
		wantPeak("synced")

		tb.writeToAll(t, meta.addTopic(t, "unsynced", shards, nil))
		tb.close()
		wantPeak("closed")

		newTestBroker(t, meta, disk, log.SyncNone)
		wantPeak("opened")
	})
}

func TestOnlyASlowStartLogsItsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const shards = 3
		meta, disk := newStubMetadata(), &latencyFS{FS: vfstest.NewMem()}
		tb := newTestBroker(t, meta, disk, log.SyncNone)
		tb.writeToAll(t, meta.addTopic(t, "t", shards, nil))
		tb.close()
		restart := func() (took time.Duration, reports []observer.LoggedEntry) {
			core, logs := observer.New(zap.InfoLevel)
			start := time.Now()
			tb := newTestBroker(t, meta, disk, log.SyncNone, func(o *Options) {
				o.Logger, o.DiskConcurrency = zap.New(core), 1
			})
			took = time.Since(start)
			time.Sleep(2 * openProgressInterval)
			tb.close()
			return took, logs.FilterMessage("opening shards").All()
		}
		if _, reports := restart(); len(reports) != 0 {
			t.Errorf("a quick start logged %v", reports)
		}

		disk.latency = 3700 * time.Millisecond
		took, reports := restart()
		if len(reports) < 2 || len(reports) != int(took/openProgressInterval) {
			t.Fatalf("a start of %v logged %v", took, reports)
		}
		for i, report := range reports {
			elapsed := time.Duration(i+1) * openProgressInterval
			got, opened := report.ContextMap(), int64(shards*elapsed/took)
			if got["opened"] != opened || got["shards"] != int64(shards) || got["elapsed"] != elapsed {
				t.Errorf("after %v: %v, want %d shards opened", elapsed, got, opened)
			}
		}
	})
}

func TestDefaultPublishWorkersFollowTheCores(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for cores, want := range map[int]int{1: 4, 16: 16} {
		runtime.GOMAXPROCS(cores)
		if got := (Options{}).WithDefaults().PublishWorkers; got != want {
			t.Errorf("%d workers on %d cores, want %d", got, cores, want)
		}
	}
}

func TestManyReplicasRunDiskJobsAtOnce(t *testing.T) {
	runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
		leader, gate, id := c.nodes[1], make(chan struct{}), ids.TopicID{9}
		defer close(gate)
		leader.disk.Add(vfstest.Rule{Block: gate, Match: func(op vfstest.Op) bool {
			return strings.HasPrefix(op.Path, leader.b.files.topicDir(id))
		}})
		c.addStream(t, "t", "wide", true, 40, func(t *metadata.Topic) {
			t.ID, t.ReplicationFactor = id, 3
			for i := range t.Partitions {
				t.Partitions[i].Replicas = []ids.BrokerID{1, 2, 3}
			}
		})
		synctest.Wait()
		if got := len(leader.disk.Fired()); got != 32 {
			t.Errorf("%d jobs wait for the disk, want 32", got)
		}
	})
}
