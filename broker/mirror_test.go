package broker

import (
	"bytes"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// mirrored makes a topic the copy of another cluster's.
func mirrored(t *metadata.Topic) {
	t.Mirror = &metadata.MirroredTopic{Name: "m", Shards: make([]metadata.MirroredShard, len(t.Partitions))}
}

// copyBatch appends a batch that has the given offset in the source cluster.
func copyBatch(t *testing.T, w MirrorWriter, offset int64, batch []byte) error {
	t.Helper()
	batch = withHeader(t, batch, func(h *recordbatch.Header) { h.BaseOffset = offset })
	h, _ := recordbatch.ParseHeader(batch)
	defer w.Commit(false)
	return w.AppendBatch(h, batch)
}

// A mirror compares the last batch with the source's before it resumes.
func TestMirrorResumesAfterItsLastBatch(t *testing.T) {
	runWithFakeTime(t, log.SyncOnCommit, func(t *testing.T, tb *testBroker) {
		topic := tb.meta.addStream(t, "t", "copy", true, 1, mirrored)
		w := MirrorWriter{tb.shard(t, topic, 0)}
		wantLast := func(desc, want string) {
			t.Helper()
			defer tb.expectBuffersBack(t)()
			if got, err := w.LastBatch(); err != nil || (got == nil) != (want == "") || !bytes.Contains(got, []byte(want)) {
				t.Errorf("%s: the last batch is %q, %v; want %q", desc, got, err, want)
			}
		}
		wantLast("empty log", "")
		unblock := tb.b.opts.Shared.FS.(*gateFS).blockSyncs()
		wantKind(t, "first batch", copyBatch(t, w, 0, internalBatch(t, "k", "first")), errcode.OK)
		wantKind(t, "repeated batch", copyBatch(t, w, 0, internalBatch(t, "k", "first")), errcode.OffsetMismatch)
		wantKind(t, "next batch", copyBatch(t, w, 1, internalBatch(t, "k", "second")), errcode.OK)
		wantLast("before the commit", "second")
		if w.UncommittedBytes(1000) == 0 {
			t.Error("no bytes are uncommitted before the sync, so nothing would slow the mirror down")
		}
		unblock()
		if end, err := w.Settle(t.Context()); err != nil || end != 2 || w.UncommittedBytes(1000) != 0 {
			t.Errorf("settled at %d, %v, with %d bytes uncommitted", end, err, w.UncommittedBytes(1000))
		}

		_, err := w.DeleteRecords(t.Context(), 2)
		wantKind(t, "deletion by a client", err, errcode.PolicyViolation)
		wantKind(t, "deletion by the mirror", w.AdvanceStart(2), errcode.OK)
		wantLast("all records deleted", "")
	})
}

// A mirror would take a missing batch for a deleted one, and skip its comparison with the source.
func TestLastBatchFailsIfItCannotBeTrusted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFault(vfstest.NewMem())
		tb := newTestBroker(t, newStubMetadata(), disk, log.SyncNone)
		topic := tb.meta.addStream(t, "t", "copy", true, 1, mirrored)
		w := MirrorWriter{tb.shard(t, topic, 0)}
		wantKind(t, "copy", copyBatch(t, w, 0, internalBatch(t, "k", "v")), errcode.OK)
		tb.close() // empties the cache
		tb = newTestBroker(t, tb.meta, disk, log.SyncNone)
		w = MirrorWriter{tb.shard(t, topic, 0)}
		disk.Add(vfstest.Rule{Err: syscall.EIO, Match: onSegments(vfstest.OpRead, "")})
		_, err := w.LastBatch()
		wantKind(t, "failed read", err, errcode.StorageFailed)
		disk.Clear()
		tb.setLeader(t, topic, 2, 1)
		synctest.Wait()
		_, err = w.LastBatch()
		wantKind(t, "deposed leader", err, errcode.NotLeader)
	})
}

// fixedDisk reports a fixed capacity, or an error if that is negative.
type fixedDisk struct {
	vfs.Disk
	space vfs.Space
}

func (d *fixedDisk) Space(string) (vfs.Space, error) {
	if d.space.TotalBytes < 0 {
		return vfs.Space{}, os.ErrPermission
	}
	return d.space, nil
}

func TestMirrorLeavesDiskSpaceForOtherTopics(t *testing.T) {
	disk := new(fixedDisk)
	tb := newTestBroker(t, newStubMetadata(), vfstest.NewMem(), log.SyncNone, func(o *Options) { o.Disk = disk })
	w := MirrorWriter{tb.shard(t, tb.meta.addStream(t, "t", "copy", true, 1, mirrored), 0)}
	for _, tt := range []struct {
		totalMiB, freeMiB int64
		level             metadata.DiskLevel
		ample, nearlyFull bool
	}{
		{totalMiB: 1000, freeMiB: 500, ample: true},
		{totalMiB: 1000, freeMiB: 500, level: metadata.DiskLow},
		{totalMiB: 1000, freeMiB: 499},
		{totalMiB: 1000, freeMiB: 100},
		{totalMiB: 1000, freeMiB: 99, nearlyFull: true},
		{totalMiB: 100_000, freeMiB: 2048},
		{totalMiB: 100_000, freeMiB: 2047, nearlyFull: true},
		{totalMiB: -1}, // the capacity is unknown
		{},             // some network file systems report none
	} {
		disk.space = vfs.Space{TotalBytes: tt.totalMiB << 20, FreeBytes: tt.freeMiB << 20}
		node, _ := tb.b.Image().Node(self)
		node.DiskLevel = tt.level
		tb.meta.update(func(b *metadata.Builder) { b.PutNode(node) })
		if ample, full := w.HasAmpleDisk(), w.IsDiskNearlyFull(); ample != tt.ample || full != tt.nearlyFull {
			t.Errorf("%+v: got ample = %t, nearly full = %t", tt, ample, full)
		}
	}
}

// A mirror pauses while segments are in excess, so it must not count those that will never be uploaded.
func TestMirrorWaitsForUploadsOnlyIfTheTopicUploads(t *testing.T) {
	runTiered(t, func(f *tierFixture) {
		f.write(1, 2, 3)
		wantExcess := func(want int, configs ...string) {
			t.Helper()
			f.setConfigs(configs...)
			if got := (MirrorWriter{f.s}).ExcessSegments(); got != want {
				t.Errorf("with %v, %d segments are in excess, want %d", configs, got, want)
			}
		}
		f.rejectUploads.Store(true)
		wantExcess(0, "local.retention.bytes=1")
		wantExcess(2, "remote.storage.enable=true")
		f.meta.changeTopic(t, f.s.id.Topic, func(t *metadata.Topic) {
			mirrored(t) // a copy keeps the segments that exceed its own retention
			t.Overrides = map[string]string{
				"remote.storage.enable": "true", "remote.log.copy.disable": "true", "retention.bytes": "1",
			}
		})
		time.Sleep(time.Second)
		if got := (MirrorWriter{f.s}).ExcessSegments(); got != 0 {
			t.Errorf("with uploads disabled, %d segments are in excess", got)
		}
	})
}

func TestOnlyItsMirrorDeletesTheTieredRecordsOfACopy(t *testing.T) {
	runTiered(t, func(f *tierFixture) {
		f.upload(1, 2, 3)
		f.meta.changeTopic(t, f.s.id.Topic, mirrored)
		time.Sleep(time.Second)
		wantStart := func(want ids.Offset) {
			t.Helper()
			if got := f.s.Bounds().Start; got != want {
				t.Errorf("the log starts at %d, want %d", got, want)
			}
		}
		_, err := f.s.DeleteRecords(f.t.Context(), 1)
		wantKind(t, "client", err, errcode.PolicyViolation)
		wantStart(0)
		wantKind(t, "mirror", MirrorWriter{f.s}.AdvanceStart(1), errcode.OK)
		wantStart(1)
	})
}
