package queue

import (
	"math"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/replica/projection"
)

// removals counts the unfinished records of a group that were deleted from the stream. It is stored.
type removals struct {
	count  int64
	lastMs int64      // Unix time of the latest one
	end    ids.Offset // the offsets below it are counted, or were deleted before the group was created
}

func (g *group) countRemoved(n int64) {
	// The time of the latest loss decides how long its warning lasts, so it must not change without a loss.
	if n > 0 {
		g.m.s.metrics.removed.Add(float64(n))
		g.putRemovals(removals{g.removed.count + n, g.m.s.nowMs(), max(g.removed.end, g.m.trimmed)})
	}
}

// trimJobs finishes the jobs below the log start offset, whose records have been deleted, and adds the unfinished ones
// to each group's count of removals. For one group, the deleted offsets have up to two parts:
//
//	                   g.next                  start
//	---- already read ---|------ never read ------|---- still in the log ----
//
// Below the cursor, the group tracks each unfinished job, so those are counted one by one. From the cursor on it tracks
// only cancellations, so the count is the length of that range without the cancelled offsets.
func (m *machine) trimJobs() {
	start := m.bounds().Start
	// Every request gets here, so the jobs are visited only after the log start offset has moved.
	if start <= m.trimmed {
		return
	}
	m.trimmed = start
	for _, g := range m.groups {
		// An unfinished job below the cursor is pending behind its key, is waiting for its time, or is in g.jobs.
		jobs := g.dropPending(start, 0) + g.dropWaiting(0, start, 0)
		for _, j := range g.jobs {
			if j.offset < start {
				g.drop(j)
				m.split()
				jobs++
			}
		}
		g.failures.dropBelow(start)
		m.s.metrics.skipped.Add(float64(jobs))
		// The cursor may stay below start until the next poll. The offsets below removed.end are left out, because an
		// earlier call has counted them, or they were deleted before the group existed. If the cursor is beyond start,
		// unread is negative.
		unread, cancelled := int64(start-max(g.next, g.removed.end)), g.cancelled.Len()
		if first, _, ok := g.cancelled.Min(); ok && first < start {
			// The cursor must replace these cancellations, because the next leader's log may start earlier.
			g.skipTo(start)
			g.putCursor(start)
			// putCursor has deleted the cancellations below start. Those jobs were finished, and are no loss.
			unread -= int64(cancelled - g.cancelled.Len())
		}
		g.countRemoved(jobs + max(unread, 0))
		if g.dead.Len() > g.dead.uncopied.Len() { // some dead letters have been copied to the dead-letter topic
			g.copier.updateTarget() // if that topic was replaced, its copies are gone, and the dead letters must stay
			// These can no longer be redriven, and the dead-letter topic keeps the record of their failure.
			g.discardWhere(func(l DeadLetter) bool { return l.Copied && l.Offset < start })
		}
	}
}

// maintain is the periodic check of a shard.
func (m *machine) maintain(*projection.Tx) {
	defer m.flush()
	m.trimJobs()
	m.expireDeletions()
	if m.schedules != nil {
		m.schedules.Maintain()
	}
	for _, g := range m.groups {
		g.refreshSettings() // wakes the polls if the order was turned off
		// No other event notices that the dead-letter topic was replaced while all dead letters are marked as copied.
		if g.dead.Len() > 0 {
			g.copier.updateTarget()
		}
		// A dead letter that has no record, or whose copy is in a dead-letter topic, is kept while there is memory for it.
		if g.dead.Len() > 0 && m.accountOf(g.user).Low() {
			n := g.discardWhere(func(l DeadLetter) bool { return l.Copied || l.Offset < m.trimmed })
			m.s.metrics.evicted.Add(float64(n))
		}
		g.copier.schedule()
	}
	m.updateFloor()
}

// measureRetention sets RetentionPercent and limitedBySize. It requires oldestMs, and must be called without the
// lock.
func (s *status) measureRetention() {
	m := s.g.m
	img := m.s.opts.Image()
	t := img.TopicByID(m.topic.ID)
	if t == nil || !t.Config.CleanupDelete {
		return
	}
	var age, size float64
	// A negative limit means that there is none. A timestamp of 0 is unknown, and would make the job seem decades old.
	if limit := t.Config.RetentionMs; limit >= 0 && s.oldestMs != 0 {
		age = float64(img.ShelfTime().AgeMs(s.oldestMs, m.s.nowMs())) / float64(max(limit, 1))
	}
	if limit := t.Config.RetentionBytes; limit >= 0 {
		size = float64(m.stream.Available(s.oldest, math.MaxInt)) / float64(max(limit, 1))
	}
	s.RetentionPercent = int(min(100*max(age, size), math.MaxInt32))
	s.limitedBySize = 100*size >= retentionWarningPercent
}

// keptRecords describes the expired records that retention keeps for a queue.
type keptRecords struct {
	bytes int64 // on all partitions of the status
	// The rest is about the partition that keeps the most.
	partition      int32
	from           ids.Offset
	partitionBytes int64
}

func (k *keptRecords) add(o keptRecords) {
	total := k.bytes + o.bytes
	if o.partitionBytes > k.partitionBytes {
		*k = o
	}
	k.bytes = total
}

// measureKept sets s.kept and s.keptLimit. It must be called without the lock.
func (s *status) measureKept() {
	m := s.g.m
	if t := m.s.opts.Image().TopicByID(m.topic.ID); t != nil {
		s.keptLimit = t.KeptJobBytes()
	}
	bytes := m.stream.KeptBytes(s.needed)
	s.kept = keptRecords{bytes: bytes, partition: m.shard.Partition, from: s.needed, partitionBytes: bytes}
}
