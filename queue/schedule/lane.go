package schedule

import (
	"time"

	"github.com/felixlog/felix/internal/deadline"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// lane holds the schedules of a table whose ticks go to one partition. Each lane has its own task, so a partition that
// is slow or offline delays only its own ticks.
type lane struct {
	partition int32
	members   map[*schedule]struct{}
	timers    deadline.Queue[schedule] // by the cluster's clock
	wake      deadline.Entry[lane]     // in Table.wakes, unless the lane has a task or nothing to do
	hasTask   bool

	// mark is the offset from which the partition can have ticks whose progress is not stored, or ids.NoOffset.
	mark ids.Offset
	// mustSearch is set while it is unknown which such ticks it has. Without a mark, the search starts at the time
	// searchFromMs.
	mustSearch   bool
	searchFromMs int64
	// mustVerify is set if the partition may have lost ticks whose progress is stored. termStart is the partition's as of
	// then.
	mustVerify bool
	termStart  ids.LeaderEpoch

	retryAt  time.Time // no search or verification starts before this
	resumeAt time.Time // no step starts before this; see finish
	problem  string    // why the latest call to the partition's leader has failed
}

func (t *Table) laneOf(partition int32) *lane {
	l := t.lanes[partition]
	if l == nil {
		l = &lane{partition: partition, members: map[*schedule]struct{}{}, mark: ids.NoOffset}
		if partitions := t.currentTopic().Partitions; int(partition) < len(partitions) {
			l.termStart = partitions[partition].TermStart
		}
		t.lanes[partition] = l
	}
	return l
}

// setWake must follow each change that affects when l needs a task.
func (t *Table) setWake(l *lane) {
	next := l.timers.Next()
	switch {
	case l.hasTask:
		next = time.Time{}
	case l.mustSearch || l.mustVerify:
		next = latest(l.retryAt, t.s.opts.Now())
	case !next.IsZero():
		next = latest(l.resumeAt, next)
	}
	if next.IsZero() {
		t.wakes.Remove(&l.wake)
	} else {
		t.wakes.Set(l, &l.wake, next)
	}
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// setTimer puts s into the lane of its progress, and sets the time of its next tick or of its end.
func (t *Table) setTimer(s *schedule) {
	l := t.laneOf(s.progress.partition)
	if s.lane != l {
		t.leaveLane(s)
		s.lane, l.members[s] = l, struct{}{}
	}
	switch {
	case s.progress.nextMs == 0:
		l.timers.Set(s, &s.timer, time.UnixMilli(s.progress.writtenMs+keepDoneMs+1))
	case s.def.pause.isManual():
		l.timers.Remove(&s.timer)
	default:
		l.timers.Set(s, &s.timer, time.UnixMilli(s.dueMs()))
	}
	t.setWake(l)
}

func (t *Table) leaveLane(s *schedule) {
	if l := s.lane; l != nil {
		l.timers.Remove(&s.timer)
		delete(l.members, s)
		s.lane = nil
		t.setWake(l)
	}
}

// partitionOf returns the partition to which a tick of d belongs.
func (s *Service) partitionOf(topic *metadata.Topic, d *Definition) int32 {
	if d.Key == "" || len(topic.Partitions) == 1 {
		return 0
	}
	return s.opts.Place(topic, []byte(d.Key))
}

// replan stores the partition and the time of the next tick of s, if its key, the topic's partitions or its zone's
// rules have changed them. It reports whether it did. The lane of s must not need a search, because that looks for the
// tick at the stored place and time.
func (t *Table) replan(s *schedule, topic *metadata.Topic) bool {
	p := s.progress
	p.nextMs = s.dueMs()
	if partition := t.s.partitionOf(topic, &s.def.Definition); partition != p.partition {
		p.partition, p.offset = partition, ids.NoOffset
	}
	if p == s.progress {
		return false
	}
	t.putNextTick(s, p)
	return true
}

// noteLeaders has the lanes verified whose partitions have changed their leader.
func (t *Table) noteLeaders(topic *metadata.Topic) {
	if topic == t.noted {
		return
	}
	t.noted = topic
	for partition, l := range t.lanes {
		// A new leader of partition 0 loads the table again.
		if partition == 0 || int(partition) >= len(topic.Partitions) {
			continue
		}
		if epoch := topic.Partitions[partition].TermStart; epoch != l.termStart {
			l.termStart, l.mustVerify = epoch, true
			t.setWake(l)
		}
	}
}
