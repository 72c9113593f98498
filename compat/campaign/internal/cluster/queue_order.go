package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
)

const (
	orderedKeys       = 8 // of each shard
	orderedVisibility = 2 * time.Second
	orderedShareCount = "share consumer"
	orderedHTTPCount  = "HTTP worker"
)

var orderedStream = client.Stream{Name: "ordered-jobs"}

// orderedWorkload runs native workers, a share consumer and an HTTP worker on a queue that keeps order per key. A job's
// value is its number within its key, from 1. No job runs out of attempts, so only a worker can finish one.
type orderedWorkload struct {
	counters
	checker             orderChecker
	queue               *client.Queue
	publishers, workers loops
	// These count the jobs of startLongWorker that have outlasted the visibility timeout, and those that it had to stop.
	longJobs, stoppedJobs atomic.Int64
}

func (w *orderedWorkload) start(ctx context.Context, d *deployment) error {
	if err := d.create(ctx, "stream", orderedStream.Name, queueShards, 3, "Quorum"); err != nil {
		return err
	}
	err := d.felixctl(ctx, "queue set %s %s --order key --max-attempts 10000 --visibility %s",
		orderedStream.Name, queueGroup, orderedVisibility)
	if err != nil {
		return err
	}
	p, err := d.clients[0].NewPublisher(orderedStream, client.PublisherOptions{})
	if err != nil {
		return err
	}
	w.queue = d.clients[0].Queue(orderedStream, queueGroup)
	for shard := range uint32(queueShards) {
		if _, err := w.queue.Create(ctx, shard, client.Earliest()); err != nil {
			return err
		}
		w.add(fmt.Sprint("shard ", shard), 0)
		w.publishers.repeat(ctx, 100*time.Millisecond, func(context.Context) {
			key := fmt.Sprintf("%d/%d", shard, rand.N(orderedKeys))
			r := client.Record{Shard: &shard, Key: []byte(key), Value: fmt.Append(nil, w.checker.publishing(key))}
			if _, err := p.Publish(ctx, r); err != nil {
				w.checker.Failf("publish: %v", err)
			}
		})
		for _, c := range d.clients[1:3] {
			q := c.Queue(orderedStream, queueGroup)
			w.workers.repeat(ctx, 100*time.Millisecond, func(ctx context.Context) { w.work(ctx, q, shard) })
		}
	}
	cl, err := d.dialKafka(kgo.ShareGroup(queueGroup), kgo.ConsumeTopics(orderedStream.Name), kgo.ShareMaxRecords(2),
		kgo.FetchMaxWait(time.Second/4))
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, cl.Close)
	w.add(orderedShareCount, 0)
	w.workers.repeat(ctx, 200*time.Millisecond, func(ctx context.Context) { w.workShared(ctx, cl) })
	w.add(orderedHTTPCount, 0)
	overHTTP := harness.HTTPQueue{API: d.httpAPI(), Topic: orderedStream.Name, Queue: queueGroup}
	w.workers.repeat(ctx, 100*time.Millisecond, func(ctx context.Context) { w.workOverHTTP(ctx, overHTTP) })
	return w.startLongWorker(ctx, d)
}

// workOverHTTP claims jobs once, and fails a few of them.
func (w *orderedWorkload) workOverHTTP(ctx context.Context, q harness.HTTPQueue) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	polled := time.Now()
	jobs, _ := q.Claim(ctx, orderedKeys) // after an error, any claims expire
	claim := orderedClaim{polled: polled, until: polled.Add(orderedVisibility * 3 / 4)}
	for _, j := range jobs {
		w.checker.delivered(j.Key, jobNumber([]byte(j.Value)), claim, time.Now())
	}
	for _, j := range jobs {
		fails := rand.N(10) == 0
		w.checker.responding(j.Key, jobNumber([]byte(j.Value)), claim, !fails)
		if fails {
			_ = q.Finish(ctx, "nack", j)
		} else if q.Finish(ctx, "ack", j) == nil {
			w.add(orderedHTTPCount, 1)
		}
	}
}

// work polls once. It abandons, fails or rejects a few jobs.
func (w *orderedWorkload) work(ctx context.Context, q *client.Queue, shard uint32) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	polled := time.Now()
	jobs, err := q.Poll(ctx, shard, client.PollOptions{MaxJobs: orderedKeys, Wait: time.Second / 2})
	if err != nil {
		return
	}
	// The margin allows for the clock faults.
	claim := orderedClaim{polled: polled, until: polled.Add(orderedVisibility * 3 / 4)}
	for _, j := range jobs {
		w.checker.delivered(string(j.Key), jobNumber(j.Value), claim, time.Now())
	}
	for _, j := range jobs {
		if time.Now().Before(claim.until.Add(-handlerGrace)) { // otherwise the handler may belong to a later delivery
			w.checker.checkNoHandler(string(j.Key), jobNumber(j.Value))
		}
	}
	for _, j := range jobs {
		outcome := rand.N(30)
		if outcome == 0 {
			continue
		}
		fails := outcome < 4
		w.checker.responding(string(j.Key), jobNumber(j.Value), claim, !fails)
		switch { // after an error, the claim expires
		case fails:
			_ = q.Nack(ctx, j, rand.N(time.Second/2))
		case outcome == 4:
			_ = q.DeadLetter(ctx, j)
		case q.Ack(ctx, j) == nil:
			w.add(fmt.Sprint("shard ", shard), 1)
		}
	}
}

// workShared polls once. The client fetches ahead of its polls, so the times of its claims are unknown.
func (w *orderedWorkload) workShared(ctx context.Context, cl *kgo.Client) {
	records := cl.PollFetches(ctx).Records()
	for _, r := range records {
		w.checker.delivered(string(r.Key), jobNumber(r.Value), orderedClaim{}, time.Now())
	}
	for _, r := range records {
		if rand.N(10) == 0 {
			r.Ack(kgo.AckRelease)
			continue
		}
		w.checker.responding(string(r.Key), jobNumber(r.Value), orderedClaim{}, true)
		r.Ack(kgo.AckAccept)
		w.add(orderedShareCount, 1)
	}
	_ = cl.FlushAcks(ctx) // after an error, the claims expire
}

func jobNumber(value []byte) int {
	n, _ := strconv.Atoi(string(value)) // the checker rejects 0
	return n
}

func (w *orderedWorkload) check() []string { return w.checker.Failures() }

func (w *orderedWorkload) finish(ctx context.Context) (string, error) {
	w.publishers.stop()
	defer w.workers.stop()
	var jobs int
	err := await(ctx, "the ordered queue to drain", func(ctx context.Context) (err error) {
		for shard := range uint32(queueShards) {
			if info, err := w.queue.Describe(ctx, shard); err != nil || info.Lag+info.Blocked > 0 {
				return errors.Join(err, fmt.Errorf("shard %d: %+v", shard, info))
			}
		}
		jobs, err = w.checker.finished()
		return err
	})
	return fmt.Sprintf("%d jobs in the order of %d keys, %d acknowledged by a share consumer and %d over HTTP, "+
		"%d outlasted the visibility timeout, %d stopped with their claims",
		jobs, queueShards*orderedKeys, w.progress()[orderedShareCount], w.progress()[orderedHTTPCount],
		w.longJobs.Load(), w.stoppedJobs.Load()), err
}

// orderedClaim holds what a worker knows about the time of a claim. The zero value means that it knows nothing.
type orderedClaim struct {
	polled time.Time // the claim did not begin earlier
	until  time.Time // the claim does not expire earlier
}

// orderChecker verifies that the jobs of each key run one at a time and in order. It is safe for concurrent use.
type orderChecker struct {
	campaign.Violations

	mu   sync.Mutex
	keys map[string]*keyProgress
}

// keyProgress holds job numbers of one key.
type keyProgress struct {
	published int
	finished  int // the highest that a worker has tried to finish
	latest    int // the highest that was delivered
	latestAt  time.Time
	held      orderedClaim // a claim whose worker has not responded
	// handlerDone is closed when the latest handler of Queue.Work has returned or been told to stop.
	handlerDone <-chan struct{}
}

func (c *orderChecker) update(key string, change func(*keyProgress)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.keys == nil {
		c.keys = map[string]*keyProgress{}
	}
	if c.keys[key] == nil {
		c.keys[key] = &keyProgress{}
	}
	change(c.keys[key])
}

// publishing returns the number of the key's next job.
func (c *orderChecker) publishing(key string) (n int) {
	c.update(key, func(k *keyProgress) {
		k.published++
		n = k.published
	})
	return n
}

// delivered checks job n of a key, which arrived at now.
func (c *orderChecker) delivered(key string, n int, claim orderedClaim, now time.Time) {
	c.update(key, func(k *keyProgress) {
		current := now.Before(claim.until) // otherwise the response was delayed, and the job may have moved on
		switch {
		case n < 1 || n > k.finished+1:
			c.Failf("key %s: job %d was delivered before job %d was finished", key, n, k.finished+1)
		case n < k.latest && claim.polled.After(k.latestAt):
			c.Failf("key %s: job %d was delivered after job %d", key, n, k.latest)
		case current && now.Before(k.held.until):
			c.Failf("key %s: job %d was delivered %v before another claim of the key expired", key, n, k.held.until.Sub(now))
		}
		if n > k.latest {
			k.latest, k.latestAt = n, now
		}
		if current {
			k.held = claim
		}
	})
}

// responding records that a worker is about to end its claim on job n of a key.
func (c *orderChecker) responding(key string, n int, claim orderedClaim, finishes bool) {
	c.update(key, func(k *keyProgress) {
		if k.held == claim {
			k.held = orderedClaim{}
		}
		if finishes {
			k.finished = max(k.finished, n)
		}
	})
}

// finished returns the number of jobs, or an error if no worker has finished one of them.
func (c *orderChecker) finished() (jobs int, _ error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, k := range c.keys {
		if k.finished != k.published {
			return 0, fmt.Errorf("key %s: %d of %d jobs were finished", key, k.finished, k.published)
		}
		jobs += k.published
	}
	return jobs, nil
}
