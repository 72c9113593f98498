package cache

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

func transaction(steps ...Request) Request { return Request{Op: Transaction, Steps: steps} }

// want expects the printed fields Applied, Exists, Counter and TTL of a result.
func (c testTable) want(r Request, want string) {
	c.t.Helper()
	res := c.run(r)
	if got := fmt.Sprint(res.Applied, res.Exists, res.Counter, res.TTL); got != want {
		c.t.Errorf("operation %d on %q: got %s, want %s", r.Op, r.Key, got, want)
	}
}

func TestTTLsOfValuesAndCountersCanBeReadAndChanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, large := projectiontest.NewLog(), bytes.Repeat([]byte("v"), 2*maxInlineBytes)
		c := newTable(t, l, true, 1<<20)
		c.want(Request{Op: Expire, TTL: time.Hour}, "false false 0 0s")
		c.want(Request{Op: Put, Value: large}, "true true 0 0s")
		if res := c.run(Request{Op: Expire, MaxBytes: 1}); res.NeedBytes != len(large) {
			t.Errorf("got %+v, want a request for the memory to rewrite the value", res)
		}
		c.want(Request{Op: Expire, TTL: 3 * time.Second}, "true true 0 3s")
		add := Request{Op: CounterAddUpTo, Delta: 2, Limit: 4, TTL: 2 * time.Second}
		c.want(add, "true true 2 2s")
		time.Sleep(time.Second)
		c.want(add, "true true 4 1s")
		c.want(add, "false true 4 1s")
		c.want(Request{Op: Stat}, "false true 0 2s")
		c.want(Request{Op: Expire}, "true true 0 0s")
		time.Sleep(time.Second)
		c.want(add, "true true 2 2s")
		c.want(Request{Op: CounterExpire, TTL: time.Hour}, "true true 2 1h0m0s")
		c.want(Request{Op: CounterAdd, Key: "gone"}, "true true 0 0s")
		c.want(Request{Op: CounterDelete, Key: "gone"}, "true false 0 0s")
		time.Sleep(time.Minute)
		read := transaction(Request{Op: Get}, Request{Op: CounterGet}, Request{Op: CounterGet, Key: "gone"})
		got := c.run(read)
		if !bytes.Equal(got.Steps[0].Value, large) || got.Steps[1].TTL != 59*time.Minute || got.Steps[2].Exists {
			t.Errorf("got %+v", got.Steps[1:])
		}
		projectiontest.CheckReplay(t, l, got, func(l *projectiontest.Log) Result { return newTable(t, l, true, 1<<20).run(read) })
	})
}

func TestTransactionIsOneBatchAndSeesItsOwnWrites(t *testing.T) {
	l, large := projectiontest.NewLog(), bytes.Repeat([]byte("v"), pageBytes)
	c := newTable(t, l, true, 1<<20)
	first := c.run(transaction(Request{Op: Put, Key: "a", Value: large}, Request{Op: Put, Key: "b", Value: large}))
	res := c.run(transaction(
		Request{Op: CheckVersion, Key: "b", Version: first.Steps[1].Version}, Request{Op: Get, Key: "b"},
		Request{Op: Expire, Key: "a", TTL: time.Hour}, Request{Op: Get, Key: "a"},
		Request{Op: Delete, Key: "b"}, Request{Op: CheckAbsent, Key: "b"},
		Request{Op: CounterAdd, Delta: 1}, Request{Op: CounterAdd, Delta: 1},
	))
	if !res.Applied || l.Batches() != 2 {
		t.Fatalf("step %d failed, or %d batches are too many", res.FailedStep, l.Batches())
	}
	if a := c.run(Request{Key: "a"}); !bytes.Equal(a.Value, large) || a.Version != res.Steps[2].Version ||
		!bytes.Equal(res.Steps[1].Value, large) || !bytes.Equal(res.Steps[3].Value, large) || res.Steps[7].Counter != 2 {
		t.Error("a step has the wrong result")
	}
}

func TestFailedTransactionWritesNothing(t *testing.T) {
	l := projectiontest.NewLog()
	c, put := newTable(t, l, true, 20*itemOverhead), Request{Op: Put, Key: "a"}
	var manyKeys []Request
	for i := range 20 {
		manyKeys = append(manyKeys, Request{Op: Put, Key: strconv.Itoa(i)})
	}
	for want, steps := range map[error][]Request{
		nil:                {put, {Op: CheckAbsent, Key: "a"}},
		errOverflow:        {put, {Op: CounterAdd, Delta: math.MaxInt64}, {Op: CounterAdd, Delta: 1}},
		errSteps:           {put, transaction(put)},
		errUnknownOp:       {put, {Op: numOps}},
		errTTL:             {put, {Op: Put, TTL: -1}},
		errTransactionSize: slices.Repeat([]Request{{Op: Put, Value: make([]byte, 1<<16)}}, 17),
		errNoMemory:        manyKeys,
	} {
		if res, err := c.Do(t.Context(), transaction(steps...)); !errors.Is(err, want) || res.Applied || l.Batches() > 0 {
			t.Errorf("got %+v, %v and %d batches, want %v", res, err, l.Batches(), want)
		}
	}
}

func TestScanPagesThroughAPrefix(t *testing.T) {
	for _, durable := range []bool{true, false} {
		c := newTable(t, projectiontest.NewLog(), durable, 1<<20)
		for _, key := range []string{"a", "b", "b1", "b2", "c"} {
			c.run(Request{Op: Put, Key: key})
		}
		first := c.run(Request{Op: Scan, Key: "b", Start: "a", Limit: 2})
		second := c.run(Request{Op: Scan, Key: "b", Start: first.Next, Limit: 2})
		if got := fmt.Sprint(first.Keys, second.Keys, second.Next); got != "[b b1] [b2]" {
			t.Errorf("got %s", got)
		}
	}
}

func TestWatchGetsEachDeletionWhenItIsDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const spacing = 20 * time.Millisecond
		c := newTable(t, projectiontest.NewLog(), true, 1<<20)
		for i := range 3 {
			c.run(Request{Op: Put, Key: strconv.Itoa(i), TTL: time.Duration(i+1) * spacing})
		}
		w := c.watch(WatchRequest{Prefix: true, From: ids.NoOffset})
		for range 3 {
			time.Sleep(spacing)
			synctest.Wait()
			if got := c.drain(w); len(got) != 1 {
				t.Errorf("got %+v, want one deletion", got)
			}
		}
	})
}

func TestEvictionSparesRecentlyUsedEntries(t *testing.T) {
	c, value := newTable(t, projectiontest.NewLog(), false, 1<<20), make([]byte, 1000)
	c.run(Request{Op: Put, Key: "hot", Value: value})
	for i := range 2000 { // ten times the capacity
		c.run(Request{Op: Put, Key: strconv.Itoa(i), Value: value})
		if !c.run(Request{Key: "hot"}).Exists {
			t.Fatalf("the key was evicted after %d puts", i)
		}
	}
}

func TestReadWaitsForARenewalThatPrecededTheExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := projectiontest.NewLog()
		c, found := newTable(t, l, true, 1<<20), make(chan bool, 1)
		c.run(Request{Op: Put, TTL: time.Second})
		l.Pause()
		go c.run(Request{Op: Expire, TTL: time.Hour})
		time.Sleep(2 * time.Second)
		go func() { found <- c.run(Request{Op: Get}).Exists }()
		synctest.Wait()
		early, scanned := len(found) > 0, c.run(Request{Op: Scan}).Keys
		l.Resume()
		if exists := <-found; early || !exists || len(scanned) != 1 {
			t.Errorf("responded before the commit: %t; found: %t; scanned: %q", early, exists, scanned)
		}
	})
}
