package integration

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
)

// delayBench is a stream of 256-byte jobs, which start with their delivery time.
type delayBench struct {
	*testing.B
	client *client.Client
	stream client.Stream
	queue  *client.Queue
}

func (b delayBench) publish(n int, due func(i int) time.Time) {
	p, err := b.client.NewPublisher(b.stream, client.PublisherOptions{})
	must(b, err)
	r := client.Record{Value: make([]byte, 256)}
	for i := range n {
		r.DeliverAt = due(i)
		binary.BigEndian.PutUint64(r.Value, uint64(r.DeliverAt.UnixMicro()))
		must(b, p.PublishAsync(b.Context(), r, func(client.Ack, error) {}))
	}
	must(b, p.Close(b.Context()))
}

// work finishes n jobs, and returns the time until the last one was delivered.
func (b delayBench) work(n int, visit func(i int64, j client.Job)) (took time.Duration) {
	ctx, stop := context.WithCancel(b.Context())
	defer stop()
	var handled atomic.Int64
	start := time.Now()
	_ = b.queue.Work(ctx, client.WorkOptions{Concurrency: 64, Prefetch: 500}, func(_ context.Context, j client.Job) error {
		i := handled.Add(1)
		visit(i-1, j)
		if i == int64(n) {
			took = time.Since(start)
			stop()
		}
		return nil
	})
	return took
}

func (b delayBench) readyRate() float64 {
	const jobs = 200_000
	b.publish(jobs, func(int) time.Time { return time.Time{} })
	return jobs / b.work(jobs, func(int64, client.Job) {}).Seconds()
}

func heapBytes() float64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc)
}

// BenchmarkWaitingJobs measures a queue with a million waiting jobs. Run it with -benchtime 1x.
func BenchmarkWaitingJobs(b *testing.B) {
	const waiting, due, every = 1_000_000, 20_000, 1 + 1_000_000/20_000
	s := startServer(b)
	open := func(name string) delayBench {
		c, stream := s.connect(), s.CreateStream(name, 1)
		return delayBench{b, c, stream, c.Queue(stream, "g")}
	}
	plain, full := open("plain"), open("full")

	// 2,000 jobs become due each second, in random order and scattered among the waiting ones.
	first := time.Now().Add(20 * time.Second)
	full.publish(waiting+due, func(i int) time.Time {
		if i%every == 0 {
			return first.Add(rand.N(10 * time.Second))
		}
		return first.Add(time.Hour + rand.N(time.Hour))
	})
	before, start := heapBytes(), time.Now()
	_, err := full.queue.Poll(b.Context(), 0, client.PollOptions{})
	must(b, err)
	b.ReportMetric(time.Since(start).Seconds(), "scan-s")
	b.ReportMetric((heapBytes()-before)/(waiting+due), "B/waiting-job")
	if time.Now().After(first) {
		b.Fatal("jobs became due during the setup")
	}
	late := make([]time.Duration, due)
	full.work(due, func(i int64, j client.Job) {
		late[i] = time.Since(time.UnixMicro(int64(binary.BigEndian.Uint64(j.Value))))
	})
	slices.Sort(late)
	b.ReportMetric(late[0].Seconds()*1000, "late-min-ms")
	b.ReportMetric(late[due*99/100].Seconds()*1000, "late-p99-ms")

	var ratios []float64
	for range 5 {
		ratios = append(ratios, full.readyRate()/plain.readyRate())
	}
	slices.Sort(ratios)
	b.Logf("rate of ready jobs with and without waiting ones: %.2f", ratios)
	b.ReportMetric(ratios[2], "ready-ratio")
}
