package kafkaconn

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/kafka"
)

// membership holds the state of "consume --group".
type membership struct {
	starts   map[int32]int64         // for partitions without a committed offset; immutable after joining
	assigned atomic.Pointer[[]int32] // nil during a rebalance; used only with --exit
	// resumed maps each newly assigned partition to the offset at which the client starts, until Run has taken it.
	resumed sync.Map
}

// resumeFromCommitted replaces the start offsets of the partitions for which the group has committed an offset.
func (r *consumer) resumeFromCommitted(
	ctx context.Context, starts map[int32]int64, ranges map[kafka.Partition]kafka.LogRange,
) error {
	ctx, cancel := r.app.WithKafkaTimeout(ctx)
	defer cancel()
	committed, err := r.lookups.FetchForConsumer(ctx, r.flags.Group, r.detail)
	if err != nil {
		return err
	}
	var skipped kadm.Offsets
	for key, s := range ranges {
		o, ok := committed[key.Index]
		if o.Err != nil { // --from must not replace an offset that is merely unknown
			return kafka.Wrap(fmt.Sprintf("read the offset of group %s in partition %d", r.flags.Group, key.Index), o.Err, "")
		}
		hasOffset := ok && o.Offset >= 0
		if hasOffset {
			r.next[key.Index] = o.Offset
			r.skipDeleted(key.Index, s.Start)
			starts[key.Index] = r.next[key.Index]
		}
		if hasOffset && o.Offset > s.End { // s may end at an open transaction, or be older than the commit
			if now := r.logRange(ctx, key.Index); now.Err == nil && o.Offset > now.End {
				r.app.Warnf("partition %d ends at offset %d, but group %s has committed offset %d: "+
					"choose its position with felixctl group reset-offsets", key.Index, now.End, r.flags.Group, o.Offset)
			}
		}
		if usable := hasOffset && o.Offset >= s.Start; !usable && starts[key.Index] == s.End {
			skipped.AddOffset(r.topic, key.Index, s.End, -1)
		}
	}
	// Without a commit, the next run would start at the new end and miss the records in between. It fails if the group
	// has members, which then read those records.
	if len(skipped) > 0 {
		_, _ = r.lookups.Admin.CommitOffsets(ctx, r.flags.Group, skipped)
	}
	r.member.starts = starts
	return nil
}

// groupOptions returns the client options for joining the group.
func (r *consumer) groupOptions() []kgo.Opt {
	balancers := []kgo.GroupBalancer{kgo.RangeBalancer(), kgo.RoundRobinBalancer(), kgo.StickyBalancer()}
	if !r.flags.Exit { // --exit needs its whole assignment at once, which a cooperative rebalance does not provide
		balancers = append(balancers, kgo.CooperativeStickyBalancer())
	}
	revoke := func(context.Context, *kgo.Client, map[string][]int32) { r.member.assigned.Store(nil) }
	type offsets = map[string]map[int32]kgo.Offset
	return []kgo.Opt{
		kgo.ConsumerGroup(r.flags.Group), kgo.ConsumeTopics(r.topic), kgo.Balancers(balancers...),
		kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsRevoked(revoke), kgo.OnPartitionsLost(revoke),
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, assigned map[string][]int32) {
			r.member.assigned.Store(new(slices.Clone(assigned[r.topic])))
		}),
		kgo.AdjustFetchOffsetsFn(func(_ context.Context, committed offsets) (offsets, error) {
			for p, o := range committed[r.topic] {
				if start, ok := r.member.starts[p]; ok && o.EpochOffset().Offset < 0 {
					committed[r.topic][p] = kgo.NewOffset().At(start)
				}
				r.member.resumed.Store(p, committed[r.topic][p].EpochOffset().Offset)
			}
			return committed, nil
		}),
	}
}

// followResumedOffsets advances the positions over the records that other members of the group have read.
func (r *consumer) followResumedOffsets() {
	for key, offset := range r.member.resumed.Range {
		r.member.resumed.CompareAndDelete(key, offset)
		p := key.(int32)
		r.next[p] = max(r.next[p], offset.(int64))
		delete(r.awaited, p)
	}
}

// skipDeleted moves the group's position in p to the log start offset if it is below that, and warns.
func (r *consumer) skipDeleted(p int32, start int64) {
	if at := r.next[p]; at < start {
		r.app.Warnf("partition %d: offsets %d to %d were deleted before group %s had read them; continuing from offset %d",
			p, at, start-1, r.flags.Group, start)
		r.next[p] = start
	}
}

// commit commits the offsets after the printed records, even if the command has been interrupted.
func (r *consumer) commit(ctx context.Context, printed []*kgo.Record) error {
	if len(printed) == 0 {
		return nil
	}
	ctx, cancel := r.app.WithKafkaTimeout(context.WithoutCancel(ctx))
	defer cancel()
	return kafka.Wrap("commit the offsets of group "+r.flags.Group, r.client.CommitRecords(ctx, printed...), "")
}

// followAssignment keeps --exit from waiting for the partitions of other members, and from timing out in a rebalance.
func (r *consumer) followAssignment() {
	if assigned := r.member.assigned.Load(); assigned != nil {
		maps.DeleteFunc(r.ends, func(p int32, _ int64) bool { return !slices.Contains(*assigned, p) })
	} else if _, err := r.monitor.Unreachable(); err == nil && r.lastFetchErr == nil {
		r.markProgress()
	}
}
