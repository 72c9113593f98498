package cache

import (
	"bytes"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

func TestPutReplacesTheExpiry(t *testing.T) {
	for _, durable := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			c := newTable(t, projectiontest.NewLog(), durable, 1<<20)
			c.run(Request{Op: Put, Key: "first", TTL: time.Millisecond}) // postpones the next expiry pass
			c.run(Request{Op: Put, Key: "renewed", TTL: 200 * time.Millisecond})
			c.run(Request{Op: Put, Key: "expired", TTL: 200 * time.Millisecond})
			time.Sleep(150 * time.Millisecond)
			c.run(Request{Op: Put, Key: "renewed", TTL: time.Minute})
			time.Sleep(250 * time.Millisecond)
			if !c.run(Request{Op: PutIfAbsent, Key: "expired"}).Applied {
				t.Errorf("durable=%v: an expired key is not absent", durable)
			}
			time.Sleep(2 * expiryRetry)
			for _, key := range []string{"renewed", "expired"} {
				if !c.run(Request{Op: Get, Key: key}).Exists {
					t.Errorf("durable=%v: key %q kept its old expiry", durable, key)
				}
			}
		})
	}
}

func TestDowntimeCountsTowardsExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := projectiontest.NewLog()
		c := newTable(t, l, true, 1<<20)
		c.run(Request{Op: Put, TTL: time.Second})
		c.store.Close(t.Context())
		time.Sleep(2 * time.Second)
		if newTable(t, l, true, 1<<20).run(Request{Op: Get}).Exists {
			t.Error("the key outlived its TTL")
		}
	})
}

func TestInMemoryExpiryWritesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := projectiontest.NewLog()
		c := newTable(t, l, false, 1<<20)
		c.run(Request{Op: Put, TTL: time.Second})
		time.Sleep(time.Minute)
		if res, end := c.run(Request{Op: Get}), l.Replica.Term().Bounds().End; res.Exists || end != 1 {
			t.Errorf("got %+v and %d records, want a miss and only the put", res, end)
		}
	})
}

func TestVersionsIncreaseAndSurviveAChangeOfLeader(t *testing.T) {
	l := projectiontest.NewLog()
	old := newTable(t, l, true, 1<<20).run(Request{Op: Put, Key: "old"})
	l.Resign()
	l.Lead()
	c := newTable(t, l, true, 1<<20)
	first := c.run(Request{Op: Put, Key: "first"})
	l.Resign()
	l.Lead()
	c = newTable(t, l, true, 1<<20)
	second := c.run(Request{Op: Put, Key: "second"})
	if first.Version <= old.Version || second.Version <= first.Version {
		t.Fatalf("got versions %d, %d, %d; want increasing ones", old.Version, first.Version, second.Version)
	}
	for key, put := range map[string]Result{"old": old, "first": first, "second": second} {
		if got := c.run(Request{Key: key}); got.Version != put.Version {
			t.Errorf("%s has version %d, want %d", key, got.Version, put.Version)
		}
	}
	if !c.run(Request{Op: DeleteIfVersion, Key: "second", Version: 2}).Applied {
		t.Error("the offset of a put was not accepted as its version")
	}
}

// putKeys writes n keys of keyBytes each, with the value and TTL of put.
func (c testTable) putKeys(n, keyBytes int, put Request) {
	c.t.Helper()
	var steps []Request
	for i := range n {
		put.Op, put.Key = Put, fmt.Sprintf("%0*d", keyBytes, i)
		if steps = append(steps, put); len(steps) == 4 || i == n-1 {
			c.run(transaction(steps...))
			steps = nil
		}
	}
}

// The expected sizes are those of docs/reference/cache.md.
func TestEntriesTakeTheDocumentedMemory(t *testing.T) {
	for name, c := range map[string]struct {
		durable bool
		put     Request
		want    int64
	}{
		"key":                   {true, Request{}, 64},
		"TTL":                   {true, Request{TTL: time.Hour}, 64 + 32},
		"value of 4 KiB":        {true, Request{Value: make([]byte, 4096)}, 64 + 4096},
		"larger value":          {true, Request{Value: make([]byte, 4097)}, 64},
		"large value in memory": {false, Request{Value: make([]byte, 4097)}, 64 + 4097},
	} {
		synctest.Test(t, func(t *testing.T) {
			table := newTable(t, projectiontest.NewLog(), c.durable, 1<<20)
			table.putKeys(1, 9, c.put)
			synctest.Wait()
			const keyBytes = 10 // with its key space
			if got := table.store.opts.Memory.Used() - keyBytes; got != c.want {
				t.Errorf("%s: the budget is charged %d bytes besides the key, want %d", name, got, c.want)
			}
			if got, want := table.store.SizeBytes(ids.ShardID{}), int64(keyBytes+len(c.put.Value)); got != want {
				t.Errorf("%s: %d bytes count toward the quota, want %d", name, got, want)
			}
		})
	}
}

func TestCounterWorksWithoutMemoryForValues(t *testing.T) {
	const limit = 1 << 20
	c := newTable(t, projectiontest.NewLog(), true, limit)
	c.want(Request{Op: CounterAdd, Delta: 1}, "true true 1 0s")
	c.store.opts.Memory.Charge(limit)
	defer c.store.opts.Memory.Release(limit)
	c.want(Request{Op: CounterAdd, Delta: 1}, "true true 2 0s")
	c.want(Request{Op: CounterGet}, "false true 2 0s")
}

func TestOverwritingAKeyTakesNoMemory(t *testing.T) {
	c := newTable(t, projectiontest.NewLog(), true, 1<<20)
	for range 10 {
		c.run(Request{Op: Put})
	}
	testutil.Must(t, c.runtime.Do(func(m *machine, _ *projection.Tx) error {
		if len(m.bases) > 2 {
			t.Errorf("one term has left %d version bases, which no budget limits", len(m.bases))
		}
		return nil
	}))
}

// fullQuota implements Quotas.
type fullQuota struct{ full bool }

var errQuota = errors.New("quota")

func (q *fullQuota) CacheFull(ids.TopicID) bool { return q.full }

func (q *fullQuota) CheckCache(ids.TopicID) error {
	if q.full {
		return errQuota
	}
	return nil
}

func TestCacheAtItsQuotaRejectsOnlyGrowth(t *testing.T) {
	var quota fullQuota
	c := newTable(t, projectiontest.NewLog(), true, 1<<20, func(o *StoreOptions) { o.Quotas = &quota })
	c.run(Request{Op: Put, Value: []byte("12")})
	c.run(Request{Op: CounterAdd})
	quota.full = true
	c.wantError("new key", Request{Op: Put, Key: "new"}, errQuota)
	c.wantError("larger value", Request{Op: Put, Value: []byte("123")}, errQuota)
	c.wantError("value of the same size", Request{Op: Put, Value: []byte("21")}, nil)
	c.wantError("smaller value", Request{Op: Put, Value: []byte("1")}, nil)
	c.wantError("existing counter", Request{Op: CounterAdd, Delta: 1}, nil)
	c.wantError("delete", Request{Op: Delete}, nil)
}

func TestExpiryFreesMemoryAndLeavesTheShardIdle(t *testing.T) {
	for _, durable := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			var clockReads atomic.Int64
			c := newTable(t, projectiontest.NewLog(), durable, 1<<20, func(o *StoreOptions) {
				o.Now = func() time.Time { clockReads.Add(1); return time.Now() }
			})
			c.run(Request{Op: Put, TTL: time.Second})
			time.Sleep(time.Minute)
			if used := c.store.opts.Memory.Used(); used != 0 {
				t.Errorf("durable=%t: an expired entry that no client reads keeps %d bytes", durable, used)
			}
			before := clockReads.Load()
			if time.Sleep(time.Minute); clockReads.Load() != before {
				t.Errorf("durable=%t: an empty shard has a timer", durable)
			}
		})
	}
}

func TestExpiryDoesNotFloodASlowLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := projectiontest.NewLog()
		c := newTable(t, l, true, 1<<22)
		c.putKeys(2*maxExpiriesPerPass, 4, Request{TTL: time.Second})
		l.Pause()
		time.Sleep(1500 * time.Millisecond)
		testutil.Must(t, c.runtime.Do(func(_ *machine, tx *projection.Tx) error {
			if pending := tx.Next() - tx.Applied(); pending != maxExpiriesPerPass {
				t.Errorf("%d deletions are queued ahead of the clients' writes, want those of one pass", pending)
			}
			return nil
		}))
		l.Resume()
		if time.Sleep(20 * time.Millisecond); c.store.SizeBytes(ids.ShardID{}) != 0 {
			t.Error("the expiry did not continue when the log caught up")
		}
	})
}

func TestEvictionSparesNewEntries(t *testing.T) {
	c, value := newTable(t, projectiontest.NewLog(), false, 1<<20), make([]byte, 1000)
	c.putKeys(200, 4, Request{Value: value})
	for i := range 200 {
		c.run(Request{Key: fmt.Sprintf("%04d", i)})
	}
	c.putKeys(40, 5, Request{Value: value})
	kept := 0
	for i := range 40 {
		if c.run(Request{Key: fmt.Sprintf("%05d", i)}).Exists {
			kept++
		}
	}
	if kept < 35 { // the eviction is random
		t.Errorf("%d of 40 new entries were kept in place of older ones", kept)
	}
}

func TestInMemoryCacheKeepsItsKeysIfNoOtherNodeHasLed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := projectiontest.NewLog()
		host := projection.NewHost(projection.HostOptions{
			Self: projectiontest.Self, Term: func(ids.ShardID) (*replica.Term, error) { return l.Term() },
			Topic: func(ids.TopicID) *metadata.Topic {
				return &metadata.Topic{Partitions: []metadata.Partition{{Leader: projectiontest.Self}}}
			},
		})
		c := tableOf(t, newStore(t, host, 1<<20), ids.ShardID{}, false)
		put := c.run(Request{Op: Put, Value: largeValue(0)})
		used := c.store.opts.EvictableMemory.Used()
		testutil.Must(t, l.Replica.Term().AdvanceStart(1)) // the ring buffer has dropped the put
		l.Lead()
		synctest.Wait()
		if got := c.run(Request{Op: Get}); got.Version != put.Version || !bytes.Equal(got.Value, largeValue(0)) {
			t.Errorf("got %d bytes with version %d, want version %d", len(got.Value), got.Version, put.Version)
		}
		if got := c.store.opts.EvictableMemory.Used(); got != used {
			t.Errorf("%d of %d bytes are still evictable", got, used)
		}
	})
}
