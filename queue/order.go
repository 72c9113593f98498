package queue

import (
	"slices"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// An ordered queue runs the jobs of each key one at a time, in offset order. See docs/design/queues.md.
//
// A poll never delivers a record on its first read. It first scans records, which only reads their keys and makes them
// pending. A pending job has no job struct, so it is small. It is runnable if it is the lowest pending job of a key
// that has no active job, and blocked otherwise. A poll activates runnable jobs, which makes them ready. From then on
// they are ordinary jobs, except that they hold their keys until they are finished.
//
// A job that waits for its first delivery, because it is delayed or redriven, has no key. It is scanned when it is due.

const (
	// maxDueScan limits the due jobs that one plan examines.
	maxDueScan = maxPollRecords
	// uncommittedScanRecords is the size up to which a poll does not wait for a scan's commit before it delivers.
	uncommittedScanRecords = blockOffsets
	// Pending jobs leave a third of their user's memory free, except for minScanBytes in each partition.
	reservedMemoryDivisor = 3
	minScanBytes          = 32 << 10
)

// claimRound is the state of one attempt of a poll to find records.
type claimRound struct {
	planned bool // the round's first plan has set end and dueMs
	// end is the high watermark at the first plan, and limits the scans. A later record may have been written after
	// dueMs, when a waiting job of its key had become due, and must not overtake that job.
	end ids.Offset
	// dueMs is the time up to which jobs count as due. It advances only after a scan of new records, or a steady supply
	// of due jobs could keep the poll scanning.
	dueMs   int64
	scanned bool // the round has scanned new records
}

// ordered reports whether g keeps order per key.
func (g *group) ordered() bool {
	g.refreshSettings()
	return g.byKey
}

// planScan adds spans to the plan if keys must be read before up to wanted jobs are delivered. mayActivate is false
// while due jobs with unknown keys may remain, because one of them may be the next job of its key.
func (p *Poller) planScan(wanted int) (mayActivate bool) {
	g, next := p.g, &p.plan
	// Scans use the round's time, like the timetable. With a later time, a new record would overtake a waiting job of its
	// key that is due as well. With an earlier one, after the cluster's clock has gone back, the poll would read the due
	// jobs again and again.
	scan := withholding{nowMs: p.round.dueMs, scan: true}
	if g.keys.runnable.Len() > 0 && g.scanLimit() == 0 {
		// Due jobs with new keys would exceed the memory limit. They can wait, because the runnable jobs will free memory.
		return true
	}
	due, complete := g.waiting.dueForFirstDelivery(p.round.dueMs, maxDueScan)
	if len(due) > 0 {
		// The schedule lists the jobs by time, but a Reader passes over the stream once, in offset order.
		slices.Sort(due)
		next.add(due, len(due))
		for i := range next.spans {
			next.spans[i].withheld = scan
		}
		return false
	}
	// One scan for each round lets other keys overtake a busy one, and fast producers cannot keep the poll scanning.
	available := g.keys.runnable.Len() + len(p.selectReady(wanted).offsets)
	if g.waiting.nextDueMs() <= p.round.dueMs || len(g.reservedFor(p.req.Consumer)) > 0 {
		// A retry that is due, or a job that is reserved for this consumer, can be delivered without a scan.
		available++
	}
	// A poll without any job keeps scanning, because a free key may follow any number of blocked jobs. New records can
	// wait while due jobs remain to be examined.
	enough := available >= wanted || available > 0 && p.round.scanned || !complete
	if end := p.scanEnd(); !enough && g.next < end {
		// A limit of 0 must not reach the span, where it would select the default.
		if scan.maxRecords = g.scanLimit(); scan.maxRecords > 0 {
			p.round.scanned = true
			next.spans = []Span{{From: g.next, Next: g.next, End: end, fresh: true, withheld: scan}}
			next.maxRecords = maxPollRecords // only undeliverable records count
		}
	}
	return complete
}

// scanEnd returns the offset before which this round may scan new records.
func (p *Poller) scanEnd() ids.Offset { return min(p.round.end, p.g.m.bounds().HighWatermark) }

// scanLimit returns how many more pending jobs fit in half of the memory that g can use.
func (g *group) scanLimit() int {
	available := g.memory.Available()
	free := min((available+g.memory.Used())/2-g.keys.totalBytes(), available)
	// Each partition takes half of what the others have left, so together they could still take everything.
	spare := available - g.m.accountOf(g.user).Limit()/reservedMemoryDivisor
	free = min(free, max(spare, minScanBytes-g.keys.totalBytes()))
	if g.keys.pending == 0 && available >= jobBytes {
		free = max(free, maxPendingBytes) // only active jobs use the memory, and the in-flight limit covers those
	}
	return int(min(max(free/maxPendingBytes, 0), maxWithheldRecords))
}

// queueScanned makes the due jobs of a scanned span pending, unless they have changed during the read.
func (g *group) queueScanned(span Span) {
	// Both lists are in offset order. The Reader may have stopped at span.Next, so nothing is known about the records
	// from there on, and their jobs keep waiting for the next scan.
	scanned, unreadable := span.withheld.records, span.Records
	for o := span.From; o < span.Next; o++ {
		w, waiting := g.waiting.get(o)
		// A job that was finished or rescheduled meanwhile must not become pending as well, or it would run twice.
		unchanged := waiting && w.attempts == 0 && w.dueMs <= span.withheld.nowMs
		switch {
		case len(scanned) > 0 && scanned[0].offset == o:
			if unchanged {
				g.addPending(o, scanned[0].key, w.redriven)
			}
			scanned = scanned[1:]
		case len(unreadable) > 0 && unreadable[0].Offset == o:
			// Without its key, the job cannot be ordered. As a dead letter, it blocks nothing and is visible.
			if unchanged {
				g.addDeadLetter(o, 0, Undeliverable)
			}
			unreadable = unreadable[1:]
		case unchanged: // removed by compaction
			g.m.s.metrics.skipped.Inc()
			g.countRemoved(1)
		}
		if unchanged {
			g.removeWaiting(o) // in the same batch as what replaces it
		}
	}
}

func (g *group) addPending(offset ids.Offset, key keyHash, redriven bool) {
	before := g.keys.runnable.Len()
	g.keys.add(offset, key, redriven)
	g.saveJob(offset)
	// A poll that waits for memory is not woken by new records, and the poll that has scanned this job may end without
	// taking it. If a job was runnable already, the polls were woken for that one.
	if before == 0 && g.keys.runnable.Len() > 0 {
		g.changed.Broadcast()
	}
}

// activate makes up to limit pending jobs ready, and reports whether there were any. If the order has been turned off,
// it ignores their keys. It needs no admission: finishing known jobs is what frees memory.
func (g *group) activate(limit int) (activated bool) {
	for offset := ids.Offset(0); limit > 0 && g.keys.pending > 0; limit-- {
		found := true
		if g.byKey {
			offset, found = g.keys.runnable.Min()
		} else {
			offset = g.keys.firstPending(offset, false)
		}
		if !found {
			break // all pending jobs are blocked
		}
		j := g.ensureJob(offset)
		// With the order turned off, the job does not take its key, which an earlier job may still hold.
		j.redriven = g.keys.take(offset, g.byKey)
		g.setState(j, ready)
		g.saveJob(offset)
		activated = true
	}
	return activated
}

// releaseKey frees the key of offset once it has neither a job nor a waiting job.
func (g *group) releaseKey(offset ids.Offset) {
	if g.keys.blocks.Len() == 0 || !g.keys.isActive(offset) || g.jobs[offset] != nil {
		return // it holds no key, or it is unfinished and the key's next job must not overtake it
	}
	if _, waiting := g.waiting.get(offset); waiting {
		return // a job keeps its key until its retry
	}
	before := g.keys.runnable.Len()
	g.keys.release(offset)
	// If this was a waiting job, the caller writes only its tombstone, and not the block that stores the key.
	g.saveJob(offset)
	// A waiting poll has something to gain only if the key has a next job.
	if g.keys.runnable.Len() > before {
		g.changed.Broadcast()
	}
}

// dropPending finishes the pending jobs below end and returns their number. Those that were redriven and are below
// deadBelow become dead letters again.
func (g *group) dropPending(end, deadBelow ids.Offset) (n int64) {
	for offset := g.keys.firstPending(0, false); offset < end; n++ {
		if g.keys.take(offset, false) && offset < deadBelow {
			// It was redriven, and would otherwise be neither delivered nor listed.
			g.addDeadLetter(offset, 0, SkippedBySeek)
		}
		g.saveJob(offset)
		g.failures.release(offset)
		next := g.keys.firstPending(offset, false)
		// A split writes the block, so one for each job would write the same block up to 64 times.
		if blockBase(next) != blockBase(offset) {
			g.m.split()
		}
		offset = next
	}
	if n > 0 {
		g.changed.Broadcast() // the next job of a key may be runnable, or there may be memory for a scan
	}
	return n
}

// loadKeys indexes the replayed blocks. The cursor must be final. It drops what disagrees with the jobs, which happens
// only if the stream has lost records or a repair has dropped state records.
func (g *group) loadKeys() {
	x := &g.keys
	for _, base := range x.blocks.Keys() {
		b := x.block(base)
		before := b.pending | b.active
		for offset := range offsetsIn(base, before|b.hashed) {
			if !g.loadKey(b, offset) {
				x.forget(b, bitOf(offset))
			}
		}
		// Store what was dropped, or a later load could apply it to the jobs that reuse these offsets. A block that
		// has only hashes is left by a repair, and this deletes it.
		if after := b.pending | b.active; after != before || after == 0 {
			g.saveJob(base)
			g.m.split()
		}
	}
	g.chargeJobs()
}

// loadKey indexes one offset of b, and returns false if the block should not have it.
func (g *group) loadKey(b *keyBlock, offset ids.Offset) bool {
	bit := bitOf(offset)
	pending, active, hashed := b.pending&bit != 0, b.active&bit != 0, b.hashed&bit != 0
	_, hasJob := g.waiting.get(offset)
	hasJob = hasJob || g.jobs[offset] != nil
	switch {
	case offset >= g.next:
		return false // the next scan reads this offset, and would add the job a second time
	case pending && hasJob:
		return false // it would be delivered once as a job, and again when it is activated
	case !pending && !(active && hasJob):
		return false // nothing would ever finish the job, so its key would stay held
	case !hashed:
		if pending { // the job must not be lost with its key, so scan it again
			g.addWaiting(offset, waitingJob{storedJob: storedJob{redriven: b.redriven&bit != 0}, dueMs: g.m.s.nowMs()})
		}
		return false
	}
	hash := b.hashes[b.index(bit)]
	if pending {
		g.keys.enqueue(offset, hash)
		return true
	}
	if k := g.keys.keys[hash]; hash == noKey || k != nil && k.active != ids.NoOffset {
		return false // the job remains, but a key has only one active job
	}
	k := g.keys.ensureKey(hash)
	if k.active = offset; len(k.pending) > 0 {
		g.keys.runnable.Delete(k.pending[0]) // a delayed job with a lower offset
	}
	return true
}

// mayStillRun reports whether a worker may have received j from an earlier leader, and later jobs must wait for it.
// While the order is being turned on, that includes the jobs without a key.
func (j *job) mayStillRun() bool {
	g := j.group
	return j.attempts > 0 && (g.keys.isActive(j.offset) || g.ordered() && g.order.phase != orderOn)
}

// holdKey claims j for a worker of an earlier leader, so that neither j nor the next job of its key overlaps with it.
func (j *job) holdKey() {
	g := j.group
	g.setState(j, claimed)
	// The queue's timeout may have been lowered since the worker was granted its own.
	g.setTimer(j, max(j.claimTime(), g.longestVisibility()))
}

// longestVisibility returns the visibility timeout of native workers or of share consumers, whichever is longer.
func (g *group) longestVisibility() time.Duration {
	share := g.m.s.opts.Image().GroupConfig(g.m.topic.Tenant, g.name).QueueSettings()
	return max(g.settings(share).Visibility, g.settings(metadata.QueueSettings{}).Visibility)
}

// addOrder adds the fields about blocked jobs to s.
func (g *group) addOrder(s *status) {
	// The pending jobs of a queue whose order was turned off are unfinished, but no longer wait for their keys.
	if !g.ordered() {
		return
	}
	s.Blocked = g.keys.pending - g.keys.runnable.Len()
	s.Blocker, s.BehindBlocker = g.keys.blocker()
	// The warning blames blocked jobs for delaying later ones, so there must be some of each.
	s.scanStopped = s.Blocked > 0 && g.next < s.HighWatermark && g.scanLimit() == 0
}
