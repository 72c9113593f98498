package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/felixlog/felix/client"
)

const (
	queueShards = 2
	queueGroup  = "workers"
)

var jobStream, deadLetterStream = client.Stream{Name: "jobs"}, client.Stream{Name: "failed-jobs"}

// queueWorkload publishes jobs to a Quorum stream and runs two competing native workers per shard. A third of
// the jobs are delayed, and dead letters are copied to a topic.
type queueWorkload struct {
	shareConsumers int // Kafka share consumers in the same group
	counters

	client              *client.Client
	queue               *client.Queue
	checkers            [queueShards]queueChecker
	publishers, workers loops
}

func (w *queueWorkload) start(ctx context.Context, d *deployment) error {
	if err := d.create(ctx, "stream", jobStream.Name, queueShards, 3, "Quorum"); err != nil {
		return err
	}
	if err := errors.Join(d.create(ctx, "stream", deadLetterStream.Name, queueShards, 3, "Quorum"),
		d.felixctl(ctx, "queue set %s %s --dead-letter-topic %s", jobStream.Name, queueGroup, deadLetterStream.Name),
	); err != nil {
		return err
	}
	w.client, w.queue = d.clients[0], d.clients[0].Queue(jobStream, queueGroup)
	if w.shareConsumers > 0 {
		if err := w.startShareConsumers(ctx, d); err != nil {
			return err
		}
	}
	p, err := d.clients[0].NewPublisher(jobStream, client.PublisherOptions{})
	if err != nil {
		return err
	}
	for shard := range uint32(queueShards) {
		w.add(fmt.Sprint("shard ", shard), 0)
		w.publishers.repeat(ctx, 120*time.Millisecond, func(context.Context) {
			if ack, err := p.Publish(ctx, newJob(shard)); err != nil {
				w.checkers[shard].Failf("publish: %v", err)
			} else {
				w.checkers[shard].published(ack.Offset)
			}
		})
		for _, c := range d.clients[1:3] {
			q := c.Queue(jobStream, queueGroup)
			w.workers.repeat(ctx, 100*time.Millisecond, func(ctx context.Context) { w.work(ctx, q, shard) })
		}
	}
	return nil
}

// newJob returns a record whose value is its delivery time in Unix milliseconds.
func newJob(shard uint32) client.Record {
	if rand.N(3) > 0 {
		return client.Record{Shard: &shard, Value: []byte("0")}
	}
	due := time.Now().Add(rand.N(10 * time.Second))
	return client.Record{Shard: &shard, Value: strconv.AppendInt(nil, due.UnixMilli(), 10), DeliverAt: due}
}

func (c *queueChecker) checkDue(offset int64, value []byte) {
	due, err := strconv.ParseInt(string(value), 10, 64)
	if early := time.Until(time.UnixMilli(due)); err != nil || early > 0 {
		c.Failf("job %d with the value %q arrived %v early", offset, value, early)
	}
}

// checkCopies returns an error unless the dead-letter topic has exactly the dead letters of a shard, each at least once.
func (w *queueWorkload) checkCopies(ctx context.Context, shard uint32, letters []client.DeadLetter) error {
	copied := map[string]bool{}
	for r, err := range w.client.Records(ctx, deadLetterStream, shard, client.ReadOptions{}) {
		if err != nil {
			return err
		}
		for _, h := range r.Headers {
			if h.Key == "__dlq.errors.offset" {
				copied[string(h.Value)] = len(r.Value) > 0
			}
		}
	}
	for _, l := range letters {
		if !copied[fmt.Sprint(l.Offset)] {
			return fmt.Errorf("the dead-letter topic lacks %+v", l)
		}
	}
	if len(copied) != len(letters) {
		return fmt.Errorf("%d jobs were copied, but %d are dead letters", len(copied), len(letters))
	}
	return nil
}

func alwaysFails(offset int64) bool { return offset%10 == 0 }

func jobError(offset int64, attempt int) error {
	return fmt.Errorf("job %d failed in attempt %d", offset, attempt)
}

func isAbandoned(offset int64, attempt int) bool { return offset%10 == 1 && attempt == 1 }

// work polls once. Of every ten jobs, one always fails and one is abandoned at its first attempt.
func (w *queueWorkload) work(ctx context.Context, q *client.Queue, shard uint32) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	c, polled := &w.checkers[shard], time.Now()
	jobs, err := q.Poll(ctx, shard, client.PollOptions{MaxJobs: 8, Wait: time.Second / 2, Visibility: time.Second})
	if err != nil {
		return
	}
	for _, j := range jobs {
		c.delivered(j.Offset, j.Attempts, polled)
		c.checkDue(j.Offset, j.Value)
		switch {
		case alwaysFails(j.Offset):
			// If this fails, the claim expires.
			_, _ = q.Fail(ctx, j, time.Duration(j.Attempts%2)*time.Second, jobError(j.Offset, j.Attempts))
		case isAbandoned(j.Offset, j.Attempts), ctx.Err() != nil:
		default:
			err := q.Ack(ctx, j)
			c.acked(j.Offset, time.Now(), err)
			if err == nil {
				w.add(fmt.Sprint("shard ", shard), 1)
			}
		}
	}
}

func (w *queueWorkload) check() (violations []string) {
	for shard := range w.checkers {
		for _, v := range w.checkers[shard].Failures() {
			violations = append(violations, fmt.Sprintf("shard %d: %s", shard, v))
		}
	}
	return violations
}

func (w *queueWorkload) finish(ctx context.Context) (string, error) {
	w.publishers.stop()
	defer w.workers.stop()
	var jobs, dead, explained int
	err := await(ctx, "the queue to drain", func(ctx context.Context) error {
		jobs, dead, explained = 0, 0, 0
		for shard := range uint32(queueShards) {
			info, err := w.queue.Describe(ctx, shard)
			if err != nil || info.InFlight+info.Ready+info.Waiting > 0 {
				return errors.Join(err, fmt.Errorf("shard %d: %+v", shard, info))
			}
			deadLetters, err := w.queue.DeadLetters(ctx, shard)
			if err != nil {
				return err
			}
			var offsets []int64
			for _, l := range deadLetters {
				offsets = append(offsets, l.Offset)
				// There is none if only share consumers had the job.
				if f := l.LastFailure; f != nil && f.Error != jobError(l.Offset, f.Attempt).Error() {
					return fmt.Errorf("shard %d: dead letter %d has the failure %+v", shard, l.Offset, f)
				} else if f != nil {
					explained++
				}
			}
			n, err := w.checkers[shard].finished(offsets)
			if err != nil {
				return fmt.Errorf("shard %d: %w", shard, err)
			}
			if err := w.checkCopies(ctx, shard, deadLetters); err != nil {
				return err
			}
			jobs, dead = jobs+n, dead+len(deadLetters)
		}
		return nil
	})
	var shared int64
	for shard := range int32(queueShards) {
		shared += w.progress()[shareCounter(shard)]
	}
	return fmt.Sprintf("%d jobs with %d dead letters (%d with an error), %d acknowledged by share consumers",
		jobs, dead, explained, shared), err
}
