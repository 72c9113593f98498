package native

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
)

// maxInFlight limits a publisher's unacknowledged publishes. It is below the server's limit.
const maxInFlight = 128

// publisher publishes numbered records to one durable stream.
type publisher struct {
	c          *runner
	id         int32
	stream     string
	keys       int // number of distinct keys; 0 for unkeyed records
	batch      int // maximum records per publish
	rate       int // publishes per second
	idempotent bool
	acks       atomic.Int64 // publishes acknowledged

	// Idempotence state, which survives reconnects. Owned by run.
	producer, sequence uint64
	key                []byte
	pending            *sentBatch
}

// sentBatch is a publish that awaits its acknowledgement.
type sentBatch struct {
	publish publishRequest
	first   int64
}

// run publishes until stop is done and no publish is pending. It reconnects after outages.
func (p *publisher) run(ctx, stop context.Context, random *rand.Rand) error {
	for stop.Err() == nil || p.pending != nil {
		began := time.Now()
		var err error
		if p.idempotent {
			err = p.publishIdempotent(ctx, stop, random)
		} else {
			err = p.publishPipelined(ctx, stop, random)
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil && !p.c.inOutage(began) {
			p.c.check.Failf("publisher %d to %s: %v", p.id, p.stream, err)
			return nil
		}
		if err := harness.Sleep(ctx, 100*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// nextBatch builds the next publish and registers its records with the checker.
func (p *publisher) nextBatch(random *rand.Rand) sentBatch {
	n := 1 + random.IntN(p.batch)
	first := p.c.check.allocateRecords(p.id, n)
	b := sentBatch{first: first, publish: publishRequest{stream: p.stream, payloads: make([][]byte, n)}}
	for i := range b.publish.payloads {
		b.publish.payloads[i] = encodeValue(p.id, first+int64(i), p.c.o.Size)
	}
	if p.keys > 0 {
		b.publish.key = fmt.Appendf(nil, "key-%d", random.IntN(p.keys))
	}
	return b
}

// recordAck passes a publish outcome to the checker. It returns any server error other than "overloaded".
func (p *publisher) recordAck(b sentBatch, a publishAck) error {
	f := outcomeAcked
	var rejected *serverError
	if errors.As(a.err, &rejected) {
		f = outcomeRejected
		if rejected.retry == "outcome_unknown" {
			f = outcomeUnknown
		}
	}
	p.c.check.recordOutcome(p.id, b.first, len(b.publish.payloads), f, a.offset)
	if f == outcomeAcked {
		p.acks.Add(1)
		return nil
	}
	if rejected.code == "overloaded" {
		return nil // expected on a slow disk
	}
	return a.err
}

// publishPipelined publishes on one connection without waiting for each acknowledgement.
func (p *publisher) publishPipelined(ctx, stop context.Context, random *rand.Rand) error {
	conn, err := p.c.target.dial(ctx, 0)
	if err != nil {
		return err
	}
	defer func() { _ = conn.CloseWithError(0, "") }()
	s, err := p.c.target.open(ctx, conn, offeredFeatures)
	if err != nil {
		return err
	}
	sent := make(chan sentBatch, maxInFlight)
	readErr := make(chan error, 1)
	go func() {
		err := p.readAcks(s, sent)
		if err != nil {
			_ = conn.CloseWithError(0, "") // stops the send loop
		}
		readErr <- err
	}()
	tick := time.NewTicker(time.Second / time.Duration(p.rate))
	defer tick.Stop()
	err = nil
	for request := uint64(1); err == nil && stop.Err() == nil; request++ {
		select {
		case <-tick.C:
		case <-stop.Done():
			continue
		case <-conn.Context().Done():
			err = context.Cause(conn.Context())
			continue
		}
		b := p.nextBatch(random)
		b.publish.request = request
		select {
		case sent <- b: // enqueue before writing, since the ack may arrive immediately
		case <-conn.Context().Done():
			err = context.Cause(conn.Context())
			continue
		}
		_, err = s.out.Write(b.publish.appendTo(nil))
	}
	close(sent)
	return errors.Join(err, <-readErr)
}

// readAcks reads acknowledgements and checks that they arrive in request order.
func (p *publisher) readAcks(s *frameStream, sent <-chan sentBatch) error {
	for b := range sent {
		a, err := s.readAck(responseTimeout)
		if err == nil && a.request != b.publish.request {
			p.c.check.Failf("publisher %d to %s: got ack for request %d, want %d", p.id, p.stream, a.request,
				b.publish.request)
			err = campaign.ErrViolated
		}
		if err == nil {
			err = p.recordAck(b, a)
		}
		if err != nil {
			for range sent { // their outcome stays unknown
			}
			return err
		}
	}
	return nil
}

// resendChance is the probability that an idempotent publisher resends an acknowledged batch to test deduplication.
const resendChance = 0.05

// publishIdempotent publishes one batch at a time on one connection. An unacknowledged batch stays pending for the
// next connection.
func (p *publisher) publishIdempotent(ctx, stop context.Context, random *rand.Rand) error {
	conn, err := p.c.target.dial(ctx, 0)
	if err != nil {
		return err
	}
	defer func() { _ = conn.CloseWithError(0, "") }()
	s, err := p.c.target.open(ctx, conn, offeredFeatures)
	if err != nil {
		return err
	}
	if p.producer == 0 {
		reply, err := s.roundTrip(map[string]any{
			"type": "producer_init", "tenant_id": defaultTenant, "namespace": defaultNamespace, "stream": p.stream,
			"request_id": 1,
		})
		if err != nil {
			return err
		}
		if reply.Type != "producer_init_ok" {
			return reply.asError()
		}
		p.producer = reply.ProducerID
		if p.keys > 0 {
			p.key = fmt.Appendf(nil, "producer-%d", p.id) // sequences are per shard, so use a single key
		}
	}
	tick := time.NewTicker(time.Second / time.Duration(p.rate))
	defer tick.Stop()
	for request := uint64(2); ; request++ {
		if p.pending == nil {
			select {
			case <-tick.C:
			case <-stop.Done():
				return nil
			case <-conn.Context().Done():
				return context.Cause(conn.Context())
			}
			b := p.nextBatch(random)
			b.publish.idempotent, b.publish.producer, b.publish.sequence, b.publish.key = true, p.producer, p.sequence, p.key
			p.pending = &b
		}
		p.pending.publish.request = request
		if _, err := s.out.Write(p.pending.publish.appendTo(nil)); err != nil {
			return err
		}
		a, err := s.readAck(responseTimeout)
		if err != nil {
			return err
		}
		if a.request != request {
			return fmt.Errorf("got ack for request %d, want %d", a.request, request)
		}
		if a.err != nil {
			var rejected *serverError
			if errors.As(a.err, &rejected) && rejected.retry == "fatal" {
				p.c.check.Failf("publisher %d to %s, number %d: %v", p.id, p.stream, p.sequence, a.err)
				p.pending = nil
				return campaign.ErrViolated
			}
			if rejected != nil && rejected.code == "overloaded" {
				return nil // expected on a slow disk; the batch is retried
			}
			return a.err // the batch is retried
		}
		if err := p.recordAck(*p.pending, a); err != nil {
			return err
		}
		if random.Float64() < resendChance {
			p.c.repeats.Add(1)
			continue // the resend must get the same offset
		}
		p.pending = nil
		p.sequence++
	}
}
