package replica

import (
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/invariant"
)

// role determines whether a replica accepts appends and reads.
type role uint8

const (
	roleIdle    role = iota // not the leader
	roleLeader              // accepts appends and reads
	roleStopped             // a sync failed; serves only durable records and rejects appends until restart
)

// machine is the state machine for a replica's leadership and high watermark. Its methods do no I/O or locking.
type machine struct {
	self   ids.BrokerID
	role   role
	epoch  ids.LeaderEpoch // latest known leader epoch; never decreases
	leader ids.BrokerID    // leader for epoch, or NoBroker if unknown
	ceded  bool            // another broker has been the leader at epoch

	// commitOnSync makes records count toward the quorum when they are synced instead of when they are written.
	commitOnSync bool
	// syncRecords, if positive, has the effect of commitOnSync while at least this many records are unsynced.
	syncRecords int64
	// quorum is the number of members that must store a record to commit it.
	quorum  int
	members []progress // the replica set, self included
	round   int64      // number of the latest leadership confirmation

	logEnd        ids.Offset // end of the locally written records
	durableEnd    ids.Offset // end of the locally synced records; <= logEnd
	highWatermark ids.Offset // end of the committed records
}

// init sets the offsets from a recovered log. If this is the only replica, the recovered records are committed when
// it becomes leader.
func (m *machine) init(start, end, durable ids.Offset) {
	m.logEnd = end
	m.durableEnd = max(durable, start)
	m.highWatermark = start
	m.maybeAdvanceHighWatermark()
}

// becomeLeader makes this replica the leader at epoch. It returns false if epoch is stale or has another leader.
func (m *machine) becomeLeader(epoch ids.LeaderEpoch, set []ids.BrokerID, quorum int) bool {
	if epoch < m.epoch || epoch == m.epoch && m.ceded {
		return false
	}
	if epoch > m.epoch {
		m.members, m.ceded = nil, false // followers may have truncated their logs since they last reported
	}
	m.epoch, m.leader = epoch, m.self
	if m.role != roleStopped {
		m.role = roleLeader
	}
	m.quorum = quorum
	members := make([]progress, 0, len(set))
	for _, b := range set {
		p := progress{broker: b}
		for _, old := range m.members {
			if old.broker == b {
				p = old
			}
		}
		members = append(members, p)
	}
	m.members = members
	m.maybeAdvanceHighWatermark()
	return true
}

// resign records that another broker is the leader at epoch. It returns false if epoch is stale.
func (m *machine) resign(epoch ids.LeaderEpoch, leader ids.BrokerID) bool {
	if epoch < m.epoch {
		return false
	}
	m.ceded = m.ceded && epoch == m.epoch || leader != ids.NoBroker
	m.epoch, m.leader = epoch, leader
	if m.role == roleLeader {
		m.role = roleIdle
	}
	return true
}

// onAppend records that the local log has been written up to end.
func (m *machine) onAppend(end ids.Offset) {
	m.logEnd = max(m.logEnd, end)
	m.maybeAdvanceHighWatermark()
}

// onSync records that the local log has been synced up to end.
func (m *machine) onSync(end ids.Offset) {
	m.durableEnd = max(m.durableEnd, min(end, m.logEnd))
	m.maybeAdvanceHighWatermark()
}

// onAck records a follower's progress in the current epoch.
func (m *machine) onAck(a Ack) {
	if a.Epoch != m.epoch || a.Stored > m.logEnd || a.Round > m.round {
		return
	}
	for i := range m.members {
		if p := &m.members[i]; p.broker == a.Follower {
			p.match, p.round = max(p.match, a.Stored), max(p.round, a.Round)
		}
	}
	m.maybeAdvanceHighWatermark()
}

// startRound starts a leadership confirmation and returns its number.
func (m *machine) startRound() int64 {
	m.round++
	m.maybeAdvanceHighWatermark() // records the leader's own acknowledgement
	return m.round
}

// storedEnd returns the end of the records that count as stored on this replica.
func (m *machine) storedEnd() ids.Offset {
	if m.commitOnSync || m.role == roleStopped {
		return m.durableEnd
	}
	if m.needsSync() {
		return max(m.durableEnd, m.highWatermark) // records that committed without a sync stay committed
	}
	return m.logEnd
}

// reached returns the offset below which records are stored as widely as level requires. For levelConfirmed it
// returns the latest confirmed round instead. A Waiter is satisfied if its Until does not exceed the result.
func (m *machine) reached(level Level) ids.Offset {
	switch level {
	case Committed:
		return m.readLimit()
	case Local:
		return max(m.storedEnd(), m.readLimit())
	case levelConfirmed:
		return ids.Offset(confirmedRound(m.members, m.quorum))
	default:
		return min(m.readLimit(), committedOffset(m.members, int(level)))
	}
}

// onStartAdvanced raises the high watermark to at least the new log start offset.
func (m *machine) onStartAdvanced(start ids.Offset) {
	m.highWatermark = max(m.highWatermark, start)
}

// onSyncFailure stops the replica, because its unsynced records may be lost.
func (m *machine) onSyncFailure() { m.role = roleStopped }

// needsSync reports whether the latest records must be synced before they count toward the quorum.
func (m *machine) needsSync() bool {
	return m.commitOnSync || m.syncRecords > 0 && int64(m.logEnd-m.durableEnd) >= m.syncRecords
}

// readLimit returns the first offset that readers may not see.
func (m *machine) readLimit() ids.Offset {
	if m.role == roleStopped {
		return min(m.highWatermark, m.durableEnd)
	}
	return m.highWatermark
}

// checkAppend returns an error if the replica cannot accept appends.
func (m *machine) checkAppend() error {
	switch m.role {
	case roleLeader:
		return nil
	case roleStopped:
		return ErrStopped
	default:
		return m.notLeader()
	}
}

func (m *machine) notLeader() error {
	return &errcode.NotLeaderError{Leader: int32(m.leader), Epoch: int32(m.epoch)}
}

// maybeAdvanceHighWatermark updates the local replica's progress. On the leader it then advances the high watermark
// to the offset stored by a quorum.
func (m *machine) maybeAdvanceHighWatermark() {
	for i := range m.members {
		if m.members[i].broker == m.self {
			m.members[i].match, m.members[i].round = m.storedEnd(), m.round
		}
	}
	if m.role != roleLeader {
		return
	}
	if mark := min(committedOffset(m.members, m.quorum), m.storedEnd()); mark > m.highWatermark {
		m.highWatermark = mark
	}
	if err := invariant.Check(m.highWatermark <= m.logEnd, "high watermark <= log end offset"); err != nil {
		m.role = roleStopped
	}
}
