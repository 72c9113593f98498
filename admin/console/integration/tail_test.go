package integration

import (
	"io"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/server/servertest"
)

// load holds the totals of a producer's runs.
type load struct {
	records   int
	wall, cpu time.Duration
	latencies []time.Duration
}

func processCPU(b *testing.B) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// run produces batches of 500 records for two seconds, one batch per interval or as fast as possible.
func (l *load) run(b *testing.B, producer *kgo.Client, interval time.Duration) {
	value := []byte(`{"order":"A-104233","customer":"c-8812","status":"paid","currency":"EUR","total":129.9,"items":3}`)
	start, cpu := time.Now(), processCPU(b)
	for next := start; time.Since(start) < 2*time.Second; next = next.Add(interval) {
		time.Sleep(time.Until(next))
		records := make([]*kgo.Record, 500)
		for i := range records {
			records[i] = &kgo.Record{Partition: int32(i % 4), Value: value}
		}
		sent := time.Now()
		produceRecords(b, producer, records...)
		l.records, l.latencies = l.records+len(records), append(l.latencies, time.Since(sent))
	}
	l.wall, l.cpu = l.wall+time.Since(start), l.cpu+processCPU(b)-cpu
}

func (l *load) report(b *testing.B, name string) {
	slices.Sort(l.latencies)
	b.ReportMetric(float64(l.records)/l.wall.Seconds(), name+"-records/s")
	b.ReportMetric(float64(l.cpu)/float64(l.records), name+"-cpu-ns/record")
	b.ReportMetric(float64(l.latencies[len(l.latencies)/2].Microseconds()), name+"-p50-µs")
	b.ReportMetric(float64(l.latencies[len(l.latencies)*99/100].Microseconds()), name+"-p99-µs")
}

// BenchmarkProduceWithTail alternates between producing with and without a live tail. The CPU time includes the
// producer, the node and the reader of the events.
func BenchmarkProduceWithTail(b *testing.B) {
	for name, interval := range map[string]time.Duration{"100k": 5 * time.Millisecond, "unpaced": 0} {
		b.Run(name, func(b *testing.B) {
			node := servertest.Start(b)
			node.CreateStream("orders", 4)
			browser, producer := signInByLink(b, node), newProducer(b, node, kgo.ProducerLinger(0))
			new(load).run(b, producer, interval) // warm up
			var alone, tailed load
			for b.Loop() {
				alone.run(b, producer, interval)
				tail := browser.listen("/streams/default/orders/tail/events")
				tail.until("Live")
				var wg sync.WaitGroup
				wg.Go(func() {
					if n, _ := io.Copy(io.Discard, tail.lines); n < 10_000 {
						b.Errorf("the tail sent only %d bytes", n)
					}
				})
				tailed.run(b, producer, interval)
				tail.close()
				wg.Wait()
			}
			alone.report(b, "alone")
			tailed.report(b, "tailed")
		})
	}
}
