package kafkaproto

import (
	"encoding/binary"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/kafkaproto/internal/wire"
)

// encode writes the Fetch response to r, splicing in the batches without copying. Consecutive partitions of a topic
// share a topic entry. An incremental response may list a topic more than once, which all clients accept.
func (f *fetchOp) encode(r *response) {
	flexible := f.api.isFlexible(f.version)
	h := leaderHints{srv: f.srv, conn: f.conn}
	dst := wire.AppendInt32(r.head, throttleMillis(f.throttle))
	if f.version >= 7 {
		dst = wire.AppendInt16(dst, wireCode(errcode.Of(f.topError), keyFetch, f.version))
		dst = wire.AppendInt32(dst, f.sessionID)
	}
	dst = wire.AppendArrayLen(dst, f.countTopicRuns(), flexible)
	for i := 0; i < len(f.parts); {
		n, included := f.topicRun(i)
		if included > 0 {
			if f.version >= 13 {
				dst = append(dst, f.parts[i].id[:]...)
			} else {
				dst = wire.AppendString(dst, f.parts[i].name, flexible)
			}
			dst = wire.AppendArrayLen(dst, included, flexible)
			for j := i; j < i+n; j++ {
				if p := &f.parts[j]; !p.omitted {
					r.head = f.encodePart(dst, p, flexible)
					r.splice(f.chunks[p.firstChunk:p.endChunk])
					dst = f.encodePartTags(r.head, p, &h, flexible)
				}
			}
			dst = wire.AppendEmptyTags(dst, flexible)
		}
		i += n
	}
	if f.version >= 16 {
		dst = appendEndpoints(dst, h.nodes)
	} else {
		dst = wire.AppendEmptyTags(dst, flexible)
	}
	r.head = dst
}

// topicRun returns the number of consecutive partitions from index i that share a topic, and how many of them the
// response includes.
func (f *fetchOp) topicRun(i int) (n, included int) {
	first := &f.parts[i]
	for j := i; j < len(f.parts); j++ {
		p := &f.parts[j]
		if p.id != first.id || p.name != first.name {
			break
		}
		n++
		if !p.omitted {
			included++
		}
	}
	return n, included
}

// countTopicRuns returns the number of topic entries in the response.
func (f *fetchOp) countTopicRuns() int {
	groups := 0
	for i := 0; i < len(f.parts); {
		n, included := f.topicRun(i)
		if included > 0 {
			groups++
		}
		i += n
	}
	return groups
}

// encodePart appends a partition's fields up to and including the length of its records.
func (f *fetchOp) encodePart(dst []byte, p *fetchPart, flexible bool) []byte {
	dst = wire.AppendInt32(dst, p.index)
	hw, stable, start := int64(-1), int64(-1), int64(-1)
	var code int16
	if p.err == nil {
		hw, stable, start = int64(p.bounds.HighWatermark), int64(p.bounds.LastStable), int64(p.bounds.Start)
	} else if !p.redirected {
		code = wireCode(errcode.Of(p.err), keyFetch, f.version)
	}
	dst = wire.AppendInt16(dst, code)
	dst = wire.AppendInt64(dst, hw)
	dst = wire.AppendInt64(dst, stable)
	if f.version >= 5 {
		dst = wire.AppendInt64(dst, start)
	}
	// aborted_transactions is null for read_uncommitted.
	switch {
	case f.readCommitted:
		dst = wire.AppendArrayLen(dst, len(p.aborted), flexible)
		for _, t := range p.aborted {
			dst = wire.AppendEmptyTags(wire.AppendInt64(wire.AppendInt64(dst, t.ProducerID), int64(t.First)), flexible)
		}
	case flexible:
		dst = append(dst, 0)
	default:
		dst = wire.AppendInt32(dst, -1)
	}
	if f.version >= 11 {
		preferred := ids.NoBroker
		if p.redirected {
			preferred = p.readReplica
		}
		dst = wire.AppendInt32(dst, int32(preferred))
	}
	// The records field is never null, because the Java consumer and other clients dereference it.
	if flexible {
		return wire.AppendUvarint(dst, p.bytes+1)
	}
	return wire.AppendInt32(dst, int32(p.bytes))
}

// encodePartTags appends a partition's tagged fields, DivergingEpoch and CurrentLeader.
func (f *fetchOp) encodePartTags(dst []byte, p *fetchPart, h *leaderHints, flexible bool) []byte {
	if !flexible {
		return dst
	}
	hint := leaderHint{leader: ids.NoBroker}
	if f.version >= 16 {
		hint = h.find(p.topic, p.index, p.err)
	}
	tags := 0
	if p.diverges {
		tags++
	}
	if hint.leader != ids.NoBroker {
		tags++
	}
	dst = append(dst, byte(tags))
	if p.diverges {
		const size = 4 + 8 + 1
		dst = append(dst, 0, size)
		dst = wire.AppendInt32(dst, int32(p.divergeEpoch))
		dst = append(wire.AppendInt64(dst, int64(p.divergeEnd)), 0)
	}
	if hint.leader != ids.NoBroker {
		dst = hint.appendLeader(dst, 1)
	}
	return dst
}

// scanChunk is like scanBatchHeaders. For a region, it assumes that every offset has a record.
func scanChunk(c broker.Chunk) (records int, next ids.Offset) {
	if c.Region != nil {
		return int(c.Region.End - c.Region.Base), c.Region.End
	}
	return scanBatchHeaders(c.Data)
}

// scanBatchHeaders returns the number of records in the consecutive batches in b and the offset after the last
// record.
func scanBatchHeaders(b []byte) (records int, next ids.Offset) {
	const (
		lengthAt, lengthEnd = 8, 12
		deltaAt             = 23
		countAt, headerSize = 57, 61
	)
	for len(b) >= headerSize {
		size := lengthEnd + int(binary.BigEndian.Uint32(b[lengthAt:]))
		records += int(binary.BigEndian.Uint32(b[countAt:]))
		next = ids.Offset(binary.BigEndian.Uint64(b)) + ids.Offset(binary.BigEndian.Uint32(b[deltaAt:])) + 1
		if size > len(b) {
			break
		}
		b = b[size:]
	}
	return records, next
}
