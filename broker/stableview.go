package broker

import (
	"context"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/replica"
)

// AbortedTransaction identifies the records of an aborted Kafka transaction.
type AbortedTransaction = log.AbortedTransaction

// CommittedView is a Shard as native readers see it: it ends at the last stable offset, and has no aborted records.
type CommittedView struct{ *Shard }

// Bounds is like Shard.Bounds, but reports the last stable offset as the high watermark.
func (v CommittedView) Bounds() Bounds {
	b := v.Shard.Bounds()
	b.HighWatermark = b.LastStable
	return b
}

// Read is replica.Reader.ReadCommitted.
func (v CommittedView) Read(
	ctx context.Context, from ids.Offset, maxBytes int, firstWhole bool, dst []Chunk,
) ([]Chunk, int, error) {
	return v.term.Reader(replica.ReadOptions{}).ReadCommitted(ctx, from, maxBytes, firstWhole, dst)
}

// Wait is like Shard.Wait, but waits for the last stable offset. It overwrites w.Level.
func (v CommittedView) Wait(w *Waiter) (waiting bool, err error) {
	w.Level = replica.Stable
	return v.Shard.Wait(w)
}

// StableView is a RecordView for Kafka's read_committed consumers. Reads stop at the last stable offset. They include
// aborted records, which the client removes with the result of Aborted.
type StableView struct{ RecordView }

// Read is like RecordView.Read, but stops at the last stable offset.
func (v StableView) Read(
	ctx context.Context, from ids.Offset, maxBytes int, firstWhole bool, dst []Chunk,
) ([]Chunk, int, error) {
	return v.read(ctx, replica.ReadOptions{Stable: true}, from, maxBytes, firstWhole, dst)
}

// Aborted is replica.Reader.Aborted.
func (v StableView) Aborted(from ids.Offset, chunks []Chunk) ([]AbortedTransaction, error) {
	return v.term.Reader(replica.ReadOptions{}).Aborted(from, chunks)
}

// Available is like RecordView.Available, but stops at the last stable offset.
func (v StableView) Available(from ids.Offset, limit int) int {
	if v.InDeletedGap(from) {
		return limit
	}
	if stable := v.Bounds().LastStable; from < stable {
		return v.store.Available(from, stable, limit)
	}
	return 0
}

// Wait is like RecordView.Wait, but waits for the last stable offset. It overwrites w.Level.
func (v StableView) Wait(w *Waiter) (waiting bool, err error) {
	if b := v.Shard.Bounds(); w.Until <= b.LastStable && w.Until > v.recordsEnd(b, b.LastStable) {
		w.Until = b.LastStable + 1
	}
	return CommittedView{v.Shard}.Wait(w)
}
