package log

import (
	"errors"
	"io/fs"
	"math"
	"os"
	"path"
	"slices"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log/recordbatch"
)

const (
	// discardedSuffix is appended to the name of a log directory by SetAside.
	discardedSuffix = ".discarded"
	// purgedSuffix marks an empty file in such a directory, whose name is the log's purged end.
	purgedSuffix = ".purged"
)

// Damaged reports whether the log is known to have corrupt or missing records. It does no I/O and does not lock.
func (l *Log) Damaged() bool {
	return l.headMissing.Load() || l.damageSeen.Load() &&
		slices.ContainsFunc(l.view.Load().segments, func(s *segment) bool { return s.damaged.Load() })
}

// noteDamage counts the damage that err describes, if any. It logs it and notifies the log's owner once per segment.
func (l *Log) noteDamage(err error) {
	d := (*CorruptionError)(nil)
	if !errors.As(err, &d) {
		return
	}
	l.shared.Metrics.DamageFound.Inc()
	l.damageSeen.Store(true)
	if d.segment != nil && d.segment.damaged.Swap(true) {
		return
	}
	l.logger().Error("found corrupt data in segment",
		zap.String("file", d.File), zap.Int64("position", d.Position), zap.String("reason", d.Reason))
	if l.onCorruption != nil {
		l.onCorruption()
	}
}

// noteUnreadable is like noteDamage for an error in accessing s. A missing file and an unreadable block are damage too.
func (l *Log) noteUnreadable(s *segment, err error) {
	if isMediaError(err) || errors.Is(err, fs.ErrNotExist) {
		err = l.corruptionAt(s, 0, "%v", err)
	}
	l.noteDamage(err)
}

// SetAside renames a log's directory, so that its intact records remain available to an IntactReader after the log is
// dropped. If an earlier directory is still set aside, it keeps that one, because the log was never copied completely
// since. The caller must drop the log next.
func SetAside(opts Options) error {
	if HasSetAside(opts) {
		return nil
	}
	err := opts.Shared.FS.Rename(opts.Dir, opts.Dir+discardedSuffix)
	if err == nil {
		// The drop erases the journal entry. Without this file, a reader only has to be more cautious.
		name := offsetName(opts.Dir+discardedSuffix, opts.Shared.Journal.Get(opts.Shard).PurgedEnd, purgedSuffix)
		_, _ = writeFile(opts.Shared.FS, name, nil, false)
		return opts.Shared.FS.SyncDir(path.Dir(opts.Dir))
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// HasSetAside reports whether the result of SetAside exists.
func HasSetAside(opts Options) bool {
	_, err := opts.Shared.FS.Stat(opts.Dir + discardedSuffix)
	return err == nil
}

// RemoveSetAside deletes the result of SetAside, if it exists.
func RemoveSetAside(opts Options) error { return opts.Shared.FS.RemoveAll(opts.Dir + discardedSuffix) }

// Extent returns how far a log that cannot be opened went, judging by its last batches and the durable mark. epoch is
// that of the last record, or NoEpoch if no records are left. ok is false if the extent is unknown.
func Extent(opts Options) (end ids.Offset, epoch ids.LeaderEpoch, ok bool) {
	fsys, e := opts.Shared.FS, opts.Shared.Journal.Get(opts.Shard)
	end = e.Mark
	for upTo := ids.Offset(math.MaxInt64); e.MarkKnown; {
		base, err := lastNamedOffset(fsys, opts.Dir, segmentSuffix, upTo)
		if base == ids.NoOffset {
			return end, ids.NoEpoch, err == nil || errors.Is(err, fs.ErrNotExist)
		}
		order := orderChecker{next: base, epoch: ids.NoEpoch, allowGaps: true}
		bad, err := scanSegment(fsys, offsetName(opts.Dir, base, segmentSuffix), &order)
		empty := bad == nil && order.epoch == ids.NoEpoch
		if err != nil || !empty && order.next < e.Mark {
			break // the last synced batch, and with it the last epoch, is damaged or missing
		}
		if end = max(end, order.next); order.epoch != ids.NoEpoch {
			return end, order.epoch, true
		}
		upTo = base - 1
	}
	return 0, ids.NoEpoch, false
}

// scanSegment advances order past the valid batches of a segment file, and returns the first invalid one.
func scanSegment(fsys vfs.FS, name string, order *orderChecker) (bad *badBatch, err error) {
	f, err := fsys.OpenFile(name, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Size()
	if err == nil {
		_, bad, err = scanFile(f, size, order, func(int64, *recordbatch.Header, []byte) error { return nil })
	}
	return bad, err
}

// detached returns a Log without segments, through which the files of a log that is not open can be accessed.
func detached(opts Options) *Log {
	l := &Log{shared: opts.Shared, dir: opts.Dir, shard: opts.Shard, name: opts.Name, cfg: opts.Config.withDefaults()}
	l.view.Store(&view{})
	return l
}

// lastNamedOffset returns the highest offset, up to off, in the name of a file with the given suffix, or NoOffset.
func lastNamedOffset(fsys vfs.FS, dir, suffix string, off ids.Offset) (ids.Offset, error) {
	entries, err := fsys.ReadDir(dir)
	found := ids.NoOffset
	for _, e := range entries {
		if base, ok := parseOffsetName(e.Name, suffix); ok && base <= off {
			found = base
		}
	}
	return found, err
}
