package replica

import (
	"slices"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// fenced reports whether the replicas that have accepted this epoch are certain to include one with every committed
// record. On a Quorum shard, this also means that no earlier leader can commit again.
//
// A recovering replica may have forgotten records, so it does not count. If too few others exist, the best that the
// leader can do is to wait for all candidates, and lossy is true.
func (s *shard) fenced() (ok, lossy bool) {
	need := 1
	if s.rule == commitMajority {
		need = s.majority()
	}
	intact := s.countFollowers(func(l *link) bool { return l.isCandidate() && l.heard && !l.recorded.recovering })
	if !s.recovering() {
		intact++
	}
	if intact >= need {
		return true, false
	}
	return s.countFollowers(func(l *link) bool { return l.isCandidate() && !l.heard && !l.coveredByOthers() }) == 0, true
}

// coveredByOthers reports whether the follower awaits a rebuild and can add nothing to the logs in the fence. Waiting
// for it would be a deadlock: the controller permits its rebuild only after another replica has recovered, which needs
// a term.
func (l *link) coveredByOthers() bool {
	if l.lost == nil {
		return false
	}
	s := l.shard
	for k, r := range s.logs {
		lost := &l.lost[k]
		covers := func(st LogState) bool {
			outranked := rank(lost.Position, lost.Marker).after(rank(st.Position, st.Marker))
			// Records that are missing count too, because an operator may still be able to put their files back.
			return (lost.Position == st.Position || !outranked) && st.End >= lost.Commit
		}
		elsewhere := func(o *link) bool { return o.informsFence() && covers(o.logs[k].state) }
		if (s.disk.damaged || !covers(r.state())) && s.countFollowers(elsewhere) == 0 {
			return false
		}
	}
	return true
}

func (s *shard) recovering() bool { return slices.Contains(s.assignment.Recovering(), s.self()) }

// awaited reports whether a new leader should wait for the follower although its fence is complete. Any replica in the
// fence may have lost its unsynced records without a sign, so the leader compares all the logs that it can reach.
func (l *link) awaited() bool {
	switch s := l.shard; {
	case l.heard || s.assignment.TermStart == 0: // the first term has no predecessor
		return false
	case s.compared:
		return l.peer.up.Load() && s.lead.fencing < graceTicks
	default:
		// This process has just started, and may not be connected to its peers yet.
		return (l.peer.up.Load() || l.nodeAvailable()) && s.lead.fencing < restartTicks
	}
}

// source returns the first log in which a follower outranks this node and has different records, and the follower with
// the highest rank. It returns a nil link if there is none. That follower's log may be the shorter one.
func (s *shard) source() (*link, ids.LogKind) {
	for k, r := range s.logs {
		var furthest *link
		best := r.rank()
		for _, l := range s.links {
			st := &l.logs[k].state
			if p := rank(st.Position, st.Marker); l.informsFence() && p.after(best) {
				furthest, best = l, p
			}
		}
		if furthest != nil && furthest.logs[k].state.Position != r.position {
			return furthest, r.kind
		}
	}
	return nil, 0
}

// informsFence reports whether a new leader considers the follower's log. It gives up on a withdrawn follower whose
// records conflict with its own committed ones, and that follower then halts.
func (l *link) informsFence() bool {
	optional := !l.stale && !slices.ContainsFunc(l.shard.logs[:], func(r *Replica) bool { return r.conflict })
	return l.member && l.heard && (l.isCandidate() || optional)
}

// isCandidate reports whether the fence depends on the follower. It depends on a withdrawn one only if the leader is
// known to have lost records. One that is down is ignored, because a Leader shard must work without it.
func (l *link) isCandidate() bool {
	s := l.shard
	if s.rule == commitMajority || !l.recorded.withdrawn {
		return true
	}
	node, _ := s.m.image.Load().Node(l.broker)
	return s.recovering() && node.Live
}

// mayCatchUp reports whether the fence is complete and the logs can be changed.
func (s *shard) mayCatchUp() bool {
	ok, _ := s.fenced()
	return ok && s.countFollowers((*link).awaited) == 0 && s.disk.writable() && s.disk.backoff == 0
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
	// A withdrawn follower may extend the leader's log. It may replace records only with committed ones, which prove
	// that this node has lost its own.
	if msg.Type == MsgTruncate && !l.isCandidate() && l.logs[kind].state.Commit <= msg.Keep.End {
		l.stale = true
		return false
	}
	return s.acceptChange(msg)
}

// maybeFinishFence starts to replicate once no fenced follower is ahead of this node.
func (s *shard) maybeFinishFence() {
	if s.disk.write != nil || s.rule.replicated() && !s.startGeneration() {
		return
	}
	s.lead.epochStart = s.ends()
	for k, r := range s.logs {
		r.wantStart = max(r.wantStart, r.start)
		for _, l := range s.links {
			if l.heard {
				l.logs[k].compare(r)
				l.probe = l.probe || s.lead.markerPending[k] // the probe carries the marker
			}
			// A withdrawn follower may have halted with another history, whose start offset means nothing in this log.
			if l.informsFence() && (l.isCandidate() || l.logs[k].matches) {
				r.wantStart = max(r.wantStart, min(l.logs[k].state.Start, r.position.End))
			}
		}
	}
	s.compared = true
	s.phase = establishing // clients see no difference
}

// startGeneration begins the term with a marker or a generation-start batch in each log that has records. It returns
// false if the leader is not ready for that, or if it fails.
func (s *shard) startGeneration() bool {
	if source, _ := s.source(); source != nil || !s.mayCatchUp() {
		return false
	}
	s.lead.comparing = !s.hasFeature(metadata.GenerationStart)
	for _, r := range s.logs {
		if r.position.End == 0 || r.position.Epoch == s.epoch || s.lead.comparing {
			continue
		}
		if s.dense {
			r.wantMarker = markerAt(r.position, s.epoch)
			s.lead.marker[r.kind], s.lead.markerPending[r.kind] = s.epoch, true
		} else if err := r.appendGenerationStart(); err != nil {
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
