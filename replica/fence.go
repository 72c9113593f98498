package replica

import (
	"slices"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

// fenced reports whether the replicas that have accepted this epoch are certain to include one with every committed
// record. On a Quorum shard, this also means that no earlier leader can commit again.
//
// A recovering replica may have forgotten records, so it does not count. If too few others exist, the best that the
// leader can do is to wait for all candidates, and lossy is true.
func (s *shard) fenced() (ok, lossy bool) {
	need := 1
	if s.quorum {
		need = s.majority()
	}
	intact := s.countFollowers(func(l *link) bool { return l.isCandidate() && l.heard && !l.recorded.recovering })
	if !s.recovering() {
		intact++
	}
	if intact >= need {
		return true, false
	}
	return s.countFollowers(func(l *link) bool { return l.isCandidate() && !l.heard }) == 0, true
}

func (s *shard) recovering() bool { return slices.Contains(s.assignment.Recovering(), s.self()) }

// source returns the first log in which a follower is ahead of this node, and the follower that is furthest ahead.
// It returns a nil link if there is none.
func (s *shard) source() (furthest *link, kind ids.LogKind) {
	for k, r := range s.logs {
		best := r.position
		for _, l := range s.links {
			if p := l.logs[k].reported.Position; l.informsFence() && p.after(best) {
				furthest, best = l, p
			}
		}
		if furthest != nil {
			return furthest, r.kind
		}
	}
	return nil, 0
}

func (l *link) informsFence() bool {
	return l.member && l.heard && l.isCandidate()
}

// isCandidate reports whether the follower may have committed records that a new leader lacks. A withdrawn follower may
// only if the leader has lost records. One that is down is ignored, because a Leader shard does not depend on it.
func (l *link) isCandidate() bool {
	s := l.shard
	if s.quorum || !l.recorded.withdrawn {
		return true
	}
	node, _ := s.m.image.Load().Node(l.broker)
	return s.recovering() && node.Live
}

// mayCatchUp reports whether the fence is complete and the logs can be changed.
func (s *shard) mayCatchUp() bool {
	ok, _ := s.fenced()
	return ok && s.disk.writable() && s.disk.backoff == 0
}

// wantsFetch reports whether a fencing leader should send a MsgFetch to l.
func (s *shard) wantsFetch(l *link) bool {
	source, kind := s.source()
	// The source responds to a conflict with a reset, which only a recovering replica may accept.
	return source == l && !l.fetching && s.mayCatchUp() && (!s.logs[kind].conflict || s.recovering())
}

// handleFetched processes the response to a MsgFetch. Its result is that of step.
func (s *shard) handleFetched(l *link, msg *Message) bool {
	source, kind := s.source()
	if source != l || kind != msg.Shard.Kind || msg.Expect != s.logs[kind].position {
		return false
	}
	l.fetching, l.waited = false, 0
	return s.acceptChange(msg)
}

// maybeFinishFence starts to replicate once no fenced follower is ahead of this node.
func (s *shard) maybeFinishFence() {
	if s.disk.write != nil || s.replicated && !s.startGeneration() {
		return
	}
	s.lead.epochStart = s.ends()
	for k, r := range s.logs {
		r.wantStart = max(r.wantStart, r.start)
		for _, l := range s.links {
			if l.informsFence() {
				r.wantStart = max(r.wantStart, min(l.logs[k].reported.Start, r.position.End))
			}
			if l.heard {
				l.logs[k].compare(r)
			}
		}
	}
	s.phase = establishing // clients see no difference
}

// startGeneration appends a generation-start batch to each log that has records. It returns false if the leader is not
// ready for that, or if it fails.
func (s *shard) startGeneration() bool {
	if source, _ := s.source(); source != nil || !s.mayCatchUp() {
		return false
	}
	s.lead.comparing = !s.hasFeature(cluster.GenerationStart)
	for _, r := range s.logs {
		if r.position.End == 0 || r.position.Epoch == s.epoch || s.lead.comparing {
			continue
		}
		if err := r.appendGenerationStart(); err != nil {
			s.diskFailed("append generation start", err)
			return false
		}
	}
	s.lead.termStart = s.ends()
	if _, lossy := s.fenced(); lossy {
		s.logger().Warn("too few replicas are known to be intact; continuing with the most complete log, " +
			"which may lack acknowledged records that were not synced")
	}
	return true
}

func (r *Replica) appendGenerationStart() error {
	batch, err := recordbatch.GenerationStart()
	if err != nil {
		return err
	}
	h, err := recordbatch.ParseHeader(batch)
	if err != nil {
		return err
	}
	if _, err := r.append(log.AppendInput{Batch: batch, Header: h, Origin: log.OriginCoordinator}); err != nil {
		return err
	}
	if r.awaitsSync() {
		r.store.RequestSync()
	}
	return nil
}
