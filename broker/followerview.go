package broker

import (
	"context"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

// InSyncFollower returns a read-only Shard for the committed records of a partition that this node follows. See
// replica.Replica.FollowingInSync for its lifetime and errors.
func (b *Broker) InSyncFollower(t *metadata.Topic, partition int32) (*Shard, error) {
	if partition < 0 || int(partition) >= len(t.Partitions) {
		return nil, ErrUnknownShard
	}
	if p := &t.Partitions[partition]; !t.Durable || p.Leader == b.opts.Self || !p.HasCopy(b.opts.Self) {
		return nil, replica.ErrNotFollowing
	}
	s, err := b.localShard(t.Shard(partition))
	if err != nil {
		return nil, err
	}
	return s.inTerm((*replica.Replica).FollowingInSync)
}

// following implements projection.HostOptions.Following.
func (r *registry) following(id ids.ShardID) (*replica.Term, error) {
	s := r.get(id)
	if s == nil {
		return nil, replica.ErrClosed
	}
	return s.replica.Following()
}

// FollowerView describes this node's copy of a shard that it does not lead, for diagnostic tools. It belongs to no
// term, so its results may be outdated and its offsets may be truncated later. It therefore returns no records.
type FollowerView struct{ s *localShard }

// Follower returns this node's copy of a durable shard, opening it if necessary, and checks the client's leader epoch.
func (b *Broker) Follower(t *metadata.Topic, partition int32, known ids.LeaderEpoch) (FollowerView, error) {
	s, err := b.localShard(t.Shard(partition))
	switch {
	case err != nil:
		return FollowerView{}, err
	case !s.Durable():
		return FollowerView{}, ErrEphemeral
	}
	return FollowerView{s}, s.replica.CheckEpoch(known)
}

// Bounds reports the log end offset as the high watermark and last stable offset, as Kafka does for such tools.
func (v FollowerView) Bounds() Bounds {
	b := v.s.log.Bounds()
	start := b.Start
	if t := v.s.assignment().Tier; t != nil {
		start = min(t.Start, start)
	}
	return Bounds{
		Start: start, LocalStart: b.Start, End: b.End, HighWatermark: b.End, LastStable: b.End, Epoch: v.s.replica.Epoch(),
	}
}

// OffsetForTime is like Shard.OffsetForTime, for the local records that this copy knows to be committed.
func (v FollowerView) OffsetForTime(_ context.Context, ts int64) (TimeOffset, bool, error) {
	return v.s.log.OffsetForTime(ts, v.s.log.Commit())
}

// MaxTimestamp is like Shard.MaxTimestamp, for the local records that this copy knows to be committed.
func (v FollowerView) MaxTimestamp(context.Context) (TimeOffset, bool, error) {
	return v.s.log.MaxTimestamp(v.s.log.Commit())
}

// EpochAt is like Shard.EpochAt.
func (v FollowerView) EpochAt(off ids.Offset) ids.LeaderEpoch { return v.s.replica.Term().EpochAt(off) }

// Producers is like Shard.Producers.
func (v FollowerView) Producers(yield func(ProducerState) bool) { v.s.log.Producers(yield) }
