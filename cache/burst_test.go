package cache

import (
	"sync"
	"testing"
	"testing/synctest"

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
