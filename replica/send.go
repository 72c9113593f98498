package replica

import (
	"slices"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
)

// Pull appends messages for a peer to dst: at most about 256, with a few TransferBytes in total. One goroutine per peer
// calls it until it adds nothing, and releases each message's Transfer after sending. It may read from disk.
//
// Messages are built only when they are pulled, so a busy connection coalesces appends and acknowledgements. Shards
// take turns, and those that are catching up get at most half of a saturated connection.
func (m *Manager) Pull(peer ids.BrokerID, dst []Message) []Message {
	p := m.peer(peer)
	return m.pullQueue(&p.catchUp, m.pullQueue(&p.live, dst))
}

func (m *Manager) pullQueue(q *queue[link], dst []Message) []Message {
	limit := len(dst) + maxPullMessages/2
	for bytes := 0; bytes < m.opts.TransferBytes/2 && len(dst) < limit; {
		l := q.pop()
		if l == nil {
			break
		}
		first := len(dst)
		l.shard.mu.Lock()
		dst = l.pull(dst)
		l.sending.queued = false
		l.schedule()
		l.shard.mu.Unlock()
		for i := first; i < len(dst); i++ {
			bytes += dst[i].payloadBytes()
		}
	}
	return dst
}

// schedule queues the link if it has a message to send.
func (l *link) schedule() {
	switch {
	case l.sending.queued || !l.wantsToSend():
	case l.shard.phase > fencing && l.heard && (l.lag.lagging || l.lag.behind >= retryTicks):
		l.peer.catchUp.push(l, &l.sending)
	default:
		l.peer.live.push(l, &l.sending)
	}
}

func (l *link) wantsToSend() bool {
	switch s := l.shard; {
	case l.removed || !l.peer.up.Load():
		return false
	case len(l.repair.outbox) > 0:
		return true
	case s.phase == following:
		return l.report && s.mayReport()
	case s.phase == fencing:
		return l.wantsProbe() || s.wantsFetch(l)
	case s.disk.files != loaded:
		return false
	default:
		return l.wantsProbe() || slices.ContainsFunc(s.logs[:], l.wantsChange)
	}
}

func (l *link) wantsProbe() bool { return l.probe || l.member && l.sent < l.shard.lead.confirmSeq }

// wantsChange reports whether the leader has a change for the follower's copy of r, and the window permits it.
func (l *link) wantsChange(r *Replica) bool {
	p := &l.logs[r.kind]
	full := p.inflightBytes >= l.windowBytes() || len(p.inflight) >= windowMessages
	if full || !l.heard || l.paused || l.halted(r.kind) || l.throttled() {
		return false
	}
	return !p.matches || p.update || p.next.End < r.position.End
}

func (l *link) windowBytes() int { return windowTransfers * l.shard.m.opts.TransferBytes }

// pull appends the link's next messages to dst. It releases the lock while it reads a log.
func (l *link) pull(dst []Message) []Message {
	s := l.shard
	switch {
	case !l.wantsToSend():
		return dst
	case len(l.repair.outbox) > 0:
		dst, l.repair.outbox = append(dst, l.repair.outbox...), nil
		return dst
	case s.phase == following:
		return l.pullResponses(dst)
	case s.phase == fencing && s.wantsFetch(l):
		_, kind := s.source()
		msg := s.message(MsgFetch, kind)
		msg.Seq, msg.Logs, l.fetching = l.nextSeq(), s.logStates(), true
		s.m.count(&s.m.stats.Fetches)
		return append(dst, msg)
	}
	for _, r := range s.logs {
		if s.phase > fencing && l.wantsChange(r) {
			dst = l.pullChange(r, dst)
		}
	}
	if s.phase != following && l.wantsProbe() {
		msg := s.message(MsgProbe, ids.RecordLog)
		msg.Seq = l.nextSeq()
		for k, r := range s.logs {
			if l == r.followerWithLostHead() {
				msg.Logs[k].LostHead = l.logs[k].reported.LostHead
			}
		}
		dst = append(dst, msg)
	}
	return dst
}

// pullResponses appends a follower's messages to dst.
func (l *link) pullResponses(dst []Message) []Message {
	s := l.shard
	dst, l.report = append(dst, s.stateMessage()), false
	if fetch := s.follow.fetch; fetch != nil && l.broker == s.leader {
		s.follow.fetch = nil
		if msg, ok := l.readChange(s.logs[fetch.Shard.Kind], fetch.Logs[fetch.Shard.Kind]); ok {
			dst = append(dst, msg)
		}
	}
	return dst
}

// pullChange appends the leader's next change for the follower's copy of r to dst.
func (l *link) pullChange(r *Replica, dst []Message) []Message {
	p := &l.logs[r.kind]
	p.update = false
	msg, ok := l.readChange(r, p.next)
	if !ok || p.next.Position != msg.Expect { // the follower may have reported a loss during the read
		msg.Transfer.Release()
		return dst
	}
	msg.Seq = l.nextSeq()
	// The result of a truncation or reset is unknown, so it occupies the whole window.
	sent := inflight{seq: msg.Seq, bytes: l.windowBytes()}
	if t := &msg.Transfer; msg.Type == MsgAppend {
		sent.end, sent.bytes = t.End, msg.payloadBytes()
		l.chargeCopy(sent.bytes)
		p.next.Position = Position{max(p.next.Epoch, r.log.EpochAt(t.End-1)), t.End}
		p.next.PurgedEnd, p.purgeFloor = max(p.next.PurgedEnd, t.PurgedEnd), msg.PurgeFloor
		p.compaction = msg.Compaction
	}
	p.inflight, p.inflightBytes = append(p.inflight, sent), p.inflightBytes+sent.bytes
	return append(dst, msg)
}

// readChange builds the next change for a copy of r that is in state dst. It releases the lock meanwhile.
func (l *link) readChange(r *Replica, dst LogState) (_ Message, ok bool) {
	s, src := l.shard, r.log
	msg := s.message(MsgAppend, r.kind)
	msg.Commit, msg.PurgeFloor, msg.Compaction = r.highWatermark, r.purgeFloor, r.compactionLimits()
	err := s.unlocked(func() error { return r.nextChange(src, &dst, &msg) })
	msg.Transfer.Start = max(r.start, r.wantStart) // the log's own start offset may be the result of a loss
	switch {
	case s.epoch != msg.Epoch: // another leader may have changed the log during the read
		msg.Transfer.Release()
		return Message{}, false
	case err == nil && msg.Type == MsgReset && r.mustWithholdHead(l):
		l.paused = true
		s.m.ticking.push(s, &s.ticking)
		return Message{}, false
	case err != nil:
		l.paused = true
		s.m.ticking.push(s, &s.ticking)
		s.logger().Warn("failed to read records for another replica", zap.Error(err))
		return Message{}, false
	}
	return msg, true
}

// nextSeq numbers a leader's message. Any message serves as a probe.
func (l *link) nextSeq() int64 {
	s := l.shard
	s.seq++
	l.sent, l.probe = s.seq, false
	s.m.ticking.push(s, &s.ticking) // to detect the message's loss
	return s.seq
}

func (s *shard) message(t MessageType, kind ids.LogKind) Message {
	return Message{Type: t, Shard: s.id.WithKind(kind), Epoch: s.epoch, Leader: s.leader, Logs: s.termMarkers()}
}

func (m *Message) payloadBytes() int {
	n := len(m.Reset.Producers)
	for _, c := range m.Transfer.Chunks {
		n += len(c.Data)
	}
	return n
}
