package queue

import (
	"encoding/binary"
	"fmt"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/queue/schedule"
	"github.com/felixlog/felix/replica/projection"
)

// recordType is the first byte of a key in the state log. Package schedule has those from 64 on. See FORMAT.md.
type recordType byte

const (
	cursorRecord recordType = 1 + iota
	jobRecord
	deadLetterRecord
	userRecord
	waitingRecord
	removalsRecord
	copyTargetRecord
	partitionsRecord
	claimsRecord
	keyStatesRecord
	keyHashesRecord
	localRecord
	cancellationRecord
	deletionRecord
	kafkaReaderRecord
	orderRecord
	failureRecord
	firstUnknownRecord = iota + 1
)

const keyPrefixBytes = 9

var valueBytes = map[recordType]int{
	cursorRecord: 12, deadLetterRecord: 14, waitingRecord: 19, removalsRecord: 24, copyTargetRecord: 17,
	partitionsRecord: countOnlyBytes, keyStatesRecord: 24, localRecord: 1, cancellationRecord: 4, deletionRecord: 17,
	kafkaReaderRecord: 1, orderRecord: 9,
}

// laterValueBytes holds the sizes of the layouts that a later metadata version has added to a type.
var laterValueBytes = map[recordType]int{waitingRecord: 23, partitionsRecord: coverageBytes}

// put writes a record for a change that the caller makes in memory.
func (g *group) put(t recordType, offset ids.Offset, value []byte) {
	g.m.put(g.name, t, offset, value)
	g.journal.note(t, offset)
}

func (m *machine) put(group string, t recordType, offset ids.Offset, value []byte) {
	if t == cursorRecord { // a block must not follow the tombstone that deletes its group
		m.flush()
	}
	m.key = append(binary.BigEndian.AppendUint64(append(m.key[:0], byte(t)), uint64(offset)), group...)
	m.tx.Put(m.key, value)
}

func (g *group) putCursor(next ids.Offset) {
	g.next, g.epoch = next, g.m.bounds().Epoch
	var value [12]byte
	binary.BigEndian.PutUint64(value[:], uint64(g.next))
	binary.BigEndian.PutUint32(value[8:], uint32(g.epoch))
	g.put(cursorRecord, 0, value[:])
	g.dropCancellations(next) // only after the cursor, or a crash could deliver their jobs
}

func appendBool(dst []byte, b bool) []byte {
	if b {
		return append(dst, 1)
	}
	return append(dst, 0)
}

func appendInt64(dst []byte, n int64) []byte { return binary.BigEndian.AppendUint64(dst, uint64(n)) }

func decodeInt64(b []byte) int64 { return int64(binary.BigEndian.Uint64(b)) }

// putWaiting stores w, or a tombstone if it is nil.
func (g *group) putWaiting(offset ids.Offset, w *waitingJob) {
	var value []byte
	if w != nil {
		value = w.encode(binary.BigEndian.AppendUint32(appendInt64(g.m.value[:0], w.dueMs), 0))
		value = binary.BigEndian.AppendUint32(value, w.nonce)
	}
	g.put(waitingRecord, offset, value)
}

func (g *group) putDeadLetter(l DeadLetter) {
	g.setDead(l)
	value := binary.BigEndian.AppendUint32(appendInt64(g.m.value[:0], l.UnixMs), l.Attempts)
	g.put(deadLetterRecord, l.Offset, appendBool(append(value, byte(l.Reason)), l.Copied))
}

func (g *group) putRemovals(r removals) {
	g.removed = r
	g.put(removalsRecord, 0, appendInt64(appendInt64(appendInt64(g.m.value[:0], r.count), r.lastMs), int64(r.end)))
}

// Apply implements projection.Machine. It acts only during the replay, because requests change the state themselves.
func (m *machine) Apply(tx *projection.Tx, r *projection.Record) error {
	if tx != nil {
		return nil
	}
	if schedule.Owns(r.Key) && m.schedules != nil {
		return m.schedules.Apply(r.Key, r.Value)
	}
	// This comes first, because a later type may have another layout, which must not be reported as damage.
	if len(r.Key) > 0 && recordType(r.Key[0]) >= firstUnknownRecord {
		return fmt.Errorf("a queue record of type %d needs a newer release", r.Key[0])
	}
	if len(r.Key) <= keyPrefixBytes || len(r.Key) > keyPrefixBytes+MaxGroupNameBytes {
		return fmt.Errorf("invalid queue record key of %d bytes", len(r.Key))
	}
	t, offset, name := recordType(r.Key[0]), ids.Offset(binary.BigEndian.Uint64(r.Key[1:])), r.Key[keyPrefixBytes:]
	size, fixed := valueBytes[t]
	if later, changed := laterValueBytes[t]; changed && len(r.Value) == later {
		size = later
	}
	// The blocks and failures check their own lengths, and a user's name has no fixed length.
	anySize := t == userRecord || t == jobRecord || t == claimsRecord || t == keyHashesRecord || t == failureRecord
	valid := anySize || fixed && (r.Value == nil || len(r.Value) == size)
	if !valid || offset < 0 {
		return fmt.Errorf("invalid queue record: type %d, offset %d, value of %d bytes", t, offset, len(r.Value))
	}
	m.lastWriteMs = max(m.lastWriteMs, r.Timestamp)
	if t == deletionRecord { // it stands in place of a group
		m.applyDeletion(string(name), r.Value)
		return nil
	}
	g := m.groups[string(name)]
	if r.Value == nil {
		// Compaction may have removed the group's earlier records. A tombstone must not create the group again.
		if g != nil {
			return g.applyTombstone(t, offset)
		}
		return nil
	}
	if g == nil { // compaction can leave a group's cursor after its other records
		g = m.addGroup(string(name))
	}
	return g.apply(t, offset, r.Value)
}

// apply replays a value whose length is valid.
func (g *group) apply(t recordType, offset ids.Offset, v []byte) error {
	switch t {
	case cursorRecord:
		g.next, g.epoch = ids.Offset(decodeInt64(v)), ids.LeaderEpoch(binary.BigEndian.Uint32(v[8:]))
		if g.next < 0 {
			return fmt.Errorf("invalid queue cursor %d", g.next)
		}
	case jobRecord:
		return block{g, offset}.apply(v)
	case claimsRecord:
		return block{g, offset}.applyClaims(v)
	case keyStatesRecord, keyHashesRecord:
		return block{g, offset}.applyKeys(t, v)
	case deadLetterRecord:
		if Reason(v[12]) >= numReasons {
			return fmt.Errorf("dead letter reason %d needs a newer release", v[12])
		}
		g.setDead(DeadLetter{offset, decodeInt64(v), binary.BigEndian.Uint32(v[8:]), Reason(v[12]), v[13] != 0})
	case userRecord:
		g.setUser(string(v))
	case waitingRecord:
		g.waiting.set(offset,
			waitingJob{dueMs: decodeInt64(v), storedJob: decodeJob(v[12:])})
		g.chargeJobs()
	case removalsRecord:
		g.removed = removals{decodeInt64(v), decodeInt64(v[8:]), ids.Offset(decodeInt64(v[16:]))}
	case copyTargetRecord:
		g.copier.copiedTo = string(v)
	case localRecord:
		g.source.use = max(localUse(v[0]), used)
	case kafkaReaderRecord:
		g.copier.hasKafkaReader = true
	case orderRecord:
		return g.applyOrder(v)
	case failureRecord:
		return g.failures.apply(offset, v)
	case deletionRecord: // it belongs to no group
	case cancellationRecord:
		g.cancelled.Set(offset, ids.LeaderEpoch(binary.BigEndian.Uint32(v)))
		g.chargeJobs()
	case partitionsRecord:
		return g.applyCoverage(v)
	}
	return nil
}

func (g *group) applyTombstone(t recordType, offset ids.Offset) error {
	switch t {
	case cursorRecord:
		g.m.removeGroup(g)
	case jobRecord:
		return block{g, offset}.apply(nil)
	case claimsRecord:
		g.claims.set(offset, nil)
	case keyStatesRecord, keyHashesRecord:
		return block{g, offset}.applyKeys(t, nil)
	case deadLetterRecord:
		g.removeDead(offset)
	case waitingRecord:
		g.waiting.remove(offset)
		g.chargeJobs()
	case removalsRecord:
		g.removed = removals{}
	case copyTargetRecord:
		g.copier.copiedTo = ""
	case partitionsRecord:
		g.coverage, g.coverageStored = unknownCoverage(len(g.m.topic.Partitions)), false
	case localRecord:
		g.source.use = unused
	case kafkaReaderRecord:
		g.copier.hasKafkaReader = false
	case orderRecord:
		g.order = orderStatus{}
	case failureRecord:
		g.failures.set(offset, Failure{})
	case deletionRecord: // it belongs to no group
	case cancellationRecord:
		g.cancelled.Delete(offset)
		g.chargeJobs()
	case userRecord:
		g.setUser("")
	}
	return nil
}
