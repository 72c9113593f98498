package queue

import (
	"cmp"
	"context"
	"slices"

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
// Unlike Ack, it fails with InvalidRecordState unless c holds every job. Offsets below the group's position are
// ignored, unless they were redriven.
func (q Queue) Acknowledge(ctx context.Context, c Consumer, ranges []AckRange) (result func() error) {
	if err := validateAcks(ranges); err != nil {
		return func() error { return err }
	}
	return q.start(ctx, func(m *machine) error {
		g := m.groups[q.name]
		if err := m.checkPassed(g, ranges[len(ranges)-1].Last); err != nil {
			return err
		}
		acks := g.findJobs(ranges)
		if !g.holdsAll(c, ranges, acks) {
			return errNotHolder
		}
		for i, a := range acks {
			switch a.ackType {
			case AckGap:
				g.finish(a.job)
				q.s.metrics.skipped.Inc()
			case AckAccept:
				g.finish(a.job)
				q.s.metrics.acked.Inc()
			case AckRelease:
				a.job.nacked = true
				g.fail(a.job, 0)
			case AckReject:
				g.deadLetter(a.job, Rejected)
			case AckRenew:
				g.setTimer(a.job, g.settings(q.Defaults).Visibility)
			}
			if (i+1)%maxPollRecords == 0 {
				m.split() // a crash may then apply only some, but none of them has been confirmed
			}
		}
		return nil
	})
}

type jobAck struct {
	job     *job
	ackType int8
}

// countFrom returns the number of offsets in ranges that are at or after from.
func countFrom(ranges []AckRange, from ids.Offset) (n int64) {
	for _, r := range ranges {
		n += int64(max(r.Last+1-max(r.First, from), 0))
	}
	return n
}

// findJobs returns the jobs in ranges. It scans the ranges or the jobs, whichever is smaller, because a client can
// name billions of offsets.
func (g *group) findJobs(ranges []AckRange) []jobAck {
	named := countFrom(ranges, 0)
	acks := make([]jobAck, 0, min(named, int64(len(g.jobs))))
	add := func(r *AckRange, j *job) {
		if j != nil && j.offset >= r.First {
			acks = append(acks, jobAck{j, r.Types[min(j.offset-r.First, ids.Offset(len(r.Types)-1))]})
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

// holdsAll reports whether c holds the jobs of acks, and the other offsets of ranges are below the group's position.
func (g *group) holdsAll(c Consumer, ranges []AckRange, acks []jobAck) bool {
	if slices.ContainsFunc(acks, func(a jobAck) bool { return !a.job.isHeldBy(c) }) {
		return false
	}
	if countFrom(ranges, 0) == int64(len(acks)) {
		return true
	}
	position := g.position()
	missing := countFrom(ranges, position)
	for _, a := range acks {
		if a.job.offset >= position {
			missing--
		}
	}
	return missing == 0
}

func (j *job) isHeldBy(c Consumer) bool { return j.state == claimed && j.holder == c }

// Abandon ends the claims of a consumer that has gone. Their deliveries count as attempts, so that a job that crashes
// its consumers becomes a dead letter. It does not block.
func (s *Service) Abandon(shard ids.ShardID, group string, c Consumer) {
	// A shard that is not loaded has no claims.
	_ = s.shards.Do(shard.WithKind(ids.QueueLog), func(m *machine, _ *projection.Tx) error {
		if g := m.groups[group]; g != nil {
			for _, j := range g.jobs {
				if j.isHeldBy(c) {
					g.fail(j, 0)
					m.split()
				}
			}
		}
		return nil
	})
}
