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
			time.Sleep(2 * expiryInterval)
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
