package broker

import (
	"errors"
	"os"
	"sync"
	"testing"

	dto "github.com/prometheus/client_model/go"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

func TestConcurrentOpensReturnSameShard(t *testing.T) {
	f := newFixture(t, log.SyncPeriodic)
	topic := f.meta.addTopic(t, "orders", 1, nil)
	var wg sync.WaitGroup
	got := make([]*Shard, 16)
	for i := range got {
		wg.Go(func() { got[i], _ = f.b.Shard(topic, 0) })
	}
	wg.Wait()
	for _, s := range got {
		if s == nil || s != got[0] {
			t.Fatal("concurrent opens returned different shards")
		}
	}
	if _, err := f.b.Shard(topic, 1); errcode.Of(err) != errcode.UnknownShard {
		t.Errorf("partition 1 of 1: %v", err)
	}
	if _, err := f.b.Shard(topic, -1); errcode.Of(err) != errcode.UnknownShard {
		t.Errorf("partition -1: %v", err)
	}
}

func TestUnknownTopicDirectoriesAreKept(t *testing.T) {
	f := newFixture(t, log.SyncPeriodic)
	topic := f.meta.addTopic(t, "orders", 1, nil)
	f.append(t, f.shard(t, topic, 0), "a")
	image := f.fs.ProcessKillImage()
	for _, tc := range []struct {
		name       string
		remembered bool
		kept       bool
	}{{"unknown", false, true}, {"recorded as deleted", true, false}} {
		t.Run(tc.name, func(t *testing.T) {
			g := &fixture{meta: newStubMetadata(), now: f.now}
			if tc.remembered {
				g.meta.update(func(b *metadata.Builder) { b.RecordDeletions([]ids.TopicID{topic.ID}) })
			}
			g.open(t, image.ProcessKillImage(), log.SyncPeriodic)
			_, err := g.fs.Stat(g.b.files.topicDir(topic.ID))
			if kept := err == nil; kept != tc.kept {
				t.Errorf("kept = %v, want %v", kept, tc.kept)
			}
		})
	}
}

func TestFailedShardOpenIsRetriedAfterBackoff(t *testing.T) {
	f := newFixture(t, log.SyncPeriodic)
	topic := f.meta.addTopic(t, "orders", 1, nil)
	f.append(t, f.shard(t, topic, 0), "a")
	// Shut down cleanly, so that recovery treats the damage as corruption instead of a torn write.
	if err := errors.Join(f.b.Close(t.Context()), f.shared.Journal.Close()); err != nil {
		t.Fatal(err)
	}
	image := f.fs.ProcessKillImage()
	file := f.b.files.shardDir(topic.Shard(0)) + "/00000000000000000000.log"
	overwrite := func(b []byte, at int64) {
		t.Helper()
		h, err := image.OpenFile(file, os.O_RDWR, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer h.Close()
		if _, err := h.WriteAt(b, at); err != nil {
			t.Fatal(err)
		}
	}
	var magic [1]byte
	h, err := image.OpenFile(file, os.O_RDONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := h.ReadAt(magic[:], 0); err != nil {
		t.Fatal(err)
	}
	_ = h.Close()
	overwrite([]byte{^magic[0]}, 0)

	g := &fixture{meta: f.meta, now: f.now}
	g.open(t, image, log.SyncPeriodic)
	failed := func() float64 {
		var m dto.Metric
		if err := g.b.metrics.shardsFailed.Write(&m); err != nil {
			t.Fatal(err)
		}
		return m.GetGauge().GetValue()
	}
	_, first := g.b.Shard(topic, 0)
	if errcode.Of(first) != errcode.StorageFailed || failed() != 1 {
		t.Fatalf("opening damaged files: %v, %v shards failed", first, failed())
	}
	overwrite(magic[:], 0) // repair the file before the retry interval has passed
	if _, again := g.b.Shard(topic, 0); !errors.Is(again, first) {
		t.Errorf("second open: %v, want the cached error", again)
	}
	g.now = g.now.Add(openRetryInterval)
	if got := readValues(t, g.shard(t, topic, 0), 0); len(got) != 1 || failed() != 0 {
		t.Errorf("after repair: %q, %v shards failed", got, failed())
	}
}

// Ephemeral shards need the default producer limits even if no log has been opened yet.
func TestNewInitializesSharedLogDefaults(t *testing.T) {
	f := newFixture(t, log.SyncNone)
	if f.shared.MaxProducers == 0 || f.shared.ProducerBatches == 0 || f.shared.ProducerExpiry == 0 {
		t.Errorf("%d producers of %d batches for %v", f.shared.MaxProducers, f.shared.ProducerBatches,
			f.shared.ProducerExpiry)
	}
}
