package cache

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/replica/projection"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

// memoryShard is an in-memory Shard.
type memoryShard struct {
	start, next ids.Offset
	batches     [][]byte
	bases       []ids.Offset
	err         error
}

func (m *memoryShard) Committed() (start, highWatermark ids.Offset) { return m.start, m.next }

func (m *memoryShard) Batches(from ids.Offset, yield func([]byte) error) error {
	if m.err != nil {
		return m.err
	}
	for i, b := range m.batches {
		end := m.next
		if i+1 < len(m.bases) {
			end = m.bases[i+1]
		}
		if end <= from || m.bases[i] < m.start {
			continue
		}
		return yield(b) // one batch per page
	}
	return nil
}

func (m *memoryShard) commit(t *testing.T, entity string, changes ...Change) ids.Offset {
	t.Helper()
	return m.append(t, entity, recordbatch.RecordHeader{Key: []byte(CommitHeader), Value: AppendCommit(nil, changes)})
}

func (m *memoryShard) append(t *testing.T, key string, headers ...recordbatch.RecordHeader) ids.Offset {
	t.Helper()
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{BaseOffset: int64(m.next)})
	b.Append(1, []byte(key), []byte("event"), headers...)
	built, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	at := m.next
	m.batches, m.bases = append(m.batches, built), append(m.bases, at)
	m.next++
	return at
}

func newStates(t *testing.T, o Options) *States {
	t.Helper()
	o.Host = projectiontest.NewHost(1, true, nil)
	s := NewStates(o)
	t.Cleanup(s.Close)
	return s
}

func get(t *testing.T, s *States, m *memoryShard, entity, key string) State {
	t.Helper()
	v, err := s.Get(t.Context(), "t1", ids.ShardID{}, m, []byte(entity), key)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func TestGetReflectsCommits(t *testing.T) {
	s, m := newStates(t, Options{}), &memoryShard{}
	if v := get(t, s, m, "e", "k"); v.Value != nil || v.Version != ids.NoOffset || v.AsOf != ids.NoOffset {
		t.Errorf("nothing was written: %+v", v)
	}
	first := m.commit(t, "e", Change{Key: "k", Value: []byte("1")}, Change{Key: "k", Value: []byte("2")})
	m.append(t, "other") // not a commit
	second := m.commit(t, "f", Change{Key: "k", Value: []byte("3")})
	if v := get(t, s, m, "e", "k"); string(v.Value) != "2" || v.Version != first || v.AsOf != second {
		t.Errorf("%+v, want value 2 of commit %d as of %d", v, first, second)
	}
	third := m.commit(t, "e", Change{Key: "k", Delete: true}, Change{Key: "empty", Value: []byte{}})
	if v := get(t, s, m, "e", "k"); v.Value != nil || v.Version != ids.NoOffset || v.AsOf != third {
		t.Errorf("deleted: %+v", v)
	}
	if v := get(t, s, m, "e", "empty"); v.Value == nil || len(v.Value) != 0 {
		t.Errorf("an empty value: %+v", v)
	}
	// A malformed commit header is ignored.
	m.append(t, "e", recordbatch.RecordHeader{Key: []byte(CommitHeader), Value: []byte("nonsense")})
	if v := get(t, s, m, "f", "k"); string(v.Value) != "3" || v.AsOf != third {
		t.Errorf("after a malformed header: %+v", v)
	}
	// State whose commit was removed by retention disappears.
	m.start = second
	if v := get(t, s, m, "e", "k"); v.Value != nil {
		t.Errorf("trimmed: %+v", v)
	}
	if v := get(t, s, m, "f", "k"); string(v.Value) != "3" {
		t.Errorf("kept: %+v", v)
	}
}

func TestMemoryLimitAndEndOfTerm(t *testing.T) {
	s, m := newStates(t, Options{Memory: budget.New(4000)}), &memoryShard{}
	m.commit(t, "e", Change{Key: "k", Value: make([]byte, 2000)})
	if v := get(t, s, m, "e", "k"); len(v.Value) != 2000 {
		t.Fatalf("got %d bytes, want 2000", len(v.Value))
	}
	if s.UsedBytes() != 0 {
		t.Errorf("a rejected view still uses %d bytes", s.UsedBytes())
	}
	small := &memoryShard{}
	small.commit(t, "e", Change{Key: "k", Value: []byte("v")})
	if v := get(t, s, small, "e", "k"); string(v.Value) != "v" {
		t.Errorf("another shard: %+v", v)
	}
	s.opts.Host.TermChanged(ids.ShardID{Topic: ids.TopicID{1}})
	if s.UsedBytes() == 0 || len(s.views.All()) != 1 {
		t.Errorf("after another shard's term: %d bytes in %d views", s.UsedBytes(), len(s.views.All()))
	}
	s.opts.Host.TermChanged(ids.ShardID{})
	testutil.Eventually(t, "the view is released", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.UsedBytes() == 0 && len(s.views.All()) == 0 && len(s.tenants) == 0
	})
}

func TestStateReadError(t *testing.T) {
	s, m := newStates(t, Options{}), &memoryShard{}
	m.commit(t, "e", Change{Key: "k", Value: []byte("v")})
	m.err = errors.New("disk")
	if _, err := s.Get(t.Context(), "t1", ids.ShardID{}, m, []byte("e"), "k"); !errors.Is(err, m.err) {
		t.Fatalf("got %v", err)
	}
	m.err = nil
	if v := get(t, s, m, "e", "k"); string(v.Value) != "v" {
		t.Errorf("after the error: %+v", v)
	}
}

// A tenant over its limit evicts its own least recently used view. Otherwise the largest tenant's is evicted.
func TestEvictionOrder(t *testing.T) {
	s := newStates(t, Options{Memory: budget.New(4000)})
	for i, c := range []struct {
		tenant string
		size   int
		err    error
		held   string
	}{
		{"a", 1500, nil, "a"},
		{"a", 1600, nil, "a"}, // evicts a's first view
		{"b", 800, nil, "ab"},
		{"b", 900, nil, "ab"},
		{"c", 500, nil, "abc"}, // evicts b's first view
		{"c", 2100, errTooLarge, "ab"},
	} {
		m := &memoryShard{}
		m.commit(t, "e", Change{Key: "k", Value: make([]byte, c.size)})
		id := ids.ShardID{Partition: int32(i)}
		if _, err := s.lookUp(t.Context(), c.tenant, id, m, stateKey{"e", "k"}); !errors.Is(err, c.err) {
			t.Errorf("shard %d, of %s: %v, want %v", i, c.tenant, err, c.err)
		}
		if got := strings.Join(slices.Sorted(maps.Keys(s.tenants)), ""); got != c.held {
			t.Errorf("after shard %d of tenant %s: tenants with views are %s, want %s", i, c.tenant, got, c.held)
		}
		if s.UsedBytes() > s.memory.Limit() {
			t.Errorf("after shard %d: %d bytes", i, s.UsedBytes())
		}
	}
}

func TestIdleViewIsEvictedWhenOtherComponentsNeedMemory(t *testing.T) {
	node := budget.NewNode(100_000)
	go node.Reclaim(t.Context())
	s, m := newStates(t, Options{Memory: node.Share(budget.EntityState)}), &memoryShard{}
	for i := range 10 {
		m.commit(t, "e", Change{Key: strconv.Itoa(i), Value: make([]byte, 2500)})
	}
	if get(t, s, m, "e", "0"); s.UsedBytes() < 25_000 {
		t.Fatalf("the view has %d bytes on an idle node, want all values", s.UsedBytes())
	}
	node.Share(budget.Producers).Charge(60_000)
	testutil.Eventually(t, "the view is evicted", func() bool { return s.UsedBytes() == 0 })
}

// countedShard counts how often it is read.
type countedShard struct {
	memoryShard
	reads int
}

func (m *countedShard) Batches(from ids.Offset, yield func([]byte) error) error {
	m.reads++
	return m.memoryShard.Batches(from, yield)
}

func TestErrTooLargeIsCached(t *testing.T) {
	s, m := newStates(t, Options{Memory: budget.New(1000)}), &countedShard{}
	m.commit(t, "e", Change{Key: "k", Value: make([]byte, 900)})
	for range 3 {
		if _, err := s.lookUp(t.Context(), "a", ids.ShardID{}, m, stateKey{"e", "k"}); !errors.Is(err, errTooLarge) {
			t.Fatalf("got %v", err)
		}
	}
	if m.reads != 1 {
		t.Errorf("read %d times", m.reads)
	}
}

// blockingShard signals each read on reading and then blocks until it receives from resume.
type blockingShard struct {
	memoryShard
	reading chan struct{}
	resume  chan struct{}
}

func (m *blockingShard) Batches(from ids.Offset, yield func([]byte) error) error {
	m.reading <- struct{}{}
	<-m.resume
	return m.memoryShard.Batches(from, yield)
}

func TestCancellationDoesNotAffectOtherCallers(t *testing.T) {
	s := newStates(t, Options{})
	m := &blockingShard{reading: make(chan struct{}), resume: make(chan struct{})}
	m.commit(t, "e", Change{Key: "k", Value: []byte("1")})
	at := m.commit(t, "e", Change{Key: "k", Value: []byte("2")})
	ctx, cancel := context.WithCancel(t.Context())
	first, second := make(chan error, 1), make(chan State, 1)
	go func() {
		_, err := s.Get(ctx, "t1", ids.ShardID{}, m, []byte("e"), "k")
		first <- err
	}()
	<-m.reading
	go func() {
		v, err := s.Get(t.Context(), "t1", ids.ShardID{}, m, []byte("e"), "k")
		if err != nil {
			t.Error(err)
		}
		second <- v
	}()
	v := s.views.All()[0]
	testutil.Eventually(t, "both callers are waiting", func() bool {
		v.mu.Lock()
		defer v.mu.Unlock()
		return v.refresh != nil && v.refresh.waiters == 2
	})
	cancel()
	if err := <-first; !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled caller got %v", err)
	}
	m.resume <- struct{}{}
	<-m.reading // the refresh continues with the second batch instead of restarting
	m.resume <- struct{}{}
	if v := <-second; string(v.Value) != "2" || v.AsOf != at {
		t.Errorf("remaining caller got %+v", v)
	}
}

func TestCloseStopsRefresh(t *testing.T) {
	s := newStates(t, Options{})
	m := &blockingShard{reading: make(chan struct{}), resume: make(chan struct{})}
	m.commit(t, "e", Change{Key: "k", Value: []byte("1")})
	m.commit(t, "e", Change{Key: "k", Value: []byte("2")})
	got := make(chan error, 1)
	go func() {
		_, err := s.Get(t.Context(), "t1", ids.ShardID{}, m, []byte("e"), "k")
		got <- err
	}()
	<-m.reading
	closed := make(chan struct{})
	go func() {
		s.Close()
		close(closed)
	}()
	<-s.closing
	m.resume <- struct{}{}
	<-closed
	if err := <-got; !errors.Is(err, projection.ErrClosed) {
		t.Errorf("got %v", err)
	}
	if _, err := s.Get(t.Context(), "t1", ids.ShardID{}, m, []byte("e"), "k"); !errors.Is(err, projection.ErrClosed) {
		t.Errorf("Get after Close: %v", err)
	}
}

func TestStateLargerThanMemoryIsReadable(t *testing.T) {
	for name, limit := range map[string]int64{"index fits": 64 << 10, "nothing fits": 2} {
		t.Run(name, func(t *testing.T) {
			s, m := newStates(t, Options{Memory: budget.New(limit)}), &memoryShard{}
			value := strings.Repeat("v", 20_000)
			for i := range 50 {
				m.commit(t, "e", Change{Key: strconv.Itoa(i), Value: []byte(value)})
			}
			for i := range 49 {
				m.commit(t, "e", Change{Key: strconv.Itoa(i), Delete: true})
			}
			if v := get(t, s, m, "e", "49"); string(v.Value) != value || v.Version != 49 || v.AsOf != 98 {
				t.Errorf("got %d bytes, version %d as of %d; want 20000, 49, 98", len(v.Value), v.Version, v.AsOf)
			}
			if v := get(t, s, m, "e", "0"); v.Value != nil || s.UsedBytes() > limit {
				t.Errorf("deleted key has %d bytes, and views use %d", len(v.Value), s.UsedBytes())
			}
		})
	}
}

func TestGetSkipsMalformedBatchButNotOversizedBatch(t *testing.T) {
	for _, malformed := range []bool{true, false} {
		s, m := newStates(t, Options{MaxDecodedBytes: 1000}), &memoryShard{}
		m.commit(t, "e", Change{Key: "large", Value: make([]byte, 2000)})
		m.commit(t, "e", Change{Key: "k", Value: []byte("v")})
		batch, err := recordbatch.Recompress(nil, m.batches[0], recordbatch.RecompressOptions{Codec: recordbatch.CodecGzip})
		if err != nil {
			t.Fatal(err)
		}
		m.batches[0] = batch
		if malformed {
			batch[recordbatch.HeaderSize]++
		}
		for range 2 {
			v, err := s.Get(t.Context(), "t1", ids.ShardID{}, m, []byte("e"), "k")
			if malformed && string(v.Value) != "v" || !malformed && !errors.Is(err, recordbatch.ErrDecodedTooLarge) {
				t.Errorf("malformed = %v: got %+v, %v", malformed, v, err)
			}
		}
	}
}
