package ctl

import (
	"bytes"
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

// BenchmarkJobSearch compares a search of a queue with the same search of its topic. The queue has either not reached
// its jobs, or holds all of them as delayed ones. live-MiB is the most memory that the server and felixctl add together.
func BenchmarkJobSearch(b *testing.B) {
	for _, jobs := range []int{100_000, 1_000_000} {
		for _, state := range []client.JobState{client.StateReady, client.StateWaiting} {
			b.Run(fmt.Sprintf("%d/%s", jobs, state), func(b *testing.B) { benchmarkJobSearch(b, jobs, state) })
		}
	}
}

func benchmarkJobSearch(b *testing.B, jobs int, state client.JobState) {
	node := servertest.Start(b)
	run := func(in io.Reader, args ...string) string {
		var out, errs bytes.Buffer
		args = append(args, "--config="+node.FelixctlConfig())
		if Main(b.Context(), cli.Process{Args: args, In: in, Out: &out, Err: &errs}) != cli.ExitOK {
			b.Fatalf("%q: %s", args, &errs)
		}
		return out.String()
	}
	stream, produce := node.CreateStream("orders", 1), []string{"produce", "orders"}
	if state == client.StateWaiting {
		produce = append(produce, "--header", fmt.Sprint("felix-deliver-at=", time.Now().Add(time.Hour).UnixMilli()))
	}
	var values bytes.Buffer
	for i := range jobs {
		fmt.Fprintf(&values, `{"order":%d,"customer":"c%d","items":[{"sku":"a-1","count":2}],"note":"leave at the door"}`+"\n", i, i)
	}
	run(&values, produce...)
	values = bytes.Buffer{}
	c, err := client.Connect(b.Context(), node.ClientConfig())
	testutil.Must(b, err)
	defer c.Close()
	for q, reached := c.Queue(stream, "q"), false; !reached; {
		_, err := q.Poll(b.Context(), 0, client.PollOptions{})
		testutil.Must(b, err)
		info, err := q.Describe(b.Context(), 0)
		testutil.Must(b, err)
		reached = state == client.StateReady || info.Waiting == int64(jobs)
	}
	search := func(args ...string) time.Duration {
		start := time.Now()
		if out := run(nil, append(args, "--filter", `value.customer = "c99999"`)...); strings.Count(out, "c99999") != 1 {
			b.Fatalf("%q found %s", args, out)
		}
		return time.Since(start)
	}
	var ofJobs, ofRecords time.Duration
	for b.Loop() {
		ofRecords += search("consume", "orders", "--exit")
		ofJobs += search("queue", "jobs", "orders", "q")
	}
	b.ReportMetric(float64(ofJobs.Milliseconds())/float64(b.N), "jobs-ms")
	b.ReportMetric(float64(ofRecords.Milliseconds())/float64(b.N), "records-ms")
	b.ReportMetric(float64(addedLiveBytes(func() { search("queue", "jobs", "orders", "q") }))/(1<<20), "live-MiB")
}

// addedLiveBytes returns the most by which the heap, after a collection, exceeds its size before work.
func addedLiveBytes(work func()) int64 {
	live := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	live() // pools are emptied by the second collection
	before, done, peak := live(), make(chan struct{}), make(chan int64)
	go func() {
		for most := before; ; {
			select {
			case <-done:
				peak <- most
				return
			case <-time.After(10 * time.Millisecond):
				most = max(most, live())
			}
		}
	}()
	work()
	close(done)
	return <-peak - before
}
