package queue

import (
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/deadline"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/sorted"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/queuetypes"
	"github.com/felixlog/felix/replica/projection"
)

type jobState uint8

const (
	claimed  jobState = iota // held by a consumer until the timer expires
	reserved                 // claimed, and waiting for redelivery to the consumer's new connection
	ready                    // listed in group.ready
)

// job is a record that a group has delivered or is about to deliver. See also waitingJob.
type job struct {
	storedJob
	group  *group
	offset ids.Offset
	state  jobState
	holder Consumer // valid while claimed or reserved
	timer  deadline.Entry[job]

	// These describe the latest delivery.
	nacked       bool             // the consumer ended it
	carried      bool             // it began under an earlier leader, and has not been extended since
	claimMs      uint32           // the timeout of the claim, until that ends; stored
	deliverySize uint32           // number of jobs
	suspects     *suspectDelivery // while the job is claimed as a suspect
	previous     uint64           // the connection of the delivery before it
	worker       string           // its PollRequest.WorkerName
}

// group is one queue group on one shard.
type group struct {
	m      *machine
	name   string
	user   string // the budget.Owner.User that is charged; stored
	memory *budget.Budget
	usedAt time.Time // of the latest poll or seek, or else of the load

	activity *activity
	firstDue [2]atomic.Pointer[firstDue] // caches the reads of readOldestDue

	// Stored state.
	next    ids.Offset      // the cursor: the first offset that was never delivered
	epoch   ids.LeaderEpoch // of the stream when next was written
	jobs    map[ids.Offset]*job
	waiting *timetable
	dead    deadLetters
	removed removals
	claims  storedClaims
	keys    keyIndex
	order   orderStatus
	// cancelled holds the leader epoch of each cancelled record at or above the cursor.
	cancelled sorted.Map[ids.Offset, ids.LeaderEpoch]

	own        metadata.QueueSettings // cached from the metadata with version ownVersion
	byKey      bool                   // likewise
	ownVersion uint64
	capped     bool // a poll may be waiting for the in-flight limit, or for memory to scan

	ready        []ids.Offset // ascending
	skipped      int64        // number of offsets directly below next that had no record
	chargedBytes int64        // see chargeJobs
	peakEntries  int          // the most jobs since the last shrink
	members      map[memberID]*member
	idleMembers  deadline.Queue[member]
	readSlot     chan struct{} // semaphore that stops concurrent polls from reading the same records
	changed      await.Signal  // makes the waiting polls check for records again

	coverage       Coverage
	coverageStored bool

	// Each of these owns its state.
	failures failures
	copier   copier     // copies dead letters to their topic
	journal  journal    // for the mirrors that read this queue
	source   sourceCopy // for the mirror that writes it

	oldest atomic.Pointer[offsetTime] // cached by status.complete
}

// settings returns the settings in effect for a handle with the given defaults.
func (g *group) settings(defaults metadata.QueueSettings) metadata.QueueSettings {
	g.refreshSettings()
	return g.m.s.resolve(g.own, defaults)
}

func (g *group) refreshSettings() {
	image := g.m.s.opts.Image()
	// Every poll gets here, so the settings are parsed only after a change of the metadata.
	if image.Version() == g.ownVersion {
		return
	}
	g.own, g.ownVersion = metadata.QueueConfig(image, g.m.topic, g.name).QueueSettings(), image.Version()
	if byKey := metadata.QueueOrderOf(image, g.m.topic, g.name) == metadata.OrderKey; byKey != g.byKey {
		g.byKey = byKey
		// Blocked jobs become deliverable when the order is turned off, and no other event would wake their polls.
		g.changed.Broadcast()
	}
}

// update runs change under the runtime's lock, unless g has been deleted or unloaded.
func (g *group) update(change func()) error {
	return g.m.s.shards.Do(g.m.shard.WithKind(ids.QueueLog), func(m *machine, _ *projection.Tx) error {
		// A write after the group's tombstone would create it again at the next load. The name may also belong to a
		// new group by now, so compare the pointers.
		if m.groups[g.name] != g {
			return ErrNoGroup
		}
		change()
		m.flush()
		return nil
	})
}

func (g *group) owner() budget.Owner { return budget.Owner{Tenant: g.m.topic.Tenant, User: g.user} }

func (g *group) inFlight() int { return len(g.jobs) - len(g.ready) }

// position returns the offset below which every record is finished or redriven.
func (g *group) position() ids.Offset {
	position := min(g.next, g.keys.firstPending(0, true))
	for _, j := range g.jobs {
		// A redriven job may be far below the others. If it moved the position back, a standby cluster that continues
		// from the position would repeat all the jobs in between.
		if !j.redriven {
			position = min(position, j.offset)
		}
	}
	for offset, w := range g.waiting.from(0) {
		// The iteration is in offset order, so the first match is the lowest.
		if !w.redriven {
			return min(position, offset)
		}
	}
	return position
}

// isUnfinished reports whether an offset below the cursor has a job.
func (g *group) isUnfinished(offset ids.Offset) bool {
	_, waiting := g.waiting.get(offset)
	return g.jobs[offset] != nil || waiting || g.keys.isPending(offset)
}

func (g *group) ensureJob(offset ids.Offset) *job {
	j := g.jobs[offset]
	if j == nil {
		j = &job{group: g, offset: offset}
		g.jobs[offset] = j
	}
	return j
}

// chargeJobs updates the memory that the jobs are charged. Doing so for each job would contend on the shared budget.
func (g *group) chargeJobs() {
	bytes := int64(len(g.jobs)*jobBytes+g.cancelled.Len()*cancellationBytes) + g.waiting.bytes + g.keys.totalBytes()
	// Charge does not reject, because these jobs exist already. A poll checks the limit before it reads new ones.
	if bytes != g.chargedBytes {
		g.memory.Charge(bytes - g.chargedBytes)
		g.chargedBytes = bytes
	}
}

// setState changes j's state and stops its timer.
func (g *group) setState(j *job, to jobState) {
	g.m.timers.Remove(&j.timer)
	g.endDelivery(j)
	i, listed := slices.BinarySearch(g.ready, j.offset)
	switch {
	case to == ready && !listed:
		g.ready = slices.Insert(g.ready, i, j.offset)
		g.changed.Broadcast()
	case to != ready && listed && i == 0:
		// Polls take the lowest offsets, so this is the usual case, and it needs no copy.
		g.ready = g.ready[1:]
	case to != ready && listed:
		g.ready = slices.Delete(g.ready, i, i+1)
	}
	j.state = to
	j.saveClaim()
	if to == ready {
		j.setClaimTime(0) // otherwise every load would claim the job again
	}
}

func (g *group) endDelivery(j *job) {
	g.m.s.suspects.release(j.suspects)
	j.suspects = nil
}

func (g *group) setTimer(j *job, d time.Duration) {
	g.m.timers.Set(j, &j.timer, g.m.tx.Now().Add(d))
	// A renewal shows that the worker has found this leader, so the attempt counts if the claim expires after all.
	j.carried = false
	j.saveClaim()
}

func (g *group) removeJob(j *job) {
	// Removing a job frees memory and may free a place in flight. Usually no poll waits for either, and waking all
	// idle polls for each ack would be expensive.
	if g.capped {
		g.capped = false
		g.changed.Broadcast()
	}
	g.setState(j, claimed) // removes it from the ready list and the timers
	delete(g.jobs, j.offset)
	g.shrink()
}

// shrink reallocates the group's collections once they are mostly empty. A map keeps its peak size, but the budget is
// charged only for current entries. A loop over the jobs may still delete its current entry.
func (g *group) shrink() {
	const minEntries = 32
	n := len(g.jobs)
	// At least three quarters of the entries were removed since the peak, which pays for copying the others.
	if g.peakEntries = max(g.peakEntries, n); g.peakEntries > max(4*n, minEntries) {
		g.jobs = maps.Collect(maps.All(g.jobs))
		g.ready, g.peakEntries = append([]ids.Offset(nil), g.ready...), n
	}
}

func (g *group) finish(j *job) {
	g.removeJob(j)
	g.saveJob(j.offset)
	g.releaseKey(j.offset)
	g.failures.release(j.offset)
}

// maxAttempts returns the limit of j's latest delivery.
func (g *group) maxAttempts(j *job) int {
	return g.settings(metadata.QueueSettings{MaxAttempts: int(j.maxAttempts)}).MaxAttempts
}

func (g *group) exhausted(j *job) bool { return j.counted() >= g.maxAttempts(j) }

// fail releases j after a failed delivery. A delay of 0 selects the queue's backoff.
func (g *group) fail(j *job, delay time.Duration) {
	g.activity.failed.Add(1)
	if delay == 0 {
		delay = g.backoff(j, metadata.QueueSettings{})
	}
	g.release(j, min(delay, g.m.s.opts.MaxVisibility))
}

// backoff returns the delay before j's next attempt, for a handle with the given defaults.
func (g *group) backoff(j *job, defaults metadata.QueueSettings) time.Duration {
	return queuetypes.RetryDelay(g.settings(defaults).Backoff, j.counted())
}

// release makes j ready after delay, or makes it a dead letter if it has no attempts left.
func (g *group) release(j *job, delay time.Duration) {
	switch {
	case g.exhausted(j):
		// A job that will not be retried must not wait for the delay, and hold its key meanwhile.
		g.deadLetter(j, AttemptsExhausted)
	case delay > 0:
		g.delay(j, delay)
	default:
		g.setState(j, ready)
	}
}

// seek moves the cursor and drops all jobs. The cursor is written first, so a crash partway through can cause
// redeliveries but cannot finish a record at or after to.
func (g *group) seek(to ids.Offset) {
	g.m.lowerFloor(to)
	g.pauseUntil(g.endOfPause()) // before the claims end, so that no crash can separate the two
	g.putCursor(to)
	g.dropPending(math.MaxInt64, to)
	for _, j := range g.jobs {
		// A redriven job at or after the new cursor needs no dead letter, because the cursor delivers it again.
		if j.redriven && j.offset < to {
			g.deadLetter(j, SkippedBySeek) // otherwise it would be neither delivered nor listed
		} else {
			g.drop(j)
		}
		// The jobs are independent, and a large backlog must not become one huge batch.
		g.m.split()
	}
	g.dropWaiting(0, math.MaxInt64, to)
	// The skipped offsets preceded the old cursor, and say nothing about the next record.
	g.skipped = 0
	g.changed.Broadcast()
}

// delete removes the group and queues tombstones for all its records.
func (g *group) delete() {
	// Every record needs its own tombstone. Compaction eventually removes that of the cursor, and a load would then
	// create the group again from any record that remained.
	g.seek(0) // also deletes the stored claims
	g.dropCancellations(math.MaxInt64)
	g.discardWhere(func(DeadLetter) bool { return true })
	g.copier.delete()
	g.source.delete()
	if g.removed != (removals{}) {
		g.put(removalsRecord, 0, nil)
	}
	if g.coverageStored {
		g.put(partitionsRecord, 0, nil)
	}
	g.setOrder(orderStatus{})
	if g.user != "" {
		g.put(userRecord, 0, nil)
	}
	// This comes last, because it is the record that removes the group during a replay.
	g.put(cursorRecord, 0, nil)
	g.m.removeGroup(g)
	if deleted := g.m.s.opts.Deleted; deleted != nil {
		deleted(g.m.shard.Topic, g.name)
	}
}
