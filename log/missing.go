package log

import (
	"fmt"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
)

// compactedTailMissing reports whether f is a compacted segment that is shorter than its index records. Offset gaps
// are legal in such a segment, so a scan cannot notice that it was cut at a batch boundary.
func (r *recovery) compactedTailMissing(f *segmentFile) bool {
	if !f.header.compacted {
		return false
	}
	head, err := readIndexHeader(r.fs, r.path(f.base, indexSuffix))
	return err == nil && head.identity == f.identity && head.fileBytes > f.size
}

// missingHeadReason describes the gap between the recorded log start offset and the first offset found on disk.
func missingHeadReason(recorded, found ids.Offset) string {
	return fmt.Sprintf("the segments for offsets %d to %d are missing", recorded, found-1)
}

// checkStart handles a first segment that begins after the log start offset in the journal. On a full disk,
// retention deletes segments before the journal is synced, so this can be normal after a crash.
// After a clean shutdown it means that files were lost. The remaining records are served in both cases.
func (l *Log) checkStart(found ids.Offset, replicated bool) {
	e := l.shared.Journal.Get(l.shard)
	switch {
	case found <= e.Start:
	case l.shared.AfterCleanShutdown && e.MarkKnown:
		l.headMissing.Store(true)
		l.noteDamage(&CorruptionError{Log: l.name, File: l.dir, Reason: missingHeadReason(e.Start, found)})
	case replicated && e.MarkKnown:
		// Recording the offset would make it count as a leader's decision, and the other replicas would adopt it.
		l.logger().Warn("the log starts after its recorded start offset",
			zap.String("reason", missingHeadReason(e.Start, found)))
	default:
		l.Grant(Permit{Start: found})
		if err := l.shared.Journal.SetStart(l.shard, found); err != nil {
			l.logger().Warn("failed to record the log start offset", zap.Error(err))
		}
	}
}
