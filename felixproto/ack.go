package felixproto

import (
	"errors"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// isOrdered reports whether acks of this format must be sent in request order.
func (st *stream) isOrdered(form ackFormat) bool {
	return st.window > 0 && form != ackNone && form != ackConditional && form != ackCommit
}

// completeLocally responds to a publish without involving the broker, preserving the ack order.
func (st *stream) completeLocally(r *publishRequest, res broker.PublishResult) error {
	if r.format == ackNone {
		return nil
	}
	p := newPendingPublish()
	p.st, p.id, p.format, p.Admitted = st, r.id, r.format, st.c.s.opts.Now()
	st.mu.Lock()
	defer st.mu.Unlock()
	if !st.isOrdered(r.format) {
		st.sendAckLocked(p, res)
		p.recycle()
		return nil
	}
	st.unacked++
	st.enqueueAckLocked(p)
	p.done, p.result = true, res
	st.flushAcksLocked()
	return nil
}

// rejectPublish sends an error response for a publish. A fire-and-forget publish is dropped and counted instead.
func (st *stream) rejectPublish(r *publishRequest, err error) error {
	if r.format == ackNone {
		st.c.s.recordDroppedPublish(st, err)
		return nil
	}
	return st.completeLocally(r, broker.PublishResult{Offset: ids.NoOffset, Err: err})
}

// enqueueAckLocked appends p to the ring buffer of ordered acks, growing it if necessary.
func (st *stream) enqueueAckLocked(p *pendingPublish) {
	if n := uint64(len(st.ackRing)); st.tail-st.head == n {
		larger := make([]*pendingPublish, max(2*n, 4))
		for i := st.head; i < st.tail; i++ {
			larger[i&uint64(len(larger)-1)] = st.ackRing[i&(n-1)]
		}
		st.ackRing = larger
	}
	st.ackRing[st.tail&uint64(len(st.ackRing)-1)] = p
	st.tail++
}

// flushAcksLocked sends ordered acks up to the first publish that has not completed.
func (st *stream) flushAcksLocked() {
	mask := uint64(len(st.ackRing) - 1)
	var b []byte
	for st.head < st.tail && st.ackRing[st.head&mask].done {
		p := st.ackRing[st.head&mask]
		st.ackRing[st.head&mask] = nil
		st.head++
		st.unacked--
		if b == nil {
			b = st.scratch[:0]
		}
		b = st.appendAck(b, p, p.result)
		p.recycle()
	}
	st.sendLocked(b)
}

func (st *stream) sendAckLocked(p *pendingPublish, res broker.PublishResult) {
	st.sendLocked(st.appendAck(st.scratch[:0], p, res))
}

// appendAck appends the binary or JSON response frame for a publish.
func (st *stream) appendAck(b []byte, p *pendingPublish, res broker.PublishResult) []byte {
	if p.format == ackBinary && st.flags.Has(wire.FlagPublishAck) {
		ack := wire.PublishAck{RequestID: p.id}
		if p.ForwardedTo != nil {
			owner, _ := st.c.s.redirectOf(p.ForwardedTo)
			ack.Owner = wire.Some(owner)
		}
		if res.Err != nil {
			f := st.c.s.failureOf(res.Err)
			code, _ := wire.ParseCode(f.Code)
			ack.Failed, ack.Message, ack.Code, ack.Retry = true, f.Message, code, wire.ParseRetry(f.Retry)
			ack.Reason, ack.RetryAfterMillis = f.Reason, f.RetryAfterMillis.Or(0)
		} else if res.Offset != ids.NoOffset {
			ack.Offset = wire.Some(uint64(res.Offset))
		}
		return wire.AppendPublishAck(b, &ack, st.flags)
	}
	return wire.AppendMessage(b, st.ackMessage(p, res))
}

// ackMessage returns the JSON response for a publish.
func (st *stream) ackMessage(p *pendingPublish, res broker.PublishResult) wire.Message {
	if res.Err != nil {
		return st.publishErrorResponse(p, res.Err)
	}
	if p.format == ackCommit {
		return &wire.CommitOK{RequestID: p.id, Offset: uint64(res.Offset), History: p.history}
	}
	ok := &wire.PublishOK{RequestID: p.id, History: p.history}
	if res.Offset != ids.NoOffset && st.flags.Has(wire.FlagAckOffset) {
		ok.Offset = wire.Some(uint64(res.Offset))
	}
	return ok
}

// publishErrorResponse returns the most specific JSON error response that the publish's ack format allows.
func (st *stream) publishErrorResponse(p *pendingPublish, err error) wire.Message {
	var (
		seq      *errcode.SequenceError
		mismatch *errcode.OffsetMismatchError
	)
	owner, redirect := st.c.s.redirectOf(err)
	typed := p.format == ackIdempotent || p.format == ackConditional || p.format == ackCommit
	switch {
	case typed && errors.As(err, &mismatch):
		return &wire.PublishRefused{
			RequestID: p.id, Reason: wire.RefusedOffsetMismatch, Tail: uint64(mismatch.Tail), Message: err.Error(),
		}
	case typed && errors.As(err, &seq):
		return st.sequenceErrorResponse(p.id, seq)
	case p.format == ackIdempotent && redirect:
		return &wire.PublishRefused{
			RequestID: p.id, Reason: wire.RefusedNotLeader, NodeID: owner.NodeID, Addr: owner.Addr, Message: err.Error(),
		}
	case p.format == ackConditional || p.format == ackCommit:
		return st.errorResponse(err)
	}
	return &wire.PublishError{RequestID: p.id, Failure: st.failure(err)}
}

// sequenceErrorResponse returns the response to an idempotent batch with a bad sequence number. If the client lacks
// FeatureSequenceReused, a reused sequence is acknowledged as a duplicate. Nothing is written in either case.
func (st *stream) sequenceErrorResponse(id uint64, err *errcode.SequenceError) wire.Message {
	refused := &wire.PublishRefused{RequestID: id, Message: err.Error()}
	switch err.Reason {
	case errcode.SequenceGap:
		refused.Reason, refused.Expected = wire.RefusedSequenceGap, err.Expected
	case errcode.SequenceUnknownProducer:
		refused.Reason = wire.RefusedUnknownProducer
	case errcode.SequenceExpired:
		refused.Reason = wire.RefusedSequenceExpired
	default:
		if !st.features.Has(wire.FeatureSequenceReused) {
			return &wire.PublishOK{RequestID: id}
		}
		refused.Reason = wire.RefusedSequenceReused
	}
	return refused
}

// hasOverdueAck reports whether the oldest ordered ack has been pending for longer than the publish timeouts allow.
func (st *stream) hasOverdueAck(now time.Time) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.head == st.tail {
		return false
	}
	oldest := st.ackRing[st.head&uint64(len(st.ackRing)-1)]
	limit := st.c.s.opts.AckTimeout + 2*st.c.s.opts.EnqueueTimeout
	if st.c.s.opts.Router.Clustered() {
		limit += 2 * st.c.s.opts.Router.Timeout() // it may have waited in its lane
	}
	return now.Sub(oldest.Admitted) > limit
}
