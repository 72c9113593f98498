package log

import (
	"errors"
	"io/fs"
	"math"
	"path"
	"slices"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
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

// VanishedEnd returns the offset up to which a log without segment files had been synced, or 0 if it never existed.
// ok is false if the log may have segments, or if the journal does not know the offset.
func VanishedEnd(opts Options) (end ids.Offset, ok bool) {
	last, err := lastNamedOffset(opts.Shared.FS, opts.Dir, segmentSuffix, math.MaxInt64)
	e := opts.Shared.Journal.Get(opts.Shard)
	return e.Mark, e.MarkKnown && last == ids.NoOffset && (err == nil || errors.Is(err, fs.ErrNotExist))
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
