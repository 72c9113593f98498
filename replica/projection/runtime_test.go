package projection_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

// counters is a machine that stores a number for each key, and deletes them all at resetAt.
type counters struct {
	values  map[string]int
	resetAt time.Time
	watch   func(ids.Offset)
}

func (m *counters) Apply(tx *projection.Tx, r *projection.Record) (err error) {
	if offset := r.Offset; m.watch != nil {
		tx.Defer(func() { m.watch(offset) })
	}
	if r.Value == nil {
		delete(m.values, string(r.Key))
		return nil
	}
	m.values[string(r.Key)], err = strconv.Atoi(string(r.Value))
	return err
}

func (*counters) Start(*projection.Tx) error { return nil }
func (*counters) Stop(*projection.Tx, error) {}
func (m *counters) Deadline() time.Time      { return m.resetAt }

func (m *counters) Tick(tx *projection.Tx) {
	m.resetAt = time.Time{}
	for _, key := range slices.Sorted(maps.Keys(m.values)) {
		tx.Put([]byte(key), nil)
		tx.Split()
	}
}

func (m *counters) increment(tx *projection.Tx, key string) {
	n := m.values[key]
	if r, ok := tx.Pending([]byte(key)); ok {
		n, _ = strconv.Atoi(string(r.Value)) // 0 for a tombstone
	}
	tx.Put([]byte(key), []byte(strconv.Itoa(n+1)))
}

var errDiskFull = errcode.New(errcode.Overloaded, "test: disk full")

type fixture struct {
	*projection.Runtime[*counters]
	t    *testing.T
	log  *projectiontest.Log
	host *projection.Host
	skew atomic.Int64 // of the runtime's clock, in nanoseconds
	do   func(request func(*counters, *projection.Tx) error) error
}

// open returns a runtime with a counters machine loaded from l. It is closed when the test ends.
func open(t *testing.T, l *projectiontest.Log) *fixture {
	t.Helper()
	memory := budget.New(1 << 30)
	f := &fixture{t: t, log: l}
	f.host = projectiontest.NewHost(1, true, func(ids.ShardID) (*replica.Term, error) { return l.Term() })
	var err error
	f.Runtime, err = projection.Register(f.host, projection.Options[*counters]{
		Now:    func() time.Time { return time.Now().Add(time.Duration(f.skew.Load())) },
		Memory: memory, MaxPendingBytes: 64 << 10, BatchBytes: 8 << 10,
		New: func(*projection.Runtime[*counters], *metadata.Topic, *replica.Term) (*counters, error) {
			return &counters{values: map[string]int{}}, nil
		},
	}).Runtime(ids.ShardID{})
	f.wantErr(err, nil)
	f.do = f.Do
	t.Cleanup(func() {
		if f.host.Close(t.Context()); memory.Used() != 0 {
			t.Errorf("%d bytes are still charged after Close", memory.Used())
		}
	})
	f.load()
	return f
}

func (f *fixture) load() {
	f.t.Helper()
	f.wantErr(f.LoadAndDo(f.t.Context(), func(*counters, *projection.Tx) error { return nil }), nil)
}

// run runs test in a synctest bubble, with a runtime on an empty log.
func run(t *testing.T, test func(*testing.T, *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, open(t, projectiontest.NewLog())) })
}

// submit runs a request and returns the channel for its reply.
func (f *fixture) submit(request func(*counters, *projection.Tx)) <-chan error {
	done := make(chan error, 1)
	if err := f.do(func(m *counters, tx *projection.Tx) error {
		if err := tx.CheckCapacity(); err != nil {
			return err
		}
		request(m, tx)
		tx.Reply(func(err error) { done <- err })
		return nil
	}); err != nil {
		done <- err
	}
	return done
}

// read submits a request that writes nothing, and returns the channel for its reply.
func (f *fixture) read() <-chan error { return f.submit(func(*counters, *projection.Tx) {}) }

// add increments the counter "a" in n requests.
func (f *fixture) add(n int) (replies []<-chan error) {
	for range n {
		replies = append(replies, f.submit(func(m *counters, tx *projection.Tx) { m.increment(tx, "a") }))
	}
	return replies
}

func (f *fixture) values() (values map[string]int) {
	f.t.Helper()
	synctest.Wait()
	f.wantErr(f.do(func(m *counters, _ *projection.Tx) error { values = maps.Clone(m.values); return nil }), nil)
	return values
}

func (f *fixture) wantValue(want int) {
	f.t.Helper()
	if got := f.values()["a"]; got != want {
		f.t.Fatalf("counter is %d, want %d", got, want)
	}
}

func (f *fixture) wantErr(got, want error) {
	f.t.Helper()
	if !errors.Is(got, want) {
		f.t.Fatalf("got %v, want %v", got, want)
	}
}

// want waits for each reply and fails the test unless its error has the given kind.
func (f *fixture) want(kind errcode.Kind, replies ...<-chan error) {
	f.t.Helper()
	for i, reply := range replies {
		if err := <-reply; errcode.Of(err) != kind {
			f.t.Fatalf("reply %d is %v, want kind %v", i, err, kind)
		}
	}
}

func (f *fixture) wantPending(replies ...<-chan error) {
	f.t.Helper()
	synctest.Wait()
	for i, reply := range replies {
		if len(reply) > 0 {
			f.t.Fatalf("reply %d arrived early: %v", i, <-reply)
		}
	}
}

// batch returns a batch that sets the counter "a".
func (f *fixture) batch(value string, opts recordbatch.BuilderOptions) []byte {
	f.t.Helper()
	b := recordbatch.NewBuilder(nil, opts)
	b.Append(1, []byte("a"), []byte(value))
	batch, err := b.Build()
	f.wantErr(err, nil)
	return batch
}

// store sets the counter "a" to each value in turn, in batches that bypass the runtime.
func (f *fixture) store(values ...string) {
	f.t.Helper()
	for _, value := range values {
		f.log.Append(f.t, f.batch(value, recordbatch.BuilderOptions{}))
	}
}

// addFollowers gives the log two followers, so that a read needs the acknowledgement of broker 2.
func (f *fixture) addFollowers() {
	f.log.Assign(metadata.Partition{Leader: 1, Epoch: f.log.Replica.Epoch() + 1, Replicas: []ids.BrokerID{1, 2, 3}})
	f.log.Manager.SetPeer(2, true)
}

// fillPipeline pauses the log and writes until further requests have to wait for their append.
func (f *fixture) fillPipeline() []<-chan error {
	f.log.Pause()
	return f.add(projection.MaxInFlight)
}

// pass lets d elapse, and waits for the work that became due.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// isCollected reports whether nothing refers to p's value any more.
func isCollected[T any](p weak.Pointer[T]) bool {
	pass(time.Millisecond) // a stopped timer keeps its function until the clock moves
	runtime.GC()
	return p.Value() == nil
}

// heapGrowth returns how much more memory is reachable after work than before.
func heapGrowth(work func()) int64 {
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	work()
	synctest.Wait()
	runtime.GC()
	runtime.ReadMemStats(&after)
	return int64(after.HeapAlloc) - int64(before.HeapAlloc)
}

func TestWritesArePipelinedAndRepliesFollowTheCommit(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		f.log.Pause()
		replies := append(f.add(50), f.read())
		f.wantPending(replies...)
		f.wantValue(0)
		inFlight := f.log.Batches()
		f.log.Resume()
		f.want(errcode.OK, replies...)
		f.wantValue(50)
		if inFlight != projection.MaxInFlight || f.log.Batches() != inFlight+1 {
			t.Errorf("%d batches in flight and %d in total", inFlight, f.log.Batches())
		}
	})
}

func TestRejectedAppendKeepsEarlierPendingWrites(t *testing.T) {
	run(t, func(_ *testing.T, f *fixture) {
		f.log.Pause()
		replies := f.add(2)
		f.log.FailAppends(errDiskFull)
		f.want(errcode.Overloaded, f.add(2)...)
		f.log.FailAppends(nil)
		replies = append(replies, f.add(1)...)
		f.log.Resume()
		f.want(errcode.OK, replies...)
		f.wantValue(3)
	})
}

func TestReloadIfRejected(t *testing.T) {
	run(t, func(_ *testing.T, f *fixture) {
		f.add(1)
		f.log.FailAppends(errDiskFull)
		f.want(errcode.Overloaded, f.submit(func(m *counters, tx *projection.Tx) {
			clear(m.values)
			tx.Put([]byte("a"), nil)
			tx.ReloadIfRejected()
		}))
		f.wantValue(1)
	})
}

func TestEndOfTermDistinguishesWrittenFromUnwritten(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		f.log.Pause()
		written, queued := f.add(projection.MaxInFlight), f.add(2)
		f.log.Resign()
		f.want(errcode.LeadershipLost, written...)
		f.want(errcode.NotLeader, queued...)
		synctest.Wait()
		f.want(errcode.NotLeader, f.read())
		f.log.Lead()
		f.host.TermChanged(f.ID())
		synctest.Wait()
		f.wantErr(<-f.read(), projection.ErrLoading) // the log has uncommitted records
		f.log.Resume()
		f.load()
		f.wantValue(len(written))
	})
}

func TestReadWaitsForAQuorumToConfirmTheLeader(t *testing.T) {
	run(t, func(_ *testing.T, f *fixture) {
		f.addFollowers()
		first := f.read()
		ack := f.log.Manager.Pull(2, replica.Live, 0, nil)[0]
		ack.Type = replica.MsgState
		second := f.read()
		f.wantPending(first, second)
		var done replica.Completions
		f.log.Manager.Receive(2, &ack, &done)
		done.Notify()
		f.want(errcode.OK, first)
		f.wantPending(second) // the acknowledgement predates this read
		f.log.Resign()
		f.want(errcode.NotLeader, second)
	})
}

func TestStalledLogCausesTimeoutsAndBackpressure(t *testing.T) {
	run(t, func(_ *testing.T, f *fixture) {
		f.log.Pause()
		accepted := 0
		for _, reply := range f.add(2000) {
			if err := <-reply; !errors.Is(err, projection.ErrFull) {
				f.wantErr(err, projection.ErrTimeout)
				accepted++
			}
		}
		f.want(errcode.Overloaded, f.add(1)...)
		f.log.Resume()
		f.wantValue(accepted)
		f.want(errcode.OK, f.add(1)...)
	})
}

func TestTickRunsAtTheDeadline(t *testing.T) {
	run(t, func(_ *testing.T, f *fixture) {
		f.add(1)
		f.submit(func(m *counters, tx *projection.Tx) { m.resetAt = tx.Now().Add(time.Minute) })
		time.Sleep(time.Minute - 1)
		f.wantValue(1)
		time.Sleep(time.Nanosecond)
		f.wantValue(0)
	})
}

func TestTickRunsSoonAfterTheClockJumpsPastTheDeadline(t *testing.T) {
	run(t, func(_ *testing.T, f *fixture) {
		f.add(1)
		f.submit(func(m *counters, tx *projection.Tx) { m.resetAt = tx.Now().Add(time.Hour) })
		time.Sleep(time.Minute)
		f.skew.Store(int64(time.Hour))
		time.Sleep(time.Minute)
		f.wantValue(0)
	})
}

func TestForeignRecordReloadsAndUnknownRecordStopsTheLoad(t *testing.T) {
	run(t, func(_ *testing.T, f *fixture) {
		write := func(value string) {
			f.store(value)
			f.want(errcode.StorageFailed, f.add(1)...)
			time.Sleep(time.Minute)
			synctest.Wait()
		}
		write("7")
		f.wantValue(7)
		write("seven")
		f.wantErr(<-f.read(), projection.ErrUnavailable)
	})
}

func TestCloseFinishesPendingWrites(t *testing.T) {
	run(t, func(_ *testing.T, f *fixture) {
		f.log.Pause()
		replies := f.add(10)
		go f.host.Close(context.Background())
		f.wantPending(replies...)
		f.wantErr(<-f.read(), projection.ErrClosed)
		f.log.Resume()
		f.want(errcode.OK, replies...)
	})
}

func TestConcurrentRequestsAreAppliedInOrder(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		var seen []ids.Offset
		f.submit(func(m *counters, _ *projection.Tx) { m.watch = func(o ids.Offset) { seen = append(seen, o) } })
		var wg sync.WaitGroup
		for range 8 {
			wg.Go(func() {
				for range 200 {
					<-f.add(1)[0]
				}
			})
		}
		wg.Wait()
		f.wantValue(1600)
		if len(seen) != 1600 || !slices.IsSorted(seen) {
			t.Errorf("got %d events, sorted=%t", len(seen), slices.IsSorted(seen))
		}
	})
}

// Under random faults, the counter includes every acknowledged increment and no rejected one.
func TestRandomFaults(t *testing.T) {
	for seed := range uint64(20) {
		t.Run(fmt.Sprint("seed_", seed), func(t *testing.T) {
			run(t, func(t *testing.T, f *fixture) {
				rng := rand.New(rand.NewPCG(seed, 0))
				var replies []<-chan error
				add := func() { replies = append(replies, f.add(1+rng.IntN(6))...) }
				steps := []func(){
					add, add, add, f.log.Pause, f.log.Commit, f.log.Resume, synctest.Wait, synctest.Wait,
					func() { f.submit(func(m *counters, tx *projection.Tx) { m.increment(tx, "b") }) },
					func() { f.submit(func(_ *counters, tx *projection.Tx) { tx.Put([]byte("b"), nil) }) },
					func() { f.log.FailAppends(errDiskFull); f.log.Commit(); add(); f.log.FailAppends(nil) },
					func() { f.log.Resign(); f.log.Lead(); f.host.TermChanged(f.ID()) },
				}
				for range 300 {
					steps[rng.IntN(len(steps))]()
				}
				f.log.Resume()
				kinds := map[errcode.Kind]int{}
				for _, reply := range replies {
					kinds[errcode.Of(<-reply)]++
				}
				live := f.values()
				if n := live["a"] - kinds[errcode.OK]; n < 0 || n > kinds[errcode.LeadershipLost] {
					t.Errorf("counter is %d after the replies %v", live["a"], kinds)
				}
				projectiontest.CheckReplay(t, f.log, live, func(l *projectiontest.Log) map[string]int {
					return open(t, l).values()
				})
			})
		})
	}
}

// A handover rejects new appends, lets earlier ones commit, and then ends the term.
func TestHandoverAcknowledgesCommittedWritesAfterAFailedRead(t *testing.T) {
	run(t, func(_ *testing.T, f *fixture) {
		f.log.Pause()
		f.submit(func(m *counters, tx *projection.Tx) {
			m.increment(tx, "a")
			tx.Reply(func(error) { f.log.Resign() })
		})
		read, written := f.read(), f.add(1)
		f.log.Resume()
		f.want(errcode.NotLeader, read)
		f.want(errcode.OK, written...)
	})
}

func TestHandoverAcknowledgesCommittedWrites(t *testing.T) {
	run(t, func(_ *testing.T, f *fixture) {
		f.log.Pause()
		f.submit(func(m *counters, tx *projection.Tx) {
			m.increment(tx, "a")
			tx.Reply(func(error) { f.log.Resign() }) // before the runtime has applied the later batches
		})
		written := f.add(2)
		f.log.FailAppends(replica.ErrHandover)
		rejected := f.submit(func(m *counters, tx *projection.Tx) {
			m.increment(tx, "a")
			tx.ReloadIfRejected()
		})
		f.log.Resume()
		f.want(errcode.OK, written...)
		f.want(errcode.NotLeader, rejected)
	})
}

// The caller of a request that fails must not see it run twice.
func TestLoadAndDoRunsARequestOnceAndReturnsItsError(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		for _, result := range []error{nil, projection.ErrFull} {
			runs := 0
			f.wantErr(f.LoadAndDo(t.Context(), func(*counters, *projection.Tx) error { runs++; return result }), result)
			if runs != 1 {
				t.Errorf("a request that returned %v ran %d times", result, runs)
			}
		}
	})
}

func TestDeadlineAndReplyTimeoutDoNotDelayEachOther(t *testing.T) {
	for _, deadline := range []time.Duration{time.Second, 20 * time.Second} {
		runLeader(t, func(f *hostFixture) {
			start := time.Now()
			f.on("Tick", func() error {
				testutil.ExpectElapsed(f.t, start, deadline)
				return nil
			})
			f.want(errcode.OK, f.submit(func(m *counters, tx *projection.Tx) { m.resetAt = tx.Now().Add(deadline) }))
			f.log.Pause()
			f.wantErr(<-f.add(1)[0], projection.ErrTimeout)
			testutil.ExpectElapsed(f.t, start, commitTimeout)
			pass(time.Minute)
			f.wantCalls("New", "Start", "Tick")
		})
	}
}

// A node can have thousands of runtimes, most of which have nothing to do.
func TestRuntimeWithoutADeadlineNeverWakesUp(t *testing.T) {
	for name, finish := range map[string]func(*hostFixture){
		"after a commit":  func(f *hostFixture) { f.log.Resume() },
		"after a timeout": func(*hostFixture) { time.Sleep(commitTimeout) },
	} {
		t.Run(name, func(t *testing.T) {
			runLeader(t, func(f *hostFixture) {
				f.log.Pause()
				f.add(1)
				finish(f)
				synctest.Wait()
				f.forbid("Deadline", "an idle runtime woke up", func() { pass(10 * time.Second) })
				f.wantCalls("New", "Start")
			})
		})
	}
}

func TestCloseGivesUpOnAStalledLog(t *testing.T) {
	for limit, want := range map[time.Duration]time.Duration{time.Second: time.Second, time.Hour: commitTimeout} {
		runLeader(t, func(f *hostFixture) {
			written, queued := f.fillPipeline(), f.add(1)
			ctx, cancel := context.WithTimeout(f.t.Context(), limit)
			defer cancel()
			start := time.Now()
			f.host.Close(ctx)
			testutil.ExpectElapsed(f.t, start, want)
			f.wantCalls("New", "Start", "Stop")
			if limit < commitTimeout { // otherwise the replies time out at the same moment
				f.want(errcode.LeadershipLost, written...)
				f.wantErr(<-queued[0], projection.ErrClosed)
			}
			if !isCollected(f.latestMachine()) {
				f.t.Error("the stalled log keeps the memory of a closed machine")
			}
		})
	}
}

func TestCloseWaitsNoLongerThanThePendingWrites(t *testing.T) {
	for _, commitAfter := range []time.Duration{0, time.Second} {
		runLeader(t, func(f *hostFixture) {
			if commitAfter > 0 {
				f.log.Pause()
				time.AfterFunc(commitAfter, f.log.Resume)
			}
			start, replies := time.Now(), f.add(1)
			f.host.Close(f.t.Context())
			testutil.ExpectElapsed(f.t, start, commitAfter)
			f.want(errcode.OK, replies...)
		})
	}
}

func TestCompletedRequestIsNotKeptInMemory(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		var request weak.Pointer[[1024]byte]
		f.wantErr(f.Do(func(m *counters, tx *projection.Tx) error {
			buffer := new([1024]byte)
			request = weak.Make(buffer)
			m.increment(tx, "a")
			tx.Reply(func(error) { buffer[0]++ })
			return nil
		}), nil)
		if !isCollected(request) {
			t.Error("the runtime still refers to a request that has had its reply")
		}
	})
}
