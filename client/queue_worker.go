package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/felixlog/felix/internal/await"
)

// ErrDeadLetter makes a job a dead letter immediately when a JobHandler returns it, or an error that wraps it.
var ErrDeadLetter = errors.New("felix: the job cannot succeed")

// JobHandler processes a job. Returning nil acknowledges the job, and an error schedules another attempt. ctx is
// cancelled if the claim is lost or WorkOptions.DrainTimeout passes. A job can be delivered more than once.
type JobHandler func(ctx context.Context, job Job) error

// WorkOptions configures Queue.Work. Zero fields use their defaults.
type WorkOptions struct {
	// Concurrency is the maximum number of handlers that run at once. Default: 1.
	Concurrency int
	// Prefetch is the number of extra jobs to claim ahead of the handlers. It speeds up very short jobs. Other workers
	// cannot receive a prefetched job, and it loses an attempt if this process dies. Default: 0.
	Prefetch int
	// Visibility is how long a job stays claimed after this process dies. Default: the queue's setting.
	Visibility time.Duration
	// RetryDelay is the delay after a job's first failure. It doubles with each further attempt. Default: the
	// queue's backoff, or else 5 s, with which five attempts outlast an outage of a minute.
	RetryDelay time.Duration
	// DrainTimeout is how long handlers may continue after Work's context ends. Default: 30 s.
	DrainTimeout time.Duration
	// Consumer is an optional name for this process. See PollOptions.Consumer.
	Consumer string
	// OnError receives the errors that do not stop Work, including those of handlers. Calls may be concurrent.
	OnError func(error)
}

const (
	// workerWait is the duration of one request that waits for a shard to have a job.
	workerWait = 5 * time.Second
	// slowPoll is how long a poll keeps its slots. After that, an unresponsive shard no longer blocks the others.
	slowPoll = time.Second
	// maxContendedPause and maxIdlePause limit the time between a shard's empty polls. The first applies if other
	// workers keep claiming the jobs first, and the second if the server cannot wait without claiming.
	maxContendedPause = 16 * time.Millisecond
	maxIdlePause      = 256 * time.Millisecond
	// firstExtension limits the time until a worker learns how long a claim the server grants.
	firstExtension = time.Second
)

// Work calls handle for the jobs of all shards, and extends each claim until its handler returns. It keeps retrying
// through server outages. Over all shards, it claims at most Concurrency plus Prefetch jobs at a time. Only a poll
// whose response takes more than a second can exceed that.
//
// When ctx ends, Work stops polling, finishes the jobs that it has claimed and returns nil. It stops in the same way
// after a permanent error, such as ErrForbidden or ErrNotFound, and returns that error.
func (q *Queue) Work(ctx context.Context, o WorkOptions, handle JobHandler) error {
	if o.Concurrency < 0 || o.Prefetch < 0 || o.Visibility < 0 || o.RetryDelay < 0 || o.DrainTimeout < 0 {
		return errors.New("felix: WorkOptions: values must not be negative")
	}
	if !utf8.ValidString(q.group) || !utf8.ValidString(o.Consumer) {
		return errNotUTF8("a group or consumer name")
	}
	jobCtx, abort := context.WithCancel(context.WithoutCancel(ctx))
	defer abort()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	pollCtx, abortPolls := context.WithCancel(jobCtx)
	defer abortPolls()
	w := &worker{q: q, opts: o, handle: handle, stop: stop}
	defer w.startHandlers(jobCtx)()
	for started := 0; ctx.Err() == nil; {
		shards, err := q.c.Shards(ctx, q.stream)
		if err != nil {
			w.handleRequestError(ctx, err)
			continue
		}
		for shard := started; shard < shards; shard++ {
			w.wg.Go(func() { w.pollShard(ctx, pollCtx, jobCtx, uint32(shard)) })
		}
		started = max(started, shards)
		_ = await.Sleep(ctx, shardCheckInterval) // the loop checks ctx
	}
	defer time.AfterFunc(cmp.Or(o.DrainTimeout, 30*time.Second), abort).Stop()
	// Polls may finish, because cancelling one could abandon claims.
	defer time.AfterFunc(3*slowPoll, abortPolls).Stop() // the server may be unreachable
	w.wg.Wait()
	return w.err
}

// worker is the state of one call to Work.
type worker struct {
	q      *Queue
	opts   WorkOptions
	handle JobHandler
	slots  *claimSlots
	queued chan *claim    // jobs that hold a slot and wait for a handler
	wg     sync.WaitGroup // pollers, jobs and extension timers

	stop     context.CancelFunc
	failOnce sync.Once
	err      error
}

// startHandlers starts the goroutines that run jobs. Call stop after all jobs have finished.
func (w *worker) startHandlers(ctx context.Context) (stop func()) {
	n := max(w.opts.Concurrency, 1)
	w.slots = newClaimSlots(n, w.opts.Prefetch)
	w.queued = make(chan *claim, n+w.opts.Prefetch)
	var handlers sync.WaitGroup
	for range n {
		handlers.Go(func() {
			for c := range w.queued {
				w.run(ctx, c)
			}
		})
	}
	return func() {
		close(w.queued)
		handlers.Wait()
	}
}

func (w *worker) report(err error) {
	if w.opts.OnError != nil {
		w.opts.OnError(err)
	}
}

// handleRequestError pauses after a temporary error, and stops the worker after a permanent one.
func (w *worker) handleRequestError(ctx context.Context, err error) {
	// A limit is temporary for a worker, because finished jobs free the memory that a poll needs.
	temporary := shouldRetry(err, true) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, ErrLimitExceeded)
	switch {
	case ctx.Err() != nil:
	case temporary && !errors.Is(err, ErrNotFound) && !errors.Is(err, ErrClosed):
		w.report(err)
		_ = await.Sleep(ctx, w.q.c.cfg.BackoffMax) // the caller checks ctx
	default:
		w.failOnce.Do(func() { w.err = err })
		w.stop()
	}
}

// pollShard starts polls until ctx ends. pollCtx cancels a poll in progress, and jobCtx cancels the handlers.
//
// A poll reserves a slot for each job that it may claim, so it must not wait for jobs. An idle or unavailable shard
// waits in awaitJob instead, which needs no slot.
func (w *worker) pollShard(ctx, pollCtx, jobCtx context.Context, shard uint32) {
	var (
		empty  int  // consecutive polls without a job
		failed bool // the previous poll failed
	)
	for {
		reserved := w.slots.reserve(ctx)
		if reserved == 0 {
			return
		}
		claimed, err := w.claimJobs(pollCtx, jobCtx, shard, reserved)
		// One retriable failure is normal when the leader changes, and awaitJob finds the new leader.
		if err != nil && (failed || !shouldRetry(err, true)) {
			w.handleRequestError(ctx, err)
		}
		failed = err != nil
		if claimed > 0 {
			empty = 0
		} else {
			empty++
		}
		if claimed >= reserved {
			continue // the shard probably has more
		}
		for ctx.Err() == nil {
			if err = w.awaitJob(ctx, shard, empty, failed); err == nil {
				break
			}
			w.handleRequestError(ctx, err)
		}
	}
}

// awaitJob returns nil when the shard should be polled again. empty and failed describe the preceding polls.
func (w *worker) awaitJob(ctx context.Context, shard uint32, empty int, failed bool) error {
	start, pause := time.Now(), time.Millisecond<<min(empty, 10)
	err := w.q.awaitJob(ctx, shard, PollOptions{Wait: workerWait, Consumer: w.opts.Consumer})
	switch {
	case errors.Is(err, errWaitUnsupported):
		if err := await.Sleep(ctx, min(pause, maxIdlePause)); err != nil || !failed {
			return err
		}
		return w.q.Join(ctx, shard) // retries until the shard is available
	case err == nil && empty > 1:
		return await.Sleep(ctx, min(pause, maxContendedPause)-time.Since(start))
	}
	return err
}

// claimJobs polls for as many jobs as the caller has reserved slots, queues them and returns their number. It releases
// the other slots.
func (w *worker) claimJobs(pollCtx, jobCtx context.Context, shard uint32, reserved int) (int, error) {
	// A slow poll is not cancelled, because the jobs in its response would lose an attempt.
	slow := time.AfterFunc(slowPoll, func() { w.slots.endPoll(reserved) })
	jobs, times, err := w.q.pollOnce(pollCtx, shard, PollOptions{
		MaxJobs: reserved, Visibility: w.opts.Visibility, Consumer: w.opts.Consumer,
	})
	held := 0
	if slow.Stop() {
		held = min(len(jobs), reserved)
		w.slots.endPoll(reserved - held)
	}
	times.visibility = cmp.Or(w.opts.Visibility, times.visibility, 30*time.Second)
	times.backoff = cmp.Or(w.opts.RetryDelay, times.backoff, 5*time.Second)
	claims := make([]*claim, len(jobs))
	for i, job := range jobs {
		claims[i] = w.newClaim(jobCtx, job, times)
	}
	for i, c := range claims {
		if i >= held {
			w.slots.acquire()
		}
		w.wg.Add(1)
		w.queued <- c
	}
	return len(jobs), err
}

// claim is a job that the worker has received but not finished.
type claim struct {
	queueTimes
	job    Job
	ctx    context.Context //nolint:containedctx // ends with the claim
	end    context.CancelCauseFunc
	extend *time.Timer // starts keepClaimed; counted in worker.wg
}

func (w *worker) newClaim(ctx context.Context, job Job, times queueTimes) *claim {
	c := &claim{job: job, queueTimes: times}
	c.ctx, c.end = context.WithCancelCause(ctx)
	w.wg.Add(1)
	c.extend = time.AfterFunc(min(c.visibility/3, firstExtension), func() {
		defer w.wg.Done()
		c.end(w.keepClaimed(c.ctx, c.job, c.visibility))
	})
	return c
}

// run handles a job, sends the result to the server and releases a slot.
func (w *worker) run(ctx context.Context, c *claim) {
	defer w.wg.Done()
	defer w.slots.release(1)
	job, failure := c.job, context.Cause(c.ctx)
	if failure == nil {
		failure = w.handle(c.ctx, job)
	}
	c.end(nil)
	if c.extend.Stop() {
		w.wg.Done()
	}
	ctx = context.WithoutCancel(ctx) // send the result even after the drain timeout
	var err error
	switch {
	case failure == nil:
		err = w.q.Ack(ctx, job)
	case errors.Is(failure, ErrDeadLetter):
		err = w.q.DeadLetter(ctx, job)
	default:
		err = w.q.Nack(ctx, job, c.backoff<<min(max(job.Attempts-1, 0), 10))
	}
	if err := errors.Join(failure, err); err != nil {
		w.report(fmt.Errorf("job %d:%d, attempt %d: %w", job.Shard, job.Offset, job.Attempts, err))
	}
}

// keepClaimed extends a job's claim until ctx ends or the claim is lost, and returns the reason. Only the server
// decides that a claim is lost, because a new leader may have taken it over.
func (w *worker) keepClaimed(ctx context.Context, job Job, visibility time.Duration) error {
	for wait, interval := time.Duration(0), visibility/3; await.Sleep(ctx, wait) == nil; {
		// A former leader that does not respond must leave time to reach the new one.
		attemptCtx, cancel := context.WithTimeout(ctx, max(interval, firstExtension))
		granted, err := w.q.Extend(attemptCtx, job, visibility)
		cancel()
		switch {
		case err == nil:
			wait, interval = granted/3, granted/3
		case errors.Is(err, ErrStaleClaim), errors.Is(err, ErrClosed):
			return err
		case ctx.Err() == nil:
			wait = min(interval/4, w.q.c.cfg.BackoffMax)
			w.report(fmt.Errorf("extend job %d:%d: %w", job.Shard, job.Offset, err))
		}
	}
	return context.Cause(ctx)
}
