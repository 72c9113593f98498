package queue

import (
	"context"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// updateJob calls change for a delivered offset. j is nil if the record is finished or waiting.
func (q Queue) updateJob(ctx context.Context, offset ids.Offset, change func(g *group, j *job) error) error {
	return q.commit(ctx, func(m *machine) error {
		g := m.groups[q.name]
		if err := m.checkDelivered(g, offset); err != nil {
			return err
		}
		return change(g, g.jobs[offset])
	})
}

// checkDelivered is like checkPassed, but also rejects a job that is waiting for its first delivery.
func (m *machine) checkDelivered(g *group, offset ids.Offset) error {
	if err := m.checkPassed(g, offset); err != nil {
		return err
	}
	if w, waiting := g.waiting.get(offset); waiting && w.attempts == 0 && !w.redriven {
		return errNotDelivered
	}
	return nil
}

// checkPassed returns an error unless offset is below the cursor of g, which may be nil.
func (m *machine) checkPassed(g *group, offset ids.Offset) error {
	switch {
	case g != nil && offset < g.next:
		return nil
	case offset >= m.bounds().End:
		return errPastEnd
	}
	return errNotDelivered
}

// isClaimed reports whether the given delivery of j is still in progress.
func (j *job) isClaimed(attempt uint32) bool {
	return j != nil && j.state == claimed && j.attempts == attempt
}

// Ack finishes records, regardless of which consumer holds them. It is idempotent. If it rejects an offset, it
// changes nothing.
func (q Queue) Ack(ctx context.Context, offsets ...ids.Offset) error {
	return q.commit(ctx, func(m *machine) error {
		g := m.groups[q.name]
		for _, offset := range offsets {
			if err := m.checkDelivered(g, offset); err != nil {
				return err
			}
		}
		for _, offset := range offsets {
			if j := g.jobs[offset]; j != nil {
				g.finish(j)
				q.s.metrics.acked.Inc()
			} else if _, waiting := g.waiting.get(offset); waiting {
				g.removeWaiting(offset)
				q.s.metrics.acked.Inc()
			}
		}
		return nil
	})
}

// Nack releases a record for redelivery after delay, or after the queue's backoff if that is 0. A nonzero
// attempt restricts it to that delivery.
func (q Queue) Nack(ctx context.Context, offset ids.Offset, attempt uint32, delay time.Duration) error {
	return q.updateJob(ctx, offset, func(g *group, j *job) error {
		switch {
		case j == nil && (attempt == 0 || offset < g.position()):
		case attempt != 0 && !j.isClaimed(attempt):
			return ErrClaimLost
		case j.state == claimed || j.state == reserved:
			j.nacked = true
			g.fail(j, delay)
		}
		return nil
	})
}

// Extend makes a claim expire d from now, and returns d capped at Options.MaxVisibility.
func (q Queue) Extend(ctx context.Context, offset ids.Offset, attempt uint32, d time.Duration) (time.Duration, error) {
	if d <= 0 {
		return 0, errZeroExtension
	}
	d = min(d, q.s.opts.MaxVisibility)
	err := q.updateJob(ctx, offset, func(g *group, j *job) error {
		if !j.isClaimed(attempt) {
			return ErrClaimLost
		}
		g.setTimer(j, d)
		return nil
	})
	if errcode.Of(err) == errcode.StaleClaim { // includes claims that a seek has dropped
		err = ErrClaimLost
	}
	return d, err
}

// Special offsets for Seek.
const (
	Latest   ids.Offset = -1 // the high watermark
	Earliest ids.Offset = -2 // the log start offset
)

// Seek moves or creates the group, ends its claims and returns its position. With ifNew, an existing group is left
// unchanged.
func (q Queue) Seek(ctx context.Context, to ids.Offset, ifNew bool) (position ids.Offset, moved bool, err error) {
	err = q.commit(ctx, func(m *machine) error {
		switch g, b := m.groups[q.name], m.bounds(); {
		case g != nil && ifNew:
			position = g.position()
			return nil
		case to == Latest:
			to = b.HighWatermark
		case to == Earliest:
			to = b.Start
		case to < b.Start || to > b.HighWatermark:
			return errcode.Newf(errcode.InvalidRequest, "the offset must be between %d and %d", b.Start, b.HighWatermark)
		}
		g, err := m.ensureGroup(q.name, q.User)
		if err == nil {
			g.seek(to)
			position, moved = to, true
		}
		return err
	})
	return position, moved, err
}

// Info describes a group.
type Info struct {
	Position      ids.Offset // NoOffset if the group does not exist
	HighWatermark ids.Offset
	InFlight      int // claimed
	Ready         int // redeliveries and delayed jobs that are due
	DeadLetters   int
	Lag           int64 // unfinished records, including those that were never delivered
	OldestUnixMs  int64 // timestamp of the first unfinished record, or 0 if it is unknown

	Waiting  int   // delayed jobs that a poll has reached, and that are not due
	Removed  int64 // unfinished records that were deleted from the stream since the group was created
	Uncopied int   // dead letters that have yet to reach the dead-letter topic; 0 if there is no such topic
	// RetentionPercent is the part of the stream's retention time or size that the unfinished records need, counting a
	// waiting job at the age when it will be due. From 100 on, retention may delete one.
	RetentionPercent int
	Warnings         []string // about retention and the dead-letter topic, each with its remedy

	Partitions int // see knownPartitions; only Remote.Describe sets it
}

func (g *group) lag() int64 {
	b := g.m.bounds()
	return int64(max(b.HighWatermark-max(g.next, b.Start), 0)) + int64(len(g.jobs)+g.waiting.count)
}

// Groups describes all groups of a shard, by name. The caller must authorize the request first.
func (s *Service) Groups(ctx context.Context, shard ids.ShardID) (map[string]Info, error) {
	q, err := s.newHandle(shard, "")
	if err != nil {
		return nil, err
	}
	var found []status
	err = q.commit(ctx, func(m *machine) error {
		for _, g := range m.groups {
			found = append(found, g.status())
		}
		return nil
	})
	groups := map[string]Info{}
	for _, s := range found {
		groups[s.g.name] = s.complete(ctx)
	}
	return groups, err
}

// Describe returns the group's state without creating the group.
func (q Queue) Describe(ctx context.Context) (Info, error) {
	var s status
	err := q.commit(ctx, func(m *machine) error {
		s.Info = Info{Position: ids.NoOffset, HighWatermark: m.bounds().HighWatermark}
		if g := m.groups[q.name]; g != nil {
			s = g.status()
		}
		return nil
	})
	return s.complete(ctx), err
}

// Delete removes the group and its dead letters.
func (q Queue) Delete(ctx context.Context) (existed bool, err error) {
	err = q.commit(ctx, func(m *machine) error {
		g := m.groups[q.name]
		if existed = g != nil; existed {
			g.delete()
		}
		return nil
	})
	return existed, err
}
