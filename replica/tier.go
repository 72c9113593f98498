package replica

import (
	"cmp"
	"context"
	"slices"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

// A tiered shard keeps its older records in an object store. Replication sees only the local log, whose start offset
// is the local start. The shard's metadata.Tier has the overall start, and a Term joins the two for its readers. See
// docs/design/tiered-storage.md.

var (
	// ErrNotTiered means that tiering has been switched off, or off and on again, since the caller looked.
	ErrNotTiered = errcode.New(errcode.NotReady, "replica: the topic's tiered storage setting has changed")
	// ErrNotUploaded rejects the deletion of local records that the shard's Tier does not cover.
	ErrNotUploaded = errcode.New(errcode.NotReady, "replica: the records are not in the object store yet")
	// ErrReadAgain means that records have left the disk or the cache between Reader.Read and Reader.Aborted.
	ErrReadAgain = errcode.New(errcode.StorageFailed, "replica: the records have moved; read them again")
)

// Remote serves the records of tiered shards from a cache of the object store. Its methods never wait for that store,
// and may be called from any goroutine.
type Remote interface {
	// Read is like log.Log.Read for an offset in t. If the records are not cached, it starts to download them and
	// returns a *DownloadPending.
	Read(id ids.ShardID, t *metadata.Tier, from ids.Offset, limits RemoteLimits, dst []log.Chunk) ([]log.Chunk, int, error)
	// Aborted is like log.Log.Aborted for the result of one Read. It returns false if that is no longer cached.
	Aborted(id ids.ShardID, t *metadata.Tier, from, end ids.Offset) ([]log.AbortedTransaction, bool)
}

// RemoteLimits limits the result of Remote.Read.
type RemoteLimits struct {
	End        ids.Offset // batches must lie below it
	MaxBytes   int
	FirstWhole bool       // the first batch may exceed MaxBytes
	LocalStart ids.Offset // no read-ahead is needed from here on
}

// DownloadPending is the error of a read with ReadOptions.NoWait whose records are being downloaded. The download
// continues without the caller.
type DownloadPending struct {
	// Done is canceled when the download has succeeded or failed. The read can then be repeated.
	Done context.Context //nolint:containedctx // a signal that works with context.AfterFunc
	// Previous is the error of the previous attempt, or nil.
	Previous error
}

// Error implements error.
func (*DownloadPending) Error() string { return "replica: the records are being downloaded" }

// Wait blocks until the download or ctx ends, and returns the error of ctx.
func (p *DownloadPending) Wait(ctx context.Context) error {
	select {
	case <-p.Done.Done():
	case <-ctx.Done():
	}
	return ctx.Err()
}

// Tier returns the description of the log's records in the object store, or nil if there is none. A caller that needs
// the local start too must load that first: the Tier then covers everything below it. It does not lock.
func (t *Term) Tier() *metadata.Tier {
	if t.r.kind != ids.RecordLog {
		return nil
	}
	return t.r.shard.tier.Load()
}

// EpochAt is like log.Log.EpochAt for both tiers. It returns NoEpoch for an ephemeral shard.
func (t *Term) EpochAt(off ids.Offset) ids.LeaderEpoch {
	if t.r.log == nil {
		return ids.NoEpoch
	}
	epoch := t.r.log.EpochAt(off)
	if tier := t.Tier(); epoch == ids.NoEpoch && tier != nil && tier.Start <= off && off < tier.End {
		return tier.EpochAt(off)
	}
	return epoch
}

// EndOfEpoch is like log.Log.EndOfEpoch for both tiers. It does no I/O.
func (t *Term) EndOfEpoch(e ids.LeaderEpoch) (ids.LeaderEpoch, ids.Offset) {
	if t.r.log == nil {
		return ids.NoEpoch, ids.NoOffset
	}
	epoch, end := t.r.log.EndOfEpoch(e)
	tier := t.Tier()
	if tier == nil || len(tier.Epochs) == 0 || e < 0 {
		return epoch, end
	}
	switch next := slices.IndexFunc(tier.Epochs, func(s metadata.EpochStart) bool { return s.Epoch > e }); {
	case next == 0:
		return e, max(tier.Epochs[0].Offset, tier.Start)
	case next > 0:
		return tier.Epochs[next-1].Epoch, tier.Epochs[next].Offset
	case end == tier.End: // the log may have forgotten which epoch ended there
		return tier.Epochs[len(tier.Epochs)-1].Epoch, end
	default:
		return epoch, end
	}
}

// readRemote reads at an offset that was below the local start.
func (r Reader) readRemote(
	from, limit ids.Offset, maxBytes int, firstWhole bool, dst []log.Chunk,
) ([]log.Chunk, int, error) {
	t, s, b := r.term, r.term.r.shard, r.term.Bounds()
	switch tier := t.Tier(); {
	case tier == nil || from < tier.Start:
		b = t.Bounds() // at least as new as tier
		return dst, 0, &errcode.RangeError{Requested: int64(from), Start: int64(b.Start), End: int64(b.End)}
	case t.follower:
		return dst, 0, ErrNotFollowing // its metadata may be older than its local start
	default:
		return s.m.opts.Remote.Read(s.id, tier, from, RemoteLimits{limit, maxBytes, firstWhole, b.LocalStart}, dst)
	}
}

// TieredLog is the leader's side of a tiered shard, for the uploader. It is safe for concurrent use.
type TieredLog struct {
	*Term
	// Generation is the topic's metadata.Topic.TierGeneration.
	Generation uint64
}

// Tiered returns false unless the term leads the record log of a tiered shard.
func (t *Term) Tiered() (TieredLog, bool) {
	generation := t.r.shard.tierGeneration.Load()
	return TieredLog{t, generation}, generation != 0 && t.r.kind == ids.RecordLog && !t.follower
}

// ID returns the shard's ID.
func (l TieredLog) ID() ids.ShardID { return l.r.shard.id }

// Local returns the local log. The caller may sync it, but must not change it.
func (l TieredLog) Local() *log.Log { return l.r.log }

// Current returns the shard's latest Tier. If the metadata has none yet, it returns an empty one of version 0 at the
// log start offset. It fails with ErrNotTiered, ErrNotReady or the error from Ended.
func (l TieredLog) Current() (*metadata.Tier, error) {
	if t := l.Tier(); t != nil && t.Generation == l.Generation {
		return t, l.Ended()
	}
	// A start offset that was decided before tiering was switched on may still be on its way to the disk. The first
	// Tier must not begin below it. No later one is accepted; see localStartLimit.
	r, s := l.r, l.r.shard
	r.startMu.Lock()
	defer r.startMu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.tierGeneration.Load() != l.Generation {
		return nil, ErrNotTiered
	}
	if s.tier.Load() == nil && r.mustWithholdHead(nil) {
		return nil, ErrNotReady // the Tier would delete the records that this replica has lost from the others too
	}
	start := max(r.wantStart, r.store.Bounds().Start)
	first := &metadata.Tier{Generation: l.Generation, First: start, Start: start, End: start, MaxTimestamp: -1}
	return cmp.Or(s.tier.Load(), first), l.Ended()
}

// OthersMayHaveHead reports whether this replica has lost its oldest segments, and another one may still have them.
func (l TieredLog) OthersMayHaveHead() bool {
	l.r.shard.mu.Lock()
	defer l.r.shard.mu.Unlock()
	return l.r.mustWithholdHead(nil)
}

// CheckWriter returns the error with which Term.AdvanceStart, or AdvanceMirroredStart if isMirror is set, would reject
// its caller.
func (l TieredLog) CheckWriter(isMirror bool) error {
	l.r.shard.mu.Lock()
	defer l.r.shard.mu.Unlock()
	return cmp.Or(l.Ended(), l.checkWriter(isMirror))
}

// Trim raises the local start of all replicas to the given offset, and lets them delete the segments below it. It fails
// with ErrNotUploaded if that is above the Tier's end. If the offset cannot be synced, it is still in effect and the
// write is retried.
func (l TieredLog) Trim(to ids.Offset) error {
	r, s := l.r, l.r.shard
	s.mu.Lock()
	defer s.advanceAndUnlock()
	switch {
	case l.Ended() != nil:
		return l.Ended()
	case s.tierGeneration.Load() != l.Generation:
		return ErrNotTiered
	case to > l.localStartLimit():
		return ErrNotUploaded
	}
	r.wantStart = max(r.wantStart, min(to, r.highWatermark))
	return r.advanceStart()
}

// localStartLimit returns the highest start offset that a leader may issue. The metadata is the only evidence that a
// record is in the object store or was deleted, because every later leader has that metadata too.
func (t *Term) localStartLimit() ids.Offset {
	r, s := t.r, t.r.shard
	if r.kind != ids.RecordLog || s.tierGeneration.Load() == 0 {
		return Never
	}
	if tier := s.tier.Load(); tier != nil {
		return tier.End
	}
	return r.start
}

// restoreFromTier makes the log of a new leader continue where the object store ends, if all replicas have lost
// uploaded records. Their offsets would otherwise be used again. It returns false once there is nothing to wait for.
func (s *shard) restoreFromTier() (pending bool) {
	tier, r := s.tier.Load(), s.logs[ids.RecordLog]
	switch {
	case tier == nil:
		return false
	case s.disk.files != loaded:
		return true // a log that is not open looks empty
	}
	epoch := tier.EpochAt(tier.End - 1)
	short := r.position.End < tier.End
	// A longer log may end with records of a deposed leader that were never committed.
	diverged := false
	if !short && r.highWatermark < tier.End { // only committed records are uploaded, so a committed prefix agrees
		found := r.log.EpochAt(tier.End - 1)
		diverged = found != epoch && found != ids.NoEpoch && epoch != ids.NoEpoch
	}
	if !short && !diverged {
		return false
	}
	if s.disk.backoff == 0 && r.closeErr == nil {
		s.logger().Warn("the replicas lack records that are in the object store; continuing after those",
			zap.Int64("log_end_offset", int64(r.position.End)), zap.Int64("tiered_end", int64(tier.End)))
		msg := s.message(MsgReset, ids.RecordLog)
		msg.Expect, msg.Reset = r.position, log.StartStateAt(tier.End, epoch)
		// The object store may have lost records too, so the old files are kept.
		s.disk.write, s.disk.preserve, s.lead.restored = &msg, r.position.End > r.start, true
	}
	return true
}
