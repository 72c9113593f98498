package queue

import (
	"context"
	"math"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/sorted"
)

// Reason tells why a job became a dead letter. Its values are stored.
type Reason uint8

// The reasons.
const (
	Rejected            Reason = iota // by a consumer
	AttemptsExhausted                 // no delivery was acknowledged
	InvalidDeliveryTime               // see recordbatch.DeliverAtHeader
	Undeliverable                     // see Record.Undeliverable
	SkippedBySeek                     // the job was redriven, and a seek passed it
	numReasons
)

// reasons holds the names, and the messages for a dead-letter topic. The first two messages are Kafka's.
var reasons = [numReasons]struct{ name, message string }{
	Rejected:            {"rejected", "Offset rejected by client."},
	AttemptsExhausted:   {"attempts_exhausted", "Offset delivery count exceeded the threshold."},
	InvalidDeliveryTime: {"invalid_delivery_time", "Invalid delivery time: felix-deliver-at must be Unix milliseconds."},
	Undeliverable:       {"undeliverable", "The record cannot be decoded, or is too large for the consumer."},
	SkippedBySeek:       {"skipped_by_seek", "A seek skipped the record after its redrive."},
}

// String returns the name of r in the APIs.
func (r Reason) String() string {
	if r >= numReasons {
		return "unknown"
	}
	return reasons[r].name
}

// DeadLetter describes a job that a group has stopped delivering.
type DeadLetter struct {
	Offset   ids.Offset
	UnixMs   int64  // when it became a dead letter
	Attempts uint32 // deliveries since the latest redrive
	Reason   Reason
	Copied   bool // a dead-letter topic has it
}

// deadLetters holds a group's dead letters by offset.
type deadLetters struct {
	sorted.Map[ids.Offset, DeadLetter]
	uncopied sorted.Set[ids.Offset]
}

func newDeadLetters() deadLetters {
	return deadLetters{Map: sorted.NewMap[ids.Offset, DeadLetter](), uncopied: sorted.NewSet[ids.Offset]()}
}

// list returns the first limit dead letters in [from, end).
func (d *deadLetters) list(from, end ids.Offset, limit int) (letters []DeadLetter) {
	d.Ascend(from, func(offset ids.Offset, l DeadLetter) bool {
		wanted := offset < end && len(letters) < limit
		if wanted {
			letters = append(letters, l)
		}
		return wanted
	})
	return letters
}

func (g *group) setDead(l DeadLetter) {
	// A dead letter is replaced when it is marked as copied, and when its job fails again after a seek.
	if _, replaced := g.dead.Set(l.Offset, l); !replaced {
		g.memory.Charge(deadLetterBytes)
	}
	if l.Copied {
		g.dead.uncopied.Delete(l.Offset)
	} else {
		g.dead.uncopied.Insert(l.Offset)
	}
}

func (g *group) removeDead(offset ids.Offset) {
	// A replay can find a tombstone whose record compaction has removed.
	if _, found := g.dead.Delete(offset); found {
		g.dead.uncopied.Delete(offset)
		g.memory.Release(deadLetterBytes)
	}
}

func (g *group) addDeadLetter(offset ids.Offset, attempts uint32, reason Reason) {
	g.putDeadLetter(DeadLetter{Offset: offset, UnixMs: g.m.s.nowMs(), Attempts: attempts, Reason: reason})
	g.m.s.metrics.deadLettered.Inc()
	g.activity.deadLettered.Add(1)
	g.copier.noteDeadLetter()
}

func (g *group) deadLetter(j *job, reason Reason) {
	g.addDeadLetter(j.offset, j.attempts, reason)
	g.finish(j)
}

func (g *group) discard(offset ids.Offset) {
	g.removeDead(offset)
	g.put(deadLetterRecord, offset, nil)
	g.failures.release(offset)
}

// discardWhere deletes the dead letters that match, and returns their number.
func (g *group) discardWhere(match func(DeadLetter) bool) (n int) {
	sorted.CloneMap(g.dead.Map).Scan(func(offset ids.Offset, l DeadLetter) bool {
		if match(l) {
			g.discard(offset)
			g.m.split()
			n++
		}
		return true
	})
	return n
}

// checkRejection makes the checks that only a rejection without a nonce needs.
func (g *group) checkRejection(u Delivery, connection uint64) error {
	_, waiting := g.waiting.get(u.Offset)
	switch j := g.jobs[u.Offset]; {
	case j == nil && !waiting:
		return errFinished
	case u.Attempt == 0 && j != nil && j.previous == connection && j.holder.Connection != connection:
		// The sender had the previous delivery, and another connection has the latest. A sender that had neither, such
		// as an operator, may reject the job.
		return ErrClaimLost
	}
	return nil
}

// DeadLetters returns the first limit dead letters at or after from, in offset order.
func (q Queue) DeadLetters(ctx context.Context, from ids.Offset, limit int) (letters []DeadLetter, err error) {
	err = q.commit(ctx, func(m *machine) error {
		if g := m.groups[q.name]; g != nil {
			letters = g.dead.list(from, math.MaxInt64, min(limit, MaxListedDeadLetters))
		}
		return nil
	})
	return letters, err
}

func (q Queue) updateDeadLetter(ctx context.Context, offset ids.Offset, change func(*group) error) error {
	return q.change(ctx, func(m *machine) error {
		if g := m.groups[q.name]; g != nil {
			if _, ok := g.dead.Get(offset); ok {
				return change(g)
			}
		}
		return errNotDeadLetter
	})
}

// Discard deletes a dead letter.
func (q Queue) Discard(ctx context.Context, offset ids.Offset) error {
	return q.updateDeadLetter(ctx, offset, func(g *group) error {
		g.source.markLocal()
		g.discard(offset)
		return nil
	})
}

// Redrive makes a dead letter ready for delivery, with its attempts reset. It fails if reader no longer finds the
// record.
func (q Queue) Redrive(ctx context.Context, offset ids.Offset, reader Reader) error {
	// The read needs no lock and may be slow, so the dead letter is looked up both before and after it.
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
		if len(spans[0].Records) == 0 || !g.redrive(offset) {
			return errRecordGone
		}
		return nil
	})
}

// redrive replaces a dead letter by a waiting job that is due. That takes about as much memory, so it fails only if
// retention has deleted the record, or is about to.
func (g *group) redrive(offset ids.Offset) bool {
	if offset < g.m.lowerFloor(offset) {
		return false
	}
	g.source.markLocal()
	// A seek keeps the dead letters. If it has moved the cursor back over this one, the record is unread or has a job
	// again, and a second job would deliver it twice.
	if offset < g.next && !g.isUnfinished(offset) {
		g.addWaiting(offset, waitingJob{storedJob: storedJob{redriven: true}, dueMs: g.m.s.nowMs()})
	}
	g.discard(offset)
	return true
}

// Seen selects the dead letters that an earlier Describe has counted.
type Seen struct {
	UnixMs int64 // Queue.NowMs before that call
	Count  int   // Info.DeadLetters
}

// NowMs returns the Unix time that a dead letter would get now.
func (q Queue) NowMs() int64 { return q.s.nowMs() }

// AllDeadLetters selects every dead letter.
var AllDeadLetters = Seen{UnixMs: math.MaxInt64, Count: math.MaxInt}

// RedriveAll redrives the seen dead letters at or after the log start offset, and returns their number. It works in
// steps, so some may have been redriven after an error. A job whose record was compacted is dropped when a poll reaches
// it.
func (q Queue) RedriveAll(ctx context.Context, seen Seen) (int, error) {
	return q.updateDeadLetters(ctx, seen, (*group).redrive)
}

// DiscardAll deletes the seen dead letters and returns their number. Some may have been deleted after an error.
func (q Queue) DiscardAll(ctx context.Context, seen Seen) (int, error) {
	return q.updateDeadLetters(ctx, seen, func(g *group, offset ids.Offset) bool {
		g.source.markLocal()
		g.discard(offset)
		return true
	})
}

// updateDeadLetters calls change once for each seen dead letter up to the one that is last when it starts, and counts
// the true results. It therefore ends even if jobs keep failing.
func (q Queue) updateDeadLetters(
	ctx context.Context, seen Seen, change func(*group, ids.Offset) bool,
) (n int, err error) {
	const step = 5000
	for from, end := ids.Offset(0), ids.Offset(math.MaxInt64); from < end && err == nil; {
		err = q.change(ctx, func(m *machine) error {
			g := m.groups[q.name]
			if g == nil {
				from = end
				return nil
			}
			// The end never rises, so the later steps leave out the failures at higher offsets that happen meanwhile.
			last, _, _ := g.dead.Max()
			end = min(end, last+1)
			letters := g.dead.list(from, end, step)
			from = end
			for _, l := range letters {
				from = l.Offset + 1
				// The count covers a job that has died in the same millisecond, or under a leader with a slower clock.
				if l.UnixMs <= seen.UnixMs && n < seen.Count && change(g, l.Offset) {
					n++
				}
				m.split()
			}
			return ctx.Err()
		})
	}
	return n, err
}
