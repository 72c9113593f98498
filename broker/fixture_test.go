package broker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

const self ids.BrokerID = 1

// ledBy returns an assignment in which this node follows leader, or is the only replica.
func ledBy(leader ids.BrokerID, epoch ids.LeaderEpoch) metadata.Partition {
	return metadata.Partition{Leader: leader, Epoch: epoch, Replicas: slices.Compact([]ids.BrokerID{leader, self})}
}

// stubMetadata is a Metadata whose image tests edit directly.
type stubMetadata struct {
	mu      sync.Mutex
	img     *metadata.Image
	changed chan struct{}
}

func newStubMetadata() *stubMetadata {
	m := &stubMetadata{changed: make(chan struct{})}
	b := metadata.NewBuilder(metadata.NewImage(nil))
	b.SetClusterID("test")
	b.PutNode(metadata.Node{ID: "n1", Broker: self, KafkaHost: "127.0.0.1", KafkaPort: 9092, Live: true})
	b.PutTenant(metadata.Tenant{Name: "t"})
	b.PutNamespace(metadata.Namespace{Tenant: "t", Name: "ns"})
	m.img = b.Build(1)
	return m
}

func (m *stubMetadata) Image() *metadata.Image {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.img
}

func (m *stubMetadata) Changed() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changed
}

func (m *stubMetadata) Propose(context.Context, metadata.Command) (metadata.Result, error) {
	return metadata.Result{}, errors.New("not implemented")
}

func (m *stubMetadata) update(f func(*metadata.Builder)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	b := metadata.NewBuilder(m.img)
	f(b)
	m.img = b.Build(m.img.Version() + 1)
	close(m.changed)
	m.changed = make(chan struct{})
}

func (m *stubMetadata) addTopic(t *testing.T, name string, partitions int, overrides map[string]string) *metadata.Topic {
	t.Helper()
	topic := &metadata.Topic{
		ID: ids.TopicID{1, byte(len(name)), name[0]}, Tenant: "t", Namespace: "ns", Name: name, Durable: true,
		KafkaSemantics: true,
		Consistency:    metadata.ConsistencyLeader, Overrides: overrides,
	}
	for range partitions {
		topic.Partitions = append(topic.Partitions, metadata.Partition{
			Leader: self, Epoch: 0, Replicas: []ids.BrokerID{self},
		})
	}
	m.update(func(b *metadata.Builder) {
		if err := b.PutTopic(topic); err != nil {
			t.Fatal(err)
		}
	})
	return m.Image().TopicByID(topic.ID)
}

// hookedMetadata is a Metadata whose proposals a test handles.
type hookedMetadata struct {
	Metadata
	propose func(context.Context, metadata.Command) (metadata.Result, error)
}

func (m hookedMetadata) Propose(ctx context.Context, cmd metadata.Command) (metadata.Result, error) {
	return m.propose(ctx, cmd)
}

// changeTopic publishes a new version of a topic and returns it.
func (m *stubMetadata) changeTopic(t *testing.T, id ids.TopicID, change func(*metadata.Topic)) *metadata.Topic {
	t.Helper()
	topic := *m.Image().TopicByID(id)
	topic.Partitions = slices.Clone(topic.Partitions)
	change(&topic)
	m.update(func(b *metadata.Builder) {
		if err := b.PutTopic(&topic); err != nil {
			t.Fatal(err)
		}
	})
	return &topic
}

// wantKind checks the kind of an error.
func wantKind(t *testing.T, desc string, err error, want errcode.Kind) {
	t.Helper()
	if got := errcode.Of(err); got != want {
		t.Errorf("%s: got %v (%v), want %v", desc, got, err, want)
	}
}

// fixture is a running broker with an in-memory file system and a clock that tests set manually.
type fixture struct {
	meta   *stubMetadata
	fs     *vfstest.Mem
	shared *log.Shared
	b      *Broker
	now    time.Time
}

func newFixture(t *testing.T, mode log.SyncMode) *fixture {
	t.Helper()
	f := &fixture{meta: newStubMetadata(), fs: vfstest.NewMem(), now: time.UnixMilli(1_700_000_000_000)}
	f.open(t, f.fs, mode)
	return f
}

func (f *fixture) open(t *testing.T, fs *vfstest.Mem, mode log.SyncMode) {
	t.Helper()
	f.fs = fs
	j, err := journal.Open(fs, "data/journal", journal.Options{})
	if err != nil {
		t.Fatal(err)
	}
	syncer := log.NewSyncer(mode, time.Millisecond, 1)
	syncer.Start()
	f.shared = &log.Shared{
		FS: fs, Journal: j, Syncer: syncer, Pool: buf.NewPool(1 << 20), Now: func() time.Time { return f.now },
	}
	f.b, err = New(Options{
		Metadata: f.meta, Self: self, Shared: f.shared, Dir: "data/shards",
		CommitOnSync: mode == log.SyncOnCommit, Now: func() time.Time { return f.now },
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := f.b.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := f.b.Close(context.Background()); err != nil {
			t.Errorf("close: %v", err)
		}
		syncer.Close()
		if err := j.Close(); err != nil {
			t.Errorf("close the journal: %v", err)
		}
	})
}

func (f *fixture) shard(t *testing.T, topic *metadata.Topic, p int32) *Shard {
	t.Helper()
	s, err := f.b.Shard(topic, p)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// batch builds a batch with one record per value, timestamped with the fixture's clock.
func (f *fixture) batch(t *testing.T, codec recordbatch.Codec, values ...string) []byte {
	t.Helper()
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{Codec: codec, LeaderEpoch: -1})
	for _, v := range values {
		b.Append(f.now.UnixMilli(), []byte("k"), []byte(v))
	}
	out, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func (f *fixture) append(t *testing.T, s *Shard, values ...string) AppendResult {
	t.Helper()
	res, err := s.Append(AppendInput{Records: f.batch(t, recordbatch.CodecNone, values...), ZstdAllowed: true})
	if err != nil {
		t.Fatal(err)
	}
	return res
}

// buildBatch builds a batch with one record per timestamp. The records have a key.
func buildBatch(t *testing.T, options recordbatch.BuilderOptions, value string, timestamps ...int64) []byte {
	t.Helper()
	b := recordbatch.NewBuilder(nil, options)
	for _, timestamp := range timestamps {
		b.Append(timestamp, []byte("k"), []byte(value))
	}
	batch, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	return batch
}

// readValues returns the record values from an offset up to the high watermark.
func readValues(t *testing.T, s *Shard, from ids.Offset) []string {
	t.Helper()
	chunks, _, err := s.Read(context.Background(), from, 1<<20, true, nil)
	if err != nil {
		t.Fatal(err)
	}
	return chunkValues(t, chunks, from)
}

// chunkValues returns the record values at and after an offset, and releases the chunks.
func chunkValues(t *testing.T, chunks []Chunk, from ids.Offset) []string {
	t.Helper()
	var out []string
	for _, c := range chunks {
		for rest := c.Data; len(rest) > 0; {
			h, one, next, err := recordbatch.Next(rest)
			if err != nil {
				t.Fatal(err)
			}
			records, err := recordbatch.DecompressRecords(nil, h, one, 1<<20)
			if err != nil {
				t.Fatal(err)
			}
			it := recordbatch.Records(h, records)
			for it.Next() {
				if it.Record.Offset >= int64(from) {
					out = append(out, string(it.Record.Value))
				}
			}
			if it.Err() != nil {
				t.Fatal(it.Err())
			}
			rest = next
		}
		c.Ref.Release()
	}
	return out
}

// testBroker is a running broker with stub metadata. It uses time.Now, so tests of timeouts need runWithFakeTime.
type testBroker struct {
	meta  *stubMetadata
	b     *Broker
	reg   *prometheus.Registry
	pool  *buf.Pool
	close func()
}

// addStream adds a native stream, with its tenant and namespace, to the metadata.
func (m *stubMetadata) addStream(
	t testing.TB, tenant, name string, durable bool, shards int, change ...func(*metadata.Topic),
) *metadata.Topic {
	t.Helper()
	topic := &metadata.Topic{
		ID: ids.TopicID{2, byte(len(name)), name[0], tenant[0]}, Tenant: tenant, Namespace: "ns", Name: name,
		Durable:     durable,
		Consistency: metadata.ConsistencyLeader,
	}
	for range shards {
		topic.Partitions = append(topic.Partitions, metadata.Partition{
			Leader: self, Epoch: 0, Replicas: []ids.BrokerID{self},
		})
	}
	for _, c := range change {
		c(topic)
	}
	m.update(func(b *metadata.Builder) {
		b.PutTenant(metadata.Tenant{Name: tenant})
		b.PutNamespace(metadata.Namespace{Tenant: tenant, Name: "ns"})
		if err := b.PutTopic(topic); err != nil {
			t.Fatal(err)
		}
	})
	return m.Image().TopicByID(topic.ID)
}

// newTestBroker starts a broker on fs and closes it when the test ends.
func newTestBroker(t testing.TB, meta *stubMetadata, fs vfs.FS, mode log.SyncMode, change ...func(*Options)) *testBroker {
	t.Helper()
	if err := errors.Join(fs.MkdirAll("data", 0o700), fs.SyncDir(".")); err != nil {
		t.Fatal(err)
	}
	j, err := journal.Open(fs, "data/journal", journal.Options{})
	if err != nil {
		t.Fatal(err)
	}
	syncer := log.NewSyncer(mode, time.Hour, 1)
	tb := &testBroker{meta: meta, reg: prometheus.NewRegistry(), pool: buf.NewPool(1 << 20)}
	opts := Options{
		Metadata: meta, Self: self, Dir: "data/shards", CommitOnSync: mode == log.SyncOnCommit, Registerer: tb.reg,
		Shared: &log.Shared{FS: fs, Journal: j, Syncer: syncer, Pool: tb.pool, Reclaimer: new(log.Reclaimer)},
	}
	for _, c := range change {
		c(&opts)
	}
	syncer.Start()
	if tb.b, err = New(opts); err != nil {
		t.Fatal(err)
	}
	if err := tb.b.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	var once sync.Once
	tb.close = func() {
		once.Do(func() {
			if err := tb.b.Close(context.WithoutCancel(t.Context())); err != nil &&
				errcode.Of(err) != errcode.StorageFailed {
				t.Errorf("close: %v", err)
			}
			syncer.Close()
			_ = j.Close()
			opts.Shared.Reclaimer.Close()
		})
	}
	t.Cleanup(tb.close)
	return tb
}

func (tb *testBroker) shard(t testing.TB, topic *metadata.Topic, p int32) *Shard {
	t.Helper()
	s, err := tb.b.Shard(topic, p)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// counter reads a counter by name and label values.
func (tb *testBroker) counter(t testing.TB, name string, labels ...string) float64 {
	t.Helper()
	families, err := tb.reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() != name {
			continue
		}
		for _, m := range f.GetMetric() {
			if hasLabelValues(m, labels) {
				return m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
	}
	return 0
}

// expectBuffersBack returns a function that checks that the small buffers taken from the pool meanwhile are back.
func (tb *testBroker) expectBuffersBack(t *testing.T) (check func()) {
	for size := 512; size <= 128<<10; size *= 2 {
		tb.pool.Get(size).Release()
	}
	before := tb.pool.IdleBytes()
	return func() {
		t.Helper()
		if missing := before - tb.pool.IdleBytes(); missing > 0 {
			t.Errorf("buffers of %d bytes were not released", missing)
		}
	}
}

func hasLabelValues(m *dto.Metric, values []string) bool {
	have := map[string]bool{}
	for _, l := range m.GetLabel() {
		have[l.GetValue()] = true
	}
	for _, v := range values {
		if !have[v] {
			return false
		}
	}
	return true
}

// nativeBatch builds a batch without timestamps or producer fields, as the native front end does.
func nativeBatch(t testing.TB, pool *buf.Pool, values ...string) *buf.Ref {
	t.Helper()
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{LeaderEpoch: -1})
	for _, v := range values {
		b.Append(0, nil, []byte(v))
	}
	out, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	ref := pool.Get(len(out))
	copy(ref.Bytes(), out)
	return ref
}

var testCaller = &Caller{Tenant: "t", Principal: "tester"}

// newPublication returns a Publication with one record per value that reports its result to done.
func (tb *testBroker) newPublication(
	t testing.TB, s *Shard, mode PublishMode, done func(PublishResult), values ...string,
) *Publication {
	t.Helper()
	p := &Publication{
		Caller: testCaller, Shard: s, Batch: nativeBatch(t, tb.pool, values...), Records: len(values), Mode: mode,
		Expected: ids.NoOffset,
		Done:     func(_ *Publication, r PublishResult) { done(r) },
	}
	for _, v := range values {
		p.Bytes += len(v)
	}
	return p
}

// resultChan receives the result of one publish.
type resultChan chan PublishResult

func newResultChan() resultChan { return make(resultChan, 1) }

func (a resultChan) complete(r PublishResult) {
	select {
	case a <- r:
	default:
		panic("publish completed twice")
	}
}

// pending reports whether no result has arrived yet.
func (a resultChan) pending() bool { return len(a) == 0 }

// publish submits one publish and returns the channel for its result.
func (tb *testBroker) publish(t testing.TB, s *Shard, mode PublishMode, values ...string) resultChan {
	t.Helper()
	a := newResultChan()
	tb.b.Publish(tb.newPublication(t, s, mode, a.complete, values...))
	return a
}

// publishWith publishes one record after change has edited the Publication, and waits for the result.
func (tb *testBroker) publishWith(t testing.TB, s *Shard, mode PublishMode, change func(*Publication)) PublishResult {
	t.Helper()
	a := newResultChan()
	p := tb.newPublication(t, s, mode, a.complete, "v")
	change(p)
	tb.b.Publish(p)
	return <-a
}

// mustPublish publishes in OnCommit mode and returns the offset, or fails the test.
func (tb *testBroker) mustPublish(t testing.TB, s *Shard, values ...string) ids.Offset {
	t.Helper()
	r := <-tb.publish(t, s, OnCommit, values...)
	if r.Err != nil {
		t.Fatal(r.Err)
	}
	return r.Offset
}

// stallNextWrite blocks the shard's next write, and the worker that runs it, until release is called.
func stallNextWrite(t testing.TB, s *Shard) (release func()) {
	t.Helper()
	gate := make(chan struct{})
	w := &Waiter{Until: s.Bounds().End + 1, Notify: func(error) { <-gate }}
	if waiting, err := s.Wait(w); !waiting || err != nil {
		t.Fatalf("failed to register waiter: %v", err)
	}
	var once sync.Once
	return func() { once.Do(func() { close(gate) }) }
}

func overloadReason(err error) string {
	var o *OverloadError
	if errors.As(err, &o) {
		return o.Reason
	}
	return fmt.Sprint(err)
}

// gateFS is a file system that can block syncs of segment files.
type gateFS struct {
	vfs.FS
	mu   sync.Mutex
	gate chan struct{}
}

// blockSyncs blocks segment syncs until the returned function is called.
func (g *gateFS) blockSyncs() (unblock func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	gate := make(chan struct{})
	g.gate = gate
	var once sync.Once
	return func() {
		once.Do(func() {
			g.mu.Lock()
			g.gate = nil
			g.mu.Unlock()
			close(gate)
		})
	}
}

func (g *gateFS) wait() {
	g.mu.Lock()
	gate := g.gate
	g.mu.Unlock()
	if gate != nil {
		<-gate
	}
}

func (g *gateFS) OpenFile(name string, flag int, perm os.FileMode) (vfs.File, error) {
	f, err := g.FS.OpenFile(name, flag, perm)
	if err != nil || !strings.HasSuffix(name, ".log") {
		return f, err
	}
	return &gateFile{File: f, fs: g}, nil
}

// gateFile is a segment file whose syncs its gateFS can block.
type gateFile struct {
	vfs.File
	fs *gateFS
}

func (f *gateFile) Sync() error {
	f.fs.wait()
	return f.File.Sync()
}

func (f *gateFile) Datasync() error {
	f.fs.wait()
	return f.File.Datasync()
}

// withQueue sets the publish queue depth and the number of workers.
func withQueue(depth, workers int) func(*Options) {
	return func(o *Options) { o.PublishQueueDepth, o.PublishWorkers = depth, workers }
}

// runWithFakeTime runs a test against a new broker inside a synctest bubble.
func runWithFakeTime(t *testing.T, mode log.SyncMode, run func(t *testing.T, tb *testBroker), change ...func(*Options)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		tb := newTestBroker(t, newStubMetadata(), &gateFS{FS: vfstest.NewMem()}, mode, change...)
		run(t, tb)
		tb.close()
	})
}

// publishAsync publishes on a new goroutine and returns once that goroutine has blocked or finished. Use it when the
// write is stalled.
func (tb *testBroker) publishAsync(t *testing.T, s *Shard, mode PublishMode, values ...string) resultChan {
	t.Helper()
	a := newResultChan()
	p := tb.newPublication(t, s, mode, a.complete, values...)
	go tb.b.Publish(p)
	synctest.Wait()
	return a
}
