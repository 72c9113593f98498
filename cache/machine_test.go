package cache

import (
	"testing"
	"testing/synctest"
	"time"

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
