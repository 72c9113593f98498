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
func (pub *publisher) isOrdered(form ackFormat) bool {
	return pub.window > 0 && form != ackNone && form != ackConditional && form != ackCommit
}

// completeLocally responds to a publish without involving the broker, preserving the ack order.
func (pub *publisher) completeLocally(r *publishRequest, res broker.PublishResult) error {
	if r.format == ackNone {
		return nil
	}
	p := newPendingPublish()
	p.pub, p.id, p.format, p.Admitted = pub, r.id, r.format, pub.c.s.opts.Now()
	pub.st.mu.Lock()
	defer pub.st.mu.Unlock()
	if !pub.isOrdered(r.format) {
		pub.sendAckLocked(p, res)
		p.recycle()
		return nil
	}
	pub.unacked++
	pub.enqueueAckLocked(p)
	p.done, p.result = true, res
	pub.flushAcksLocked()
	return nil
}

// rejectPublish sends an error response for a publish. A fire-and-forget publish is dropped and counted instead.
func (pub *publisher) rejectPublish(r *publishRequest, err error) error {
	if r.format == ackNone {
		pub.c.s.recordDroppedPublish(pub.st, err)
		if errors.Is(err, errReplaced) {
			return err // only the end of the QUIC stream can notify this client
		}
		return nil
	}
	return pub.completeLocally(r, broker.PublishResult{Offset: ids.NoOffset, Err: err})
}

// enqueueAckLocked appends p to the ring buffer of ordered acks, growing it if necessary.
func (pub *publisher) enqueueAckLocked(p *pendingPublish) {
	if n := uint64(len(pub.ackRing)); pub.tail-pub.head == n {
		larger := make([]*pendingPublish, max(2*n, 4))
		for i := pub.head; i < pub.tail; i++ {
			larger[i&uint64(len(larger)-1)] = pub.ackRing[i&(n-1)]
		}
		pub.ackRing = larger
	}
	pub.ackRing[pub.tail&uint64(len(pub.ackRing)-1)] = p
	pub.tail++
}

// flushAcksLocked sends ordered acks up to the first publish that has not completed.
func (pub *publisher) flushAcksLocked() {
	mask := uint64(len(pub.ackRing) - 1)
	var b []byte
	for pub.head < pub.tail && pub.ackRing[pub.head&mask].done {
		p := pub.ackRing[pub.head&mask]
		pub.ackRing[pub.head&mask] = nil
		pub.head++
		pub.unacked--
		if b == nil {
			b = pub.scratch[:0]
		}
		b = pub.appendAck(b, p, p.result)
		p.recycle()
	}
	pub.st.sendLocked(b)
}

func (pub *publisher) sendAckLocked(p *pendingPublish, res broker.PublishResult) {
	pub.st.sendLocked(pub.appendAck(pub.scratch[:0], p, res))
}

// appendAck appends the binary or JSON response frame for a publish.
func (pub *publisher) appendAck(b []byte, p *pendingPublish, res broker.PublishResult) []byte {
	if p.format == ackBinary && pub.st.flags.Has(wire.FlagPublishAck) {
		ack := wire.PublishAck{RequestID: p.id}
		if p.ForwardedTo != nil {
			owner, _ := pub.c.s.redirectOf(p.ForwardedTo)
			ack.Owner = wire.Some(owner)
		}
		if res.Err != nil {
			f := pub.c.s.failureOf(res.Err)
			code, _ := wire.ParseCode(f.Code)
			ack.Failed, ack.Message, ack.Code, ack.Retry = true, f.Message, code, wire.ParseRetry(f.Retry)
			ack.Reason, ack.RetryAfterMillis = f.Reason, f.RetryAfterMillis.Or(0)
		} else if res.Offset != ids.NoOffset {
			ack.Offset = wire.Some(uint64(res.Offset))
		}
		return wire.AppendPublishAck(b, &ack, pub.st.flags)
	}
	return wire.AppendMessage(b, pub.ackMessage(p, res))
}

// ackMessage returns the JSON response for a publish.
func (pub *publisher) ackMessage(p *pendingPublish, res broker.PublishResult) wire.Message {
	if res.Err != nil {
		return pub.publishErrorResponse(p, res.Err)
	}
	if p.format == ackOnce {
		return pub.onceResponse(p)
	}
	if p.format == ackCommit {
		return &wire.CommitOK{RequestID: p.id, Offset: uint64(res.Offset), History: p.history}
	}
	ok := &wire.PublishOK{RequestID: p.id, History: p.history}
	if res.Offset != ids.NoOffset && pub.st.flags.Has(wire.FlagAckOffset) {
		ok.Offset = wire.Some(uint64(res.Offset))
	}
	return ok
}

// publishErrorResponse returns the most specific JSON error response that the publish's ack format allows.
func (pub *publisher) publishErrorResponse(p *pendingPublish, err error) wire.Message {
	var (
		seq      *errcode.SequenceError
		mismatch *errcode.OffsetMismatchError
	)
	owner, redirect := pub.c.s.redirectOf(err)
	typed := p.format == ackIdempotent || p.format == ackConditional || p.format == ackCommit
	switch {
	case typed && errors.As(err, &mismatch):
		return &wire.PublishRefused{
			RequestID: p.id, Reason: wire.RefusedOffsetMismatch, Tail: uint64(mismatch.Tail),
			Message: errcode.ClientMessage(err),
		}
	case typed && errors.As(err, &seq):
		return pub.sequenceErrorResponse(p.id, seq)
	case p.format == ackIdempotent && redirect:
		return &wire.PublishRefused{
			RequestID: p.id, Reason: wire.RefusedNotLeader, NodeID: owner.NodeID, Addr: owner.Addr,
			Message: errcode.ClientMessage(err),
		}
	case p.format.isRequest():
		return pub.st.errorResponse(err)
	}
	return &wire.PublishError{RequestID: p.id, Failure: pub.st.failure(err)}
}

// sequenceErrorResponse returns the response to an idempotent batch with a bad sequence number. If the client lacks
// FeatureSequenceReused, a reused sequence is acknowledged as a duplicate. Nothing is written in either case.
func (pub *publisher) sequenceErrorResponse(id uint64, err *errcode.SequenceError) wire.Message {
	refused := &wire.PublishRefused{RequestID: id, Message: err.Error()}
	switch err.Reason {
	case errcode.SequenceGap:
		refused.Reason, refused.Expected = wire.RefusedSequenceGap, err.Expected
	case errcode.SequenceUnknownProducer:
		refused.Reason = wire.RefusedUnknownProducer
	case errcode.SequenceExpired:
		refused.Reason = wire.RefusedSequenceExpired
	default:
		if !pub.st.features.Has(wire.FeatureSequenceReused) {
			return &wire.PublishOK{RequestID: id}
		}
		refused.Reason = wire.RefusedSequenceReused
	}
	return refused
}

// hasOverdueAck reports whether the oldest ordered ack has been pending for longer than the publish timeouts allow.
func (pub *publisher) hasOverdueAck(now time.Time) bool {
	pub.st.mu.Lock()
	defer pub.st.mu.Unlock()
	if pub.head == pub.tail {
		return false
	}
	oldest := pub.ackRing[pub.head&uint64(len(pub.ackRing)-1)]
	limit := pub.c.s.opts.AckTimeout + 2*pub.c.s.opts.EnqueueTimeout
	if pub.c.s.opts.Router.Clustered() {
		limit += 2 * pub.c.s.opts.Router.Timeout() // it may have waited in its lane
	}
	return now.Sub(oldest.Admitted) > limit
}
