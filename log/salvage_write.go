package log

import (
	"bufio"
	"cmp"
	"errors"
	"io"
	"io/fs"
	"math"
	"os"
	"path"

	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/log/recordbatch"
)

// Apply repairs the log, which must not be open. ReleaseRedo must precede it. It calls preserve with the path of each
// segment file before replacing it. Segments are replaced atomically, so an interrupted repair can be planned and
// applied again.
func (s *Salvage) Apply(j *journal.Journal, preserve func(file string) error) error {
	r, shard := s.r, s.report.Shard
	r.fs = s.fs
	shared := &Shared{
		FS: r.fs, Journal: j, Pool: buf.NewPool(0), Syncer: NewSyncer(SyncOnCommit, 0, 1),
	}
	if err := errors.Join(shared.Init(), r.fs.MkdirAll(r.dir, 0o700)); err != nil {
		return err
	}
	shared.Syncer.Start()
	defer shared.Syncer.Close()
	for _, seg := range s.segments {
		if !seg.rewrite {
			continue
		}
		if err := s.replace(seg, shared.stampMs(), preserve); err != nil {
			return err
		}
	}
	if err := s.removeBlank(); err != nil {
		return err
	}
	for _, dir := range []string{r.dir, path.Dir(r.dir), path.Dir(path.Dir(r.dir))} {
		if err := r.fs.SyncDir(dir); err != nil {
			return err
		}
	}
	if j.Get(shard).MarkKnown {
		if err := forgetMarkPosition(j, shard); err != nil {
			return err
		}
	}
	if len(s.Deferred) > 0 {
		return nil // the log may not open until the running node has repaired the rest
	}
	// Opening the log checks the result, rebuilds the indexes and records a complete mark.
	l, err := Open(Options{Shared: shared, Dir: r.dir, Shard: shard, Name: r.name})
	if err != nil {
		return err
	}
	return l.Close(true)
}

// removeBlank deletes the blank segment files that no new segment has replaced.
func (s *Salvage) removeBlank() error {
	for _, base := range s.blank {
		f, err := s.r.readSegmentHeader(base)
		if err == nil && f.headerErr != nil {
			err = s.r.fs.Remove(s.r.path(base, segmentSuffix))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// replace writes seg to a temporary file and renames it into place.
func (s *Salvage) replace(seg *salvagedSegment, nowMs int64, preserve func(file string) error) (err error) {
	r, base := s.r, seg.header.base
	name, temp := r.path(base, segmentSuffix), r.path(base, cleanedSuffix)
	var old vfs.File
	if seg.exists {
		if old, err = r.fs.OpenFile(name, os.O_RDONLY, 0); err != nil {
			return err
		}
		defer old.Close()
	}
	f, err := r.fs.OpenFile(temp, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	// A different creation time changes the segment's identity, which invalidates an index that survives a crash.
	seg.header.created = cmp.Or(seg.header.created, nowMs) + 1
	err = errors.Join(seg.writeTo(f, old), f.Sync(), f.Close())
	if err == nil && seg.exists {
		err = preserve(name) // last, so that running out of space leaves nothing behind
	}
	if err != nil {
		return errors.Join(err, r.fs.Remove(temp))
	}
	if err := r.fs.Rename(temp, name); err != nil {
		return err
	}
	if err := r.fs.Remove(r.path(base, indexSuffix)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// writeTo writes the repaired segment to dst, copying its intact batches from old.
func (seg *salvagedSegment) writeTo(dst, old vfs.File) error {
	w := bufio.NewWriterSize(io.NewOffsetWriter(dst, 0), writeChunk)
	_, _ = w.Write(appendSegmentHeader(nil, seg.header)) // Flush reports write errors
	for _, run := range seg.runs {
		if run.batches == 0 {
			gap := recordbatch.Empty(int64(run.Start), int32(run.End-run.Start), int32(run.epoch))
			if run.deferred {
				gap[len(gap)-1] ^= 1 // breaks the checksum, so that these offsets still count as damaged
			}
			_, _ = w.Write(gap)
			continue
		}
		order := &orderChecker{next: run.Start, epoch: math.MinInt32, allowGaps: true}
		_, bad, err := scanFrom(old, run.pos, run.pos+run.size, order, func(_ int64, _ *recordbatch.Header, b []byte) error {
			recordbatch.SetLeaderEpoch(b, int32(run.epoch))
			_, err := w.Write(b)
			return err
		})
		if bad != nil {
			return bad.reason // the file changed after it was planned
		}
		if err != nil {
			return err
		}
	}
	return w.Flush()
}
