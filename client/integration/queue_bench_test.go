package integration

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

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
