package schedule

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// The stream and the state log are synced and copied independently, so either can be ahead. A search finds the ticks
// whose progress is missing, and a verification the progress whose tick is missing.

const (
	// maxSearchBytes limits the decompressed records that a search reads. Ticks follow their mark within a commit, but a
	// backup or a mirror can hold hours of later records. A tick that the search misses is written again.
	maxSearchBytes = 256 << 20
	// maxLocated limits the offsets in one Locate.
	maxLocated = 8192
	// clockMarginMs allows for a tick whose timestamp comes from a clock that is behind.
	clockMarginMs = 5000
	// callRetryDelay follows a search or a verification that has failed.
	callRetryDelay = 250 * time.Millisecond
)

// activate reconciles the progress with the stream, once no mirror writes to that.
func (t *Table) activate(topic *metadata.Topic) {
	t.writable = true
	dropsCopies := topic.Mirror != nil && topic.Mirror.NoSchedules
	end, nowMs := t.stream.Term().Bounds().End, t.s.nowMs()
	for _, s := range t.schedules.Values() {
		if dropsCopies && s.def.copied {
			t.delete(s)
			continue
		}
		switch p := s.progress; {
		case int(p.partition) >= len(topic.Partitions): // the copy of the schedules has preceded the topic's growth
			t.rewind(s, 0)
		case p.offset == ids.NoOffset:
		case p.partition == 0:
			if p.isLost(end, t.stream.EpochAt(p.offset)) {
				t.rewind(s, 0)
			}
		case p.epoch == ids.NoEpoch && topic.Mirror != nil && p.offset >= topic.StopOffset(p.partition):
			t.rewind(s, p.partition) // see copyProgress
		default:
			s.lane.mustVerify = true
		}
		t.applyZoneRules(s)
		// A page has a mark only for partition 0. Elsewhere, a tick that was copied after its page follows its due time.
		if l, nextMs := s.lane, s.progress.nextMs; s.def.copied && s.def.pause == 0 && l.partition != 0 {
			isDue := nextMs != 0 && nextMs <= nowMs
			if isDue && (!l.mustSearch || nextMs-clockMarginMs < l.searchFromMs) {
				l.mustSearch, l.searchFromMs = true, nextMs-clockMarginMs
			}
		}
	}
	for _, l := range t.lanes {
		if int(l.partition) >= len(topic.Partitions) {
			t.putMark(l, ids.NoOffset)
		}
		l.mustSearch = l.mustSearch || l.mark != ids.NoOffset
		t.setWake(l)
	}
}

// isLost reports whether a partition lacks the latest tick, given its end and its epoch at the tick's offset.
func (p progress) isLost(end ids.Offset, epoch ids.LeaderEpoch) bool {
	// A record that has taken the offset always has another, known epoch.
	replaced := epoch != p.epoch && epoch != ids.NoEpoch && p.epoch != ids.NoEpoch
	return p.offset >= end || replaced
}

// rewind makes the latest tick of s due again, if the current timing has had one, and moves s to a partition.
func (t *Table) rewind(s *schedule, partition int32) {
	p := s.progress
	if p.offset != ids.NoOffset {
		// The times that this tick has skipped will be counted again.
		if series, err := t.timings.compile(s.def.Timing); err == nil && p.nextMs > p.lastMs {
			_, skipped := series.after(p.lastMs, p.nextMs-1)
			p.skipped = max(p.skipped-skipped, 0)
		}
		p = progress{nextMs: p.lastMs, skipped: p.skipped, offset: ids.NoOffset}
	}
	p.partition = partition
	t.putNextTick(s, p)
	t.tx.Split()
}

// verify rewinds the schedules whose latest tick the lane's partition has lost.
func (w *writer) verify(ctx context.Context) error {
	type latestTick struct {
		s *schedule
		p progress
	}
	t, l := w.t, w.lane
	var all []latestTick
	err := t.update(func() {
		l.mustVerify = false // now, so that a change of leader during the calls is not overlooked
		for s := range l.members {
			if s.progress.offset != ids.NoOffset {
				all = append(all, latestTick{s, s.progress})
			}
		}
	})
	if err != nil {
		return err
	}
	for ticks := range slices.Chunk(all, maxLocated) {
		q := Locate{Shard: w.shard()}
		for _, k := range ticks {
			q.Offsets = append(q.Offsets, k.p.offset)
		}
		found, err := w.leader().Locate(ctx, q)
		if err == nil && len(found.Epochs) != len(ticks) {
			err = errcode.New(errcode.Internal, "the partition's leader has sent a malformed response")
		}
		if err != nil {
			return t.update(func() { l.mustVerify = true; t.retryCall(l, err) })
		}
		err = t.update(func() {
			for i, k := range ticks {
				// A request may have deleted or moved the schedule, or given it a timing that the tick does not belong to.
				unchanged := k.s.lane == l && k.s.progress.offset == k.p.offset
				if unchanged && k.p.isLost(found.End, found.Epochs[i]) {
					t.rewind(k.s, l.partition)
				}
			}
			l.problem = ""
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (t *Table) retryCall(l *lane, err error) {
	l.retryAt, l.problem = t.s.opts.Now().Add(callRetryDelay), errcode.ClientMessage(err)
}

// search stores the progress of the ticks that the lane's partition has from the mark on, and then deletes the mark.
func (w *writer) search(ctx context.Context) error {
	t, l, q := w.t, w.lane, Search{Shard: w.shard()}
	if err := t.update(func() { q.From, q.FromMs = l.mark, l.searchFromMs }); err != nil {
		return err
	}
	var damage string
	for end, bytes := ids.NoOffset, 0; damage == "" && (end == ids.NoOffset || q.From < end); {
		page, err := w.leader().Search(ctx, q)
		if err != nil {
			return t.update(func() { t.retryCall(l, err) })
		}
		if err := t.update(func() { w.adopt(page.Ticks) }); err != nil {
			return err
		}
		if end == ids.NoOffset {
			end = page.End
		}
		// A new leader's log can end earlier.
		end, q.From, bytes, damage = min(end, page.End), page.Next, bytes+page.Bytes, page.Damage
		if bytes > maxSearchBytes && q.From < end {
			damage = "too many records follow the mark"
		}
	}
	return t.update(func() {
		// Giving up can only repeat a tick. Insisting could stop all ticks for as long as one block is damaged.
		if damage != "" {
			t.s.opts.Logger.Warn("cannot check which ticks were written last, so they may be repeated",
				zap.String("tenant", t.topic.Tenant), zap.String("topic", t.topic.FullName()),
				zap.Int32("partition", l.partition), zap.String("error", damage))
		}
		l.mustSearch, l.problem = false, ""
		t.putMark(l, ids.NoOffset)
		t.stepEnded.Broadcast()
	})
}

// adopt stores the progress for each record that is the next tick of its schedule.
func (w *writer) adopt(found []FoundTick) {
	t := w.t
	for _, f := range found {
		// Any other time is that of a tick whose progress is stored, or of a job that a worker has published again.
		s, ok := t.schedules.Get(f.Name)
		if !ok || s.lane != w.lane || s.progress.nextMs != f.DueMs {
			continue
		}
		// If the zone's rules have changed, the tick stands for the time that the new ones give it.
		k := tick{s: s, def: s.def, dueMs: s.dueMs()}
		if k.series, k.err = t.timings.compile(k.def.Timing); k.err == nil {
			k.succeed(f.Written, t.s.nowMs())
		}
		t.finish(&k)
	}
}
