package queue

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/replica/projection"
)

// The acknowledgement types of a share consumer, with their values in KIP-932 and KIP-1222.
const (
	AckGap     int8 = iota // the offset has no record
	AckAccept              // finish the job
	AckRelease             // deliver the job again
	AckReject              // make the job a dead letter
	AckRenew               // restart the claim's timeout
	// AckRefund delivers the job again without counting the attempt. Share consumers do not have it.
	AckRefund
)

// AckRange acknowledges the offsets from First to Last. Types has one element for all of them, or one for each.
type AckRange struct {
	First, Last ids.Offset
	Types       []int8
}

var (
	errMalformedAcks = errcode.New(errcode.InvalidRequest,
		"acknowledgements must be ascending ranges with one valid type, or one for each offset")
	errNotHolder = errcode.New(errcode.InvalidRecordState,
		"the consumer does not hold the record: its lock has expired, or it was already acknowledged")
)

func validateAcks(ranges []AckRange) error {
	previous := ids.Offset(-1)
	for _, r := range ranges {
		ascending := r.First > previous && r.Last >= r.First
		complete := len(r.Types) == 1 || ids.Offset(len(r.Types)-1) == r.Last-r.First
		// Ranges that are complete have at least one type, so Min and Max do not panic.
		if !ascending || !complete || slices.Min(r.Types) < AckGap || slices.Max(r.Types) > AckRenew {
			return errMalformedAcks
		}
		previous = r.Last
	}
	return nil
}

// Acknowledge applies all of ranges, which must not be empty, or none. It does not wait for the commit: the caller
// must call result once to get the outcome.
//
// It fails with InvalidRecordState unless c holds every job. Offsets below the group's position are
// ignored, unless they were redriven or are renewed.
func (q Queue) Acknowledge(ctx context.Context, c Consumer, ranges []AckRange) (result func() error) {
	if err := validateAcks(ranges); err != nil {
		return func() error { return err }
	}
	return q.start(ctx, func(m *machine) error {
		if err := m.checkNotCopied(q.name); err != nil {
			return err
		}
		g := m.groups[q.name]
		// The ranges ascend, so the last offset stands for all. This also rejects a group that does not exist, and
		// offsets so large that counting them would overflow.
		if err := m.checkPassed(g, ranges[len(ranges)-1].Last); err != nil {
			return err
		}
		acks := g.findJobs(c, ranges)
		// A renewal of a finished job must fail, because that is how its consumer learns that it must stop.
		if !g.coversRanges(acks, ranges) || !coversRenewals(acks, ranges) {
			return errNotHolder
		}
		return q.acknowledge(g, acks, errNotHolder)
	})
}

// jobAck is an acknowledgement of either protocol. It identifies its delivery by nonce, attempt or session, or not at
// all.
type jobAck struct {
	offset   ids.Offset
	ackType  int8
	duration time.Duration // the delay of a release or the timeout of a renewal; 0 selects the queue's setting
	attempt  uint32        // from a native request, or 0
	nonce    uint32        // see Delivery
	session  uint64        // the Consumer.ShareSession, or 0
	failure  string        // see Update.Error
}

// isStale reports whether a identifies a delivery on which it may no longer act.
func (a *jobAck) isStale(g *group) bool {
	j := g.jobs[a.offset]
	inProgress := j != nil && j.state == claimed
	if a.session != 0 { // a share consumer sends no attempt, so only its session shows that the claim is still its own
		return !inProgress || j.holder.ShareSession != a.session
	}
	var latest storedJob
	finishes := a.ackType == AckAccept || a.ackType == AckReject
	switch w, waiting := g.waiting.get(a.offset); {
	case a.attempt == 0 && a.nonce == 0:
		// The request names no delivery, as when an operator sends it. It may end any of them, but it must not extend or
		// refund a claim that may belong to another worker by now.
		return !finishes && a.ackType != AckRelease
	case j != nil:
		latest = j.storedJob
	case waiting:
		latest = w.storedJob
	case a.nonce != 0:
		return !g.repeatsEnd(a)
	case a.ackType == AckRelease:
		// The job is finished, and will not be retried as the request asks. Below the position, nacks are ignored.
		return a.offset >= g.position()
	default:
		// The request may be repeating the one that finished the job, because the response was lost. A renewal fails,
		// so that its worker stops.
		return !finishes
	}
	// A worker that is late may still report its outcome, unless the job has been delivered again.
	return !a.namesLatestDelivery(latest) || !finishes && !inProgress
}

func (a *jobAck) namesLatestDelivery(j storedJob) bool {
	sameNonce := a.nonce == 0 || j.nonce == unknownNonce || a.nonce == j.nonce
	return sameNonce && (a.attempt == 0 || a.attempt == j.attempts)
}

// acknowledge applies acks to delivered offsets of g. If one is stale, it changes nothing and returns errStale.
func (q Queue) acknowledge(g *group, acks []jobAck, errStale error) error {
	for i := range acks {
		if acks[i].isStale(g) {
			return errStale
		}
	}
	for i, a := range acks {
		if j := g.jobs[a.offset]; j != nil {
			q.acknowledgeJob(j, a)
		} else if w, waiting := g.waiting.get(a.offset); waiting {
			q.acknowledgeWaiting(g, w, a)
		}
		if a.nonce != 0 && (a.ackType == AckAccept || a.ackType == AckReject) {
			q.s.ended.add(a.offset, a.nonce, a.ackType)
		}
		if (i+1)%maxPollRecords == 0 {
			g.m.split() // a crash may then apply only some, but none of them has been confirmed
		}
	}
	return nil
}

func (q Queue) acknowledgeJob(j *job, a jobAck) {
	switch g := j.group; a.ackType {
	case AckGap:
		g.finish(j)
		q.s.metrics.skipped.Inc()
	case AckAccept:
		if a.nonce == 0 {
			g.drop(j)
		} else {
			g.finish(j)
		}
		q.s.metrics.acked.Inc()
		g.activity.acked.Add(1)
	case AckRelease:
		g.failures.note(a, j.attempts, j.worker)
		// A ready job's failure has been handled. A repeated nack must not delay it again.
		if j.state != ready {
			j.nacked = true
			g.fail(j, cmp.Or(a.duration, g.backoff(j, q.Defaults)))
		}
	case AckReject:
		g.failures.note(a, j.attempts, j.worker)
		if j.state != ready {
			g.activity.failed.Add(1)
		}
		g.deadLetter(j, Rejected)
	case AckRenew:
		timeout := cmp.Or(a.duration, g.settings(q.Defaults).Visibility)
		g.setTimer(j, timeout)
		j.setClaimTime(timeout)
	case AckRefund:
		j.refund()
	}
}

// acknowledgeWaiting applies a to a job that is waiting for its next attempt.
func (q Queue) acknowledgeWaiting(g *group, w waitingJob, a jobAck) {
	switch a.ackType {
	case AckAccept:
		g.removeWaiting(a.offset)
		q.s.metrics.acked.Inc()
		g.activity.acked.Add(1)
	case AckRelease:
		g.failures.note(a, w.attempts, "")
	case AckReject:
		g.failures.note(a, w.attempts, "")
		g.addDeadLetter(a.offset, w.attempts, Rejected)
		g.removeWaiting(a.offset)
	}
}

// countFrom returns the number of offsets in ranges that are at or after from.
func countFrom(ranges []AckRange, from ids.Offset) (n int64) {
	for _, r := range ranges {
		n += int64(max(r.Last+1-max(r.First, from), 0))
	}
	return n
}

// findJobs returns c's acknowledgements of the jobs in ranges. It scans the ranges or the jobs, whichever is smaller,
// because a client can name billions of offsets.
func (g *group) findJobs(c Consumer, ranges []AckRange) []jobAck {
	named := countFrom(ranges, 0)
	acks := make([]jobAck, 0, min(named, int64(len(g.jobs))))
	add := func(r *AckRange, j *job) {
		// The binary search below compares only the ends of the ranges, so j may lie before r.
		if j != nil && j.offset >= r.First {
			ackType := r.Types[min(j.offset-r.First, ids.Offset(len(r.Types)-1))]
			acks = append(acks, jobAck{offset: j.offset, ackType: ackType, session: c.ShareSession})
		}
	}
	if named <= int64(len(g.jobs)) {
		for i, r := range ranges {
			for o := r.First; o <= r.Last; o++ {
				add(&ranges[i], g.jobs[o])
			}
		}
		return acks
	}
	for o, j := range g.jobs {
		i, _ := slices.BinarySearchFunc(ranges, o, func(r AckRange, o ids.Offset) int { return cmp.Compare(r.Last, o) })
		if i < len(ranges) {
			add(&ranges[i], j)
		}
	}
	return acks
}

// coversRanges reports whether each offset of ranges is in acks or below the group's position.
func (g *group) coversRanges(acks []jobAck, ranges []AckRange) bool {
	// This is the usual case, and it avoids computing the position, which visits every job.
	if countFrom(ranges, 0) == int64(len(acks)) {
		return true
	}
	position := g.position()
	missing := countFrom(ranges, position)
	for _, a := range acks {
		// A redriven job can be below the position. It must not make up for a missing job above it.
		if a.offset >= position {
			missing--
		}
	}
	return missing == 0
}

// coversRenewals reports whether each offset that ranges renews is in acks.
func coversRenewals(acks []jobAck, ranges []AckRange) bool {
	var missing int64
	for _, r := range ranges {
		for _, ackType := range r.Types {
			if ackType == AckRenew && len(r.Types) == 1 {
				missing += int64(r.Last-r.First) + 1
			} else if ackType == AckRenew {
				missing++
			}
		}
	}
	for i := range acks {
		if acks[i].ackType == AckRenew {
			missing--
		}
	}
	return missing == 0
}

// Abandon ends the claims of a consumer that has gone. Their deliveries count as attempts, so that a job that crashes
// its consumers becomes a dead letter, unless this node is stopping. It does not block.
func (s *Service) Abandon(shard ids.ShardID, group string, c Consumer) {
	s.endClaims(shard, group, c, false)
}

// Disconnect is like Abandon for a consumer that has only lost its connection. It may still be running its jobs, so
// those that hold a key stay claimed until they time out.
func (s *Service) Disconnect(shard ids.ShardID, group string, c Consumer) {
	s.endClaims(shard, group, c, true)
}

func (s *Service) endClaims(shard ids.ShardID, group string, c Consumer, mayBeRunning bool) {
	// A shard that is not loaded has no claims.
	_ = s.shards.Do(shard.WithKind(ids.QueueLog), func(m *machine, _ *projection.Tx) error {
		if g := m.groups[group]; g != nil {
			for _, j := range g.jobs {
				switch {
				case j.state != claimed || j.holder != c, mayBeRunning && j.mayStillRun():
					// A job keeps its holder after its claim has ended, so the state must be checked too.
					continue
				case s.stopping.Load() && m.storing() && j.mayStillRun():
					continue // the next load holds its key, and then refunds the attempt
				case s.stopping.Load() && m.storing():
					// The node has ended the session, so the job is not at fault.
					j.refund()
				default:
					g.fail(j, 0)
				}
				m.split()
			}
		}
		return nil
	})
}
