package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/harness"
)

// httpWorker names the HTTP workers in histories and counters.
const httpWorker = "HTTP worker"

const (
	// goDrainTimeout is shorter than a long job, so a stop interrupts some.
	goDrainTimeout = time.Second

	// These are the values of the workers in docs/guides/http.md.
	httpRequestTimeout = 35 * time.Second
	httpRenewalPause   = renewedVisibility / 5
	httpRenewalLimit   = renewedVisibility / 2
	httpResultRetries  = 10
)

// goWorker is one process that runs Queue.Work.
type goWorker struct {
	name    string
	options client.WorkOptions
	loop    loops
}

// startGoWorker connects a new client, as a new process would.
func (w *longJobWorkload) startGoWorker(ctx context.Context, g *goWorker) error {
	c, err := w.d.dialNative(ctx, w.d.nodes[0])
	if err != nil {
		return err
	}
	o := g.options
	o.DrainTimeout = goDrainTimeout
	o.OnError = func(err error) {
		switch {
		case errors.Is(err, client.ErrStaleClaim):
			w.checker.Failf("%s lost a claim at %s: %v", g.name, time.Now().UTC().Format(timeFormat), err)
		case !errors.Is(err, context.Canceled):
			logf("  %s: %v", g.name, err)
		}
	}
	handle := func(ctx context.Context, j client.Job) error { return w.runGoJob(ctx, g.name, j) }
	g.loop.run(ctx, func(ctx context.Context) {
		defer func() { _ = c.Close() }() // Work has sent all results
		if err := c.Queue(renewedStream, queueGroup).Work(ctx, o, handle); err != nil {
			w.checker.Failf("%s stopped: %v", g.name, err)
		}
	})
	return nil
}

func (w *longJobWorkload) runGoJob(ctx context.Context, worker string, j client.Job) error {
	r := &jobRun{
		job: jobID{j.Shard, j.Offset}, worker: worker, attempt: j.Attempts,
		started: time.Now(), length: w.lengthOf(string(j.Value)),
	}
	w.checker.start(r)
	state := runReleased
	err := w.perform(ctx, r.length)
	if err == nil {
		state = runCompleted
	} else if errors.Is(context.Cause(ctx), client.ErrStaleClaim) {
		state = runRevoked
	}
	w.checker.end(r, state, time.Now())
	return err
}

// httpJobWorker behaves like the workers in docs/guides/http.md.
type httpJobWorker struct {
	w     *longJobWorkload
	queue harness.HTTPQueue
	name  string
}

// work claims and runs one job. A job that is running when ctx ends is abandoned.
func (h httpJobWorker) work(ctx context.Context) {
	// Cancelling a claim could lose its response, and with it an attempt.
	request, cancel := context.WithTimeout(context.WithoutCancel(ctx), httpRequestTimeout)
	defer cancel()
	claimed := time.Now()
	var response struct{ Jobs []harness.HTTPJob }
	body, err := h.queue.Post(request, "claim", fmt.Sprintf(`{"worker":%q,"wait_ms":1000}`, h.name))
	if err == nil {
		err = json.Unmarshal(body, &response)
	}
	if err != nil {
		_ = harness.Sleep(ctx, time.Second) // the caller checks ctx
		return
	}
	for _, j := range response.Jobs {
		h.run(ctx, j, claimed)
	}
}

func (h httpJobWorker) run(ctx context.Context, j harness.HTTPJob, claimed time.Time) {
	r := &jobRun{
		job: jobID{uint32(j.Partition), j.Offset}, worker: httpWorker, attempt: j.Attempt,
		started: time.Now(), length: h.w.lengthOf(j.Value), expires: claimed.Add(renewedVisibility),
	}
	h.w.checker.start(r)
	task, stop := context.WithCancelCause(ctx)
	var renewal sync.WaitGroup
	renewal.Go(func() { stop(h.renew(task, j, r)) })
	err := h.w.perform(task, r.length)
	stop(nil)
	renewal.Wait()
	state, action := runAbandoned, "nack"
	if err == nil {
		state, action = runCompleted, "ack"
	} else if isStaleReceipt(context.Cause(task)) {
		state = runRevoked
	}
	h.w.checker.end(r, state, time.Now())
	err = h.sendResult(context.WithoutCancel(ctx), action, j)
	if state != runCompleted {
		return // a repeated nack is stale
	}
	if err == nil {
		h.w.checker.setExpiry(r, time.Time{})
	} else if isStaleReceipt(err) {
		h.w.checker.rejected(r, action, time.Now())
	}
}

// renew extends a claim until ctx ends or the claim may be lost, and returns the reason.
func (h httpJobWorker) renew(ctx context.Context, j harness.HTTPJob, r *jobRun) error {
	renewed := time.Now()
	for harness.Sleep(ctx, httpRenewalPause) == nil {
		sent := time.Now()
		switch err := h.send(ctx, "extend", j, httpRenewalPause); {
		case err == nil:
			renewed = sent
			h.w.checker.setExpiry(r, sent.Add(renewedVisibility))
		case isStaleReceipt(err):
			h.w.checker.rejected(r, "renewal", time.Now())
			return err
		case ctx.Err() == nil && time.Since(renewed) > httpRenewalLimit:
			logf("  %s abandons job %v: %v", h.name, r.job, err)
			return err
		}
	}
	return ctx.Err()
}

func (h httpJobWorker) sendResult(ctx context.Context, action string, j harness.HTTPJob) error {
	for retries := httpResultRetries; ; retries-- {
		err := h.send(ctx, action, j, httpRequestTimeout)
		if err == nil || isStaleReceipt(err) || retries == 0 {
			return err
		}
		if err := harness.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
}

func (h httpJobWorker) send(ctx context.Context, action string, j harness.HTTPJob, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return h.queue.Finish(ctx, action, j)
}

func isStaleReceipt(err error) bool { return hasStatus(err, http.StatusConflict) }
