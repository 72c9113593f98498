package queue

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
)

// A copy stores every unfinished job as a waiting job, so it has no claims. Its attempts start from zero, because
// this cluster's default limit may be lower, which would make a dead letter of a job without running it.

var (
	applyPageMethod = rpc.NewMethod[PageUpdate, PageResult]("Queues.ApplyPage", rpc.Control)

	errRecordsMissing = errcode.New(errcode.NotReady, "the partition does not have the queue's jobs yet")
	errCopyTooLarge   = errcode.New(errcode.LimitExceeded,
		"the queue's state does not fit into the memory for queues: raise memory_budget_bytes")
)

// PageUpdate changes the copy of a queue on a mirrored topic.
type PageUpdate struct {
	Shard ids.ShardID
	Group string
	// Position is the oldest unfinished job on the source. A missing queue is created there, even without a page.
	Position ids.Offset
	Page     []byte // may be empty
	// Stop is the offset from which the records are not those of the source, or ids.NoOffset.
	Stop ids.Offset
}

// PageResult is the state of a copy after a PageUpdate.
type PageResult struct {
	Local bool // the queue has been used here, and is unchanged
	// Checkpoint is the page's Next, unless the copy did not have its Since and has ignored it.
	Checkpoint Checkpoint
}

// ApplyPage applies u on the shard's leader, and waits for the commit. It fails if the shard lacks a record that the
// page names.
func (l Remote) ApplyPage(ctx context.Context, u PageUpdate) (PageResult, error) {
	return callLeader(ctx, l, applyPageMethod, u.Shard, u)
}

func (h remoteHandler) applyPage(ctx context.Context, _ ids.NodeID, u PageUpdate) (PageResult, error) {
	q, err := h.queue(u.Shard, u.Group)
	if err != nil {
		return PageResult{}, err
	}
	return q.applyPage(ctx, u)
}

func (q Queue) applyPage(ctx context.Context, u PageUpdate) (res PageResult, err error) {
	var page *Page
	if len(u.Page) > 0 {
		if page, err = DecodePage(u.Page); err != nil {
			return res, err
		}
	}
	stop := u.Stop
	if stop < 0 {
		stop = endOfOffsets
	}
	err = q.commit(ctx, func(m *machine) (err error) {
		if res.Local = m.yieldToSource(q.name); res.Local {
			return nil
		}
		g := m.groups[q.name]
		// A share group without a queue would start at the end, so the queue must exist even if the page fails.
		if g == nil || g.coverage.Phase != Started {
			if g, err = m.ensureGroup(q.name, "", Coverage{FromOldest: true}); err != nil {
				return err
			}
			b := m.bounds()
			g.seek(max(min(u.Position, stop, b.HighWatermark), b.Start))
			g.markStarted(true)
		}
		// Only a poll creates such jobs, and a poll makes the queue local. If they exist anyway, start again.
		if len(g.jobs)+g.keys.pending > 0 {
			g.seek(m.trimmed)
			g.source.checkpoint = Checkpoint{}
		}
		if page != nil && (page.Since == Checkpoint{} || page.Since == g.source.checkpoint) {
			err = g.source.applyPage(page, stop)
		}
		res.Checkpoint = g.source.checkpoint
		return err
	})
	return res, err
}

// applyPage makes the offsets of p below stop equal to the source's.
//
// Any prefix of its writes is safe. Each offset changes within one batch, to a state that it had on the source. The
// cursor advances last, and only over offsets that p describes.
func (s *sourceCopy) applyPage(p *Page, stop ids.Offset) error {
	g, m := s.g, s.g.m
	if min(p.end(), stop) > m.stream.Term().Bounds().HighWatermark || min(p.cursor, stop) > m.bounds().HighWatermark {
		return errRecordsMissing
	}
	if p.Since == (Checkpoint{}) {
		s.checkpoint = Checkpoint{} // if this page fails, the state may fit neither the old journal nor the new one
	}
	target := max(min(p.cursor, stop), m.trimmed)
	if target < g.next { // the source was rewound, or created again
		m.lowerFloor(target)
		g.putCursor(target)
		g.dropWaiting(target, math.MaxInt64, 0)
	}
	next := max(g.next, m.trimmed)
	for _, r := range p.ranges {
		if r.from <= next {
			next = max(next, min(r.end, target))
		}
	}
	// Removals come first, because they free memory and keys.
	s.removeOmitted(p, next)
	var changed []pageEntry
	added := 0
	for _, e := range p.entries {
		if e.offset >= stop {
			break
		}
		e = e.within(m.trimmed, next)
		if current := g.entryAt(e.offset); current != e {
			changed = append(changed, e)
			if current.flags == 0 {
				added++
			}
		}
	}
	if added > 0 && !g.memory.Admit(int64(added)*waitingJobBytes) {
		return errCopyTooLarge
	}
	if len(changed) > 0 {
		m.lowerFloor(changed[0].offset)
	}
	for _, e := range changed {
		s.setEntry(e)
	}
	if next != g.next {
		g.putCursor(next)
	}
	s.checkpoint = p.Next
	return nil
}

// within returns the part of e that a group can store, given its log start offset and its cursor.
func (e pageEntry) within(start, cursor ids.Offset) pageEntry {
	if e.offset < start || e.offset >= cursor {
		e.flags, e.dueMs, e.key = e.flags&^(hasJob|wasRedriven|holdsKey), 0, noKey
	}
	if e.offset < cursor {
		e.flags &^= hasCancellation
	}
	return e
}

// removeOmitted deletes the state of the offsets in p's ranges that have no entry. The cursor is about to move to next.
func (s *sourceCopy) removeOmitted(p *Page, next ids.Offset) {
	for _, r := range p.ranges {
		for _, offset := range s.g.offsetsWithState(r, math.MaxInt) {
			_, listed := slices.BinarySearchFunc(p.entries, offset, func(e pageEntry, offset ids.Offset) int {
				return cmp.Compare(e.offset, offset)
			})
			if listed {
				continue
			}
			e := pageEntry{offset: offset}
			// The cursor replaces this cancellation. If it were deleted first, a crash in between would run the job.
			if offset < next && s.g.isCancelled(offset) {
				e.flags = hasCancellation
			}
			s.setEntry(e)
		}
	}
}

// setEntry stores the state of one offset in one batch.
func (s *sourceCopy) setEntry(e pageEntry) {
	g := s.g
	defer g.m.split()
	offset, old := e.offset, g.entryAt(e.offset)
	switch {
	case e.has(hasDeadLetter) && (e.letter != old.letter || !old.has(hasDeadLetter)):
		g.putDeadLetter(e.letter)
	case !e.has(hasDeadLetter) && old.has(hasDeadLetter):
		g.discard(offset)
	}
	if old.has(hasJob) {
		g.removeWaiting(offset) // also frees its key
	}
	if e.has(hasJob) {
		w := waitingJob{storedJob: storedJob{redriven: e.has(wasRedriven)}, dueMs: e.dueMs}
		if e.has(holdsKey) {
			// A job without attempts would be scanned, and would queue behind itself. This attempt does not count.
			w.attempts, w.refunds = 1, 1
			s.holdKey(offset, e.key)
		}
		g.addWaiting(offset, w)
	}
	switch cancelled := g.isCancelled(offset); {
	case e.has(hasCancellation) && !cancelled:
		epoch := g.m.stream.EpochAt(offset)
		g.cancelled.Set(offset, epoch)
		g.chargeJobs()
		g.put(cancellationRecord, offset, binary.BigEndian.AppendUint32(nil, uint32(epoch)))
	case !e.has(hasCancellation) && cancelled:
		g.dropCancellation(offset)
	}
}

// holdKey makes offset the active job of a key. A copy has no pending jobs.
func (s *sourceCopy) holdKey(offset ids.Offset, key keyHash) {
	g := s.g
	if k := g.keys.keys[key]; k != nil {
		// The other job has lost the key on the source, and a later entry has its state. Until then it is scanned like
		// any job that is due, so the two cannot overlap.
		other := k.active
		w, _ := g.waiting.get(other)
		g.removeWaiting(other)
		g.addWaiting(other, waitingJob{storedJob: storedJob{redriven: w.redriven}, dueMs: w.dueMs})
	}
	g.keys.add(offset, key, false)
	g.keys.take(offset, true)
	g.saveJob(offset)
}
