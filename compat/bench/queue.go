package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/bench/internal/report"
)

const (
	queueWorkers    = 64
	queuePublishers = 512
	// queuePrefetch is the default of JetStream's client.
	queuePrefetch = 500
)

// workQueue measures how fast workers drain a backlog.
func (b *bench) workQueue(ctx context.Context) {
	for _, nodes := range []int{1, clusterNodes} {
		s := b.newScenario("queue", fmt.Sprintf("replicas-%d", nodes),
			fmt.Sprintf("%d workers drain a backlog of 256 B jobs. Both clients prefetch %d jobs over TLS, and each "+
				"worker waits for the server to confirm its ack. Both servers use files and sync them in the background.",
				queueWorkers, queuePrefetch),
			"job/s", "server µs/job", "client µs/job", report.ClientShare)
		if s == nil {
			continue
		}
		b.compare(ctx, s, comparison{
			variants: []variant{cacheVariant, jetStreamVariant}, cost: "server µs/job",
			setUp: b.deploymentTrials(nodes, nil, drainQueue),
		})
		s.Compare("felix", jetStreamVariant.name,
			report.Higher("throughput", "job/s", 2), report.Lower("CPU", "server µs/job", 1))
	}
}

// drainQueue measures growing backlogs until one lasts for window.
func drainQueue(ctx context.Context, d *deployment, window time.Duration, f report.Figures) error {
	for jobs := 10_000 * window.Seconds(); ; jobs = 1.4 * f["job/s"] * window.Seconds() {
		if err := d.enqueue(ctx, int(jobs)); err != nil {
			return err
		}
		err := d.meter(f, "job", func() (int64, error) { return int64(jobs), d.work(ctx, int(jobs)) })
		if err != nil || jobs/f["job/s"] >= window.Seconds() {
			return err
		}
	}
}

type felixQueue struct {
	c      *client.Client
	worker sync.WaitGroup
}

func (q *felixQueue) enqueue(ctx context.Context, n int) error {
	q.worker.Wait()
	p, err := q.c.NewPublisher(client.Stream{Name: streamName}, client.PublisherOptions{})
	if err != nil {
		return err
	}
	return errors.Join(forEachKey(ctx, queuePublishers, n, func(ctx context.Context, _ string) error {
		return errorOf(p.Publish(ctx, client.Record{Value: payload}))
	}), p.Close(ctx))
}

// work returns when the server has recorded every ack. It does not wait for the worker's last long poll.
func (q *felixQueue) work(ctx context.Context, n int) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	queue := q.c.Queue(client.Stream{Name: streamName}, "workers")
	var handled atomic.Int64
	done := make(chan error, 2)
	q.worker.Go(func() {
		o := client.WorkOptions{Concurrency: queueWorkers, Prefetch: queuePrefetch}
		done <- queue.Work(ctx, o, func(context.Context, client.Job) error {
			if handled.Add(1) == int64(n) {
				done <- nil
			}
			return nil
		})
	})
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

func (q *jetStreamQueue) create(ctx context.Context) error {
	s, err := q.servers.leader(nil).CreateStream(ctx, jetstream.StreamConfig{Name: streamName, Replicas: len(q.servers)})
	if err != nil {
		return err
	}
	c, err := s.CreateConsumer(ctx, jetstream.ConsumerConfig{
		Durable: "workers", AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: 10_000, // Felix's default
	})
	if err == nil {
		q.consumer, err = q.servers.leader(c.CachedInfo().Cluster).Consumer(ctx, streamName, "workers")
	}
	return err
}

func (q *jetStreamQueue) enqueue(ctx context.Context, n int) error {
	if q.consumer == nil {
		if err := q.create(ctx); err != nil {
			return err
		}
	}
	js := q.servers.leader(nil)
	return forEachKey(ctx, queuePublishers, n, func(ctx context.Context, _ string) error {
		return errorOf(js.Publish(ctx, streamName, payload))
	})
}

// work requests exactly n jobs, so that no pull request is left to take jobs from the next backlog.
func (q *jetStreamQueue) work(ctx context.Context, n int) error {
	jobs := make(chan jetstream.Msg, queueWorkers)
	consuming, err := q.consumer.Consume(func(m jetstream.Msg) {
		select {
		case jobs <- m:
		case <-ctx.Done():
		}
	}, jetstream.PullMaxMessages(queuePrefetch), jetstream.StopAfter(n))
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
