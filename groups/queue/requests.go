package queue

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// updateJob calls change for a delivered offset. j is nil if the record is finished.
func (q Queue) updateJob(ctx context.Context, offset ids.Offset, change func(g *group, j *job) error) error {
	return q.commit(ctx, func(m *machine) error {
		g := m.groups[q.name]
		if err := m.checkDelivered(g, offset); err != nil {
			return err
		}
		return change(g, g.jobs[offset])
	})
}

// checkDelivered returns an error unless offset is below the cursor of g, which may be nil.
func (m *machine) checkDelivered(g *group, offset ids.Offset) error {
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

// DeadLetter finishes a record and lists it as a dead letter. It fails with ErrClaimLost if the record has been
// delivered again: after the given attempt or, if that is 0, after its delivery to the given connection.
func (q Queue) DeadLetter(ctx context.Context, offset ids.Offset, attempt uint32, connection uint64) error {
	return q.updateJob(ctx, offset, func(g *group, j *job) error {
		switch {
		case j == nil:
			return errFinished
		case attempt != 0 && attempt != j.attempts:
			return ErrClaimLost
		case attempt == 0 && j.previous == connection && j.holder.Connection != connection:
			return ErrClaimLost
		}
		g.deadLetter(j)
		return nil
	})
}

// DeadLetters returns the offsets of the oldest MaxListedDeadLetters dead letters, in ascending order.
func (q Queue) DeadLetters(ctx context.Context) ([]ids.Offset, error) {
	return q.DeadLettersFrom(ctx, 0, MaxListedDeadLetters)
}

// DeadLettersFrom returns the offsets of the first limit dead letters at or after from, in ascending order.
func (q Queue) DeadLettersFrom(ctx context.Context, from ids.Offset, limit int) (offsets []ids.Offset, err error) {
	err = q.commit(ctx, func(m *machine) error {
		if g := m.groups[q.name]; g != nil {
			offsets = slices.Collect(maps.Keys(g.dead))
		}
		return nil
	})
	offsets = slices.DeleteFunc(offsets, func(o ids.Offset) bool { return o < from })
	slices.Sort(offsets)
	return offsets[:min(len(offsets), limit)], err
}

func (q Queue) updateDeadLetter(ctx context.Context, offset ids.Offset, change func(*group) error) error {
	return q.commit(ctx, func(m *machine) error {
		if g := m.groups[q.name]; g != nil {
			if _, ok := g.dead[offset]; ok {
				return change(g)
			}
		}
		return errNotDeadLetter
	})
}

// Discard deletes a dead letter.
func (q Queue) Discard(ctx context.Context, offset ids.Offset) error {
	return q.updateDeadLetter(ctx, offset, func(g *group) error {
		g.discard(offset)
		return nil
	})
}

// Redrive makes a dead letter ready for delivery, with its attempts reset. It fails if reader no longer finds the record.
func (q Queue) Redrive(ctx context.Context, offset ids.Offset, reader Reader) error {
	if err := q.updateDeadLetter(ctx, offset, func(*group) error { return nil }); err != nil {
		return err
	}
	spans := []Span{{From: offset, Next: offset, End: offset + 1}}
	err := reader.Read(spans, 1)
	reader.Discard()
	if err != nil && !isTrimmed(err) {
		return err
	}
	return q.updateDeadLetter(ctx, offset, func(g *group) error {
		if len(spans[0].Records) == 0 || offset < g.m.trimmed {
			return errRecordGone
		}
		if offset < g.next && g.jobs[offset] == nil { // otherwise a seek has already scheduled it
			if !g.memory.Admit(jobBytes) {
				return errMemoryFull
			}
			j := g.ensureJob(offset)
			j.redriven = true
			g.setState(j, ready)
			g.saveJob(j.offset)
		}
		g.discard(offset)
		return nil
	})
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
	InFlight      int // claimed or delayed
	Ready         int // waiting for redelivery
	DeadLetters   int
	Lag           int64 // unfinished records, including those that were never delivered
	OldestUnixMs  int64 // timestamp of the first unfinished record, or 0 if it is unknown
}

func (g *group) lag() int64 {
	b := g.m.bounds()
	return int64(max(b.HighWatermark-max(g.next, b.Start), 0)) + int64(len(g.jobs))
}

func (g *group) info() Info {
	return Info{
		Position: g.position(), HighWatermark: g.m.bounds().HighWatermark,
		InFlight: g.inFlight(), Ready: len(g.ready), DeadLetters: len(g.dead), Lag: g.lag(),
	}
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
