package integration

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
)

// orderBench creates queues of 256-byte jobs in one partition. Run its benchmarks with -benchtime 1x.
type orderBench struct {
	*testing.B
	server  *testServer
	client  *client.Client
	streams int
}

func newOrderBench(b *testing.B) *orderBench {
	s := startServer(b)
	return &orderBench{B: b, server: s, client: s.connect()}
}

// fill returns a stream whose keys take turns.
func (b *orderBench) fill(order string, jobs, keys int) client.Stream {
	b.streams++
	stream := b.server.CreateStream("jobs"+strconv.Itoa(b.streams), 1)
	b.server.CallAPI(http.MethodPatch,
		"/v1/tenants/default/namespaces/default/streams/"+stream.Name+"/queue-groups/g/settings",
		map[string]string{"order": order})
	p, err := b.client.NewPublisher(stream, client.PublisherOptions{})
	must(b, err)
	r := client.Record{Value: make([]byte, 256)}
	for i := range jobs {
		r.Key = strconv.AppendInt(nil, int64(i%keys), 10)
		must(b, p.PublishAsync(b.Context(), r, func(client.Ack, error) {}))
	}
	must(b, p.Close(b.Context()))
	return stream
}

// rate returns the jobs per second of workers that each have their own connection.
func (b *orderBench) rate(stream client.Stream, jobs, workers int, o client.WorkOptions, work time.Duration) float64 {
	queues := make([]*client.Queue, workers)
	for i := range queues {
		queues[i] = b.server.connect().Queue(stream, "g")
	}
	ctx, stop := context.WithCancel(b.Context())
	defer stop()
	var (
		wg      sync.WaitGroup
		handled atomic.Int64
	)
	start := time.Now()
	for _, q := range queues {
		wg.Go(func() {
			defer stop()
			_ = q.Work(ctx, o, func(context.Context, client.Job) error {
				if time.Sleep(work); handled.Add(1) == int64(jobs) {
					stop()
				}
				return nil
			})
		})
	}
	<-ctx.Done()
	took := time.Since(start)
	wg.Wait()
	if handled.Load() < int64(jobs) {
		b.Fatal("a worker failed")
	}
	return float64(jobs) / took.Seconds()
}

// BenchmarkOrderedWorkers compares 64 workers with the best that one consumer can do, which is to run the handler in a
// loop.
func BenchmarkOrderedWorkers(b *testing.B) {
	const jobs, work, alone = 50_000, 10 * time.Millisecond, 200
	o := newOrderBench(b)
	start := time.Now()
	for range alone {
		time.Sleep(work)
	}
	one := alone / time.Since(start).Seconds()
	rate := o.rate(o.fill("key", jobs, 1000), jobs, 64, client.WorkOptions{}, work)
	b.ReportMetric(rate, "jobs/s")
	b.ReportMetric(rate/one, "times-one-consumer")
}

// BenchmarkOrderedEmptyJobs compares an ordered queue with an unordered one.
func BenchmarkOrderedEmptyJobs(b *testing.B) {
	const jobs = 200_000
	o := newOrderBench(b)
	rate := func(order string) float64 {
		return o.rate(o.fill(order, jobs, 10_000), jobs, 1, client.WorkOptions{Concurrency: 64, Prefetch: 500}, 0)
	}
	var ratios []float64
	for range 5 {
		ordered, unordered := rate("key"), rate("none")
		b.Logf("%.0f jobs/s with order, %.0f without", ordered, unordered)
		ratios = append(ratios, ordered/unordered)
	}
	slices.Sort(ratios)
	b.ReportMetric(ratios[2], "ordered-ratio")
}

// BenchmarkBlockedJobs measures the heap memory of a million blocked jobs.
func BenchmarkBlockedJobs(b *testing.B) {
	const jobs = 1_000_000
	for _, keys := range []int{1, 1000} {
		b.Run("keys="+strconv.Itoa(keys), func(b *testing.B) {
			o := newOrderBench(b)
			q := o.client.Queue(o.fill("key", jobs, keys), "g")
			before, start := heapBytes(), time.Now()
			for range 2 { // the second poll finds no job, so it reads to the end
				_, err := q.Poll(b.Context(), 0, client.PollOptions{MaxJobs: keys, Visibility: time.Hour})
				must(b, err)
			}
			b.ReportMetric(time.Since(start).Seconds(), "scan-s")
			b.ReportMetric((heapBytes()-before)/jobs, "B/blocked-job")
			if info, err := q.Describe(b.Context(), 0); err != nil || info.Blocked != int64(jobs-keys) {
				b.Fatalf("got %+v, %v", info, err)
			}
		})
	}
}
