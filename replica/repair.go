package replica

import (
	"errors"
	"slices"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log"
)

// A replica repairs a damaged segment from its own intact batches and those of the other replicas, as in
// "Protocol-Aware Recovery for Consensus-Based Storage" (FAST 2018). Leaders and followers do so alike, and keep their
// roles meanwhile. Package log decides which batches are safe to use. This file decides where to get them, and when to
// give up. See docs/design/self-healing.md.

const (
	// responseTicks is how long a repair waits for one replica.
	responseTicks ticks = 20
	// mismatchAttempts is how often copied batches may be rejected before the records count as lost. That takes about
	// five minutes.
	mismatchAttempts = 300
)

// repairState is the progress of a log's repair. An attempt works on one segment. Within it, a round asks one source
// after another for the next offset, and a new round starts whenever one of them supplies it.
type repairState struct {
	work     *log.SegmentRepair // nil between attempts
	wasOpen  bool               // the log was open when work began
	last     ids.Offset         // base offset of the previous attempt
	repaired ids.Offset         // base offset of the last attempt that succeeded
	failures int                // attempts that failed, although another replica responded
	gaveUp   bool               // the repair has asked for a rebuild
	hopeless bool               // all replicas have responded, and none has a usable copy
	lost     ids.Offset         // if hopeless, the offset that no replica has supplied, or NoOffset after a mismatch
	warning  string             // the last message logged

	wait     ticks // counts down to the next attempt or the timeout of a request
	asked    *link // nil unless a request is in flight
	from     ids.Offset
	response *Message

	round repairRound
	// rebuildable is set if, in the latest round that asked other replicas, one could have replaced the whole log.
	rebuildable bool
}

// repairRound describes the sources that have failed to supply the next offset.
type repairRound struct {
	turn             int
	answered, silent bool
	lossy            bool // a replica has accepted the loss of the records; see log.SegmentRepair.Add
}

// repairExchange holds the repair messages of one link.
type repairExchange struct {
	requests [LogsPerShard]*ids.Offset // the other replica has one request in flight per log
	reader   log.IntactReader
	outbox   []Message
}

// RepairDamage starts the repair of a log that has corrupt or missing records, or that cannot be opened for that
// reason. It has the effect of MarkDamaged if the log cannot be repaired in place. It may be called repeatedly.
func (m *Manager) RepairDamage(id ids.ShardID) {
	m.update(id, func(s *shard) {
		// The learners of a single replica are sources too.
		if r := s.logs[id.Kind]; len(s.links) == 0 || !slices.Contains(s.assignment.Replicas, s.self()) {
			s.markDamaged()
		} else if r.repair == nil && s.disk.files != dropping {
			r.repair = &repairState{last: ids.NoOffset, repaired: ids.NoOffset, gaveUp: s.disk.damaged}
		}
	})
}

func (s *shard) repairing() bool {
	return s.held && slices.ContainsFunc(s.logs[:], func(r *Replica) bool { return r.repair != nil })
}

func (s *shard) tickRepairs() (active bool) {
	for _, r := range s.logs {
		if r.repair != nil {
			r.repair.wait.countDown()
		}
	}
	return s.repairing()
}

func (r *Replica) repairIsDue() bool {
	return r.repair != nil && r.repair.wait == 0 && r.closeErr == nil
}

func (s *shard) wantsToRepair() bool {
	return s.held && slices.ContainsFunc(s.logs[:], (*Replica).repairIsDue)
}

func (s *shard) wantsToAnswerRepair() bool {
	return slices.ContainsFunc(s.links, func(l *link) bool { return l.repair.requests != [LogsPerShard]*ids.Offset{} })
}

// receiveRepair records a repair message. The disk operations are left to jobs.
func (l *link) receiveRepair(msg *Message) {
	if msg.Type == MsgRepairRequest {
		l.repair.requests[msg.Shard.Kind] = new(msg.Transfer.From)
		return
	}
	// A late response to an earlier request must not count as one from the replica that is being asked now.
	if st := l.shard.logs[msg.Shard.Kind].repair; st != nil && st.asked == l && st.from == msg.Transfer.From {
		var data []byte
		for _, c := range msg.Transfer.Chunks {
			data = append(data, c.Data...)
		}
		st.response, st.wait = new(*msg), 0
		st.response.Transfer.Chunks = []log.Chunk{{Data: data}}
	}
}

// sendRepair queues msg in place of an earlier one for the same purpose.
func (l *link) sendRepair(msg *Message) {
	obsolete := func(m Message) bool { return m.Type == msg.Type && m.Shard == msg.Shard }
	l.repair.outbox = append(slices.DeleteFunc(l.repair.outbox, obsolete), *msg)
}

// answerRepairs is the job that responds to the pending requests. It works even if this replica cannot be opened.
func (s *shard) answerRepairs() {
	for _, l := range slices.Clone(s.links) {
		for k, r := range s.logs {
			from, src := l.repair.requests[k], r.log
			if from == nil {
				continue
			}
			l.repair.requests[k] = nil
			msg := s.message(MsgRepairResponse, r.kind)
			msg.Commit = r.highWatermark // before the read, so that it holds for the batches
			err := s.unlocked(func() (err error) {
				opts := s.m.opts.Storage.LogOptions(r.id())
				if src == nil {
					msg.Commit = opts.Shared.Journal.Get(r.id()).Commit
				}
				msg.Transfer, err = l.repair.reader.Read(opts, src, *from, s.m.opts.TransferBytes)
				return err
			})
			msg.Logs, msg.Health = s.logStates(), s.health()
			damaged := src != nil && src.Damaged()
			// Healthy lets the requester give up its own log, so this replica must have no known fault.
			if s.disk.files != loaded || s.recovering() || s.repairing() || damaged {
				msg.Health = Unavailable
			}
			if err == nil { // silence keeps the other replica from concluding that the records are lost
				l.sendRepair(&msg)
			}
		}
	}
}

// repairSegments is the job that takes one step in each repair that is due.
func (s *shard) repairSegments() {
	for _, r := range s.logs {
		if !r.repairIsDue() {
			continue
		}
		if err := r.stepRepair(); err != nil {
			r.failRepair(err)
		}
	}
}

// errNoSource means that no replica has supplied the offset that a repair needs.
var errNoSource = errors.New("no reachable replica has an intact copy")

func (r *Replica) stepRepair() error {
	s, st := r.shard, r.repair
	switch {
	case st.work == nil:
		return r.beginRepair()
	case st.wasOpen != (r.log != nil):
		return errors.New("the log was opened in the meantime")
	case st.asked != nil:
		return r.useResponse()
	case st.work.Complete():
		return r.finishRepair()
	}
	l, ok := r.repairSource()
	switch {
	case !ok:
		return errNoSource
	case l == nil:
		var copied bool
		err := s.unlocked(func() (err error) {
			copied, err = st.work.CopyLocal()
			return err
		})
		st.endTurn(copied)
		return err
	case !l.peer.up.Load():
		st.round.silent = true
		st.endTurn(false)
	default:
		msg := s.message(MsgRepairRequest, r.kind)
		msg.Transfer.From = st.work.Next()
		st.asked, st.from, st.wait = l, msg.Transfer.From, responseTicks
		l.sendRepair(&msg)
	}
	return nil
}

func (st *repairState) endTurn(progressed bool) {
	st.round.turn++
	if progressed {
		st.round = repairRound{}
	}
}

// repairSource returns the source whose turn it is, or nil for this replica. ok is false if the round is over.
func (r *Replica) repairSource() (_ *link, ok bool) {
	st, links := r.repair, r.shard.links
	n, turn := len(links), st.round.turn
	// A log that is not open may detect a corrupt epoch only at the end, by the checksum of the segment. Its later
	// attempts therefore vary the order, so that each source is preferred once.
	ownTurn := 0
	if n > 0 && !st.wasOpen && st.failures/n%2 == 1 {
		ownTurn = n
	}
	switch {
	case turn == ownTurn:
		return nil, true
	case turn <= n:
		return links[(turn+st.failures)%n], true
	case turn <= 2*n && st.round.lossy && !st.round.silent:
		// Only now is it certain that no replica has the records whose loss one of them has accepted.
		return links[turn-n-1], true
	default:
		return nil, false
	}
}

// beginRepair starts an attempt, or ends the repair if no damage remains.
func (r *Replica) beginRepair() error {
	if r.checkMissing() {
		r.repair = nil
		return nil
	}
	s, st, open := r.shard, r.repair, r.log
	err := s.unlocked(func() (err error) {
		st.work, err = log.NextRepair(s.m.opts.Storage.LogOptions(r.id()), open, st.last)
		if st.work == nil && err == nil && open == nil {
			return s.m.opts.Storage.Reopen(r.id())
		}
		return err
	})
	st.wasOpen, st.round = open != nil, repairRound{}
	if st.work != nil || err != nil {
		return err
	}
	r.repair = nil
	if open == nil {
		s.disk.backoff = 0 // the log has opened
	}
	// The rebuild is no longer needed. Once the files are being dropped, the mark must stay: without it, deleteFiles
	// would delete them instead of setting them aside.
	if st.gaveUp && s.disk.files != dropping {
		s.disk.damaged, s.disk.refusals = false, 0
		s.scheduleState()
	}
	return nil
}

// useResponse completes the turn of another replica, which has responded or timed out.
func (r *Replica) useResponse() error {
	s, st := r.shard, r.repair
	msg, fromLeader := st.response, st.asked.broker == s.leader
	st.asked, st.response = nil, nil
	if msg == nil {
		st.round.silent = true
		st.endTurn(false)
		return nil
	}
	// A log that is not open misses the leader's start offset, and would wait for records that no replica keeps.
	start := msg.Logs[r.kind].Start
	deleted := fromLeader && !st.wasOpen && start > st.from
	if deleted && r.isObsolete(start) {
		return r.dropObsolete()
	}
	// A rebuild helps if an undamaged replica has passed the offset, or if nothing depends on the record there.
	covered := msg.Logs[r.kind].End > st.from || !st.work.Committed()
	replaceable := msg.Health == Healthy && covered
	earlierInRound := st.rebuildable && st.round.answered
	st.rebuildable, st.round.answered = replaceable || deleted || earlierInRound, true
	var added, lossy bool
	acceptLoss := st.round.turn > len(s.links)
	err := s.unlocked(func() (err error) {
		added, lossy, err = st.work.Add(&msg.Transfer, msg.Commit, acceptLoss)
		if deleted && !added && err == nil {
			err = st.work.SetDeleted(start)
			added = st.work.Next() > st.from
		}
		return err
	})
	st.round.lossy = st.round.lossy || lossy
	st.endTurn(added)
	return err
}

func (r *Replica) finishRepair() error {
	s, st := r.shard, r.repair
	if err := s.unlocked(st.work.Finish); err != nil {
		return err
	}
	if !st.wasOpen && st.work.Base() == st.repaired {
		return log.ErrNotRepairable // recovery keeps rejecting this segment, so the cause lies elsewhere
	}
	s.m.count(&s.m.stats.Repairs)
	s.logger().Info("repaired a damaged segment", zap.Stringer("log", r.id()),
		zap.Int64("segment", int64(st.work.Base())))
	*st = repairState{last: st.work.Base(), repaired: st.work.Base(), gaveUp: st.gaveUp}
	return nil
}

// failRepair ends an attempt and schedules the next. Once every order of the sources has failed, it asks for a rebuild
// if that can help, and otherwise logs the loss. The attempts continue in both cases.
func (r *Replica) failRepair(err error) {
	s, st := r.shard, r.repair
	work, stuck := st.work, errors.Is(err, errNoSource)
	denied := stuck && st.round.answered
	counts := denied || errors.Is(err, log.ErrMismatch)
	st.work, st.wait = nil, retryTicks
	if counts {
		st.failures++
		st.wait = min(1<<min(st.failures-1, 8), backoffTicks)
	}
	if vfs.IsDiskFull(err) {
		// The pause limits the rate of handovers if the successor is damaged too.
		st.wait, s.lead.outOfSpace = stallTicks, s.phase != following
	}
	fields := []zap.Field{zap.Stringer("log", r.id()), zap.Error(err)}
	if work != nil {
		st.last = work.Base()
		fields = append(fields, zap.Int64("offset", int64(work.Next())))
	}
	exhausted := counts && st.failures >= 2*len(s.links)
	// A rebuild would also copy a loss that a replica has accepted, while a silent one may still have the records.
	rebuildHelps := exhausted && st.rebuildable && !st.round.lossy
	rebuild := errors.Is(err, log.ErrNotRepairable) || rebuildHelps
	// After a mismatch, another replica does have the records. It can replace the log once it has repaired its own.
	mayResolve := errors.Is(err, log.ErrMismatch) && st.failures < mismatchAttempts
	hopeless := exhausted && !rebuild && !st.round.silent && !mayResolve
	st.hopeless = st.hopeless && hopeless // set only below, once the repairable batches are stored
	switch {
	case rebuild:
		st.warn(s.logger().Warn, "cannot repair a damaged log in place; asking to rebuild the replica", fields)
		if !st.gaveUp || s.disk.unopened == nil {
			s.measureLoss()
		}
		st.gaveUp = true
		s.markDamaged()
	case hopeless:
		st.warn(s.logger().Error, "no replica has a usable copy of damaged records; see felixctl cluster status", fields)
		// Until the repairable batches are stored, an operator who accepts the loss would give them up too.
		err := s.unlocked(work.SetLost)
		st.lost = ids.NoOffset
		if stuck {
			st.lost = work.Next()
		}
		if st.hopeless = err == nil; err != nil {
			s.diskFailed("store repaired batches", err)
		}
	case vfs.IsDiskFull(err):
		st.warn(s.logger().Warn, "cannot repair a damaged log yet; free disk space for one segment", fields)
	case exhausted || !counts:
		st.warn(s.logger().Warn, "cannot repair a damaged log yet; make sure that all its replicas are running", fields)
	}
	// An open log resumes where it stopped. Other attempts start over, so they pause in proportion to their cost.
	if resumes := stuck && st.wasOpen; work != nil && !resumes {
		st.wait += ticks(work.Size() >> 22)
		_ = s.unlocked(func() error { work.Abort(); return nil })
	}
}

// maxRefusals is how often the controller may reject a rebuild before the damage counts as unrepairable.
const maxRefusals = 30

// Unrepairable reports whether the other replicas have been unable to repair or replace a damaged log. lost is the
// offset that none of them has, or NoOffset if that is unknown.
func (m *Manager) Unrepairable(id ids.ShardID) (lost ids.Offset, unrepairable bool) {
	s := m.shard(id)
	if s == nil {
		return ids.NoOffset, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.logs[id.Kind].repair
	if st != nil && st.hopeless {
		return st.lost, true
	}
	cannotRebuild := s.disk.damaged && (!s.rule.replicated() || s.disk.refusals > maxRefusals)
	return ids.NoOffset, st != nil && st.gaveUp && cannotRebuild
}

// readExtent describes a log that cannot be opened, in the terms of Health Lost. It releases the lock meanwhile.
func (r *Replica) readExtent() (st LogState, known bool) {
	_ = r.shard.unlocked(func() error {
		opts := r.shard.m.opts.Storage.LogOptions(r.id())
		var x log.Extent
		x, known = log.ReadExtent(opts)
		st.Position, st.Commit = Position{x.Epoch, x.End}, x.Synced
		st.Marker = markerEpoch(opts.Shared.Journal.Get(r.id()).Marker, st.Position)
		if x.End >= x.Synced {
			st.Commit = 0 // no records are missing after the last valid batch, so comparing ranks is enough
		}
		return nil
	})
	return st, known
}

// measureLoss sets disk.unopened. It releases the lock meanwhile.
func (s *shard) measureLoss() {
	states, known := new([LogsPerShard]LogState), true
	for k, r := range s.logs {
		if known && r.log == nil {
			states[k], known = r.readExtent()
		}
	}
	s.disk.unopened = nil
	if known {
		s.disk.unopened = states
	}
}

// isObsolete reports whether a log that cannot be opened ends below start, the leader's log start offset. It releases
// the lock meanwhile.
//
// Later records were then committed without this replica, so no commit depends on it. It can start over like any
// follower that far behind. A rebuild would make it recovering, and so cost the shard its vote.
func (r *Replica) isObsolete(start ids.Offset) bool {
	st, known := r.readExtent()
	return known && r.log == nil && max(st.End, st.Commit) < start
}

// dropObsolete deletes the log. The next attempt finds no damage and opens an empty one.
func (r *Replica) dropObsolete() error {
	s, st := r.shard, r.repair
	work := st.work
	st.work = nil
	s.logger().Info("dropping a damaged log whose records the leader has deleted", zap.Stringer("log", r.id()))
	return s.unlocked(func() error {
		work.Abort()
		return s.m.opts.Storage.Drop(r.id())
	})
}

// lacksHeadOf reports whether a replica in state st has records that this one has lost with its oldest segments. Only
// that proves a loss: after a crash on a full disk, segments that retention has deleted look the same.
func (r *Replica) lacksHeadOf(st *LogState) bool {
	return st.Epoch != ids.NoEpoch && st.End >= r.lostHead &&
		max(r.start, r.wantStart, st.Start, st.LostHead) < r.lostHead
}

// mustWithholdHead reports whether resetting dst could turn the loss of this leader's oldest segments into a deletion.
// dst would record the start offset, and a later leader would apply it to the replica that still has the records.
func (r *Replica) mustWithholdHead(dst *link) bool {
	mayHaveHead := func(l *link) bool {
		if l.lost != nil {
			return r.lacksHeadOf(&l.lost[r.kind])
		}
		return l != dst && (!l.heard || r.lacksHeadOf(&l.logs[r.kind].state))
	}
	s := r.shard
	return s.phase != following && r.lostHead > max(r.start, r.wantStart) && s.countFollowers(mayHaveHead) > 0
}

// followerWithLostHead returns a follower that has lost old segments which this leader has, or nil. A follower counts
// for nothing while it is rebuilt, so several take turns, and none is chosen unless all are replicating.
func (r *Replica) followerWithLostHead() *link {
	s := r.shard
	i := slices.IndexFunc(s.links, func(l *link) bool {
		st := &l.logs[r.kind].state
		return st.LostHead > max(st.Start, r.start, r.wantStart, r.lostHead) && l.replicating()
	})
	unwell := func(l *link) bool { return !l.replicating() || l.recorded.recovering }
	if i < 0 || !s.established() || s.countFollowers(unwell) > 0 {
		return nil
	}
	return s.links[i]
}

// markHeadLost asks for a rebuild. A leader hands over first.
func (s *shard) markHeadLost() {
	if s.disk.damaged {
		return
	}
	s.logger().Warn("the oldest segments are missing, but another replica has them; asking to rebuild the replica")
	s.markDamaged()
}

// warn logs a message unless it repeats the previous one.
func (st *repairState) warn(write func(string, ...zap.Field), text string, fields []zap.Field) {
	if text != st.warning {
		st.warning = text
		write(text, fields...)
	}
}
