package cache

import (
	"bytes"
	"errors"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/replica/projection"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

func TestBurstSharesOneAppendAndKeepsTheOrderOfEachKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := projectiontest.NewLog()
		c := newTable(t, l, true, 1<<20)
		c.run(Request{Op: Put, Key: "on disk", Value: make([]byte, 2*maxInlineBytes)})
		var calls []*Call
		for _, r := range []Request{
			{Op: Get},
			{Op: Put, Value: []byte("v")},
			{Op: Get},
			{Op: CounterAdd, Delta: 1},
			{Op: CounterAdd, Delta: 1},
			{Op: Get, Key: "on disk"},
			{Op: Put, Key: "on disk"},
		} {
			calls = append(calls, &Call{Request: r})
		}
		var pending sync.WaitGroup
		l.Pause()
		c.StartBurst(calls, &pending)
		if synctest.Wait(); calls[1].Done || calls[2].Done {
			t.Error("an uncommitted write is visible")
		}
		l.Resume()
		pending.Wait()
		for i, call := range calls {
			if call.Err != nil || call.Done != (call.Key == "") {
				t.Errorf("call %d: %+v", i, call)
			}
		}
		if calls[0].Result.Exists || string(calls[2].Result.Value) != "v" || calls[4].Result.Counter != 2 {
			t.Errorf("out of order: %+v, %+v, %+v", calls[0], calls[2], calls[4])
		}
		if got := l.Batches() - 1; got != 1 {
			t.Errorf("the burst took %d appends", got)
		}
	})
}

func TestEachCallOfABurstGetsTheOutcomeOfItsOwnBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := projectiontest.NewLog()
		c := newTable(t, l, true, 16<<20)
		c.run(Request{Op: Get})
		// Two puts fill a batch. The last batch has to wait for the others, and is then rejected.
		calls := []*Call{{Request: Request{Op: Get}}}
		for i := range 2 * (projection.MaxInFlight + 1) {
			calls = append(calls, &Call{Request: Request{Op: Put, Key: strconv.Itoa(i), Value: make([]byte, pageBytes/2)}})
		}
		var pending sync.WaitGroup
		l.Pause()
		c.StartBurst(calls, &pending)
		if synctest.Wait(); !calls[0].Done {
			t.Error("the leading read waits for the writes")
		}
		l.FailAppends(errDiskFull)
		l.Resume()
		pending.Wait()
		for i, call := range calls {
			if rejected := i >= len(calls)-2; !call.Done || errors.Is(call.Err, errDiskFull) != rejected {
				t.Errorf("call %d: done %t, error %v", i, call.Done, call.Err)
			}
		}
	})
}

func TestPendingLargeValuesKeepTheirBuffers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := projectiontest.NewLog()
		c := newTable(t, l, false, 16<<20)
		c.run(Request{Op: Get})
		var puts []Request
		for i := range 3 * projection.MaxInFlight {
			puts = append(puts, Request{Op: Put, Key: strconv.Itoa(i), Value: bytes.Repeat([]byte{byte(i)}, 1<<16)})
		}
		c.burst(puts...)
		c.burst(puts...) // reuses the buffers
		for _, put := range puts {
			if !bytes.Equal(c.run(Request{Op: Get, Key: put.Key}).Value, put.Value) {
				t.Errorf("the key %s has another value", put.Key)
			}
		}
	})
}

func TestConcurrentWritersShareSyncs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := projectiontest.NewLog()
		c, results := newTable(t, l, true, 1<<20), make(chan Result, 16)
		c.run(Request{Op: Get})
		l.Pause()
		for range cap(results) {
			go func() { results <- c.run(Request{Op: Put}) }()
		}
		for range 2 {
			synctest.Wait()
			l.Commit()
		}
		if synctest.Wait(); len(results) != cap(results) {
			t.Errorf("two syncs completed %d of %d writes", len(results), cap(results))
		}
	})
}

func TestBurstLeavesToTheCallerWhatItCannotFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var clock skewedClock
		c := newCluster(t, 2).nodes[0].table(t, 1<<20, clock.option)
		c.run(Request{Op: Put, Key: "expired", TTL: time.Minute})
		c.run(Request{Op: Put, Key: "large", Value: []byte("value")})
		clock.setAhead(time.Hour)
		calls := c.burst(
			Request{Op: Get, Key: "expired"}, // its deletion has to be committed first
			Request{Op: Get, Key: "large", MaxBytes: 1},
			Request{Op: Delete, Key: "large"}, // it must not overtake the skipped call for its key
			Request{Op: Put, Key: "invalid", TTL: -1},
			Request{Op: Put, Key: "valid"},
		)
		for _, call := range calls[:3] {
			if call.Done {
				t.Errorf("got %+v, want it skipped", call)
			}
		}
		invalid, valid := calls[3], calls[4]
		if !errors.Is(invalid.Err, errTTL) || !invalid.Done || !valid.Result.Applied {
			t.Errorf("got %+v and %+v, want only the invalid call to fail", invalid, valid)
		}
	})
}

func TestBurstsKeepAnInMemoryCacheWithinItsBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTable(t, projectiontest.NewLog(), false, 100_000)
		c.run(Request{Op: Get})
		for i := range 30 {
			c.burst(Request{Op: Put, Key: strconv.Itoa(i), Value: make([]byte, 1000)})
		}
		if memory := c.store.opts.EvictableMemory; memory.Used() > memory.Limit() || memory.Used() == 0 {
			t.Errorf("the cache uses %d of %d bytes", memory.Used(), memory.Limit())
		}
	})
}

func TestReadsOfABurstAllocateNothingEach(t *testing.T) {
	c := newTable(t, projectiontest.NewLog(), true, 1<<20)
	c.run(Request{Op: Put, Value: []byte("v")})
	calls := make([]*Call, 100)
	for i := range calls {
		calls[i] = &Call{}
	}
	var pending sync.WaitGroup
	allocations := testing.AllocsPerRun(10, func() {
		c.StartBurst(calls, &pending)
		pending.Wait()
	})
	if allocations > 20 || !calls[0].Result.Exists {
		t.Errorf("%d reads took %.0f allocations, and returned %+v", len(calls), allocations, calls[0])
	}
}

// burst runs requests as one burst and waits for those that it does not skip.
func (c testTable) burst(requests ...Request) (calls []*Call) {
	for _, r := range requests {
		calls = append(calls, &Call{Request: r})
	}
	var pending sync.WaitGroup
	c.StartBurst(calls, &pending)
	pending.Wait()
	return calls
}
