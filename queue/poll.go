package queue

import (
	"cmp"
	"context"
	"errors"
	"reflect"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/replica"
)

// Record is a record of the stream. Poll sets Attempts, Nonce and SkippedBefore.
type Record struct {
	Offset          ids.Offset
	Payload         []byte
	TimestampMicros uint64
	Attempts        uint32 // deliveries, including this one
	Nonce           uint32 // identifies the delivery; 0 without PollRequest.WantNonce
	SkippedBefore   int64  // number of directly preceding offsets that had no record
	Undeliverable   bool   // cannot be decoded or sent; Poll makes it a dead letter instead of returning it
}

// Span is a range of offsets for a Reader to fill.
type Span struct {
	From, End ids.Offset
	// Records are all the records from From up to Next that are not withheld. Next equals From until the span is read.
	Records []Record
	Next    ids.Offset
	// Extra is the number of records beyond maxRecords that the Reader may add to complete a batch.
	Extra int

	fresh    bool // the span starts at the cursor, so it has no jobs
	withheld withholding
}

// Reader reads the stream for a poll. The front end implements it, because it owns the memory for responses.
type Reader interface {
	// Read fills spans in order, with at most maxRecords in total. It may stop early, but must make progress
	// unless the response already has records. It must use Span.Withhold or Span.AddBatch.
	Read(spans []Span, maxRecords int) error
	// Discard reports that no record of the last Read is used.
	Discard()
}

// PollRequest holds the arguments of Poll. The service caps MaxRecords, Wait and Visibility.
type PollRequest struct {
	Reader     Reader
	MaxRecords int
	Wait       time.Duration
	Visibility time.Duration // 0 selects the queue's setting
	Consumer   Consumer
	// Worker identifies the consumer's process in the same way on every node, or is empty. Processes that share it only
	// take turns with suspects.
	Worker       string
	WorkerName   string // shown with the claimed jobs and their failures
	Reclaim      bool   // redeliver the claims of Consumer's older connections first
	WantNonce    bool   // the client can return Record.Nonce, and finish its jobs on another leader
	MustExist    bool   // fail with ErrNoGroup instead of creating or starting the group
	WholeBatches bool   // round the number of new records up to a batch; see Span.Extra
	WaitOnly     bool   // claim nothing, and return as soon as another poll may find a record
}

var errSuperseded = errors.New("queue: the consumer has a newer connection")

// Poll claims records, creating the group if necessary. It returns reclaimed records first, then other redeliveries
// and due jobs, then new records. The result is empty if none arrives before req.Wait passes or ctx ends. It
// fails with ErrDeleted if the group was retired.
func (q Queue) Poll(ctx context.Context, req PollRequest) ([]Record, error) {
	if req.WaitOnly {
		return nil, AwaitJob(ctx, []Queue{q}, req)
	}
	p, err := q.NewPoller(ctx, req)
	if err != nil {
		return nil, err
	}
	waitCtx, cancel := context.WithTimeout(ctx, min(req.Wait, q.s.opts.MaxWait))
	defer cancel()
	// A poll for no records only creates the group.
	for req.MaxRecords > 0 {
		records, err := p.Claim(ctx, req.MaxRecords)
		switch {
		case len(records) > 0:
			// If a job crashed the node before its attempt was committed, it would never become a dead letter.
			if err := p.Committed(); err != nil {
				return nil, err
			}
			return records, nil
		case endsPoll(ctx, err):
			return nil, nil
		case err != nil:
			return nil, err
		case p.plan.downloaded != nil:
			// A job is ready, so even a poll that does not wait must not come back empty.
			if !Wait(ctx, p) {
				return nil, nil
			}
		case !Wait(waitCtx, p):
			return nil, nil
		}
	}
	return nil, nil
}

// Poller is a poll in steps, so that one request can wait for the queues of several shards. It is not safe for
// concurrent use.
type Poller struct {
	q         Queue
	g         *group
	req       PollRequest
	plan      plan // of the latest Claim
	round     claimRound
	reclaimer uint64 // group.reclaimerOf the consumer when the poll began
	committed <-chan error
}

// NewPoller starts a poll. It ignores req.MaxRecords and req.Wait.
func (q Queue) NewPoller(ctx context.Context, req PollRequest) (*Poller, error) {
	p := &Poller{q: q, req: req}
	return p, q.do(ctx, func(m *machine) (err error) {
		g, deleted := m.groups[q.name], m.checkNotDeleted(q.name, 0)
		if req.MustExist && (g == nil || g.coverage.Phase != Started || deleted != nil) {
			return ErrNoGroup
		}
		if err := m.checkNotCopied(q.name); err != nil {
			g.source.rejectedMs = m.s.nowMs()
			return err
		}
		if err := cmp.Or(deleted, admitPoll(m, q.name)); err != nil {
			return err
		}
		if p.g, err = m.ensureGroup(q.name, q.User, Coverage{FromOldest: true}); err != nil {
			return err
		}
		// Only a named consumer can reclaim. Anonymous ones share the empty name, and would take each other's jobs.
		if req.Reclaim && req.Consumer.Name != "" {
			if err := p.g.reclaim(req.Consumer); err != nil {
				return err
			}
		}
		p.g.markStarted(true)
		// Once a queue on a mirrored topic has a worker here, the mirror must stop moving its position.
		p.g.source.markLocal()
		p.reclaimer = p.g.reclaimerOf(req.Consumer)
		p.g.copier.noteReader(q.ReadsKafkaGroup)
		return nil
	})
}

// Claim claims the records that are available now, up to maxRecords. The caller must call Committed before it delivers
// them.
func (p *Poller) Claim(ctx context.Context, maxRecords int) ([]Record, error) {
	for p.startRound(); ; {
		records, err := p.tryClaim(ctx, min(maxRecords, maxPollRecords))
		if err == nil && len(records) > 0 {
			return records, nil
		}
		p.req.Reader.Discard()
		if errors.As(err, new(*replica.DownloadPending)) {
			// The caller can serve its other shards meanwhile. The planned records must not wake it.
			p.plan.awaitDownload(err)
			p.plan.until, p.plan.dueMs = replica.Never, never
			return nil, p.plan.downloadErr
		}
		// If records were deleted between the plan and the read, the next plan starts after them.
		if err != nil && !isTrimmed(err) {
			return nil, err
		}
		if err == nil && p.plan.wroteMuch() {
			// Passing over many jobs must not write faster than the state log commits.
			if err := p.Committed(); err != nil {
				return nil, err
			}
		}
		// Otherwise the spans had no records or have changed during the read, and there may be more after them.
		// A Reader that has made no progress has a full response, so reading again would never end.
		if spans := p.plan.spans; err == nil && (len(spans) == 0 || spans[0].Next == spans[0].From) {
			return nil, p.plan.downloadErr
		}
	}
}

func (p *Poller) startRound() { p.round = claimRound{} }

// wroteMuch reports whether the plan has withheld delayed records, has scanned more than a few, or may have passed
// cancelled ones.
func (p *plan) wroteMuch() bool {
	// A plan without spans claims nothing, so there is no commit that Committed could wait for.
	if p.cancellations && len(p.spans) > 0 {
		return true
	}
	withheld, allowed := 0, 0
	for i := range p.spans {
		if withheld += len(p.spans[i].withheld.records); p.spans[i].withheld.scan {
			// An ordered queue scans every job first, so always waiting would cost each poll a second commit.
			allowed = uncommittedScanRecords
		}
	}
	return withheld > allowed
}

// Committed waits until the attempt counts of the records that Claim returned are committed.
func (p *Poller) Committed() error { return <-p.committed }

func isTrimmed(err error) bool {
	outside, ok := errors.AsType[*errcode.RangeError](err)
	return ok && outside.Requested < outside.Start
}

func (p *Poller) do(ctx context.Context, request func() error) error {
	return p.q.do(ctx, func(m *machine) error {
		// The name may belong to a new group by now, of which p's plan and read slot know nothing.
		if m.groups[p.q.name] != p.g {
			return ErrNoGroup
		}
		// The consumer has restarted, so a delivery to its old connection would only use up an attempt.
		if p.g.reclaimerOf(p.req.Consumer) > max(p.reclaimer, p.req.Consumer.Connection) {
			return errSuperseded
		}
		return request()
	})
}

// tryClaim makes a plan, reads its spans and claims the records.
func (p *Poller) tryClaim(ctx context.Context, maxRecords int) (records []Record, err error) {
	// A plan reserves nothing, so two concurrent polls would read the same records, and only one could claim them.
	select {
	case p.g.readSlot <- struct{}{}:
		defer func() { <-p.g.readSlot }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	suspects, err := p.planDelivery(ctx, maxRecords)
	defer p.q.s.suspects.release(suspects)
	if err != nil || len(p.plan.spans) == 0 {
		return nil, err
	}
	for i := range p.plan.spans {
		p.plan.spans[i].withheld.maxDecodedBytes = p.q.s.opts.MaxDecodedBytes
	}
	// If the consumer has gone during the read, claiming the records would only use up an attempt of each.
	if err := cmp.Or(p.req.Reader.Read(p.plan.spans, p.plan.maxRecords), ctx.Err()); err != nil {
		return nil, err
	}
	err = p.do(ctx, func() error {
		records = p.claimSpans(suspects)
		p.committed = p.g.m.commitResult()
		return nil
	})
	return records, err
}

// delivery describes the claims of one response.
type delivery struct {
	consumer    Consumer
	worker      string
	visibility  time.Duration
	maxAttempts uint16
	nonce       uint32
	size        uint32
	suspects    *suspectDelivery
}

func (p *Poller) claimSpans(suspects *suspectDelivery) []Record {
	g, s := p.g, p.q.s
	d := delivery{
		consumer: p.req.Consumer, worker: p.req.WorkerName, maxAttempts: uint16(p.q.Defaults.MaxAttempts), suspects: suspects,
		visibility: min(cmp.Or(p.req.Visibility, p.plan.settings.Visibility), s.opts.MaxVisibility),
	}
	if p.req.WantNonce {
		d.nonce = newNonce()
	}
	for _, span := range p.plan.spans {
		d.size += uint32(len(span.Records))
	}
	records := p.plan.spans[0].Records[:0] // filters the first span in place
	for _, span := range p.plan.spans {
		switch {
		case span.fresh:
			records = g.claimFresh(records, span, &d)
		case span.withheld.scan:
			g.queueScanned(span)
		default:
			records = g.claimAgain(records, span, &d)
		}
	}
	s.metrics.delivered.Add(float64(len(records)))
	g.activity.delivered.Add(int64(len(records)))
	return records
}

// Wait blocks until one of the pollers may have records. The latest Claim of each must have been empty. Wait returns
// false if ctx or a shard's term ends first.
func Wait(ctx context.Context, pollers ...*Poller) bool {
	// wait returns true at once if a record has arrived, so a steady supply of records that this poll cannot take
	// would otherwise keep it running past its deadline.
	if ctx.Err() == nil && wait(ctx, pollers) {
		return true
	}
	if i := slices.IndexFunc(pollers, func(p *Poller) bool { return p.plan.capped }); i >= 0 {
		pollers[i].q.s.metrics.capped.Inc()
	}
	return false
}

func wait(ctx context.Context, pollers []*Poller) bool {
	receive := func(channel any) reflect.SelectCase {
		return reflect.SelectCase{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(channel)}
	}
	// Each waiter is notified at most once, so notify never blocks the replica.
	appended := make(chan bool, len(pollers))
	notify := func(err error) { appended <- err == nil }
	cases := []reflect.SelectCase{receive(appended), receive(ctx.Done())}
	waiters := make([]replica.Waiter, len(pollers))
	registered := 0
	defer func() {
		for i := range registered {
			// Otherwise an idle shard would keep a waiter for every poll that has timed out.
			pollers[i].g.m.stream.Term().CancelWait(&waiters[i])
		}
	}()
	dueMs := int64(never)
	for i, p := range pollers {
		dueMs = min(dueMs, p.plan.dueMs)
		waiters[i] = replica.Waiter{Until: p.plan.until, Level: replica.Stable, Notify: notify}
		if waiting, err := p.g.m.stream.Term().Await(&waiters[i]); !waiting {
			// A record has arrived since the plan was made, or the term has ended.
			return err == nil
		}
		registered++
		for _, event := range []<-chan struct{}{p.plan.changed, p.plan.unblocked, p.plan.downloaded} {
			if event != nil { // most are nil, and each case costs time
				cases = append(cases, receive(event))
			}
		}
	}
	// No event occurs when a job becomes due. Its time is on the cluster's clock, which may differ from this node's.
	if dueMs != never {
		timer := time.NewTimer(time.UnixMilli(dueMs).Sub(pollers[0].q.s.opts.ClusterNow()))
		defer timer.Stop()
		cases = append(cases, receive(timer.C))
	}
	if chosen, value, _ := reflect.Select(cases); chosen == 0 {
		// This is false if the waiter was notified because the term has ended.
		return value.Bool()
	}
	return ctx.Err() == nil
}

// skipTo advances the cursor in memory over offsets that have no record.
func (g *group) skipTo(offset ids.Offset) {
	g.m.s.metrics.skipped.Add(float64(offset - g.next))
	g.skipped += int64(offset - g.next)
	g.next = offset
}

// pass advances the cursor in memory past a record, and returns its Record.SkippedBefore.
func (g *group) pass(offset ids.Offset) (skipped int64) {
	// The offsets in between have no record, because of compaction, transaction markers or aborted transactions.
	if offset > g.next {
		g.skipTo(offset)
	}
	skipped, g.skipped, g.next = g.skipped, 0, offset+1
	return skipped
}

// claimFresh appends the first deliveries of span's records to dst.
func (g *group) claimFresh(dst []Record, span Span, d *delivery) []Record {
	// After a seek or a trim during the read, these records are no longer the next ones, and could be delivered twice.
	// If the Reader has made no progress, there is nothing to write.
	if g.next != span.From || span.From < g.m.trimmed || span.Next == span.From {
		return dst
	}
	// The cursor is written last, and without a split, so it never passes a record whose job is not stored.
	withheld := span.withheld.records
	for _, r := range span.Records {
		withheld = g.withhold(withheld, r.Offset)
		r.SkippedBefore = g.pass(r.Offset)
		if g.isCancelled(r.Offset) { // checked only now, because it can happen during the read
			continue
		}
		// Every further attempt would fail in the same way, and the cursor must not stop at this record.
		if r.Undeliverable {
			g.addDeadLetter(r.Offset, 0, Undeliverable)
			continue
		}
		r.Attempts, r.Nonce = g.claim(g.ensureJob(r.Offset), d)
		dst = append(dst, r)
	}
	// Withheld records and offsets without a record can also follow the last record that was delivered.
	g.withhold(withheld, span.Next)
	g.skipTo(span.Next)
	g.putCursor(span.Next)
	return dst
}

// claimAgain appends the redeliveries of span's records to dst, omitting jobs that changed during the read.
func (g *group) claimAgain(dst []Record, span Span, d *delivery) []Record {
	records := span.Records
	for o := span.From; o < span.Next; o++ {
		var r *Record
		if len(records) > 0 && records[0].Offset == o {
			r, records = &records[0], records[1:]
		}
		switch j := g.jobs[o]; {
		case j == nil || j.state != ready && !j.isReservedFor(d.consumer):
			// A late ack, a seek or a timeout has changed the job. Claiming it could repeat a finished or running job.
		case r == nil: // removed by compaction
			g.drop(j)
			g.m.s.metrics.skipped.Inc()
			g.countRemoved(1)
		case r.Undeliverable:
			g.deadLetter(j, Undeliverable)
		default:
			r.Attempts, r.Nonce = g.claim(j, d)
			dst = append(dst, *r)
			// Delayed jobs and those of an ordered queue get here for their first delivery too.
			if r.Attempts > 1 || j.redriven {
				g.m.s.metrics.redelivered.Inc()
			}
		}
	}
	return dst
}

// claim starts a delivery of j and returns its attempt number.
func (g *group) claim(j *job, d *delivery) (attempt, nonce uint32) {
	g.setState(j, claimed)
	g.setTimer(j, d.visibility)
	j.previous, j.holder, j.worker = j.holder.Connection, d.consumer, d.worker
	j.maxAttempts, j.deliverySize, j.suspects = d.maxAttempts, d.size, d.suspects
	if d.suspects != nil {
		// The delivery lasts until its last claim has ended, which is after the poll has released its own reference.
		d.suspects.refs.Add(1)
	}
	j.attempts++ // also identifies the delivery, so that a late ack of an earlier one is rejected
	j.nacked = false
	j.nonce, j.claimMs = d.nonce, 0
	j.setClaimTime(d.visibility)
	g.saveJob(j.offset)
	return j.attempts, j.nonce
}
