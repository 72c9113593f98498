package integration

import (
	"encoding/binary"
	"fmt"
	"runtime"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/felixlog/felix/client"
)

// BenchmarkPublish measures synchronous and asynchronous publishing to an in-process node.
func BenchmarkPublish(b *testing.B) {
	s := startServer(b)
	c := s.connect()
	for i, o := range []client.PublisherOptions{{}, {Guarantee: client.AtMostOnce}} {
		for _, size := range []int{100, 1000} {
			name := fmt.Sprintf("%s_%d", []string{"idempotent", "plain"}[i], size)
			stream := s.createStream(name, 1, true)
			p, err := c.NewPublisher(stream, o)
			must(b, err)
			r := client.Record{Value: make([]byte, size)}
			b.Run("async_"+name, func(b *testing.B) {
				b.ReportAllocs()
				b.SetBytes(int64(size))
				for b.Loop() {
					must(b, p.PublishAsync(b.Context(), r, nil))
				}
				must(b, p.Flush(b.Context()))
			})
			b.Run("sync_"+name, func(b *testing.B) {
				b.ReportAllocs()
				for b.Loop() {
					_, err := p.Publish(b.Context(), r)
					must(b, err)
				}
			})
			must(b, p.Close(testContext(b)))
		}
	}
}

// BenchmarkSubscribe measures replaying a stream from an in-process node.
func BenchmarkSubscribe(b *testing.B) {
	s := startServer(b)
	c := s.connect()
	stream := s.createStream("read", 1, true)
	p, err := c.NewPublisher(stream, client.PublisherOptions{})
	must(b, err)
	const n, size = 200_000, 100
	for range n {
		must(b, p.PublishAsync(b.Context(), client.Record{Value: make([]byte, size)}, nil))
	}
	must(b, p.Close(testContext(b)))
	for _, reuse := range []bool{false, true} {
		b.Run(fmt.Sprintf("reuse_%v", reuse), func(b *testing.B) {
			b.ReportAllocs()
			b.SetBytes(size)
			var sub *client.Subscription
			at := n
			for b.Loop() {
				if at == n {
					if sub != nil {
						must(b, sub.Close())
					}
					sub, err = c.Subscribe(b.Context(), stream,
						client.SubscribeOptions{Start: client.Earliest(), ReuseBuffers: reuse})
					must(b, err)
					at = 0
				}
				_, err := sub.Next(b.Context())
				must(b, err)
				at++
			}
			must(b, sub.Close())
		})
	}
}

// BenchmarkRecordShapes measures publishing and replaying 256-byte values, alone and with a distinct key and two headers.
func BenchmarkRecordShapes(b *testing.B) {
	s, ctx := startServer(b), b.Context()
	c := s.connect()
	value := make([]byte, 256)
	headers := []client.Header{{Key: "trace", Value: make([]byte, 16)}, {Key: "type", Value: []byte("order")}}
	for name, r := range map[string]client.Record{
		"value": {Value: value}, "whole": {Value: value, Key: make([]byte, 8), Headers: headers},
	} {
		stream, n := s.createStream(name, 1, true), uint64(0)
		p, err := c.NewPublisher(stream, client.PublisherOptions{})
		must(b, err)
		b.Run("publish_"+name, func(b *testing.B) {
			for range b.N {
				if n++; r.Key != nil {
					binary.BigEndian.PutUint64(r.Key, n)
				}
				if err := p.PublishAsync(ctx, r, nil); err != nil {
					b.Fatal(err)
				}
			}
			must(b, p.Flush(ctx))
		})
		b.Run("deliver_"+name, func(b *testing.B) {
			for left := uint64(b.N); left > 0 && n > 0; left -= min(left, n) {
				sub, err := c.Subscribe(ctx, stream, client.SubscribeOptions{Start: client.Earliest()})
				must(b, err)
				for range min(left, n) {
					if _, err := sub.Next(ctx); err != nil {
						b.Fatal(err)
					}
				}
				must(b, sub.Close())
			}
		})
	}
}

// BenchmarkPublishOnce runs 50 callers that each wait for their record.
func BenchmarkPublishOnce(b *testing.B) {
	s := startServer(b)
	c, stream, record := s.connect(), s.CreateStream("orders", 1), client.Record{Value: make([]byte, 256)}
	var next atomic.Int64
	b.SetParallelism(max(50/runtime.GOMAXPROCS(0), 1))
	b.ReportAllocs()
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if _, err := c.PublishOnce(b.Context(), stream, strconv.FormatInt(next.Add(1), 10), record); err != nil {
				b.Error(err)
			}
		}
	})
}
