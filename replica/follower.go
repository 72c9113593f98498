package replica

import (
	"cmp"
	"errors"
	"slices"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
)

// followerState is the state of a follower in one leader epoch.
type followerState struct {
	received  int64    // Message.Seq of the leader's last message
	processed int64    // the value of received when the logs were last at rest
	fetch     *Message // a MsgFetch that awaits its response
	committed offsets  // the highest high watermarks that the leader has sent
	backlog   backlogTracker

	// See follower_reads.go.
	readable      bool
	consumers     ConsumerState
	consumedUntil int64 // the Manager's tick at which ConsumersActive ends
}

// becomeFollower accepts another node's leader epoch.
func (s *shard) becomeFollower(epoch ids.LeaderEpoch, leader ids.BrokerID) {
	s.enterEpoch(epoch, leader)
	s.lead = leaderState{}
	s.setPhase(following)
	s.scheduleState() // the leader's probe is dropped if it arrives before the metadata
}

// scheduleState schedules a MsgState for the leader, if this node is a follower.
func (s *shard) scheduleState() {
	if l := s.link(s.leader); l != nil {
		l.stateDue = true
	}
}

// stepFollower processes a message from the current leader. Its result is that of step.
func (s *shard) stepFollower(l *link, msg *Message) (mustAppend bool) {
	// A log that is not open looks empty, so the response would make the leader truncate its own. It will retry.
	if msg.Type == MsgFetch && s.disk.writable() {
		s.follow.fetch = &Message{Shard: msg.Shard, Logs: msg.Logs}
	}
	s.compared = true
	s.follow.committed[msg.Shard.Kind] = max(s.follow.committed[msg.Shard.Kind], msg.Commit)
	s.learnMarkers(msg)
	for k, r := range s.logs {
		// In a MsgProbe, LostHead confirms that the leader has the records that this replica lacks. In a MsgFetch, it
		// describes the leader's own log.
		if msg.Type == MsgProbe && r.lostHead > 0 && msg.Logs[k].LostHead == r.lostHead {
			s.markHeadLost()
		}
	}
	mustAppend = s.acceptChange(msg)
	s.follow.received = msg.Seq
	// While a change is pending, changeLog acknowledges instead. The leader would take an acknowledgement without the
	// records for a lost message.
	if s.disk.write == nil {
		s.follow.processed, l.stateDue = msg.Seq, true
	}
	return mustAppend
}

// mayRespond reports whether a follower can send a MsgState or respond to a MsgFetch.
func (s *shard) mayRespond() bool {
	// A response promises that no earlier leader will change the logs, and the leader relies on that to pick a log and
	// to count records. A change runs without the lock, so one that was accepted before the fence may still be adding
	// or removing records. The response must wait for it. A change from the current leader needs no wait, because
	// follow.processed does not acknowledge it yet.
	return s.disk.write == nil || s.disk.write.Epoch == s.epoch
}

func (s *shard) stateMessage() Message {
	msg := s.message(MsgState, ids.RecordLog)
	msg.Seq, msg.Health = s.follow.processed, s.health()
	if s.disk.files != loaded {
		msg.Health = Unavailable // a log that is not open looks empty, and must not count toward a fence
	}
	msg.Logs, msg.NoFailback = s.logStates(), s.m.failback.active.Load()
	msg.Consumers, msg.Loading = s.follow.consumers, s.loading()
	msg.Loaded = s.logs[ids.RecordLog].load.state == Loaded
	// A new leader may stop waiting for a Lost replica because of these positions; see coveredByOthers. If they were
	// too low, it could start without committed records, so a replica that does not know them stays Unavailable.
	measured := s.disk.files == unloaded && s.disk.unopened != nil
	extentKnown := s.disk.files == loaded || measured
	if s.disk.damaged && extentKnown {
		msg.Health = Lost
		for k, r := range s.logs {
			if r.log == nil && s.disk.files == unloaded {
				msg.Logs[k] = s.disk.unopened[k]
			}
		}
	}
	return msg
}

func (s *shard) logStates() (states [LogsPerShard]LogState) {
	for k, r := range s.logs {
		states[k] = r.state()
	}
	return states
}

// acceptChange reserves the logs for a change that fits their position. It returns true for a MsgAppend, which the
// caller performs. Truncations and resets are slow, so they become jobs.
func (s *shard) acceptChange(msg *Message) bool {
	// This is Raft's log matching check. It also makes a duplicated or reordered change harmless. The position
	// is unreliable during another change or before the log is open: an old reset for an empty log would then match.
	if !s.disk.writable() || msg.Expect != s.logs[msg.Shard.Kind].position {
		return false
	}
	switch msg.Type {
	case MsgAppend:
		s.disk.write, s.logs[msg.Shard.Kind].followed = msg, true
		return true
	case MsgTruncate, MsgReset:
		s.disk.write, s.disk.preserve = new(*msg), s.logs[msg.Shard.Kind].mayHoldLostRecords()
		s.disk.write.Reset.Producers = slices.Clone(msg.Reset.Producers)
		return false
	default:
		return false
	}
}

// mayHoldLostRecords reports whether a reset could delete the only copy of committed records.
func (r *Replica) mayHoldLostRecords() bool {
	if r.conflict {
		return true // the leader lacks records that were committed here
	}
	// A leader that has deleted these offsets cannot compare them. If the shard has continued without this directory,
	// the deleted records may have been other ones.
	a, self := &r.shard.assignment, r.shard.self()
	returned := a.IsReplaced(self) || slices.Contains(a.Abandoned(), self)
	return returned && !r.followed && r.highWatermark > r.start
}

// appendTransfer performs an accepted MsgAppend. It releases the lock meanwhile.
func (s *shard) appendTransfer(msg *Message) {
	r, t := s.logs[msg.Shard.Kind], msg.Transfer
	t.Start = 0 // advancing the start offset requires a sync, which is left to a job
	// Disks fill up at slightly different times, which leaves an uncommitted tail on some replicas. A new leader serves no
	// reads until a majority has it. A replica that lacks much more than that tail must not spend its reserve.
	beforeTerm := s.phase == fencing || t.End <= r.wantMarker.End
	t.Inherited = beforeTerm && t.End >= msg.Commit
	err := s.changeLog(r, func() error {
		err := r.log.AppendTransfer(&t)
		r.log.SetCommit(msg.Commit)
		return err
	})
	if err != nil {
		s.diskFailed("append", err)
	}
	// Even after a failure, the log is a prefix of the sender's. A full disk needs the cleanup most.
	if r.log != nil {
		r.adoptCleanup(msg)
	}
	if r.storedEnd() < r.position.End {
		r.log.RequestSync()
	}
}

// repairLog is the job that performs an accepted MsgTruncate or MsgReset.
func (s *shard) repairLog() {
	msg := s.disk.write
	r := s.logs[msg.Shard.Kind]
	committed, preserve := r.highWatermark, s.disk.preserve
	if msg.Type == MsgReset {
		r.resets++ // invalidates cursors, whose offsets may now belong to other records
	}
	// A leader's marker may reveal the feature before the metadata does.
	dense := s.dense || r.wantMarker.Epoch > 0
	err := s.changeLog(r, func() error {
		r.startMu.Lock()
		defer r.startMu.Unlock()
		if msg.Type == MsgReset && preserve {
			return r.log.PreserveAndReset(msg.Reset)
		}
		if msg.Type == MsgReset {
			return r.log.Reset(msg.Reset)
		}
		// The log rejects a truncation below this offset. A correct leader has every committed record and never asks
		// for that, so the request means that it has lost some. This replica may then hold their only copy.
		r.log.SetCommit(committed)
		return truncate(r.log, msg.Keep, dense)
	})
	if r.log != nil {
		r.marker = r.log.Marker()
	}
	logger := s.logger().With(zap.Stringer("log", r.id()), zap.Int64("old_end", int64(msg.Expect.End)),
		zap.Int64("end", int64(r.position.End)), zap.Int64("committed", int64(committed)))
	switch {
	case errors.Is(err, log.ErrBelowCommit):
		r.conflict = msg.Epoch == s.epoch // a later leader may have the records, and must not halt or reset this log
		s.m.count(&s.m.stats.Conflicts)
		logger.Error("committed records differ from the leader's; not truncating them")
	case err != nil:
		s.diskFailed("repair", err)
	case msg.Type == MsgReset:
		r.conflict = false
		s.m.count(&s.m.stats.Resets)
		logger.Info("reset the log to copy it from another replica")
	default:
		s.m.count(&s.m.stats.Truncations)
		logger.Info("truncated uncommitted records of an earlier leader")
	}
}

// changeLog completes s.disk.write. It opens r's log if necessary and calls change without the lock.
func (s *shard) changeLog(r *Replica, change func() error) (err error) {
	if r.log == nil {
		err = s.unlocked(func() error { return s.m.opts.Storage.Open(r.id()) })
	}
	if r.log == nil {
		err = cmp.Or[error](err, ErrClosed)
	} else {
		err = s.unlocked(change)
		r.loadOffsets()
	}
	s.disk.write, s.follow.processed = nil, s.follow.received
	s.scheduleState()
	return err
}
