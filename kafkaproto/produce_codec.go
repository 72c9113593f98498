package kafkaproto

import (
	"errors"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/kafkaproto/internal/wire"
)

// decode parses a Produce request. It reports whether the request has a transactional ID and whether it is well
// formed. It calls reserve as p grows, and fails if that does.
func (p *produceOp) decode(body []byte, reserve func() bool) (transactional, ok bool) {
	r := wire.NewReader(body)
	flexible := p.api.isFlexible(p.version)
	id, _ := r.StringBytes(flexible)
	transactional = len(id) > 0 // some clients send an empty ID for none, and Kafka accepts that
	p.acks = r.Int16()
	p.timeout = time.Duration(r.Int32()) * time.Millisecond
	for range r.ArrayLen(flexible, 2) {
		if len(p.topics) >= maxProduceParts {
			return false, false
		}
		t := produceTopic{}
		if p.version >= 13 {
			t.id = r.UUID()
		} else {
			t.name, _ = r.StringBytes(flexible)
			t.nameFrom = len(p.names)
			p.names = append(p.names, t.name...)
			t.nameEnd = len(p.names)
		}
		t.parts = max(r.ArrayLen(flexible, 5), 0)
		if len(p.parts)+t.parts > maxProduceParts {
			return false, false
		}
		for range t.parts {
			if !reserve() {
				return false, false
			}
			part := p.addPart()
			part.index = r.Int32()
			part.records, _ = r.Bytes(flexible)
			if flexible {
				r.SkipTags()
			}
		}
		if flexible {
			r.SkipTags()
		}
		p.topics = append(p.topics, t)
		if r.Failed() || !reserve() {
			return false, false
		}
	}
	if flexible {
		r.SkipTags()
	}
	return transactional, !r.Failed()
}

func (p *produceOp) encode(dst []byte) []byte {
	flexible := p.api.isFlexible(p.version)
	h := leaderHints{srv: p.srv, conn: p.conn}
	dst = wire.AppendArrayLen(dst, len(p.topics), flexible)
	next := 0
	for i := range p.topics {
		t := &p.topics[i]
		if p.version >= 13 {
			dst = append(dst, t.id[:]...)
		} else {
			dst = wire.AppendString(dst, p.names[t.nameFrom:t.nameEnd], flexible)
		}
		dst = wire.AppendArrayLen(dst, t.parts, flexible)
		for range t.parts {
			dst = p.encodePart(dst, &p.parts[next], &h, flexible)
			next++
		}
		dst = wire.AppendEmptyTags(dst, flexible)
	}
	dst = wire.AppendInt32(dst, p.throttleMs)
	if p.version >= 10 {
		return appendEndpoints(dst, h.nodes)
	}
	return wire.AppendEmptyTags(dst, flexible)
}

func (p *produceOp) encodePart(dst []byte, part *producePart, h *leaderHints, flexible bool) []byte {
	dst = wire.AppendInt32(dst, part.index)
	base, stamp, start := int64(-1), int64(-1), int64(-1)
	var code int16
	if part.err == nil {
		base, stamp, start = int64(part.res.Base), part.res.AppendTime, int64(part.res.Start)
	} else {
		code = wireCode(errcode.Of(part.err), keyProduce, p.version)
		if part.shard != nil && reportsLogStart(part.err) {
			start = int64(part.shard.Bounds().Start)
		}
	}
	dst = wire.AppendInt16(dst, code)
	dst = wire.AppendInt64(dst, base)
	dst = wire.AppendInt64(dst, stamp)
	if p.version >= 5 {
		dst = wire.AppendInt64(dst, start)
	}
	if p.version >= 8 {
		dst = appendRecordErrors(dst, part.err, flexible)
	}
	if p.version >= 10 {
		if hint := h.find(part.topic, part.index, part.err); hint.leader != ids.NoBroker {
			return hint.appendLeader(append(dst, 1), 0)
		}
	}
	return wire.AppendEmptyTags(dst, flexible)
}

// reportsLogStart reports whether Kafka returns the log start offset with err. It does so when the log has rejected
// the batch's records or its producer, which may then check whether retention has deleted its state.
func reportsLogStart(err error) bool {
	var record *errcode.RecordError
	if errors.As(err, &record) && record.Index >= 0 {
		return true
	}
	kind := errcode.Of(err)
	return kind == errcode.OutOfOrderSequence || kind == errcode.InvalidProducerEpoch
}

// appendRecordErrors appends the record_errors and error_message fields for err.
func appendRecordErrors(dst []byte, err error, flexible bool) []byte {
	if err == nil {
		dst = wire.AppendArrayLen(dst, 0, flexible)
		return wire.AppendNullString(dst, flexible)
	}
	var record *errcode.RecordError
	if errors.As(err, &record) && record.Index >= 0 {
		dst = wire.AppendArrayLen(dst, 1+len(record.Others), flexible)
		dst = appendRecordError(dst, record, flexible)
		for i := range record.Others {
			dst = appendRecordError(dst, &record.Others[i], flexible)
		}
	} else {
		dst = wire.AppendArrayLen(dst, 0, flexible)
	}
	return wire.AppendErrorMessage(dst, errcode.ClientMessage(err), flexible)
}

func appendRecordError(dst []byte, e *errcode.RecordError, flexible bool) []byte {
	dst = wire.AppendInt32(dst, e.Index)
	dst = wire.AppendErrorMessage(dst, e.Text, flexible)
	return wire.AppendEmptyTags(dst, flexible)
}
