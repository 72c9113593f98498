package cache

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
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
	err         error
	onRead      func(from ids.Offset) // runs before each read, unless it is nil
}

func (m *memoryShard) Committed() (start, highWatermark ids.Offset) { return m.start, m.next }

func (m *memoryShard) Batches(from ids.Offset, yield func([]byte) error) error {
	if m.onRead != nil {
		m.onRead(from)
	}
	if m.err != nil {
		return m.err
	}
	if from < m.start {
		return &errcode.RangeError{Requested: int64(from), Start: int64(m.start), End: int64(m.next)}
	}
	for _, b := range m.batches {
		if h, err := recordbatch.ParseHeader(b); err != nil || ids.Offset(h.NextOffset()) > from {
			return yield(b) // one batch per page
		}
	}
	return nil
}

func commitHeader(changes ...Change) recordbatch.RecordHeader {
	return recordbatch.RecordHeader{Key: []byte(CommitHeader), Value: AppendCommit(nil, changes)}
}

func (m *memoryShard) commit(t *testing.T, entity string, changes ...Change) ids.Offset {
	t.Helper()
	return m.append(t, entity, commitHeader(changes...))
}

func (m *memoryShard) append(t *testing.T, key string, headers ...recordbatch.RecordHeader) ids.Offset {
	t.Helper()
	return m.appendBatch(t, recordbatch.BuilderOptions{}, key, headers)
}

// appendBatch appends one record for each list of headers, and returns the offset of the first.
func (m *memoryShard) appendBatch(
	t *testing.T, o recordbatch.BuilderOptions, key string, records ...[]recordbatch.RecordHeader,
) ids.Offset {
	t.Helper()
	at := m.next
	o.BaseOffset = int64(at)
	b := recordbatch.NewBuilder(nil, o)
	for _, headers := range records {
		b.Append(1, []byte(key), []byte("event"), headers...)
	}
	built, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	m.batches, m.next = append(m.batches, built), at+ids.Offset(len(records))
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

func set(key, value string) Change { return Change{Key: key, Value: []byte(value)} }

// withAndWithoutView runs test with enough memory for a view, and with none, so that each lookup searches the log.
func withAndWithoutView(t *testing.T, test func(*testing.T, *States, *memoryShard)) {
	for name, limit := range map[string]int64{"view": 1 << 20, "search": 2} {
		t.Run(name, func(t *testing.T) { test(t, newStates(t, Options{Memory: budget.New(limit)}), &memoryShard{}) })
	}
}

func wantState(t *testing.T, what string, got State, value string, version, asOf ids.Offset) {
	t.Helper()
	if string(got.Value) != value || got.Version != version || got.AsOf != asOf {
		t.Errorf("%s: got %.10q of commit %d as of %d, want %.10q of %d as of %d",
			what, got.Value, got.Version, got.AsOf, value, version, asOf)
	}
}

func TestOnlyAnEntitysOwnCommitsChangeItsState(t *testing.T) {
	withAndWithoutView(t, func(t *testing.T, s *States, m *memoryShard) {
		m.append(t, "e", recordbatch.RecordHeader{Key: []byte("trace")}, commitHeader(set("k", "v")))
		m.commit(t, "f", set("k", "another entity"))
		m.commit(t, "e", set("l", "another key"))
		m.append(t, "e", recordbatch.RecordHeader{Key: []byte("other"), Value: commitHeader(set("k", "header")).Value})
		forged := []recordbatch.RecordHeader{commitHeader(set("k", "may abort"))}
		producer := &recordbatch.Producer{}
		m.appendBatch(t, recordbatch.BuilderOptions{Transactional: true, Producer: producer}, "e", forged)
		m.appendBatch(t, recordbatch.BuilderOptions{Control: true}, "e", forged)
		wantState(t, "key", get(t, s, m, "e", "k"), "v", 0, 2)
	})
}

func TestStateHasOnlyTheCommitsOfABatchThatAreStillInTheLog(t *testing.T) {
	withAndWithoutView(t, func(t *testing.T, s *States, m *memoryShard) {
		m.appendBatch(t, recordbatch.BuilderOptions{}, "e",
			[]recordbatch.RecordHeader{commitHeader(set("a", "1"))},
			[]recordbatch.RecordHeader{commitHeader(set("b", "2"))})
		wantState(t, "before the trim", get(t, s, m, "e", "a"), "1", 0, 1)
		m.start = 1
		wantState(t, "trimmed", get(t, s, m, "e", "a"), "", ids.NoOffset, 1)
		wantState(t, "kept", get(t, s, m, "e", "b"), "2", 1, 1)
	})
}

func TestLookupEndsIfCompactionHasRemovedTheLastBatch(t *testing.T) {
	withAndWithoutView(t, func(t *testing.T, s *States, m *memoryShard) {
		m.commit(t, "e", set("k", "v"))
		m.append(t, "tombstone")
		reads := 0
		m.batches, m.onRead = m.batches[:1], func(ids.Offset) {
			if reads++; reads > 10 {
				m.err = errors.New("the lookup keeps reading")
			}
		}
		wantState(t, "key", get(t, s, m, "e", "k"), "v", 0, 0)
	})
}

func TestNewLeaderDoesNotUseTheViewOfAnotherLog(t *testing.T) {
	s := newStates(t, Options{})
	for _, value := range []string{"lost in a failover", "current"} {
		m := &memoryShard{}
		m.commit(t, "e", set("k", value))
		wantState(t, "key", get(t, s, m, "e", "k"), value, 0, 0)
	}
}

func TestViewReadsEachCommitOnceAndALargeValueOnDemand(t *testing.T) {
	s, m := newStates(t, Options{}), &memoryShard{}
	small, large := strings.Repeat("s", maxInlineBytes), string(largeValue('l'))
	m.commit(t, "e", set("small", small))
	m.commit(t, "e", set("large", large))
	get(t, s, m, "e", "small")
	m.commit(t, "e", set("new", "v"))
	var reads []ids.Offset
	m.onRead = func(from ids.Offset) { reads = append(reads, from) }
	wantState(t, "missing", get(t, s, m, "e", "missing"), "", ids.NoOffset, 2)
	wantState(t, "small", get(t, s, m, "e", "small"), small, 0, 2)
	wantState(t, "large", get(t, s, m, "e", "large"), large, 1, 2)
	if want := []ids.Offset{2, 1}; !slices.Equal(reads, want) {
		t.Errorf("the lookups read the log at %v, want %v", reads, want)
	}
	m.err = errors.New("disk")
	if _, err := s.Get(t.Context(), "t1", ids.ShardID{}, m, []byte("e"), "large"); !errors.Is(err, m.err) {
		t.Errorf("unreadable value: got %v, want %v", err, m.err)
	}
}

func TestLargeValueThatIsReplacedDuringALookupIsNotMissing(t *testing.T) {
	for name, remove := range map[string]func(*memoryShard){
		"compaction": func(m *memoryShard) { m.batches = m.batches[1:] },
		"retention":  func(m *memoryShard) { m.start = 1 },
	} {
		s, m := newStates(t, Options{}), &memoryShard{}
		m.commit(t, "e", Change{Key: "k", Value: largeValue(0)})
		get(t, s, m, "e", "k")
		m.onRead = func(ids.Offset) {
			m.onRead = nil
			m.commit(t, "e", set("k", "new"))
			remove(m)
		}
		wantState(t, name, get(t, s, m, "e", "k"), "new", 1, 1)
	}
}

func TestSearchThatRetentionOvertakesContinuesAtTheNewStart(t *testing.T) {
	// The search reads the first put and misses its delete, so it must not return that value.
	for _, c := range []struct {
		key     string
		value   string
		version ids.Offset
	}{{"deleted", "", ids.NoOffset}, {"kept", "v", 2}} {
		s, m := newStates(t, Options{Memory: budget.New(2)}), &memoryShard{}
		m.commit(t, "e", set("deleted", "v"))
		m.commit(t, "e", Change{Key: "deleted", Delete: true})
		m.commit(t, "e", set("kept", "v"))
		m.onRead = func(from ids.Offset) {
			if from == 1 {
				m.start = 2
			}
		}
		wantState(t, c.key, get(t, s, m, "e", c.key), c.value, c.version, 2)
	}
}

func TestSearchReportsAFailedRead(t *testing.T) {
	s, m := newStates(t, Options{Memory: budget.New(2)}), &memoryShard{}
	m.commit(t, "e", set("k", "v"))
	get(t, s, m, "e", "k")
	m.err = errors.New("disk")
	if _, err := s.Get(t.Context(), "t1", ids.ShardID{}, m, []byte("e"), "k"); !errors.Is(err, m.err) {
		t.Errorf("got %v, want %v instead of a missing key", err, m.err)
	}
}

func TestViewThatDidNotFitIsBuiltAgainLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, m := newStates(t, Options{Memory: budget.New(1000)}), &memoryShard{}
		m.commit(t, "e", Change{Key: "k", Value: make([]byte, 900)})
		m.commit(t, "e", set("k", "v"))
		get(t, s, m, "e", "k")
		m.start = 1
		time.Sleep(tooLargeBackoff)
		if wantState(t, "key", get(t, s, m, "e", "k"), "v", 1, 1); s.UsedBytes() == 0 {
			t.Error("each lookup still searches the log, although the state now fits")
		}
	})
}

// startGet starts a lookup in shard id of tenant t1, whose read of the log at blockAt waits until resume is called.
func startGet(
	ctx context.Context, s *States, id ids.ShardID, m *memoryShard, blockAt ids.Offset,
) (result <-chan error, resume func()) {
	done, resumed := make(chan error, 1), make(chan struct{})
	m.onRead = func(from ids.Offset) {
		if from == blockAt {
			<-resumed
		}
	}
	go func() {
		v, err := s.Get(ctx, "t1", id, m, []byte("e"), "0")
		if err == nil && v.Value == nil {
			err = errors.New("the key is missing")
		}
		done <- err
	}()
	synctest.Wait()
	return done, func() {
		close(resumed)
		synctest.Wait()
	}
}

// shardWithKeys returns a shard with one commit for each of n keys. Each takes about 1,000 bytes in a view.
func shardWithKeys(t *testing.T, n int) *memoryShard {
	m := &memoryShard{}
	for i := range n {
		m.commit(t, "e", Change{Key: strconv.Itoa(i), Value: make([]byte, 1000-itemOverhead-3)})
	}
	return m
}

func TestRefreshStopsWhenItsLastCallerLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, m := newStates(t, Options{}), shardWithKeys(t, 3)
		ctx, cancel := context.WithCancel(t.Context())
		result, resume := startGet(ctx, s, ids.ShardID{}, m, 1)
		if cancel(); !errors.Is(<-result, context.Canceled) {
			t.Error("the lookup was not cancelled")
		}
		if resume(); s.UsedBytes() != 1000 {
			t.Errorf("the view has %d bytes, want only the commit from before the cancellation", s.UsedBytes())
		}
		wantState(t, "next lookup", get(t, s, m, "e", "missing"), "", ids.NoOffset, 2)
	})
}

func TestViewThatIsReleasedDuringARefreshKeepsNoMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, m := newStates(t, Options{}), shardWithKeys(t, 3)
		result, resume := startGet(t.Context(), s, ids.ShardID{}, m, 1)
		s.opts.Host.TermChanged(ids.ShardID{})
		synctest.Wait()
		resume()
		testutil.Must(t, <-result)
		if s.Close(); s.UsedBytes() != 0 {
			t.Errorf("%d bytes are charged after Close", s.UsedBytes())
		}
	})
}

func TestCloseWaitsUntilNoRefreshReadsTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, closed := newStates(t, Options{}), make(chan bool, 1)
		_, resume := startGet(t.Context(), s, ids.ShardID{}, shardWithKeys(t, 2), 0)
		go func() { s.Close(); closed <- true }()
		if synctest.Wait(); len(closed) > 0 {
			t.Error("Close returned during a read, so the node could close the log under it")
		}
		_, err := s.Get(t.Context(), "t1", ids.ShardID{Partition: 1}, &memoryShard{}, []byte("e"), "0")
		if !errors.Is(err, projection.ErrClosed) {
			t.Errorf("lookup during Close: got %v, want %v", err, projection.ErrClosed)
		}
		resume()
		<-closed
	})
}

func TestViewIsNotEvictedDuringItsRefresh(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStates(t, Options{Memory: budget.New(6000)})
		result, resume := startGet(t.Context(), s, ids.ShardID{Partition: 1}, shardWithKeys(t, 3), 2)
		wantState(t, "other shard", get(t, s, shardWithKeys(t, 2), "e", "missing"), "", ids.NoOffset, 1)
		if s.UsedBytes() != 2000 {
			t.Errorf("the views have %d bytes, want the 2000 that the refresh has read", s.UsedBytes())
		}
		resume()
		testutil.Must(t, <-result)
	})
}

func TestEvictionTakesTheLeastRecentlyUsedViewOfTheTenantThatHasTooMuch(t *testing.T) {
	// Each step looks up a shard, which is named by its tenant and a number. Each view has one unit of memory, and a
	// tenant may use half of the units.
	for _, c := range []struct {
		units          int64
		steps, evicted string
	}{
		{6, "a1 a2 a3 b1 b2 b3", ""},
		{6, "b1 a1 a2 a3 a1 a4", "a2"},
		{7, "b1 c1 c2 a1 a2 a3 d1 a1 d2", "a2"},
		{6, "b1 b2 a1 a2 c1 c2 d1", "a1"}, // the first name among equals
	} {
		s, shards := newStates(t, Options{Memory: budget.New(c.units * 1000)}), map[string]*memoryShard{}
		id := func(name string) ids.ShardID { return ids.ShardID{Topic: ids.TopicID{name[0], name[1]}} }
		for name := range strings.FieldsSeq(c.steps) {
			if shards[name] == nil {
				shards[name] = shardWithKeys(t, 1)
			}
			_, err := s.lookUp(t.Context(), name[:1], id(name), shards[name], stateKey{"e", "0"})
			testutil.Must(t, err)
		}
		var evicted []string
		for name, m := range shards {
			m.err = errors.New("the view was evicted")
			if _, err := s.lookUp(t.Context(), name[:1], id(name), m, stateKey{"e", "0"}); err != nil {
				evicted = append(evicted, name)
			}
		}
		if got := strings.Join(evicted, " "); got != c.evicted {
			t.Errorf("%s: evicted %q, want %q", c.steps, got, c.evicted)
		}
	}
}
