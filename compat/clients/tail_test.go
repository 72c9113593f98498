package clients

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

// tail collects, by partition, the values that a consumer receives from the end of a topic.
type tail struct {
	stop func() (agent.Response, error)

	mu    sync.Mutex
	ready bool
	got   map[int32][]string
}

// startTail starts a consumer and waits until it is positioned at the end of the partitions.
func startTail(t *testing.T, c *driver.Client, topic string, config map[string]string, partitions ...int32) *tail {
	t.Helper()
	tl := &tail{got: map[int32][]string{}}
	tl.stop = startStream(t, c, agent.Request{Op: agent.OpTail, Topic: topic, Assign: partitions, Config: config}, tl.handleEvent)
	t.Cleanup(func() {
		if _, err := tl.stop(); err != nil {
			t.Error(err)
		}
	})
	testutil.EventuallyWithin(t, 30*time.Second, c.Name+" reaches the end of its partitions", func() bool {
		tl.mu.Lock()
		defer tl.mu.Unlock()
		return tl.ready
	})
	return tl
}

func (tl *tail) handleEvent(e agent.Event) {
	tl.mu.Lock()
	defer tl.mu.Unlock()
	tl.ready = tl.ready || e.Ready
	if e.Record != nil {
		tl.got[e.Record.Partition] = append(tl.got[e.Record.Partition], string(e.Record.Value))
	}
}

// count returns the number of records received.
func (tl *tail) count() int {
	tl.mu.Lock()
	defer tl.mu.Unlock()
	n := 0
	for _, values := range tl.got {
		n += len(values)
	}
	return n
}

// checkSequence checks that every partition delivered exactly the values 0 to n-1, in order.
func (tl *tail) checkSequence(t *testing.T, n int, partitions ...int32) {
	t.Helper()
	tl.mu.Lock()
	defer tl.mu.Unlock()
	for _, p := range partitions {
		if len(tl.got[p]) != n {
			t.Errorf("partition %d delivered %d records, want %d", p, len(tl.got[p]), n)
		}
		for i, value := range tl.got[p] {
			if value != fmt.Sprint(i) {
				t.Fatalf("partition %d: record %d is %q", p, i, value)
			}
		}
	}
}

// produceNumbers produces the numbers in [from, limit) to each partition, one per request.
func produceNumbers(t *testing.T, topic string, from, limit int, partitions ...int32) {
	t.Helper()
	cl := dial(t, kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0))
	for i := from; i < limit; i++ {
		for _, p := range partitions {
			if err := cl.ProduceSync(t.Context(), &kgo.Record{Partition: p, Value: fmt.Append(nil, i)}).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// TestFetchSessions exercises incremental fetch sessions by appending to one partition at a time. Every record must
// arrive, and Java must log no session error. librdkafka does not use fetch sessions.
func TestFetchSessions(t *testing.T) {
	const each = 300
	partitions := []int32{0, 1, 2}
	for _, name := range []string{"franz-go", "java"} {
		topic := newTopic(t, int32(len(partitions)), nil)
		forClient(t, "fetch-sessions", client(t, name), func(t *testing.T, c *driver.Client) {
			tl := startTail(t, c, topic, nil, partitions...)
			produceNumbers(t, topic, 0, each, partitions...)
			testutil.EventuallyWithin(t, 30*time.Second, "all records arrive", func() bool { return tl.count() >= each*len(partitions) })
			if _, err := tl.stop(); err != nil {
				t.Fatal(err)
			}
			tl.checkSequence(t, each, partitions...)
			if log := c.Log(); strings.Contains(log, "unable to process the fetch request") || strings.Contains(log, "SESSION") {
				t.Errorf("the client logged a fetch session error:\n%s", log)
			}
		})
	}
}

// Consumers must receive each record once and in order across a graceful restart. Felix, which restarts quickly, is
// also killed.
func TestConsumeAcrossRestart(t *testing.T) {
	if suite.server.PID() == 0 {
		t.Log("cannot restart an external server")
		return
	}
	const step = 50
	topic := newTopic(t, 1, nil)
	var waiting []*driver.Client
	var tails []*tail
	for _, c := range suite.clients {
		switch {
		case c.Features.NoTail:
			suite.results.RecordLimitation("restart", c.Name, driver.GroupsOnly)
			continue
		case c.Features.ExitsOnDisconnect:
			suite.results.RecordLimitation("restart", c.Name, "exits when its only broker is unreachable")
			continue
		}
		waiting = append(waiting, c)
		tails = append(tails, startTail(t, c, topic, nil, 0))
	}
	restart := func(kill bool) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
		defer cancel()
		if kill {
			if err := suite.server.Kill(); err != nil {
				t.Fatal(err)
			}
		}
		if err := suite.server.Restart(ctx); err != nil {
			t.Fatal(err)
		}
	}
	total := step
	produceNumbers(t, topic, 0, total, 0)
	restart(false)
	produceNumbers(t, topic, total, total+step, 0)
	total += step
	if suite.server.Kind() == harness.Felix {
		restart(true)
		produceNumbers(t, topic, total, total+step, 0)
		total += step
	}
	for i, c := range waiting {
		forClient(t, "restart", c, func(t *testing.T, _ *driver.Client) {
			testutil.EventuallyWithin(t, 30*time.Second, "all records arrive", func() bool { return tails[i].count() >= total })
			if _, err := tails[i].stop(); err != nil {
				t.Fatal(err)
			}
			tails[i].checkSequence(t, total, 0)
		})
	}
	if err := syscall.Kill(suite.server.PID(), 0); err != nil {
		t.Errorf("the server is not running: %v", err)
	}
}

// A waiting consumer must receive a record as soon as it is committed. The latency limit is far below the maximum
// fetch wait but allows for a busy machine.
func TestLongPollReturnsOnNewRecord(t *testing.T) {
	const rounds, maxLatency = 20, 100 * time.Millisecond
	topic := newTopic(t, 1, nil)
	wait := map[string]string{"fetch.wait.max.ms": "2000"}
	forEachClient(t, "long-poll", func(t *testing.T, c *driver.Client) {
		if c.Features.NoTail {
			skipUnsupported(t, "long-poll", c, driver.GroupsOnly)
		}
		config := wait
		if c.Name == "java" {
			config = map[string]string{"fetch.max.wait.ms": "2000"}
		}
		events := make(chan agent.Event, rounds+2)
		stop := startStream(t, c, agent.Request{Op: agent.OpTail, Topic: topic, Assign: []int32{0}, Config: config}, func(e agent.Event) { events <- e })
		defer func() {
			if _, err := stop(); err != nil {
				t.Error(err)
			}
		}()
		next := func() agent.Event {
			select {
			case e := <-events:
				return e
			case <-time.After(30 * time.Second):
				t.Fatal("nothing arrived within 30 s")
			}
			return agent.Event{}
		}
		if e := next(); !e.Ready {
			t.Fatalf("first event %+v, want ready", e)
		}
		cl := dial(t, kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0))
		var took []time.Duration
		for i := range rounds {
			value := fmt.Sprintf("%s %d", c.Name, i)
			if err := cl.ProduceSync(t.Context(), &kgo.Record{Value: []byte(value)}).FirstErr(); err != nil {
				t.Fatal(err)
			}
			acknowledged := time.Now()
			if e := next(); e.Record == nil || string(e.Record.Value) != value {
				t.Fatalf("event %+v, want record %q", e, value)
			}
			took = append(took, time.Since(acknowledged))
		}
		slices.Sort(took)
		t.Logf("after the acknowledgement: median %v, worst %v", took[rounds/2], took[rounds-1])
		if took[rounds/2] > maxLatency {
			t.Errorf("median %v after the acknowledgement, want at most %v", took[rounds/2], maxLatency)
		}
	})
}
