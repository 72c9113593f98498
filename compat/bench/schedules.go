package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/bench/internal/hist"
	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/harness"
)

const (
	// maxSchedules is the limit of a topic.
	maxSchedules = 100_000
	// tickingSchedules is the number of schedules whose lateness is measured.
	tickingSchedules = 1000
	// scheduleMemory leaves the limit of a topic as the only one.
	scheduleMemory = "FELIX_MEMORY_BUDGET_BYTES=8GiB"
	// idleWindows lengthens the trials of an idle node, whose CPU time is counted in steps of 10 ms.
	idleWindows = 4

	tickHeader = "felix-tick"
)

// schedules measures how fast schedules are set and tick, and what they cost while they wait.
func (b *bench) schedules(ctx context.Context) {
	n := pick(b, maxSchedules/20, maxSchedules)
	b.simultaneousTicks(ctx, n)
	b.tickLateness(ctx, 1)
	b.tickLateness(ctx, clusterNodes)
	b.waitingSchedules(ctx, n)
	b.settingSchedules(ctx, n)
}

// deployForSchedules starts Felix with a topic that has one partition, and a replica on every node.
func (b *bench) deployForSchedules(ctx context.Context, v variant, nodes int) (*deployment, error) {
	v.Env = []string{scheduleMemory}
	d, err := b.deploy(ctx, v, nodes)
	if err != nil {
		return nil, err
	}
	return d, createResource(ctx, &d.felix, "stream", map[string]any{
		"stream": httpStream.Name, "durable": true, "shards": 1, "replication_factor": nodes, "consistency": "Quorum",
	})
}

// coldScheduleTrials returns a setUp function whose trials each call run on a new node.
func (b *bench) coldScheduleTrials(run func(context.Context, *deployment, report.Figures) error) setUpFunc {
	return b.coldTrials(func(ctx context.Context, v variant) (report.Figures, error) {
		ctx, cancel := context.WithTimeout(ctx, loadTimeout)
		defer cancel()
		d, err := b.deployForSchedules(ctx, v, 1)
		if err != nil {
			return nil, err
		}
		f := report.Figures{}
		return f, run(ctx, d, f)
	})
}

// setSchedule sets a schedule that first ticks at the given time. If every is 0, that is its only tick.
func (d *deployment) setSchedule(ctx context.Context, name string, at time.Time, every time.Duration) error {
	body := fmt.Appendf(nil, `{"at":"%s","value":"%s"`, at.Format(time.RFC3339Nano), textValue)
	if every != 0 {
		body = fmt.Appendf(body, `,"every_ms":%d`, every.Milliseconds())
	}
	return d.sendHTTP(ctx, "PUT /topics/"+httpStream.Name+"/schedules/"+name, append(body, '}'))
}

// setSingleTicks sets n schedules that tick once, all at the same time.
func (d *deployment) setSingleTicks(ctx context.Context, n int, at time.Time) error {
	return forEachKey(ctx, httpCallers, n, func(ctx context.Context, name string) error { return d.setSchedule(ctx, name, at, 0) })
}

func nextYear() time.Time { return time.Now().AddDate(1, 0, 0) }

func (b *bench) simultaneousTicks(ctx context.Context, n int) {
	ticks, publishes := httpVariant.named("felix, ticks"), httpVariant.named("felix, single publishes")
	s := b.newScenario("schedules", "simultaneous", fmt.Sprintf("The time until a partition has committed %d records of "+
		"256 B, each with a key and a header. They are either the ticks of schedules that are all due at once, or single "+
		"publishes of the Go client, which has 256 in flight on one connection with TLS. Each trial starts a new server.", n),
		"total ms", "record/s", "server µs/record")
	b.compare(ctx, s, comparison{
		variants: []variant{publishes, ticks}, noProfile: true,
		setUp: b.coldScheduleTrials(func(ctx context.Context, d *deployment, f report.Figures) error {
			prepare := d.prepareTicks
			if d.variant.is(publishes) {
				prepare = d.preparePublishes
			}
			write, err := prepare(ctx, n)
			if err != nil {
				return err
			}
			err = d.meter(f, "record", func() (int64, error) { return int64(n), write() })
			f["total ms"] = 1000 * float64(n) / f["record/s"]
			return err
		}),
	})
	if s != nil {
		s.Compare(ticks.name, publishes.name, report.Lower("duration", "total ms"))
	}
}

// prepareTicks returns at the moment when n schedules become due. The function waits for the commit of their ticks.
func (d *deployment) prepareTicks(ctx context.Context, n int) (func() error, error) {
	cl, err := kgo.NewClient(kgo.SeedBrokers(d.felix.Addr))
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, cl.Close)
	endOffset := func() (int64, error) {
		ends, err := kadm.NewClient(cl).ListEndOffsets(ctx, httpStream.Name)
		return ends[httpStream.Name][0].Offset, cmp.Or(err, ends.Error())
	}
	// The first pass shows how far away the time must be, for all schedules to be set before it.
	start := time.Now()
	if err := d.setSingleTicks(ctx, n, nextYear()); err != nil {
		return nil, err
	}
	due := time.Now().Add(2*time.Since(start) + time.Second).Truncate(time.Millisecond)
	setErr := d.setSingleTicks(ctx, n, due)
	before, err := endOffset()
	if err := cmp.Or(setErr, err); err != nil {
		return nil, err
	}
	if time.Now().After(due) {
		return nil, errors.New("the schedules were due before all were set: the machine is too busy")
	}
	return func() error {
		for {
			end, err := endOffset()
			if err != nil || end >= before+int64(n) {
				return err
			}
			if err := harness.Sleep(ctx, 2*time.Millisecond); err != nil {
				return err
			}
		}
	}, harness.Sleep(ctx, time.Until(due))
}

// preparePublishes returns a function that publishes n records that look like ticks, and waits for their commit.
func (d *deployment) preparePublishes(ctx context.Context, n int) (func() error, error) {
	c, err := d.dialFelix(ctx)
	if err != nil {
		return nil, err
	}
	// This guarantee allows the most publishes in flight.
	p, err := c.NewPublisher(httpStream, client.PublisherOptions{Guarantee: client.AtMostOnce, MaxBatchRecords: 1, AckOnCommit: true})
	if err != nil {
		return nil, err
	}
	headers := []client.Header{{Key: tickHeader, Value: strconv.AppendInt(nil, time.Now().UnixMilli(), 10)}}
	return func() error {
		var once sync.Once
		var failure error
		done := func(_ client.Ack, err error) {
			if err != nil {
				once.Do(func() { failure = err })
			}
		}
		for i := range n {
			record := client.Record{Key: []byte(cacheKey(i)), Value: textValue, Headers: headers}
			if err := p.PublishAsync(ctx, record, done); err != nil {
				return err
			}
		}
		if err := p.Flush(ctx); err != nil {
			return err
		}
		return failure
	}, errorOf(p.Publish(ctx, client.Record{Value: textValue})) // opens the partition and the connection's stream
}

func (b *bench) tickLateness(ctx context.Context, nodes int) {
	v := httpVariant.named("felix")
	s := b.newScenario("schedules", fmt.Sprint("lateness/nodes-", nodes), "1,000 schedules of one topic tick every second, "+
		"each in another millisecond. Lateness is the time from when a tick is due until a native subscriber has it. The "+
		"topic has a replica on every node.", "p50 ms", "p99 ms", "max ms", "tick/s", "server µs/tick")
	b.compare(ctx, s, comparison{variants: []variant{v}, setUp: func(ctx context.Context, v variant) (trial, error) {
		d, err := b.deployForSchedules(ctx, v, nodes)
		if err != nil {
			return nil, err
		}
		var count atomic.Int64
		start := time.Now()
		err = forEachKey(ctx, httpCallers, tickingSchedules, func(ctx context.Context, name string) error {
			return d.setSchedule(ctx, name, start.Add(time.Duration(count.Add(1))*time.Second/tickingSchedules), time.Second)
		})
		return func(ctx context.Context, window time.Duration) (report.Figures, error) {
			ctx, cancel := context.WithTimeout(ctx, window+loadTimeout)
			defer cancel()
			profiled := b.startProfile(ctx, d.felix.Metrics)
			f, err := d.receiveTicks(ctx, window)
			return f, errors.Join(err, profiled())
		}, err
	}})
	if s != nil && s.Has(v.name, "p99 ms") {
		s.Notes = append(s.Notes, fmt.Sprintf("p50 %.1f ms, p99 %.1f ms", s.Median(v.name, "p50 ms"), s.Median(v.name, "p99 ms")))
	}
}

// receiveTicks measures the lateness of the ticks that arrive during a window.
func (d *deployment) receiveTicks(ctx context.Context, window time.Duration) (report.Figures, error) {
	c, err := d.dialFelix(ctx)
	if err != nil {
		return nil, err
	}
	sub, err := c.Subscribe(ctx, httpStream, client.SubscribeOptions{})
	if err != nil {
		return nil, err
	}
	closeAfter(ctx, sub)
	var lateness hist.Hist
	f := report.Figures{}
	err = d.meter(f, "tick", func() (int64, error) {
		for start := time.Now(); time.Since(start) < window; {
			event, err := sub.Next(ctx)
			if err != nil {
				return 0, err
			}
			if len(event.Headers) != 1 || event.Headers[0].Key != tickHeader {
				return 0, fmt.Errorf("offset %d is not a tick", event.Offset)
			}
			dueMs, err := strconv.ParseInt(string(event.Headers[0].Value), 10, 64)
			if err != nil {
				return 0, err
			}
			lateness.Add(time.Since(time.UnixMilli(dueMs)))
		}
		return lateness.Count(), nil
	})
	quantiles(f, "", new(load.QuantilesOf(&lateness)))
	return f, err
}

func (b *bench) waitingSchedules(ctx context.Context, n int) {
	with, without := httpVariant.named("felix, with schedules"), httpVariant.named("felix, without schedules")
	s := b.newScenario("schedules", "waiting", fmt.Sprintf("A node without clients has %d schedules that are due in a year, "+
		"or none. Their values have 256 B. The heap is measured after a garbage collection.", n),
		"CPU ms/s", "heap B/schedule", "RSS MiB")
	b.compare(ctx, s, comparison{
		variants: []variant{without, with}, noProfile: true,
		setUp: func(ctx context.Context, v variant) (trial, error) {
			d, err := b.deployForSchedules(ctx, v, 1)
			if err != nil {
				return nil, err
			}
			var bytesPerSchedule float64
			if v.is(with) {
				before, beforeErr := d.liveHeapBytes(ctx)
				setErr := d.setSingleTicks(ctx, n, nextYear())
				after, err := d.liveHeapBytes(ctx)
				if err := cmp.Or(beforeErr, setErr, err); err != nil {
					return nil, err
				}
				bytesPerSchedule = (after - before) / float64(n)
			}
			return func(ctx context.Context, window time.Duration) (report.Figures, error) {
				f, err := d.idle(ctx, idleWindows*window)
				f["heap B/schedule"] = bytesPerSchedule
				return f, err
			}, harness.Sleep(ctx, b.window) // the node syncs its logs, and releases memory
		},
	})
	if s != nil && s.Has(with.name, "CPU ms/s") && s.Has(without.name, "CPU ms/s") {
		// A ratio of two times that are close to zero would mean nothing.
		s.Notes = append(s.Notes, fmt.Sprintf("%.1f ms of CPU time per second, and %.1f ms without schedules; %.0f B each",
			s.Median(with.name, "CPU ms/s"), s.Median(without.name, "CPU ms/s"), s.Median(with.name, "heap B/schedule")))
	}
}

func (d *deployment) liveHeapBytes(ctx context.Context) (float64, error) {
	if _, _, err := (harness.HTTPAPI{d.felix.Metrics}).Do(ctx, "GET /debug/pprof/heap?gc=1", nil, nil); err != nil {
		return 0, err
	}
	return metric(ctx, &d.felix, "go_memstats_heap_alloc_bytes")
}

// idle measures a node that gets no requests.
func (d *deployment) idle(ctx context.Context, window time.Duration) (report.Figures, error) {
	before, beforeErr := harness.CPUTime(d.pids...)
	sleepErr := harness.Sleep(ctx, window)
	after, afterErr := harness.CPUTime(d.pids...)
	memory, err := harness.ReadMemory(d.pids[0])
	return report.Figures{
		"CPU ms/s": 1000 * (after - before).Seconds() / window.Seconds(), "RSS MiB": float64(memory.RSS) / (1 << 20),
	}, cmp.Or(beforeErr, sleepErr, afterErr, err)
}

func (b *bench) settingSchedules(ctx context.Context, n int) {
	set, write := httpVariant.named("felix, schedules"), httpVariant.named("felix, single records")
	s := b.newScenario("schedules", "set", fmt.Sprintf("50 callers set %d new schedules of one topic over HTTP, or write as "+
		"many records. Values have 256 B. Each trial starts a new server.", n),
		"call/s", "p50 ms", "p99 ms", "server µs/call", report.ClientShare)
	b.compare(ctx, s, comparison{
		variants: []variant{write, set}, noProfile: true,
		setUp: b.coldScheduleTrials(func(ctx context.Context, d *deployment, f report.Figures) error {
			at := nextYear()
			call := func(ctx context.Context, name string) error { return d.setSchedule(ctx, name, at, 0) }
			if d.variant.is(write) {
				call = func(ctx context.Context, key string) error {
					return d.sendHTTP(ctx, "POST /topics/"+httpStream.Name+"/records?key="+key, textValue)
				}
			}
			return d.meter(f, "call", func() (int64, error) {
				h, err := closedLoop(ctx, httpCallers, n, call, func(i int) bool { return i < n })
				quantiles(f, "", new(load.QuantilesOf(h)))
				return h.Count(), err
			})
		}),
	})
	if s != nil {
		s.Compare(set.name, write.name, report.Higher("throughput", "call/s"))
	}
}
