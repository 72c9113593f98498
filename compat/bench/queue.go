package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/bench/internal/report"
)

const queueWorkers = 64

// workQueue measures how fast workers drain a backlog.
func (b *bench) workQueue(ctx context.Context) error {
	var errs []error
	jobs := pick(b, 3000, 30_000)
	for _, nodes := range []int{1, clusterNodes} {
		s := b.newScenario("queue", fmt.Sprintf("replicas-%d", nodes),
			fmt.Sprintf("64 workers drain %d jobs of 256 B. Each waits for the server to confirm its ack.", jobs),
			"job/s", "server µs/job")
		if s == nil {
			continue
		}
		errs = append(errs, b.compareDeployments(ctx, s, []variant{cacheVariant, jetStreamVariant}, nodes,
			func(ctx context.Context, d *deployment, f report.Figures) error {
				if err := d.enqueue(ctx, jobs); err != nil {
					return err
				}
				return d.meter(f, "job", func() (int64, error) { return int64(jobs), d.work(ctx, jobs) })
			}))
		checkRatio(s, s.AtLeast, "job/s", jetStreamVariant, 2)
		checkRatio(s, s.AtMost, "server µs/job", jetStreamVariant, 1)
	}
	return errors.Join(errs...)
}

type felixQueue struct{ c *client.Client }

func (q felixQueue) enqueue(ctx context.Context, n int) error {
	p, err := q.c.NewPublisher(client.Stream{Name: streamName}, client.PublisherOptions{})
	if err != nil {
		return err
	}
	return errors.Join(forEachKey(ctx, queueWorkers, n, func(ctx context.Context, _ string) error {
		return errorOf(p.Publish(ctx, client.Record{Value: payload}))
	}), p.Close(ctx))
}

// work returns when the server has recorded every ack. It does not wait for the worker's last long poll.
func (q felixQueue) work(ctx context.Context, n int) error {
	queue := q.c.Queue(client.Stream{Name: streamName}, "workers")
	var handled atomic.Int64
	done := make(chan error, 2)
	go func() {
		done <- queue.Work(ctx, client.WorkOptions{Concurrency: queueWorkers}, func(context.Context, client.Job) error {
			if handled.Add(1) == int64(n) {
				done <- nil
			}
			return nil
		})
	}()
	if err := <-done; err != nil {
		return err
	}
	for {
		if info, err := queue.Describe(ctx, 0); err != nil || info.InFlight == 0 {
			return errors.Join(err, ctx.Err())
		}
	}
}

// jetStreamQueue is a durable pull consumer. Like Felix's, its stream retains acknowledged jobs.
type jetStreamQueue struct {
	servers  jetStreamServers
	consumer jetstream.Consumer
}

func (q *jetStreamQueue) enqueue(ctx context.Context, n int) error {
	js := q.servers.leader(nil)
	s, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: streamName, Replicas: len(q.servers)})
	if err != nil {
		return err
	}
	c, err := s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "workers", AckPolicy: jetstream.AckExplicitPolicy})
	if err != nil {
		return err
	}
	if q.consumer, err = q.servers.leader(c.CachedInfo().Cluster).Consumer(ctx, streamName, "workers"); err != nil {
		return err
	}
	return forEachKey(ctx, queueWorkers, n, func(ctx context.Context, _ string) error {
		return errorOf(js.Publish(ctx, streamName, payload))
	})
}

func (q *jetStreamQueue) work(ctx context.Context, n int) error {
	jobs := make(chan jetstream.Msg, n)
	consuming, err := q.consumer.Consume(func(m jetstream.Msg) { jobs <- m })
	if err != nil {
		return err
	}
	defer consuming.Stop()
	return forEachKey(ctx, queueWorkers, n, func(ctx context.Context, _ string) error {
		select {
		case m := <-jobs:
			return m.DoubleAck(ctx)
		case <-ctx.Done():
			return ctx.Err()
		}
	})
}
