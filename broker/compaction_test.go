package broker

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

// The tests scale all sizes and rates by 1/32. A record then stands for a tenth of a second at 40 MB/s.
const (
	testCompactionRate    = DefaultCompactionBytesPerSecond / 32
	compactedRecordBytes  = 125_000
	compactionLagMetric   = "felix_storage_compaction_lag_bytes"
	compactionReadsMetric = "felix_log_compaction_read_bytes_total"
)

type compactionFixture struct {
	*testBroker
	t    *testing.T
	disk *vfstest.Fault
}

func runCompaction(t *testing.T, adapt bool, test func(*compactionFixture)) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFault(vfstest.NewMem())
		test(&compactionFixture{newTestBroker(t, newStubMetadata(), disk, log.SyncNone, func(o *Options) {
			o.compactionRate, o.AdaptCompactionRate = testCompactionRate, adapt
			o.Shared.CompactionLimiter, o.Shared.Metrics = log.NewCompactionLimiter(testCompactionRate), log.NewMetrics(o.Registerer)
		}), t, disk})
	})
}

// addTopic creates a compacted topic with one partition. Each config is name=value.
func (f *compactionFixture) addTopic(name string, configs ...string) *Shard {
	overrides := map[string]string{"cleanup.policy": "compact", "segment.bytes": "1048576"}
	for _, config := range configs {
		key, value, _ := strings.Cut(config, "=")
		overrides[key] = value
	}
	return f.shard(f.t, f.meta.addTopic(f.t, name, 1, overrides), 0)
}

// write appends n records with the given number of keys, and pauses after each. It returns the log's largest size.
func (f *compactionFixture) write(s *Shard, n, keys int, pause time.Duration) (peakBytes int64) {
	value := strings.Repeat("x", compactedRecordBytes)
	for i := range n {
		if _, err := appendInternal(s, internalBatch(f.t, fmt.Sprint(i%keys), value)); err != nil {
			f.t.Fatal(err)
		}
		time.Sleep(pause)
		peakBytes = max(peakBytes, s.SizeBytes())
	}
	return peakBytes
}

func (f *compactionFixture) gauge(name string) float64 {
	families, err := f.reg.Gather()
	for _, family := range families {
		if family.GetName() == name {
			return family.GetMetric()[0].GetGauge().GetValue()
		}
	}
	f.t.Fatalf("there is no metric %s: %v", name, err)
	return 0
}

// watchReads returns a function that stops watching, and returns the most bytes that compaction has read in a second.
func (f *compactionFixture) watchReads() (stop func() float64) {
	done, peak := make(chan struct{}), make(chan float64)
	go func() {
		var most float64
		for before := f.counter(f.t, compactionReadsMetric); ; {
			select {
			case <-done:
				peak <- most
				return
			case <-time.After(time.Second):
			}
			after := f.counter(f.t, compactionReadsMetric)
			most, before = max(most, after-before), after
		}
	}()
	return func() float64 {
		close(done)
		return <-peak
	}
}

func (f *compactionFixture) expectDefaultRate(bytesPerSecond float64) {
	f.t.Helper()
	if bytesPerSecond == 0 || bytesPerSecond > testCompactionRate+2*compactedRecordBytes {
		f.t.Errorf("compaction read %.0f bytes in a second, want at most %d", bytesPerSecond, testCompactionRate)
	}
}

func TestCompactionKeepsUpWithABusyTopic(t *testing.T) {
	testutil.SlowWithRace(t)
	runCompaction(t, true, func(f *compactionFixture) {
		if peak := f.write(f.addTopic("busy"), 900, 5, 100*time.Millisecond); peak > 20<<20 {
			t.Errorf("the log has grown to %d MiB", peak>>20)
		}
		time.Sleep(3 * time.Minute)
		if lag := f.gauge(compactionLagMetric); lag != 0 {
			t.Errorf("the lag is %.0f bytes after the writes have stopped", lag)
		}

		stop := f.watchReads()
		f.write(f.addTopic("slow"), 40, 5, 5*time.Second)
		f.expectDefaultRate(stop())
	})
}

func TestBusyTopicIsCompactedWhileALargeOneIsStuck(t *testing.T) {
	testutil.SlowWithRace(t)
	runCompaction(t, true, func(f *compactionFixture) {
		large, gate := f.addTopic("large"), make(chan struct{})
		defer close(gate)
		f.disk.Add(vfstest.Rule{Block: gate, Match: func(op vfstest.Op) bool {
			return op.Kind == vfstest.OpRead && strings.HasPrefix(op.Path, f.b.files.shardDir(large.id))
		}})
		f.write(large, 800, 800, 0)
		time.Sleep(2 * time.Minute)
		if len(f.disk.Fired()) != 1 {
			t.Fatalf("want one stuck pass, got the blocked calls %v", f.disk.Fired())
		}
		if peak := f.write(f.addTopic("busy"), 400, 5, 100*time.Millisecond); peak > 20<<20 {
			t.Errorf("the busy log has grown to %d MiB", peak>>20)
		}
	})
}

func TestCompactionKeepsTheOperatorsLimitAndReportsItsLag(t *testing.T) {
	testutil.SlowWithRace(t)
	runCompaction(t, false, func(f *compactionFixture) {
		stop := f.watchReads()
		f.write(f.addTopic("large"), 320, 5, 0)
		f.write(f.addTopic("busy"), 200, 5, 100*time.Millisecond)
		f.expectDefaultRate(stop())
		if lag := f.gauge(compactionLagMetric); lag < 30<<20 {
			t.Errorf("the lag is only %.0f bytes", lag)
		}
	})
}

func TestRecordsThatMustNotBeCompactedYetAreNoLag(t *testing.T) {
	testutil.SlowWithRace(t)
	runCompaction(t, true, func(f *compactionFixture) {
		f.write(f.addTopic("t", "min.compaction.lag.ms=9000000000000"), 80, 5, 0)
		time.Sleep(2 * time.Second)
		if lag := f.gauge(compactionLagMetric); lag != 0 {
			t.Errorf("the lag is %.0f bytes", lag)
		}
	})
}

func TestTopicThatIsDeletedDuringMaintenanceIsNoFailure(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		topic := tb.meta.addTopic(t, "t", 1, nil)
		tb.mustPublish(t, tb.shard(t, topic, 0), "a")
		listed := tb.b.registry.all()[0]
		tb.b.deleteTopic(topic)
		_, err := listed.log.EnforceRetention(t.Context())
		tb.b.reportMaintenance(t.Context(), listed, err)
		if failures := tb.counter(t, "felix_broker_maintenance_failures_total"); err == nil || failures != 0 {
			t.Errorf("the error %v counts as %.0f failures", err, failures)
		}
	})
}

// failReads makes the reads of a log fail, or block until gate is closed.
func (f *compactionFixture) failReads(s *Shard, err error, gate chan struct{}) {
	f.disk.Add(vfstest.Rule{Err: err, Block: gate, Match: onSegments(vfstest.OpRead, f.b.files.shardDir(s.id))})
}

// behind is a number of records that makes compaction lag by more than two seconds.
const behind = 60

func (f *compactionFixture) expectCompacted(desc string, s *Shard, want bool) {
	f.t.Helper()
	if got := s.SizeBytes() < behind*compactedRecordBytes/2; got != want {
		f.t.Errorf("%s: the log has %d bytes, want compacted = %t", desc, s.SizeBytes(), want)
	}
}

func TestOnlyALogThatIsFarBehindIsCompactedBeforeThePeriodicPass(t *testing.T) {
	testutil.SlowWithRace(t)
	runCompaction(t, false, func(f *compactionFixture) {
		s := f.addTopic("t")
		f.write(s, 20, 1, 0)
		if time.Sleep(10 * time.Second); f.counter(t, compactionReadsMetric) != 0 {
			t.Error("a small lag has started a pass")
		}
		f.write(s, behind-20, 1, 0)
		time.Sleep(20 * time.Second)
		f.expectCompacted("far behind", s, true)
	})
}

func TestLogIsCompactedSoonAfterItsPolicyAllowsIt(t *testing.T) {
	runCompaction(t, true, func(f *compactionFixture) {
		s := f.addTopic("t", "cleanup.policy=delete", "retention.ms=-1")
		f.write(s, behind, 1, 0)
		if time.Sleep(70 * time.Second); f.gauge(compactionLagMetric) != 0 {
			t.Error("a log that is not compacted has a lag")
		}
		f.expectCompacted("cleanup.policy=delete", s, false)
		f.addTopic("t")
		time.Sleep(2 * time.Minute)
		f.expectCompacted("cleanup.policy=compact", s, true)
	})
}

func TestFailedPassIsRetriedOnlyByThePeriodicPass(t *testing.T) {
	testutil.SlowWithRace(t)
	runCompaction(t, true, func(f *compactionFixture) {
		s := f.addTopic("t")
		f.failReads(s, syscall.EMFILE, nil)
		f.write(s, behind, 1, 0)
		time.Sleep(30 * time.Second)
		if got := f.counter(t, "felix_broker_maintenance_failures_total"); got != 1 {
			t.Errorf("%v passes have failed in 30 seconds, want 1", got)
		}
		time.Sleep(time.Minute)
		if got := f.counter(t, "felix_broker_maintenance_failures_total"); got != 2 {
			t.Errorf("%v passes have failed after one periodic pass, want 2", got)
		}
		f.disk.Clear()
		time.Sleep(time.Minute)
		f.expectCompacted("after the periodic pass", s, true)
		f.write(s, behind, 1, 0)
		time.Sleep(20 * time.Second)
		f.expectCompacted("behind again, before the next periodic pass", s, true)
	})
}

func TestCompactorKeepsNoStateOfADeletedLog(t *testing.T) {
	runCompaction(t, true, func(f *compactionFixture) {
		s := f.addTopic("t")
		f.failReads(s, syscall.EMFILE, nil)
		f.write(s, 10, 1, 0)
		if time.Sleep(150 * time.Second); f.counter(t, "felix_broker_maintenance_failures_total") == 0 {
			t.Fatal("the pass did not fail")
		}
		f.meta.update(func(b *metadata.Builder) { b.DeleteTopic(s.Topic()) })
		time.Sleep(time.Minute)
		c := f.b.compactor
		c.mu.Lock()
		defer c.mu.Unlock()
		if n := len(c.failed) + len(c.running) + len(c.waiting); n != 0 {
			t.Errorf("%d entries remain, so memory grows with each deleted topic", n)
		}
	})
}

func TestStuckPassDelaysOnlyLogsOfSimilarSizeAndOnlyUntilThePeriodicPass(t *testing.T) {
	testutil.SlowWithRace(t)
	runCompaction(t, true, func(f *compactionFixture) {
		stuck, similar, small := f.addTopic("stuck"), f.addTopic("similar"), f.addTopic("little")
		gate := make(chan struct{})
		defer close(gate)
		f.failReads(stuck, nil, gate)
		f.write(stuck, 120, 1, 0)
		time.Sleep(5 * time.Second)
		f.write(similar, behind, 1, 0)
		f.write(small, 26, 1, 0)
		time.Sleep(30 * time.Second)
		f.expectCompacted("similar size", similar, false)
		if size := small.SizeBytes(); size > 10*compactedRecordBytes {
			t.Errorf("a much smaller log waits, and has %d bytes", size)
		}
		time.Sleep(time.Minute)
		f.expectCompacted("similar size, after the periodic pass", similar, true)
	})
}

func TestStuckPeriodicPassDoesNotDelayALogThatIsBehind(t *testing.T) {
	runCompaction(t, true, func(f *compactionFixture) {
		stuck, busy, gate := f.addTopic("stuck"), f.addTopic("busy"), make(chan struct{})
		defer close(gate)
		f.failReads(stuck, nil, gate)
		f.write(stuck, 10, 1, 0)
		if time.Sleep(150 * time.Second); len(f.disk.Fired()) != 1 {
			t.Fatalf("want one stuck pass, got the blocked calls %v", f.disk.Fired())
		}
		f.write(busy, behind, 1, 0)
		time.Sleep(20 * time.Second)
		f.expectCompacted("a busy log would fill the disk", busy, true)
	})
}

func TestRateOfCompactionFollowsItsLagOnlyWithoutAnOperatorsLimit(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, adapt := range []bool{true, false} {
		runCompaction(t, adapt, func(f *compactionFixture) {
			stop := f.watchReads()
			f.write(f.addTopic("t"), 100, 1, 0)
			time.Sleep(10 * time.Second)
			if peak := stop(); (peak > 1.5*testCompactionRate) != adapt {
				t.Errorf("with adaptation = %t, compaction read %.0f bytes in a second", adapt, peak)
			}
		})
	}
}
