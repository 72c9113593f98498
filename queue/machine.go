package queue

import (
	"math"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/deadline"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/sorted"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/schedule"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
)

// Approximate memory per object, in bytes.
const (
	groupBytes      = 1024
	memberBytes     = 512
	jobBytes        = 256
	deadLetterBytes = 96
)

// machine holds the queue groups of one shard. It implements projection.Machine.
type machine struct {
	s       *Service
	shard   ids.ShardID // of the stream
	stream  Stream
	topic   *metadata.Topic // as of the load; its config may be outdated
	tx      *projection.Tx  // nil during the replay
	groups  map[string]*group
	timers  deadline.Queue[job] // claimed jobs
	trimmed ids.Offset          // no job is below this offset
	changed block               // see saveJob
	floor   floor

	schedules *schedule.Table // nil except on partition 0

	deletions   map[string]Deletion // by the name of the group
	lastWriteMs int64               // the latest timestamp in the replay

	storingUntil time.Time // zero unless claims are being stored; see storeClaims

	// Scratch space.
	key   []byte
	value [max(bitmapBytes+1+blockOffsets*nonceRunBytes, failureHeaderBytes+maxWorkerBytes+maxFailureBytes)]byte
}

// bounds reports the last stable offset as the high watermark, because records of open transactions are not jobs yet.
func (m *machine) bounds() replica.Bounds {
	b := m.stream.Term().Bounds()
	b.HighWatermark = b.LastStable
	return b
}

func (m *machine) accountOf(user string) *budget.Budget {
	return m.s.opts.Memory.For(budget.Owner{Tenant: m.topic.Tenant, User: user})
}

func (m *machine) addGroup(name string) *group {
	g := &group{
		dead: newDeadLetters(), keys: newKeyIndex(), cancelled: sorted.NewMap[ids.Offset, ids.LeaderEpoch](),
		m: m, name: name, epoch: ids.NoEpoch, memory: m.accountOf("").Child(budget.Unlimited),
		jobs: map[ids.Offset]*job{}, waiting: newTimetable(), members: map[memberID]*member{}, claims: storedClaims{},
		readSlot: make(chan struct{}, 1), coverage: unknownCoverage(len(m.topic.Partitions)),
	}
	g.failures, g.copier, g.source, g.journal = newFailures(g), copier{g: g}, sourceCopy{g: g}, journal{g: g}
	g.activity = m.s.activities.acquire(activityKey{m.shard.Topic, name})
	g.memory.Charge(groupBytes)
	m.groups[name] = g
	return g
}

// ensureGroup returns the named group. If necessary, it creates the group at offset 0 with c and the topic's partition
// count, and charges it to user. It removes a marker; see checkNotDeleted.
func (m *machine) ensureGroup(name, user string, c Coverage) (*group, error) {
	marker, marked := m.deletions[name]
	if marked {
		m.deleteGroup(name) // what an interrupted deletion has left
	}
	g := m.groups[name]
	if g == nil {
		if err := m.admitGroup(user); err != nil {
			return nil, err
		}
		m.lowerFloor(0)
		g = m.addGroup(name)
		// Store the group now, so that it survives a restart even if no poll finds a record.
		g.putCursor(0)
		c.Partitions = m.partitionCount()
		g.putCoverage(c)
		if m.trimmed > 0 {
			// These records were deleted before the group existed, so they must not count as jobs that it has lost.
			g.putRemovals(removals{end: m.trimmed})
		}
		// The next leader must charge the group to its creator, and not to the first user who polls there.
		if user != "" {
			g.setUser(user)
			g.put(userRecord, 0, []byte(user))
		}
		if marked {
			g.pauseUntil(marker.PausedUntilMs)
			m.removeDeletion(name)
		}
	}
	g.usedAt = m.tx.Now()
	return g, nil
}

// admitGroup checks that user is within its share of the shard's groups and of the memory.
func (m *machine) admitGroup(user string) error {
	memory, own := m.accountOf(user), int64(0)
	for _, g := range m.groups {
		// Anonymous clients cannot be told apart, so only the shard's limit applies to them.
		if user != "" && g.user == user {
			own++
		}
	}
	if free := int64(maxGroupsPerShard - len(m.groups)); own >= budget.FairShare(free+own) {
		// This reports the account to operators, as for a rejection that is due to memory.
		memory.Reject()
		return errTooManyGroups
	}
	if !memory.Admit(groupBytes) {
		return errMemoryFull
	}
	return nil
}

// setUser moves g's memory to the account of user.
func (g *group) setUser(user string) {
	memory := g.m.accountOf(user).Child(budget.Unlimited)
	g.memory.Move(memory, g.memory.Used())
	g.failures.leaveAccount()
	g.user, g.memory = user, memory
	g.failures.joinAccount()
}

func (m *machine) removeGroup(g *group) {
	delete(m.groups, g.name)
	m.s.activities.release(activityKey{m.shard.Topic, g.name}, g.activity)
	for _, j := range g.jobs {
		// The table of suspects outlives the machine. A delivery that stayed in it would keep its consumer from
		// getting any further suspect of this group.
		g.endDelivery(j)
	}
	g.memory.Release(g.memory.Used())
	g.failures.leaveAccount()
	g.changed.Broadcast()
}

// Start discards any state about records that the stream has lost. It continues the claims that can outlast
// their leader, and makes the remaining jobs ready.
func (m *machine) Start(tx *projection.Tx) error {
	m.tx = tx
	restored := m.justRestored()
	m.expireDeletions()
	for _, g := range m.groups {
		g.usedAt = tx.Now()
		claims := g.claims.timesLeft() // before a write deletes them
		// New records reuse the offsets that the stream has lost. A cursor beyond them would skip those records.
		end := m.bounds().End
		// The log may have grown past the cursor again, so its end does not show the loss. The end of the cursor's
		// epoch does. That is NoOffset if no record has this epoch or a later one, and then no offset has been reused.
		if _, epochEnd := m.stream.EndOfEpoch(g.epoch); epochEnd != ids.NoOffset {
			end = min(end, epochEnd)
		}
		// A redrive of such a dead letter would deliver the unrelated record that now has its offset.
		g.discardWhere(func(l DeadLetter) bool { return l.Offset >= end })
		// The following steps drop the state at or above the cursor, so it must move first.
		if g.next > end {
			g.putCursor(end)
		}
		g.loadCoverage(end)
		g.loadCancellations()
		g.loadKeys()
		g.loadOrder()
		g.dropWaiting(g.next, math.MaxInt64, 0)
		for _, j := range g.jobs {
			_, waiting := g.waiting.get(j.offset) // only if a repair has dropped state records
			switch left, stored := claims[j.offset]; {
			case waiting || j.offset >= g.next: // the timetable or the cursor delivers it, so this job would be a duplicate
				g.finish(j)
			case stored && !restored:
				j.carryOver(left)
			default:
				j.resume(restored)
			}
			m.split()
		}
		g.failures.load()
		// The previous leader may have stopped before it had copied every dead letter to the dead-letter topic.
		g.copier.schedule()
	}
	m.deleteStoredClaims() // if this leader crashes, the attempts count
	if m.schedules != nil {
		m.flush()
		m.schedules.Start(tx)
	}
	return nil
}

// Deadline returns the earlier of the deadlines of the claims and the schedules.
func (m *machine) Deadline() time.Time {
	next := m.claimsDeadline()
	if m.schedules != nil {
		if due := m.schedules.Deadline(); next.IsZero() || !due.IsZero() && due.Before(next) {
			return due
		}
	}
	return next
}

// claimsDeadline returns when the next claim ends, or when claims stop being stored.
func (m *machine) claimsDeadline() time.Time {
	// A zero time means that no claim has a timer. Stored claims must be deleted on time even without a request, or a
	// much later crash would be taken for a planned change of leader.
	if next := m.timers.Next(); !m.storing() || !next.IsZero() && next.Before(m.storingUntil) {
		return next
	}
	return m.storingUntil
}

// Tick releases the jobs whose claim has ended, and starts the ticks of schedules.
func (m *machine) Tick(tx *projection.Tx) {
	if m.schedules != nil {
		m.schedules.Tick()
	}
	for j := m.timers.PopExpired(tx.Now()); j != nil; j = m.timers.PopExpired(tx.Now()) {
		m.s.metrics.expired.Inc()
		if j.carried {
			// The worker has not reached this leader since a planned change, so the expiry is not the job's fault.
			j.refund()
		} else {
			j.group.fail(j, 0)
		}
		// Thousands of claims can expire together, and their records must not become one huge batch.
		m.split()
	}
	// Without stored claims, storingUntil is zero and so has always passed. Every request would then visit all groups.
	if m.storing() && !tx.Now().Before(m.storingUntil) {
		m.deleteStoredClaims() // the handover was cancelled
	}
}

// Stop releases the machine's memory and wakes its polls.
func (m *machine) Stop(*projection.Tx, error) {
	for _, g := range m.groups {
		m.removeGroup(g)
	}
	for name := range m.deletions {
		m.applyDeletion(name, nil)
	}
	if m.schedules != nil {
		m.schedules.Stop()
	}
}
