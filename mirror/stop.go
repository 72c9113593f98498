package mirror

import (
	"context"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// runStops stops the partitions of stopping topics, until ctx is done.
func (c *copier) runStops(ctx context.Context) {
	for ; ctx.Err() == nil; _ = await.Sleep(ctx, superviseInterval) {
		var stops errgroup.Group
		stops.SetLimit(maxConcurrentCalls)
		for id, w := range c.stoppable() {
			stops.Go(func() error { return c.stop(ctx, id, w) })
		}
		if err := stops.Wait(); err != nil && ctx.Err() == nil {
			c.warnings.Warn("cannot stop a mirrored partition yet; will retry", zap.Error(err))
		}
	}
}

// stoppable returns the partitions that have yet to report their stop offsets.
func (c *copier) stoppable() map[ids.ShardID]shardWriter {
	c.mu.Lock()
	defer c.mu.Unlock()
	found := map[ids.ShardID]shardWriter{}
	for id, s := range c.slots {
		// A fetcher that holds the partition may still append. No other can claim it in this state.
		t := s.latest.Topic()
		if !s.claimed && t.InMirrorState(metadata.MirrorStopping) && !t.Mirror.Shards[id.Partition].Stopped {
			found[id] = s.latest
		}
	}
	return found
}

// stop aborts the open transactions of a partition, and reports its stop offset. This or the next leader can repeat it
// from any step.
func (c *copier) stop(ctx context.Context, id ids.ShardID, w shardWriter) error {
	open := w.OpenTransactions()
	if len(open) > 0 {
		// Report first. After a crash in between, the log would not show which aborts were the source's.
		var cmd metadata.ReportMirroredShard
		for _, p := range open[:min(len(open), metadata.MaxAbortedTransactions)] {
			cmd.Aborting = append(cmd.Aborting, metadata.AbortedTransaction{ProducerID: p.ID, First: p.TxnStart})
		}
		if err := c.report(ctx, id, cmd); err != nil {
			return err
		}
	}
	for _, p := range open {
		m := recordbatch.Marker{ProducerID: p.ID, ProducerEpoch: p.Epoch}
		if err := w.AppendMarker(w.Bounds().End, m, p.LastTimestamp); err != nil {
			return err
		}
	}
	w.Commit(false)
	// Every later leader must have the same log up to the stop offset.
	end, err := w.Settle(ctx)
	if err != nil {
		return err
	}
	return c.report(ctx, id, metadata.ReportMirroredShard{Stopped: true, Stop: end})
}
