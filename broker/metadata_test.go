package broker

import (
	"errors"
	"os"
	"path"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// crashRecordingFS removes directory trees one file at a time and snapshots the file system after each step, to
// simulate a crash at every point.
type crashRecordingFS struct {
	*vfstest.Mem

	images []*vfstest.Mem
	hidden string // ReadDir reports this directory as missing
}

func (f *crashRecordingFS) RemoveAll(name string) error {
	entries, _ := f.ReadDir(name)
	for _, e := range entries {
		if e.IsDir {
			_ = f.RemoveAll(path.Join(name, e.Name))
		} else {
			_ = f.Remove(path.Join(name, e.Name))
		}
		f.images = append(f.images, f.ProcessKillImage())
	}
	return f.Mem.RemoveAll(name)
}

func (f *crashRecordingFS) ReadDir(name string) ([]vfs.DirEntry, error) {
	if name == f.hidden {
		return nil, os.ErrNotExist
	}
	return f.Mem.ReadDir(name)
}

func TestCrashDuringTopicDeletionLeavesNoCorruption(t *testing.T) {
	testutil.SlowWithRace(t)
	f := newFixture(t, log.SyncPeriodic)
	fs := &crashRecordingFS{Mem: f.fs}
	f.shared.FS = fs
	topic := f.meta.addTopic(t, "orders", 2, map[string]string{"segment.bytes": "1048576"})
	for p := range int32(2) {
		s := f.shard(t, topic, p)
		for range 4 {
			f.append(t, s, strings.Repeat("x", 600_000))
		}
		if err := s.log.Sync(); err != nil {
			t.Fatal(err)
		}
	}
	f.meta.update(func(b *metadata.Builder) { b.DeleteTopic(topic); b.RecordDeletions([]ids.TopicID{topic.ID}) })
	f.b.applyLatestImage()
	if len(fs.images) < 8 {
		t.Fatalf("%d images", len(fs.images))
	}
	for i, image := range fs.images {
		report, err := log.Inspect(image, "data", log.InspectOptions{VerifyAll: true}, nil)
		if err != nil {
			t.Fatal(err)
		}
		if v := report.Verdict(); v >= log.Damaged {
			t.Errorf("image %d: %v", i, v)
		}
		g := &fixture{meta: newStubMetadata(), now: f.now}
		g.meta.update(func(b *metadata.Builder) { b.RecordDeletions([]ids.TopicID{topic.ID}) })
		g.open(t, image, log.SyncPeriodic)
		if left, err := image.ReadDir("data/shards"); err != nil || len(left) > 0 {
			t.Errorf("image %d: files remain after restart: %v, %v", i, left, err)
		}
	}
}

func TestTopicDeletedDuringStartupScan(t *testing.T) {
	f := newFixture(t, log.SyncPeriodic)
	fs := &crashRecordingFS{Mem: f.fs}
	f.shared.FS = fs
	topic := f.meta.addTopic(t, "orders", 1, nil)
	f.append(t, f.shard(t, topic, 0), "a")
	fs.hidden = f.b.files.topicDir(topic.ID)
	if err := f.b.openExisting(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestTopicDeletionFailsWaitersAndRemovesFiles(t *testing.T) {
	f := newFixture(t, log.SyncPeriodic)
	topic := f.meta.addTopic(t, "orders", 1, nil)
	s := f.shard(t, topic, 0)
	f.append(t, s, "a")
	notified := make(chan error, 1)
	if waiting, err := s.Wait(&Waiter{Until: 2, Notify: func(err error) { notified <- err }}); !waiting || err != nil {
		t.Fatalf("wait: %v, %v", waiting, err)
	}
	f.meta.update(func(b *metadata.Builder) { b.DeleteTopic(topic); b.RecordDeletions([]ids.TopicID{topic.ID}) })
	f.b.applyLatestImage()
	if err := <-notified; errcode.Of(err) != errcode.UnknownShard {
		t.Errorf("waiter got %v, want UnknownShard", err)
	}
	if _, err := f.fs.Stat(f.b.files.topicDir(topic.ID)); err == nil {
		t.Error("the topic's directory is still there")
	}
	if _, err := s.Append(AppendInput{
		Records: f.batch(t, recordbatch.CodecNone, "b"),
	}); errcode.Of(err) != errcode.UnknownShard {
		t.Errorf("append after deletion: %v, want unknown shard", err)
	}
	// A lookup with stale metadata must not recreate the shard.
	if _, err := f.b.Shard(topic, 0); errcode.Of(err) != errcode.UnknownShard {
		t.Errorf("stale look-up: %v, want unknown shard", err)
	}
}

func TestLeadershipFollowsMetadata(t *testing.T) {
	f := newFixture(t, log.SyncPeriodic)
	topic := f.meta.addTopic(t, "orders", 1, nil)
	s := f.shard(t, topic, 0)
	f.append(t, s, "a")
	move := func(leader ids.BrokerID, epoch ids.LeaderEpoch) *metadata.Topic {
		moved := topic.Clone()
		moved.Partitions = []metadata.Partition{ledBy(leader, epoch)}
		f.meta.update(func(b *metadata.Builder) {
			if err := b.PutTopic(moved); err != nil {
				t.Fatal(err)
			}
		})
		f.b.applyLatestImage()
		return f.meta.Image().TopicByID(topic.ID)
	}
	now := move(7, 4)
	var notLeader *errcode.NotLeaderError
	if _, err := f.b.Shard(now, 0); !errors.As(err, &notLeader) || notLeader.Leader != 7 || notLeader.Epoch != 4 {
		t.Errorf("shard led elsewhere: %v", err)
	}
	if _, err := s.Append(AppendInput{Records: f.batch(t, recordbatch.CodecNone, "b")}); !errors.As(err, &notLeader) ||
		notLeader.Leader != 7 {
		t.Errorf("append after resigning: %v", err)
	}
	now = move(self, 5)
	s = f.shard(t, now, 0)
	if res := f.append(t, s, "b"); res.Base != 1 {
		t.Errorf("append at %d, want 1", res.Base)
	}
	if got := s.EpochAt(1); got != 5 {
		t.Errorf("leader epoch of offset 1 is %d, want 5", got)
	}
	if e, end := s.EndOfEpoch(0); e != 0 || end != 1 {
		t.Errorf("end of leader epoch 0 = %d, %d, want 0, 1", e, end)
	}
	for known, want := range map[ids.LeaderEpoch]errcode.Kind{
		-1: errcode.OK, 5: errcode.OK, 4: errcode.FencedEpoch, 6: errcode.UnknownEpoch,
	} {
		if got := errcode.Of(s.CheckEpoch(known)); got != want {
			t.Errorf("CheckEpoch(%d) = %v, want %v", known, got, want)
		}
	}
}

func TestSettingInapplicableTopicConfigWarnsOnce(t *testing.T) {
	core, logs := observer.New(zap.WarnLevel)
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		for _, name := range []string{"segment.ms", "segment.jitter.ms", "segment.jitter.ms"} {
			tb.meta.addStream(t, "t", "orders", true, 1, withOverride(name, "5"))
			tb.b.applyLatestImage()
		}
	}, func(o *Options) { o.Logger = zap.New(core) })
	if logs.Len() != 1 || logs.All()[0].ContextMap()["config"] != "segment.jitter.ms" {
		t.Errorf("warnings: %v", logs.All())
	}
}
