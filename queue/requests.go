package queue

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/queue/queuetypes"
)

// checkDelivery is like checkDelivered. A nonce proves that there was a delivery, which must then have ended for good.
func (m *machine) checkDelivery(g *group, d Delivery) error {
	err := m.checkDelivered(g, d.Offset)
	if err != nil && d.Nonce != 0 {
		return ErrClaimLost
	}
	return err
}

// checkDelivered is like checkPassed, but also rejects a job that is waiting for its first delivery.
func (m *machine) checkDelivered(g *group, offset ids.Offset) error {
	if err := m.checkPassed(g, offset); err != nil {
		return err
	}
	if w, waiting := g.waiting.get(offset); waiting && w.attempts == 0 && !w.redriven {
		return errNotDelivered
	}
	// After a seek or a redrive, a late request can name such a job. Finishing it would break the order of its key.
	j := g.jobs[offset]
	if activated := j != nil && j.attempts == 0 && g.keys.isActive(offset); activated || g.keys.isPending(offset) {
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

// Delivery identifies a delivery of a record. Without an Attempt and a Nonce, it matches any.
type Delivery struct {
	Offset  ids.Offset
	Attempt uint32
	Nonce   uint32 // from Record, or 0
}

// Ack finishes records, even if their claims have expired. It can be repeated. It returns ErrClaimLost if a record is
// unfinished and has been delivered again, or if it names a nonce and something else has finished the record. If it
// rejects a delivery, it changes nothing.
func (q Queue) Ack(ctx context.Context, deliveries ...Delivery) error {
	acks := make([]jobAck, len(deliveries))
	for i, d := range deliveries {
		acks[i] = jobAck{offset: d.Offset, ackType: AckAccept, attempt: d.Attempt, nonce: d.Nonce}
	}
	return q.change(ctx, func(m *machine) error {
		g := m.groups[q.name]
		for _, d := range deliveries {
			if err := m.checkDelivery(g, d); err != nil {
				return err
			}
		}
		return q.acknowledge(g, acks, ErrClaimLost)
	})
}

// OwnTimeout is the Update.Duration that renews a claim for as long as its poll or its last extension has asked for.
const OwnTimeout time.Duration = -1

// Update is a change to one job.
type Update struct {
	Delivery
	// Duration is the delay of AckRelease, where 0 selects the queue's backoff, or the timeout of AckRenew. It is capped
	// at Options.MaxVisibility.
	Duration time.Duration
	// Error says why AckRelease or AckReject ends the delivery. It never fails the update: it is cut to 1,024 bytes,
	// and dropped if the texts fill a quarter of the account. Other types ignore it.
	Error string
}

// UpdateEach applies an acknowledgement type other than AckGap to at most 1,000 jobs with one commit. It sets the
// Duration of each renewal to the timeout that was granted. An update that is rejected changes nothing and does not
// affect the others.
//
// results has the error of each update, and is valid only if err is nil. That is ErrClaimLost as for Ack, and also if
// the update needs a claim that has ended. A rejection that names no delivery gets it if the job has been delivered
// again after its delivery to connection.
func (q Queue) UpdateEach(
	ctx context.Context, ackType int8, connection uint64, updates ...Update,
) (results []error, err error) {
	// A block of jobs is written whenever the next update is for another block, so apply them in offset order.
	order := make([]int, len(updates))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(updates[a].Offset, updates[b].Offset) })
	results = make([]error, len(updates))
	err = q.change(ctx, func(m *machine) error {
		for _, i := range order {
			results[i] = q.update(m, ackType, connection, &updates[i])
		}
		return nil
	})
	return results, err
}

// UpdateOne is UpdateEach for one job. It returns the Duration that was granted to a renewal.
func (q Queue) UpdateOne(ctx context.Context, ackType int8, connection uint64, u Update) (time.Duration, error) {
	err := q.change(ctx, func(m *machine) error { return q.update(m, ackType, connection, &u) })
	return u.Duration, err
}

// update validates and applies one update. If it returns an error, it has changed nothing.
func (q Queue) update(m *machine, ackType int8, connection uint64, u *Update) error {
	g := m.groups[q.name]
	err := m.checkDelivery(g, u.Delivery)
	switch {
	case ackType == AckRenew && u.Duration == 0:
		return errZeroExtension
	case ackType == AckRenew && errcode.Of(err) == errcode.StaleClaim: // includes claims that a seek has dropped
		return ErrClaimLost
	case err != nil:
		return err
	case ackType == AckRenew:
		u.Duration = min(q.renewalTime(g, u), q.s.opts.MaxVisibility)
	case ackType == AckReject && u.Nonce == 0:
		if err := g.checkRejection(u.Delivery, connection); err != nil {
			return err
		}
	}
	a := jobAck{
		offset: u.Offset, ackType: ackType, duration: u.Duration, attempt: u.Attempt, nonce: u.Nonce, failure: u.Error,
	}
	return q.acknowledge(g, []jobAck{a}, ErrClaimLost)
}

func (q Queue) renewalTime(g *group, u *Update) time.Duration {
	switch j := g.jobs[u.Offset]; {
	case u.Duration != OwnTimeout:
		return u.Duration
	case j != nil && j.claimMs > 0:
		return j.claimTime()
	}
	return g.settings(q.Defaults).Visibility
}

// Special offsets for Seek.
const (
	Latest   ids.Offset = -1 // the high watermark
	Earliest ids.Offset = -2 // the log start offset
)

// Seek moves or creates the group, ends its claims and returns its position. With ifNew, a Started group is left
// unchanged. It also creates a group that was retired.
func (q Queue) Seek(ctx context.Context, to ids.Offset, ifNew bool) (position ids.Offset, moved bool, err error) {
	err = q.commit(ctx, func(m *machine) (err error) {
		g, b := m.groups[q.name], m.bounds()
		// On an empty shard, an offset may stand for either end. Take it for the one that skips no job elsewhere.
		fromOldest := to != Latest && to <= b.Start
		// The settings have created the queue, so a default position must not skip the jobs since then.
		if g != nil && g.coverage.Phase == Configured && ifNew && to == Latest {
			to = m.atMost(g.coverage.End)
		}
		position, moved, err = q.seek(m, to, ifNew, fromOldest)
		return err
	})
	return position, moved, err
}

// Start creates the group at an offset, unless it is Started. A group in another phase starts no later than where its
// queue began. Start fails with ErrDeleted if the group was retired, unless the caller is a share consumer that has
// joined its group since. joinedMs is the Unix time of that, or 1 if the time is unknown. It is 0 for other callers.
func (q Queue) Start(ctx context.Context, to ids.Offset, joinedMs int64) error {
	return q.commit(ctx, func(m *machine) error {
		if err := m.checkNotDeleted(q.name, joinedMs); err != nil {
			return err
		}
		_, retired := m.deletions[q.name]
		switch g := m.groups[q.name]; {
		case g == nil || retired || g.coverage.Phase == Started:
		case g.coverage.FromOldest:
			to = Earliest
		case to == Latest || to > g.coverage.End:
			to = m.atMost(g.coverage.End)
		}
		_, _, err := q.seek(m, to, true, false)
		return err
	})
}

// atMost returns the target of a seek that skips no record from offset on.
func (m *machine) atMost(offset ids.Offset) ids.Offset {
	// Retention may have deleted the record, and a new leader may not know yet that it is committed.
	if offset <= m.lowerFloor(offset) {
		return Earliest
	}
	return min(offset, m.bounds().HighWatermark)
}

// seek stores fromOldest as in Coverage, unless the group is Started.
func (q Queue) seek(m *machine, to ids.Offset, ifNew, fromOldest bool) (position ids.Offset, moved bool, _ error) {
	_, retired := m.deletions[q.name]
	if g := m.groups[q.name]; g != nil && ifNew && !retired && g.coverage.Phase == Started {
		return g.position(), false, nil
	}
	if err := m.checkNotCopied(q.name); err != nil {
		return 0, false, err
	}
	// Without a mark, a new queue on a read-only topic would pass for a copy. A worker must not start such a queue
	// before the mirror has checked that the source has none.
	besideSource := m.sourceOwns(q.name) != nil
	if besideSource && ifNew {
		if err := admitPoll(m, q.name); err != nil {
			return 0, false, err
		}
	}
	switch b := m.bounds(); {
	case to == Latest:
		to = b.HighWatermark
	case to == Earliest:
		to = b.Start
	case to < b.Start || to > b.HighWatermark:
		return 0, false, errSeekRange(b.Start, b.HighWatermark)
	default:
		// Retention may be deleting the record, although it is still readable.
		if start := m.lowerFloor(to); to < start {
			return 0, false, errSeekRange(start, b.HighWatermark)
		}
	}
	g, err := m.ensureGroup(q.name, q.User, Coverage{FromOldest: fromOldest})
	if err != nil {
		return 0, false, err
	}
	// This comes first. If a crash separated the two, a share consumer could otherwise move the new position.
	g.markStarted(fromOldest)
	g.seek(to)
	g.copier.noteReader(q.ReadsKafkaGroup)
	// A seek with ifNew only gives a missing queue a default position, which a mirror may still replace.
	if !ifNew || besideSource {
		g.source.markLocal()
	}
	return to, true, nil
}

func errSeekRange(start, end ids.Offset) error {
	return errcode.Newf(errcode.InvalidRequest, "the offset must be between %d and %d", start, end)
}

// Info describes a group.
type Info struct {
	Position      ids.Offset // NoOffset if the group does not exist
	HighWatermark ids.Offset
	queuetypes.Counts

	Uncopied int // dead letters that have yet to reach the dead-letter topic; 0 if there is no such topic
	// RetentionPercent is the part of the stream's retention time or size that the unfinished records need. From 100
	// on, retention deletes them, unless metadata.Topic.KeptJobBytes covers them.
	RetentionPercent int
	Warnings         []string // about retention and the dead-letter topic, each with its remedy

	// BehindBlocker of the Blocked jobs wait for the job at offset Blocker, which blocks the most. If that number is 0,
	// Blocker is 0 too.
	BehindBlocker int
	Blocker       ids.Offset

	// FirstUnfinished is like Position, but also counts the dead letters that were redriven. Only Groups sets it.
	FirstUnfinished ids.Offset

	Retired bool // the group has a marker; see Queue.Retire

	// Only Describe sets these. The first four are those of Coverage, and are zero if the group is missing or Retired.
	Partitions           int
	Phase                Phase
	FromOldest, Complete bool
	Deletion             Deletion // if the group is Retired; zero if its leader runs 0.4.0

	// EmptyShard means that the shard has no record, so that every start is the same. Only Remote.Describe sets it.
	EmptyShard bool
}

func (g *group) lag() int64 {
	b := g.m.bounds()
	unread := int64(b.HighWatermark-max(g.next, b.Start)) - int64(g.cancelled.Len())
	// The job of an open transaction can be cancelled, but was not counted in the first place.
	g.cancelled.Ascend(b.HighWatermark, func(ids.Offset, ids.LeaderEpoch) bool {
		unread++
		return true
	})
	return max(unread, 0) + int64(len(g.jobs)+g.waiting.count+g.keys.pending)
}

// Groups describes all groups of a shard, by name, including those that are Retired. The caller must authorize the
// request first.
func (s *Service) Groups(ctx context.Context, shard ids.ShardID) (map[string]Info, error) {
	q, err := s.newHandle(shard, "")
	if err != nil {
		return nil, err
	}
	var found []status
	groups := map[string]Info{}
	err = q.commit(ctx, func(m *machine) error {
		for name := range m.deletions {
			groups[name] = Info{Position: ids.NoOffset, Retired: true}
		}
		for name, g := range m.groups {
			if !groups[name].Retired { // otherwise it is what an interrupted deletion has left
				found = append(found, g.status())
			}
		}
		return nil
	})
	for _, s := range found {
		s.FirstUnfinished = s.oldest
		groups[s.g.name] = s.complete(ctx)
	}
	return groups, err
}

// Describe returns the group's state without creating the group.
func (q Queue) Describe(ctx context.Context) (Info, error) {
	var s status
	err := q.commit(ctx, func(m *machine) error {
		s.Info = Info{Position: ids.NoOffset, HighWatermark: m.bounds().HighWatermark}
		g := m.groups[q.name]
		if g != nil {
			s = g.status()
		}
		s.Deletion, s.Retired = m.deletions[q.name]
		if g != nil && !s.Retired {
			c := &g.coverage
			s.Partitions, s.Phase, s.FromOldest, s.Complete = c.Partitions, c.Phase, c.FromOldest, c.Complete
		}
		return nil
	})
	return s.complete(ctx), err
}
