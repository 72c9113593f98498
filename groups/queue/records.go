package queue

import (
	"encoding/binary"
	"fmt"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/replica/projection"
)

// recordType is the first byte of a key in the state log. See FORMAT.md.
type recordType byte

const (
	cursorRecord recordType = 1 + iota
	jobRecord
	deadLetterRecord
	userRecord
)

const keyPrefixBytes = 9

var valueBytes = map[recordType]int{cursorRecord: 12, deadLetterRecord: 0}

// put writes a record for a change that the caller makes in memory.
func (g *group) put(t recordType, offset ids.Offset, value []byte) {
	m := g.m
	m.flush()
	m.key = append(binary.BigEndian.AppendUint64(append(m.key[:0], byte(t)), uint64(offset)), g.name...)
	m.tx.Put(m.key, value)
}

func (g *group) putCursor(next ids.Offset) {
	g.next, g.epoch = next, g.m.bounds().Epoch
	var value [12]byte
	binary.BigEndian.PutUint64(value[:], uint64(g.next))
	binary.BigEndian.PutUint32(value[8:], uint32(g.epoch))
	g.put(cursorRecord, 0, value[:])
}

// Apply implements projection.Machine. It acts only during the replay, because requests change the state themselves.
func (m *machine) Apply(tx *projection.Tx, r *projection.Record) error {
	if tx != nil {
		return nil
	}
	if len(r.Key) <= keyPrefixBytes || len(r.Key) > keyPrefixBytes+MaxGroupNameBytes {
		return fmt.Errorf("invalid queue record key of %d bytes", len(r.Key))
	}
	t, offset, name := recordType(r.Key[0]), ids.Offset(binary.BigEndian.Uint64(r.Key[1:])), r.Key[keyPrefixBytes:]
	size, fixed := valueBytes[t]
	valid := t == userRecord || t == jobRecord || fixed && (r.Value == nil || len(r.Value) == size)
	if !valid || offset < 0 {
		return fmt.Errorf("unknown queue record: type %d, offset %d, value of %d bytes", t, offset, len(r.Value))
	}
	g := m.groups[string(name)]
	if r.Value == nil {
		if g != nil {
			return g.applyTombstone(t, offset)
		}
		return nil
	}
	if g == nil { // compaction can leave a group's cursor after its other records
		g = m.addGroup(string(name))
	}
	switch t {
	case cursorRecord:
		g.next, g.epoch = ids.Offset(binary.BigEndian.Uint64(r.Value)), ids.LeaderEpoch(binary.BigEndian.Uint32(r.Value[8:]))
		if g.next < 0 {
			return fmt.Errorf("invalid queue cursor %d", g.next)
		}
	case jobRecord:
		return block{g, offset}.apply(r.Value)
	case deadLetterRecord:
		g.setDead(offset, true)
	case userRecord:
		g.setUser(string(r.Value))
	}
	return nil
}

func (g *group) applyTombstone(t recordType, offset ids.Offset) error {
	switch t {
	case cursorRecord:
		g.m.removeGroup(g)
	case jobRecord:
		return block{g, offset}.apply(nil)
	case deadLetterRecord:
		g.setDead(offset, false)
	case userRecord:
		g.setUser("")
	}
	return nil
}
