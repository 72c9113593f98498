package broker

import (
	"cmp"
	"context"
	"slices"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/tier"
)

// MirrorWriter is the only way to change the records of a mirrored topic. Its appends keep their offsets, and check
// none of the rules for producers. Calls must not overlap, and Commit must follow the last append.
//
// An append fails with an *OffsetMismatchError unless it begins at the log end offset. The other errors are those of
// Shard.Append.
type MirrorWriter struct{ *Shard }

// AppendBatch appends a data batch, or one without records. It sets the leader epoch in place.
func (w MirrorWriter) AppendBatch(h recordbatch.Header, batch []byte) error {
	return w.appendAt(ids.Offset(h.BaseOffset), log.AppendInput{
		Batch: batch, Header: h, RejectNew: w.account.CheckStorage(),
	})
}

// AppendMarker appends a marker with the producer and the outcome of m. timestamp is in Unix milliseconds.
func (w MirrorWriter) AppendMarker(at ids.Offset, m recordbatch.Marker, timestamp int64) error {
	return w.appendAt(at, log.AppendInput{End: &log.EndTransaction{
		ProducerID: m.ProducerID, ProducerEpoch: m.ProducerEpoch, Commit: m.Commit,
		CoordinatorEpoch: log.MirrorCoordinatorEpoch,
	}, Header: recordbatch.Header{MaxTimestamp: timestamp}})
}

func (w MirrorWriter) appendAt(at ids.Offset, in log.AppendInput) error {
	in.Origin, in.Conditional, in.Expected = log.OriginMirror, true, at
	_, err := w.appendScheduled(in)
	return err
}

// AdvanceStart durably raises the log start offset, which must not exceed the high watermark.
func (w MirrorWriter) AdvanceStart(to ids.Offset) error {
	ctx, cancel := context.WithTimeout(context.Background(), w.b.opts.QuorumTimeout) // only a tiered shard waits
	defer cancel()
	return w.advanceStart(ctx, to, true)
}

// LastBatch returns a copy of the batch that ends the log, even if it is not committed. It returns nil if retention or
// compaction has removed that batch.
func (w MirrorWriter) LastBatch() ([]byte, error) {
	b := w.log.Bounds()
	if b.Start == b.End {
		return nil, nil
	}
	chunks, _, err := w.log.Read(b.End-1, b.End, 1, true, nil)
	defer releaseChunks(chunks)
	if err := cmp.Or(w.term.Ended(), err); err != nil || len(chunks) == 0 {
		return nil, err
	}
	return slices.Clone(chunks[0].Data), nil
}

// UncommittedBytes estimates the size of the records above the high watermark, up to limit.
func (w MirrorWriter) UncommittedBytes(limit int) int {
	if b := w.Bounds(); b.HighWatermark < b.End {
		return w.log.Available(b.HighWatermark, b.End, limit)
	}
	return 0
}

// ExcessSegments returns the number of segments that are on disk only because tiered storage has yet to move them. It
// is 0 if the topic does not upload.
func (w MirrorWriter) ExcessSegments() int {
	t := w.Topic()
	if !t.Tiered() || t.Config.RemoteCopyDisable {
		return 0
	}
	return tier.ExcessSegments(w.log, t, w.Bounds().LastStable, w.b.opts.Now())
}

// HasAmpleDisk reports whether this node's disk is at most half full, and no other replica's is nearly full.
func (w MirrorWriter) HasAmpleDisk() bool {
	image := w.b.Image()
	for _, replica := range w.assignment().Replicas {
		if node, _ := image.Node(replica); node.DiskLevel != metadata.DiskNormal {
			return false
		}
	}
	total, free := w.b.files.DiskSpace()
	return total > 0 && free >= total/2 // total is negative if the capacity is unknown
}

// IsTiered reports whether the topic uses tiered storage.
func (w MirrorWriter) IsTiered() bool { return w.Topic().Tiered() }

// mirrorDiskReserve limits the space that copies leave for other topics.
const mirrorDiskReserve = 2 << 30

// IsDiskNearlyFull reports whether this node's disk has less than a tenth free, and less than 2 GiB.
func (w MirrorWriter) IsDiskNearlyFull() bool {
	total, free := w.b.files.DiskSpace()
	return total > 0 && free < min(total/10, mirrorDiskReserve)
}

// OpenTransactions returns the producers that have records but no marker, oldest first.
func (w MirrorWriter) OpenTransactions() []ProducerState { return w.log.OpenTransactions() }

// Settle syncs the log, waits until all of it is committed, and returns its end offset. It waits at most
// Options.QuorumTimeout.
func (w MirrorWriter) Settle(ctx context.Context) (ids.Offset, error) {
	end := w.Bounds().End
	if _, err := w.log.SyncNow(); err != nil {
		return 0, err
	}
	return end, w.block(ctx, w.term.Await, &Waiter{Until: end, Level: replica.Committed}, ErrQuorumTimeout)
}
