package raftstore

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/controller/storetest"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestMain(m *testing.M) {
	if runChild() {
		return
	}
	goleak.VerifyTestMain(m)
}

func TestStoreConformance(t *testing.T) {
	storetest.Run(t, 60, func(ctx context.Context, dir string, m controller.Machine, first [][]byte) (controller.Store,
		error,
	) {
		return Open(ctx, Options{Dir: dir, Node: "n1", SnapshotEntries: 20, SnapshotInterval: 5 * time.Millisecond}, m,
			first)
	})
}

func openController(tb testing.TB, dir string) *controller.Controller {
	tb.Helper()
	c, err := controller.Open(tb.Context(), controller.Options{Store: Opener(Options{Dir: dir, Node: "n1"})})
	if err != nil {
		tb.Fatal(err)
	}
	return c
}

func newTopics(n int, partitions int32) metadata.CreateTopics {
	c := metadata.CreateTopics{Topics: make([]metadata.NewTopic, n)}
	for i := range c.Topics {
		c.Topics[i] = metadata.NewTopic{
			ID: randomID(), Tenant: "default", Namespace: "default", Name: fmt.Sprintf("topic-%05d", i),
			Partitions: partitions, ReplicationFactor: 1, Durable: true, KafkaSemantics: true,
		}
	}
	return c
}

func randomID() (id ids.TopicID) {
	_, _ = rand.Read(id[:])
	return id
}

func registerNode(tb testing.TB, c *controller.Controller, clean bool) metadata.Node {
	tb.Helper()
	res, err := c.Propose(tb.Context(),
		metadata.RegisterNode{ID: "n1", KafkaHost: "127.0.0.1", KafkaPort: 9092, Clean: clean})
	if err != nil || res.Err != nil {
		tb.Fatal(err, res.Err)
	}
	return res.Node
}

func createTopics(tb testing.TB, c *controller.Controller, cmd metadata.CreateTopics) {
	tb.Helper()
	res, err := c.Propose(tb.Context(), cmd)
	if err != nil {
		tb.Fatal(err)
	}
	for _, item := range res.Items {
		if item.Err != nil {
			tb.Fatal(item.Err)
		}
	}
}

// BenchmarkStart measures the time to open the store and register a node, with no data and with 10,000 partitions
// after a clean or unclean shutdown.
func BenchmarkStart(b *testing.B) {
	for _, shape := range []struct {
		name       string
		topics     int
		partitions int32
		clean      bool
	}{
		{"empty", 0, 0, true},
		{"one_topic_of_10000", 1, 10_000, true},
		{"one_topic_of_10000_crash", 1, 10_000, false},
		{"10000_topics", 10_000, 1, true},
		{"10000_topics_crash", 10_000, 1, false},
	} {
		b.Run(shape.name, func(b *testing.B) {
			dir := b.TempDir()
			if shape.topics > 0 {
				c := openController(b, dir)
				registerNode(b, c, true)
				began := time.Now()
				createTopics(b, c, newTopics(shape.topics, shape.partitions))
				b.ReportMetric(float64(time.Since(began).Milliseconds()), "ms/create")
				_ = c.Close()
			}
			for b.Loop() {
				b.StopTimer()
				if shape.topics == 0 {
					dir = b.TempDir()
				}
				b.StartTimer()
				c := openController(b, dir)
				registerNode(b, c, shape.clean)
				b.StopTimer()
				_ = c.Close()
				b.StartTimer()
			}
		})
	}
}

// The metadata of a large topic uses at most 100 bytes per partition.
func TestMemoryPerPartition(t *testing.T) {
	testutil.SlowWithRace(t)
	c := openController(t, t.TempDir())
	defer func() { _ = c.Close() }()
	registerNode(t, c, true)
	heap := func() uint64 {
		runtime.GC()
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	before := heap()
	const n = 100_000
	createTopics(t, c, newTopics(1, n))
	if per := float64(heap()-before) / n; per > 100 {
		t.Errorf("%.1f bytes per partition, want at most 100", per)
	} else {
		t.Logf("%.1f bytes per partition", per)
	}
}

func TestOpenRejectsAnotherNodesDirectory(t *testing.T) {
	dir := t.TempDir()
	c := openController(t, dir)
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	if c, err := controller.Open(t.Context(), controller.Options{Store: Opener(Options{Dir: dir, Node: "n2"})}); err == nil {
		_ = c.Close()
		t.Error("opening with a different node ID succeeded")
	}
}

func TestMetadataSurvivesManySnapshots(t *testing.T) {
	dir := t.TempDir()
	for round := range 3 {
		c := openController(t, dir)
		node := registerNode(t, c, false)
		if want := uint64(round + 1); node.Incarnation != want || node.Broker != metadata.FirstBroker {
			t.Errorf("round %d: %+v", round, node)
		}
		for range 60 { // above closeSnapshotEntries
			if _, err := c.Propose(t.Context(), metadata.AllocateProducerIDs{Count: 1}); err != nil {
				t.Fatal(err)
			}
		}
		if got := c.Image().NextProducerID(); got != int64(60*(round+1)) {
			t.Errorf("round %d: next producer id %d", round, got)
		}
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// countingMachine counts the commands applied to it.
type countingMachine struct{ applied atomic.Int32 }

func (m *countingMachine) Apply(uint64, []byte) (any, error) { return m.applied.Add(1), nil }
func (*countingMachine) Snapshot() func(io.Writer) error     { return func(io.Writer) error { return nil } }
func (*countingMachine) Restore(io.Reader) error             { return nil }

// Shutting Raft down with proposals still queued would leave their goroutines, and Close, waiting forever.
func TestCloseCompletesAbandonedProposals(t *testing.T) {
	const proposals = 200
	m := new(countingMachine)
	s, err := Open(t.Context(), Options{Dir: t.TempDir(), Node: "n1"}, m, [][]byte{{1}})
	if err != nil {
		t.Fatal(err)
	}
	want := m.applied.Load() + proposals
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for range proposals {
		_, _ = s.Propose(ctx, []byte{1})
	}
	if err := s.Close(); err != nil || m.applied.Load() != want {
		t.Errorf("Close = %v after %d commands, want %d", err, m.applied.Load(), want)
	}
}
