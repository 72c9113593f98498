package clients

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

// readTimeout is how long a reader may take to receive the records that it lacks.
const readTimeout = 90 * time.Second

// reader is a client that reads all partitions of a topic from their beginning, with read_committed.
type reader struct {
	name string
	// unfiltered means that the client stops at the last stable offset, but delivers aborted records and markers.
	unfiltered bool
	// start starts the client, which runs until the test ends. It may call emit concurrently.
	start func(t *testing.T, topic string, emit func(agent.Record))
}

func allReaders() []reader {
	readers := []reader{
		{name: "kafka-go-alone", unfiltered: true, start: kafkaGoReader(false)},
		{name: "kafka-go-in-group", unfiltered: true, start: kafkaGoReader(true)},
		{name: "old-sarama", start: startOldSarama},
		{name: "brod-imitation", start: startBrod},
	}
	for _, c := range suite.clients {
		if c.Name == "kafka-go" {
			continue
		}
		start := func(t *testing.T, topic string, emit func(agent.Record)) {
			// Sarama's heartbeats share a connection with its fetches. A throttle could outlast its default session,
			// after which the member would resume at its last commit.
			group := &agent.Group{ID: groupName("read", c), SessionMS: 45_000}
			streamRecords(t, c, agent.Request{Op: agent.OpMember, Topic: topic, Group: group}, emit)
		}
		readers = append(readers, reader{name: strings.ReplaceAll(c.Name, " ", "-"), start: start})
	}
	return readers
}

// streamRecords runs req with read_committed until the test ends.
func streamRecords(t *testing.T, c *driver.Client, req agent.Request, emit func(agent.Record)) {
	// Readers that shared a client ID would also share a quota.
	req.Config = map[string]string{"isolation.level": "read_committed", "client.id": fmt.Sprint(nameCounter.Add(1))}
	stop := startStream(t, c, req, func(e agent.Event) {
		if e.Record != nil {
			emit(*e.Record)
		}
	})
	t.Cleanup(func() {
		if _, err := stop(); err != nil {
			t.Error(err)
		} else if t.Failed() {
			t.Log(c.Log())
		}
	})
}

// kafkaGoReader runs kafka-go's Reader in a new process, so that a panic does not affect other tests.
func kafkaGoReader(inGroup bool) func(*testing.T, string, func(agent.Record)) {
	return func(t *testing.T, topic string, emit func(agent.Record)) {
		c, err := driver.KafkaGo(t.Context())
		testutil.Must(t, err)
		t.Cleanup(func() { _ = c.Close() }) // streamRecords reports a crash
		req := agent.Request{Op: agent.OpFollow, Topic: topic, Assign: []int32{0, 1, 2}}
		if inGroup {
			req.Group = &agent.Group{ID: groupName("read", c)}
		}
		streamRecords(t, c, req, emit)
	}
}

func startOldSarama(t *testing.T, topic string, emit func(agent.Record)) {
	program := filepath.Join(harness.ModuleDir(), "bin", "oldsarama")
	cmd := exec.CommandContext(t.Context(), program, suite.addr, topic, "follow")
	var log strings.Builder
	cmd.Stderr = &log
	stdout, err := cmd.StdoutPipe()
	testutil.Must(t, err)
	testutil.Must(t, cmd.Start())
	var wg sync.WaitGroup
	wg.Go(func() {
		for records := json.NewDecoder(stdout); ; {
			var r agent.Record
			if records.Decode(&r) != nil {
				return
			}
			emit(r)
		}
	})
	t.Cleanup(func() {
		wg.Wait()
		if err := cmd.Wait(); t.Failed() {
			t.Logf("%v\n%s", err, &log)
		}
	})
}

// checkReaders runs all readers concurrently, each as a subtest. When they have received the topic's records, it calls
// writeMore, whose records they must receive too.
func checkReaders(t *testing.T, m *topicModel, writeMore func()) {
	t.Helper()
	var atEnd, finished sync.WaitGroup
	written := make(chan struct{})
	for _, r := range allReaders() {
		atEnd.Add(1)
		arrive := sync.OnceFunc(atEnd.Done)
		finished.Go(func() {
			defer arrive() // the subtest may fail, or be excluded by -run
			t.Run(r.name, func(t *testing.T) {
				var got receivedRecords
				r.start(t, m.topic, got.add)
				got.await(t, "the existing records", m.visible(r.unfiltered))
				arrive()
				<-written
				got.await(t, "the later records", m.visible(r.unfiltered))
			})
		})
	}
	defer finished.Wait()
	defer close(written) // also if writeMore fails
	atEnd.Wait()
	writeMore()
}

// receivedRecords collects the records of one reader. It is safe for concurrent use.
type receivedRecords struct {
	mu         sync.Mutex
	partitions [modelPartitions][]agent.Record
}

func (r *receivedRecords) add(record agent.Record) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.partitions[record.Partition] = append(r.partitions[record.Partition], record)
}

// await waits until exactly the records in want have arrived. It fails as soon as any other does.
func (r *receivedRecords) await(t *testing.T, what string, want [modelPartitions][]modelRecord) {
	t.Helper()
	testutil.Within(t, readTimeout, func() (missing error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		for p, got := range r.partitions {
			for i, record := range got {
				if i == len(want[p]) {
					t.Fatalf("%s: partition %d: got offset %d after the last record", what, p, record.Offset)
				}
				if w := want[p][i]; !w.matches(record) {
					t.Fatalf("%s: partition %d: got key %q at offset %d, want key %q at offset %d",
						what, p, record.Key, record.Offset, w.key, w.offset)
				}
			}
			if len(got) < len(want[p]) {
				missing = fmt.Errorf("%s: partition %d: got %d of %d", what, p, len(got), len(want[p]))
			}
		}
		return missing
	})
}
