package broker

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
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

// A request may hold a topic from an image that has been replaced.
func TestOutdatedTopicOpensNoLog(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		topic := tb.meta.addTopic(t, "t", 1, nil)
		open := func(desc string, id ids.ShardID, want errcode.Kind) {
			t.Helper()
			if wantKind(t, desc, (*storage)(tb.b).Open(id), want); tb.b.files.HasLog(id) {
				t.Errorf("%s: files were created", desc)
			}
		}
		open("unknown partition", topic.Shard(1), errcode.UnknownShard)
		topic = tb.meta.changeTopic(t, topic.ID, func(t *metadata.Topic) {
			t.Partitions[0] = metadata.Partition{Leader: 2, Epoch: 1, Replicas: []ids.BrokerID{2}}
		})
		open("moved away", topic.Shard(0), errcode.NotReady)
		tb.meta.update(func(b *metadata.Builder) { b.DeleteTopic(topic) })
		open("deleted", topic.Shard(0), errcode.UnknownShard)
	})
}

// An old backup of the metadata would otherwise let the node write records in an epoch that it has already used.
func TestLogThatIsNewerThanTheMetadataStaysClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		meta, disk := newStubMetadata(), vfstest.NewMem()
		topic := meta.addStream(t, "t", "s", true, 1, func(t *metadata.Topic) { t.Partitions[0].Epoch = 1 })
		tb := newTestBroker(t, meta, disk, log.SyncNone)
		testutil.Must(t, tb.publishIdempotent(t, tb.shard(t, topic, 0), producerID(testCaller, 1), 0, "v").Err)
		tb.close()
		topic = meta.addStream(t, "t", "s", true, 1)
		node := budget.NewNode(16 << 20)
		tb = newTestBroker(t, meta, disk, log.SyncNone, func(o *Options) { o.Shared.Memory = node })
		if _, err := tb.b.Shard(topic, 0); !errors.Is(err, errMetadataOutdated) {
			t.Errorf("got %v, want %v", err, errMetadataOutdated)
		}
		if n := node.Share(budget.Producers).Used(); n != 0 {
			t.Errorf("the rejected log holds %d bytes, which each retry would add to", n)
		}
	})
}

// Recovery leaves a sync to the background, which can end before the log has a replica to report to.
func TestFailedSyncOfARejectedLogDoesNotCrashTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		meta, mem := newStubMetadata(), vfstest.NewMem()
		topic := meta.addStream(t, "t", "s", true, 1, func(t *metadata.Topic) { t.Partitions[0].Epoch = 1 })
		tb := newTestBroker(t, meta, mem, log.SyncNone)
		tb.writeToAll(t, topic)
		disk := vfstest.NewFault(mem.ProcessKillImage())
		tb.close()
		topic = meta.addStream(t, "t", "s", true, 1) // the log is rejected, because its epoch is ahead of this one

		syncer := log.NewSyncer(log.SyncPeriodic, time.Second, 1)
		syncer.Start()
		defer syncer.Close()
		core, _ := observer.New(zap.ErrorLevel)
		stall := zap.Hooks(func(e zapcore.Entry) error {
			if e.Message == "failed to open shard" {
				for _, kind := range []vfstest.OpKind{vfstest.OpSync, vfstest.OpDatasync} {
					disk.Add(vfstest.Rule{Err: syscall.EIO, Match: onSegments(kind, "")})
				}
				time.Sleep(3 * time.Second)
			}
			return nil
		})
		tb = newTestBroker(t, meta, disk, log.SyncPeriodic, func(o *Options) {
			o.Logger, o.Shared.Syncer = zap.New(core, stall), syncer
		})
		defer tb.close()
		if len(disk.Fired()) == 0 || !tb.b.Faults().Offline(topic.Shard(0)) {
			t.Errorf("got the failed calls %v and the faults %v, want an offline shard", disk.Fired(), tb.b.Faults().List())
		}
	})
}

// The error must be one after which a front end looks for the new leader.
func TestShardThatMovesAwayWhileItOpensIsNotReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow, gate := vfstest.NewFault(vfstest.NewMem()), make(chan struct{})
		tb := newTestBroker(t, newStubMetadata(), slow, log.SyncNone)
		topic := tb.meta.addTopic(t, "t", 1, nil)
		synctest.Wait()
		slow.Add(vfstest.Rule{Block: gate, Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpReadDir }})
		result := make(chan error)
		go func() {
			_, err := tb.b.Shard(topic, 0)
			result <- err
		}()
		synctest.Wait()
		tb.meta.changeTopic(t, topic.ID, func(t *metadata.Topic) {
			t.Partitions[0] = metadata.Partition{Leader: 2, Epoch: 1, Replicas: []ids.BrokerID{2}}
		})
		synctest.Wait()
		close(gate)
		wantKind(t, "request", <-result, errcode.NotReady)
	})
}

// Neither log of the shard needs a request to be found missing.
func TestLostDirectoryIsReportedAtStartup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		meta, disk := newStubMetadata(), vfstest.NewMem()
		tb := newTestBroker(t, meta, disk, log.SyncNone)
		lost, unused := meta.addTopic(t, "lost", 2, nil), meta.addTopic(t, "unused", 1, nil)
		tb.writeToAll(t, lost)
		tb.close()
		testutil.Must(t, disk.RemoveAll(tb.b.files.topicDir(lost.ID)))
		tb = newTestBroker(t, meta, disk, log.SyncNone)
		if got := tb.b.Faults().List(); len(got) != 2 || !tb.b.Faults().Offline(lost.Shard(1)) {
			t.Errorf("got the faults %v, want two offline shards", got)
		}
		if tb.b.files.HasLog(unused.Shard(0)) {
			t.Error("a shard that was never used got files")
		}
	})
}

func TestStartStopsOpeningLogsWhenItIsCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		meta, disk := newStubMetadata(), &latencyFS{FS: vfstest.NewMem()}
		tb := newTestBroker(t, meta, disk, log.SyncNone, func(o *Options) { o.DiskConcurrency = 1 })
		topic := meta.addTopic(t, "t", 10, nil)
		tb.writeToAll(t, topic)
		testutil.Must(t, tb.b.Close(t.Context()))
		opts := tb.b.opts
		opts.Registerer, disk.latency = nil, time.Second
		b, err := New(opts)
		testutil.Must(t, err)
		defer b.Close(t.Context())
		ctx, cancel := context.WithTimeout(t.Context(), time.Second/2)
		defer cancel()
		if err := b.Start(ctx); !errors.Is(err, context.DeadlineExceeded) || b.ShardIfOpen(topic, 9) != nil {
			t.Errorf("got %v, with %d logs open", err, len(b.registry.all()))
		}
	})
}

func TestOpenAndFailedShardsAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFault(vfstest.NewMem())
		tb := newTestBroker(t, newStubMetadata(), disk, log.SyncNone, func(o *Options) { o.MaintenanceInterval = time.Hour })
		topic := tb.meta.addTopic(t, "t", 1, nil)
		const metric = "felix_broker_shard_phase"
		open := func(wantOpen, wantFailed float64) {
			t.Helper()
			time.Sleep(openRetryInterval + time.Second)
			_, _ = tb.b.Shard(topic, 0)
			open, failed := tb.counter(t, metric, "active"), tb.counter(t, metric, "failed")
			if open != wantOpen || failed != wantFailed {
				t.Errorf("%v shards are open and %v failed, want %v and %v", open, failed, wantOpen, wantFailed)
			}
		}
		disk.Add(vfstest.Rule{Err: syscall.EACCES, Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpReadDir }})
		open(0, 1)
		open(0, 1)
		disk.Clear()
		open(1, 0)
	})
}

func TestEphemeralShardsGiveBorrowedMemoryBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const total = 16 << 20
		node := budget.NewNode(total)
		go node.Reclaim(t.Context())
		tb := newTestBroker(t, newStubMetadata(), vfstest.NewMem(), log.SyncNone, func(o *Options) { o.Memory = node })
		memory := node.Share(budget.EphemeralStreams)
		fill := func(name string, internal bool) *Shard {
			s := tb.shard(t, tb.meta.addStream(t, "t", name, false, 1, func(t *metadata.Topic) { t.Internal = internal }), 0)
			appendSegments(t, s, int(2*memory.Guarantee())/len(largeValue))
			return s
		}
		// A cache keeps its entries elsewhere, and needs the idle memory for them.
		if cache := fill("cache", true); cache.SizeBytes() > memory.Guarantee() {
			t.Errorf("the history of a cache has borrowed memory: %d bytes", cache.SizeBytes())
		}
		if stream := fill("stream", false); stream.SizeBytes() <= memory.Guarantee() {
			t.Errorf("a stream has not borrowed idle memory: %d bytes", stream.SizeBytes())
		}
		before := memory.Used()
		node.Share(budget.Producers).Charge(total)
		if time.Sleep(time.Second); memory.Used() >= before {
			t.Errorf("the idle shards still hold %d bytes that another component needs", memory.Used())
		}
	})
}

// idleMachine is a projection without state.
type idleMachine struct{}

func (idleMachine) Apply(*projection.Tx, *projection.Record) error { return nil }
func (idleMachine) Start(*projection.Tx) error                     { return nil }
func (idleMachine) Deadline() time.Time                            { return time.Time{} }
func (idleMachine) Tick(*projection.Tx)                            {}
func (idleMachine) Stop(*projection.Tx, error)                     {}

// The timers of a service, such as the expiry of a cache's keys, run only once it has loaded the log.
func TestServiceLoadsEachOpenLogWithoutARequest(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		early, late := tb.meta.addTopic(t, "early", 1, nil), tb.meta.addTopic(t, "late", 1, nil)
		tb.writeToAll(t, early)
		testutil.Must(t, tb.b.Close(t.Context()))
		opts := tb.b.opts
		opts.Registerer = nil
		b, err := New(opts)
		testutil.Must(t, err)
		defer b.Close(t.Context())
		var loaded sync.Map
		projection.Register(b.Projections(), projection.Options[idleMachine]{
			Selects: func(*metadata.Topic, ids.LogKind) bool { return true },
			New: func(_ *projection.Runtime[idleMachine], t *metadata.Topic, _ *replica.Term) (idleMachine, error) {
				loaded.Store(t.Name, true)
				return idleMachine{}, nil
			},
		})
		_, _ = b.Shard(early, 0) // a client may arrive before Start
		testutil.Must(t, b.Start(t.Context()))
		synctest.Wait()
		_, err = b.Shard(late, 0)
		testutil.Must(t, err)
		synctest.Wait()
		for _, name := range []string{"early", "late"} {
			if _, ok := loaded.Load(name); !ok {
				t.Errorf("the log that was opened %s is not loaded", name)
			}
		}
	})
}

// On a full disk, retention deletes segments before it stores the new start. A follower leaves that to its leader.
func TestOnlyASoleReplicaStoresTheStartThatItFindsAfterACrash(t *testing.T) {
	for replicas, want := range map[int]ids.Offset{1: 1, 2: 0} {
		synctest.Test(t, func(t *testing.T) {
			meta, disk := newStubMetadata(), vfstest.NewMem()
			tb := newTestBroker(t, meta, disk, log.SyncNone)
			topic := meta.addTopic(t, "t", 1, map[string]string{"segment.bytes": "1048576"})
			appendSegments(t, tb.shard(t, topic, 0), 2)
			tb.close()
			testutil.Must(t, disk.Remove(tb.b.files.shardDir(topic.Shard(0))+"/00000000000000000000.log"))
			meta.changeTopic(t, topic.ID, func(t *metadata.Topic) { t.Partitions[0] = ledBy(ids.BrokerID(replicas), 1) })
			tb = newTestBroker(t, meta, disk, log.SyncNone)
			if got := tb.b.opts.Shared.Journal.Get(topic.Shard(0)).Start; got != want {
				t.Errorf("with %d replicas, the stored log start offset is %d, want %d", replicas, got, want)
			}
		})
	}
}
