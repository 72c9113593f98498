package schedule

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

const (
	// A step is limited, because it has the runtime's lock while it takes its ticks and stores their progress.
	maxStepTicks = 4096
	maxStepBytes = 4 << 20
	// A batch is small, because a worker's claim reads all of it.
	maxBatchBytes        = 32 << 10
	maxConcurrentBatches = 16

	// A rejected tick is tried again after as long as it is late, within these limits.
	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 3 * time.Second
)

// tick is a due tick and its outcome. The writer reads only the schedule's immutable definition without the lock.
type tick struct {
	s      *schedule
	def    *stored
	series times
	dueMs  int64
	alone  bool

	outcome progress // valid if err is nil; skipped is only the increase
	err     error
	// quiet is set if err is no problem of this schedule, or is reported as its pause.
	quiet bool
}

// writer is the task that writes the ticks of a lane. It takes steps until none is due.
type writer struct {
	t       *Table
	lane    *lane
	timings compiler
}

func (w *writer) shard() ids.ShardID { return w.t.topic.Shard(w.lane.partition) }

func (w *writer) leader() Leaders { return w.t.s.leaderOf(w.lane.partition) }

func (w *writer) run(ctx context.Context) {
	// An error means that the table is no longer in use. Its successor continues at the stored mark.
	for ctx.Err() == nil {
		var work func(context.Context) error
		if err := w.t.update(func() { work = w.nextWork() }); err != nil || work == nil || work(ctx) != nil {
			return
		}
	}
}

// nextWork returns what to do without the lock. If there is nothing, it ends the task.
func (w *writer) nextWork() func(context.Context) error {
	t, l, now, topic := w.t, w.lane, w.t.s.opts.Now(), w.t.currentTopic()
	t.noteLeaders(topic) // a new tick would hide the loss of the previous one
	switch {
	case now.Before(l.retryAt) && (l.mustVerify || l.mustSearch):
	case l.mustVerify: // first, because the search may find a tick that this makes due again
		return w.verify
	case l.mustSearch:
		return w.search
	default:
		if ticks := w.takeDue(topic, now); len(ticks) > 0 {
			return func(ctx context.Context) error { return w.step(ctx, ticks) }
		}
	}
	l.hasTask = false
	t.setWake(l)
	return nil
}

// takeDue returns the ticks of the next step.
func (w *writer) takeDue(topic *metadata.Topic, now time.Time) (ticks []tick) {
	t, l := w.t, w.lane
	for n, bytes := 0, 0; n < maxStepTicks && bytes < maxStepBytes && !now.Before(l.resumeAt); n++ {
		switch s := l.timers.PopExpired(now); {
		case s == nil:
			return ticks
		case s.progress.nextMs == 0:
			t.delete(s)
		case t.replan(s, topic): // this has set its timer again
			t.tx.Split()
		default:
			s.inFlight = true
			ticks = append(ticks, tick{s: s, def: s.def, dueMs: s.progress.nextMs, alone: s.alone})
			bytes += s.def.maxTickBytes()
		}
	}
	return ticks
}

// step writes ticks, and stores their progress.
func (w *writer) step(ctx context.Context, ticks []tick) error {
	t, l := w.t, w.lane
	batches := w.plan(ticks)
	var opened Opened
	var startErr error
	if len(batches) > 0 {
		opened, startErr = w.leader().Open(ctx, w.shard())
	}
	if len(batches) > 0 && startErr == nil {
		// The mark must be committed before any tick, or the next leader would not look for them. It follows the token,
		// so the search of that leader invalidates the token. This also commits the definitions, so that no tick comes
		// from a request that then fails.
		committed, err := t.commit(func() { t.putMark(l, opened.End) })
		if err != nil {
			return err
		}
		startErr = <-committed
	}
	if startErr != nil {
		for i := range ticks {
			ticks[i].fail(startErr)
		}
		batches = nil
	}
	var calls errgroup.Group
	calls.SetLimit(maxConcurrentBatches)
	for _, batch := range batches {
		calls.Go(func() error { return w.publish(ctx, opened.Token, batch) })
	}
	publishErr := calls.Wait()
	if err := ctx.Err(); err != nil {
		return err // a batch may still be queued, so only the next leader can tell whether it was written
	}
	return t.update(func() {
		for i := range ticks {
			t.finish(&ticks[i])
		}
		if l.problem = ""; startErr != nil {
			l.problem = errcode.ClientMessage(startErr)
		}
		// Some errors leave open whether the batch was written. A search is cheap, so it follows all of them.
		if l.mustSearch = publishErr != nil; !l.mustSearch {
			t.putMark(l, ids.NoOffset) // after the progress, so that any prefix of these records is safe
		}
		t.stepEnded.Broadcast()
	})
}

// plan fails the ticks that must not be written, and divides the others into batches that have one author each.
func (w *writer) plan(ticks []tick) (batches [][]*tick) {
	type openBatch struct {
		index, bytes int
		denied       error
	}
	topic, open := w.t.currentTopic(), map[Author]*openBatch{}
	limit := min(maxBatchBytes, int(topic.Config.MaxMessageBytes)-recordbatch.HeaderSize)
	for i := range ticks {
		k := &ticks[i]
		b := open[k.def.author]
		if b == nil {
			b = &openBatch{index: -1, denied: w.t.s.checkAuthor(topic, k.def.author.Access)}
			open[k.def.author] = b
		}
		k.series, k.err = w.timings.compile(k.def.Timing)
		paused := cmp.Or(k.def.pause.err(), b.denied)
		switch size := k.def.maxTickBytes(); {
		case paused != nil:
			k.err, k.quiet = paused, true
		case k.err != nil:
		case k.alone:
			batches = append(batches, []*tick{k})
		case b.index < 0 || b.bytes+size > limit:
			b.index, b.bytes, batches = len(batches), size, append(batches, []*tick{k})
		default:
			b.bytes, batches[b.index] = b.bytes+size, append(batches[b.index], k)
		}
	}
	return batches
}

// publish writes one batch, and sets the outcomes of its ticks.
func (w *writer) publish(ctx context.Context, token int64, ticks []*tick) error {
	size, payloadBytes := recordbatch.HeaderSize, 0
	for _, k := range ticks {
		size, payloadBytes = size+k.def.maxTickBytes(), payloadBytes+k.def.payloadBytes()
	}
	w.t.s.opts.Memory.Charge(int64(size))
	defer w.t.s.opts.Memory.Release(int64(size))
	b := recordbatch.NewBuilder(make([]byte, 0, size), recordbatch.BuilderOptions{})
	var dueMs int64
	for _, k := range ticks {
		k.def.appendTick(b, k.dueMs)
		dueMs = max(dueMs, k.dueMs)
	}
	var written Written
	batch, err := b.Build()
	if err == nil {
		written, err = w.leader().Write(ctx, Write{
			Shard: w.shard(), Token: token, Principal: ticks[0].def.author.Principal, Batch: batch, PayloadBytes: payloadBytes,
			DueMs: dueMs,
		})
	}
	if err != nil {
		status := errcode.Of(err).HTTP().Status
		rejectsContents := status == http.StatusBadRequest || status == http.StatusRequestEntityTooLarge
		for _, k := range ticks {
			k.fail(err)
			if rejectsContents {
				// One record can cause this, and must not block the others. Their own batches show which is at fault.
				k.alone, k.quiet = true, len(ticks) > 1
			}
		}
		return err
	}
	nowMs := w.t.s.nowMs()
	for _, k := range ticks {
		k.succeed(written, nowMs)
		written.Offset++
		w.t.s.metrics.lateness.Observe(float64(nowMs-k.dueMs) / 1000)
	}
	return nil
}

func (k *tick) fail(err error) {
	if k.err != nil {
		return
	}
	kind := errcode.Of(err)
	// After these errors another leader continues at once.
	k.err, k.quiet = err, kind == errcode.NotLeader || kind == errcode.NoLeader || kind == errcode.LeadershipLost
}

// succeed records that the stream has the tick. A late tick stands for all times up to its timestamp.
func (k *tick) succeed(w Written, nowMs int64) {
	writtenMs := max(min(w.TimestampMs, nowMs), k.dueMs) // the next tick must follow this one, whatever a clock does
	k.outcome = progress{lastMs: k.dueMs, writtenMs: writtenMs, offset: w.Offset, epoch: w.Epoch}
	k.outcome.nextMs, k.outcome.skipped = k.series.after(k.dueMs, writtenMs)
}

// finish stores the outcome of a tick, or sets the time of its retry.
func (t *Table) finish(k *tick) {
	s := k.s
	s.inFlight = false
	if s.def == nil {
		return // an operator has released the author's memory
	}
	if k.err == nil {
		t.s.metrics.ticks.Inc()
		t.s.metrics.skipped.Add(float64(k.outcome.skipped))
		k.outcome.skipped += s.progress.skipped
		k.outcome.partition, s.alone = s.lane.partition, false
		t.putNextTick(s, k.outcome)
		t.tx.Split()
		return
	}
	now := t.s.opts.Now()
	if overload, ok := errors.AsType[*errcode.OverloadError](k.err); ok {
		// An overload concerns the whole lane. Its ticks wait and keep their order, or newer ones would starve this one.
		s.lane.resumeAt = now.Add(min(max(overload.RetryAfter, minRetryDelay), maxRetryDelay))
		t.setTimer(s)
	} else {
		delay := min(max(now.Sub(time.UnixMilli(k.dueMs)), minRetryDelay), maxRetryDelay)
		// Should the clock have gone back, the retry must still not come before the tick is due.
		s.lane.timers.Set(s, &s.timer, time.UnixMilli(max(now.Add(delay).UnixMilli(), k.dueMs)))
	}
	s.alone = k.alone
	if k.quiet {
		t.setProblem(s, "")
	} else {
		t.setProblem(s, describeProblem(k.err))
	}
}

// update runs change under the runtime's lock. It fails if the table is no longer in use.
func (t *Table) update(change func()) error {
	return t.s.host.Do(t.topic.Shard(0), func(current *Table) error {
		if current != t {
			return errReloaded
		}
		change()
		return nil
	})
}

// commit is like update, and returns a channel for the outcome of all writes so far.
func (t *Table) commit(change func()) (committed <-chan error, _ error) {
	err := t.update(func() {
		change()
		committed = t.commitResult()
	})
	return committed, err
}

func (t *Table) commitResult() <-chan error {
	result := make(chan error, 1)
	t.tx.Reply(func(err error) { result <- err })
	return result
}

var errReloaded = errcode.New(errcode.NotReady, "the schedules have been reloaded")
