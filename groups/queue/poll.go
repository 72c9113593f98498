package queue

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/replica"
)

// Record is a record of the stream. Poll sets Attempts and SkippedBefore.
type Record struct {
	Offset          ids.Offset
	Payload         []byte
	TimestampMicros uint64
	Attempts        uint32 // deliveries, including this one
	SkippedBefore   int64  // number of directly preceding offsets that had no record
	Undeliverable   bool   // cannot be decoded or sent; Poll makes it a dead letter instead of returning it
}

// Span is a range of offsets for a Reader to fill.
type Span struct {
	From, End ids.Offset
	// Records are all the records from From up to Next. Next equals From until the span is read.
	Records []Record
	Next    ids.Offset

	fresh bool // the span starts at the cursor, so it has no jobs
}

// Reader reads the stream for a poll. The front end implements it, because it owns the memory for responses.
type Reader interface {
	// Read fills spans in order, with at most maxRecords in total. It may stop early, but must make progress.
	Read(spans []Span, maxRecords int) error
	// Discard reports that no record of the last Read is used.
	Discard()
}

// PollRequest holds the arguments of Poll. The service caps MaxRecords, Wait and Visibility.
type PollRequest struct {
	Reader     Reader
	MaxRecords int
	Wait       time.Duration
	Visibility time.Duration // 0 selects Options.Visibility
	Consumer   Consumer
	Reclaim    bool // redeliver the claims of Consumer's older connections first
}

// plan lists the records that a poll should read or, if there are none, the events to wait for.
type plan struct {
	spans      []Span
	maxRecords int

	changed <-chan struct{}
	until   ids.Offset // high watermark to wait for
	capped  bool       // the group has reached Options.MaxInFlight
}

// errGroupGone ends a poll whose group was deleted or reloaded.
var errGroupGone = errors.New("queue: the group was deleted or reloaded")

// Poll claims records, creating the group if necessary. It returns reclaimed records first, then other redeliveries,
// then new records. The result is empty if none becomes available before req.Wait passes or ctx ends.
func (q Queue) Poll(ctx context.Context, req PollRequest) ([]Record, error) {
	opts := &q.s.opts
	req.MaxRecords = min(req.MaxRecords, maxPollRecords)
	req.Visibility = min(cmp.Or(req.Visibility, opts.Visibility), opts.MaxVisibility)
	var g *group
	err := q.do(ctx, func(m *machine) (err error) {
		if g, err = m.ensureGroup(q.name, q.User); err == nil && req.Reclaim && req.Consumer.Name != "" {
			err = g.reclaim(req.Consumer)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	waitCtx, cancel := context.WithTimeout(ctx, min(req.Wait, opts.MaxWait))
	defer cancel()
	for req.MaxRecords > 0 && ctx.Err() == nil {
		var p plan
		records, committed, err := q.tryPoll(ctx, g, &req, &p)
		if err == nil && len(records) > 0 {
			if err := <-committed; err != nil {
				return nil, err
			}
			return records, nil
		}
		req.Reader.Discard()
		if errors.Is(err, errGroupGone) || ctx.Err() != nil {
			return nil, nil
		}
		var trimmed *errcode.RangeError
		if err != nil && (!errors.As(err, &trimmed) || trimmed.Requested >= trimmed.Start) {
			return nil, err
		}
		if len(p.spans) == 0 && !p.wait(waitCtx, g.m.stream.Term()) {
			if p.capped {
				q.s.metrics.capped.Inc()
			}
			break
		}
	}
	return nil, nil
}

// tryPoll fills p, reads its spans and claims the records. The caller must wait for committed before delivering them.
func (q Queue) tryPoll(
	ctx context.Context, g *group, req *PollRequest, p *plan,
) (records []Record, committed <-chan error, err error) {
	select {
	case g.readSlot <- struct{}{}:
		defer func() { <-g.readSlot }()
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	}
	err = q.do(ctx, func(m *machine) error {
		if m.groups[q.name] != g {
			return errGroupGone
		}
		return g.plan(req, p)
	})
	if err != nil || len(p.spans) == 0 {
		return nil, nil, err
	}
	if err := cmp.Or(req.Reader.Read(p.spans, p.maxRecords), ctx.Err()); err != nil {
		return nil, nil, err
	}
	err = q.do(ctx, func(m *machine) error {
		if m.groups[q.name] != g {
			return errGroupGone
		}
		for _, span := range p.spans {
			records = slices.Grow(records, len(span.Records))
			if span.fresh {
				records = g.claimFresh(records, span, req)
			} else {
				records = g.claimAgain(records, span, req)
			}
		}
		committed = m.commitResult()
		return nil
	})
	return records, committed, err
}

// wait blocks until records may be available. It returns false if ctx or the term ends first.
func (p *plan) wait(ctx context.Context, term *replica.Term) bool {
	if ctx.Err() != nil {
		return false
	}
	appended := make(chan error, 1)
	w := &replica.Waiter{Until: p.until, Level: replica.Stable, Notify: func(err error) { appended <- err }}
	if waiting, err := term.Await(w); !waiting {
		return err == nil
	}
	defer term.CancelWait(w)
	select {
	case err := <-appended:
		return err == nil
	case <-p.changed:
		return true
	case <-ctx.Done():
		return false
	}
}

// add plans the redelivery of up to limit offsets and returns their number.
func (p *plan) add(offsets []ids.Offset, limit int) int {
	offsets = offsets[:min(len(offsets), limit)]
	for _, o := range offsets {
		if n := len(p.spans); n > 0 && p.spans[n-1].End == o {
			p.spans[n-1].End++
		} else {
			p.spans = append(p.spans, Span{From: o, Next: o, End: o + 1})
		}
	}
	p.maxRecords += len(offsets)
	return len(offsets)
}

func (g *group) plan(req *PollRequest, p *plan) error {
	b := g.m.bounds()
	g.skipTrimmed(b.Start, req.Consumer)
	capacity := max(g.m.s.opts.MaxInFlight-g.inFlight(), 0)
	left := min(req.MaxRecords-p.add(g.reservedFor(req.Consumer), req.MaxRecords), capacity)
	left -= p.add(g.ready, left)
	if left > 0 && g.next < b.HighWatermark {
		if g.memory.Admit(jobBytes) {
			p.spans = append(p.spans, Span{From: g.next, Next: g.next, End: b.HighWatermark, fresh: true})
			p.maxRecords += int(max(min(int64(left), g.memory.Available()/jobBytes), 1))
		} else if len(p.spans) == 0 {
			return errMemoryFull
		}
	}
	p.changed, p.until, p.capped = g.changed.Next(), g.next+1, capacity == 0
	if p.capped {
		p.until = replica.Never
	}
	return nil
}

// skipTrimmed finishes the records below the log start offset that a poll by c would otherwise read.
func (g *group) skipTrimmed(start ids.Offset, c Consumer) {
	for _, o := range g.reservedFor(c) {
		if o < start {
			g.setState(g.jobs[o], ready)
		}
	}
	for len(g.ready) > 0 && g.ready[0] < start {
		g.finish(g.jobs[g.ready[0]])
		g.m.s.metrics.skipped.Inc()
		g.m.tx.Split()
	}
	if g.next < start {
		g.skipTo(start)
		g.putCursor(start)
	}
}

// skipTo advances the cursor in memory over offsets that have no record.
func (g *group) skipTo(offset ids.Offset) {
	g.m.s.metrics.skipped.Add(float64(offset - g.next))
	g.skipped += int64(offset - g.next)
	g.next = offset
}

// claimFresh appends the first deliveries of span's records to dst.
func (g *group) claimFresh(dst []Record, span Span, req *PollRequest) []Record {
	if g.next != span.From || span.Next == span.From { // moved by a seek, or not read
		return dst
	}
	for _, r := range span.Records {
		g.skipTo(r.Offset)
		r.SkippedBefore, g.skipped, g.next = g.skipped, 0, r.Offset+1
		if r.Undeliverable {
			g.deadLetter(g.ensureJob(r.Offset))
			continue
		}
		r.Attempts = g.claim(g.ensureJob(r.Offset), req)
		dst = append(dst, r)
	}
	g.skipTo(span.Next)
	g.putCursor(span.Next)
	return dst
}

// claimAgain appends the redeliveries of span's records to dst, omitting jobs that changed during the read.
func (g *group) claimAgain(dst []Record, span Span, req *PollRequest) []Record {
	records := span.Records
	for o := span.From; o < span.Next; o++ {
		var r *Record
		if len(records) > 0 && records[0].Offset == o {
			r, records = &records[0], records[1:]
		}
		switch j := g.jobs[o]; {
		case j == nil || j.state != ready && !j.isReservedFor(req.Consumer):
		case r == nil: // removed by compaction
			g.finish(j)
			g.m.s.metrics.skipped.Inc()
		case r.Undeliverable:
			g.deadLetter(j)
		default:
			r.Attempts = g.claim(j, req)
			dst = append(dst, *r)
			g.m.s.metrics.redelivered.Inc()
		}
	}
	return dst
}

// claim starts a delivery of j and returns its attempt number.
func (g *group) claim(j *job, req *PollRequest) uint32 {
	g.setState(j, claimed)
	g.setTimer(j, req.Visibility)
	j.holder = req.Consumer
	j.attempts++
	g.putJob(j)
	g.m.s.metrics.delivered.Inc()
	return j.attempts
}
