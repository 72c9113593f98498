package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/client"
)

// BenchmarkQueueWork runs the client and the server in one process, so that one profile covers both.
func BenchmarkQueueWork(b *testing.B) {
	for _, prefetch := range []int{0, 500} {
		b.Run(fmt.Sprint("prefetch=", prefetch), func(b *testing.B) {
			s := startServer(b)
			c, stream := s.connect(), s.CreateStream("jobs", 1)
			ctx, stop := context.WithCancel(b.Context())
			defer stop()
			p, err := c.NewPublisher(stream, client.PublisherOptions{})
			must(b, err)
			record := client.Record{Value: make([]byte, 256)}
			for range b.N + 2000 { // the surplus keeps the last poll from waiting
				must(b, p.PublishAsync(ctx, record, func(client.Ack, error) {}))
			}
			must(b, p.Close(ctx))
			var handled atomic.Int64
			o := client.WorkOptions{Concurrency: 64, Prefetch: prefetch}
			b.ReportAllocs()
			b.ResetTimer()
			must(b, c.Queue(stream, "g").Work(ctx, o, func(context.Context, client.Job) error {
				if handled.Add(1) == int64(b.N) {
					stop()
				}
				return nil
			}))
			b.StopTimer()
		})
	}
}

// BenchmarkNack compares nacks with and without an error text, in alternating rounds of claiming and releasing jobs.
func BenchmarkNack(b *testing.B) {
	const round = 2000
	s := startServer(b)
	c, stream, ctx := s.connect(), s.CreateStream("jobs", 1), b.Context()
	p, err := c.NewPublisher(stream, client.PublisherOptions{})
	must(b, err)
	for range round {
		must(b, p.PublishAsync(ctx, client.Record{Value: make([]byte, 256)}, func(client.Ack, error) {}))
	}
	must(b, p.Close(ctx))
	q, causes := c.Queue(stream, "g"), [2]error{nil, errors.New(strings.Repeat("x", 200))}
	var elapsed [2]time.Duration
	for b.Loop() {
		for i, cause := range causes {
			_, err := q.Seek(ctx, 0, client.Earliest())
			must(b, err)
			start := time.Now()
			var nacks errgroup.Group
			for claimed := 0; claimed < round; {
				jobs, err := q.Poll(ctx, 0, client.PollOptions{MaxJobs: 100})
				must(b, err)
				claimed += len(jobs)
				for _, j := range jobs {
					nacks.Go(func() error { return errorOf(q.Fail(ctx, j, time.Hour, cause)) })
				}
			}
			must(b, nacks.Wait())
			elapsed[i] += time.Since(start)
		}
	}
	b.ReportMetric(float64(b.N*round)/elapsed[0].Seconds(), "plain/s")
	b.ReportMetric(elapsed[0].Seconds()/elapsed[1].Seconds(), "with-text/plain")
}
