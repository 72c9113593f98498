package txn

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/budget"
)

// newKey returns a key of the fixture's shard that does not exist.
func (f *fixture) newKey() Key {
	for k := key; ; {
		f.keys++
		if k.ID = fmt.Sprint(f.keys); ShardOf(k) == ShardOf(key) {
			return k
		}
	}
}

func (f *fixture) initNew(user string) (Key, Producer) {
	k := f.newKey()
	return k, f.must(f.Init(f.t.Context(), k, user, NoProducer, int32(DefaultMaxTimeout.Milliseconds())))
}

// flood creates IDs, one per millisecond, until one is refused. It returns those that were accepted.
func (f *fixture) flood(user string) (keys []Key) {
	for ; ; time.Sleep(time.Millisecond) {
		k := f.newKey()
		if _, err := f.Init(f.t.Context(), k, user, NoProducer, timeoutMs); err != nil {
			f.want(err, ErrMemoryFull)
			return keys
		}
		keys = append(keys, k)
	}
}

func (f *fixture) exists(k Key) bool { return errorOf(f.Describe(f.t.Context(), k)) == nil }

func TestIDsThatWereUsedOnceExpireFirstAndOldestFirst(t *testing.T) {
	for _, bump := range []bool{false, true} {
		run(t, func(ctx context.Context, f *fixture) {
			reused, _ := f.initNew("flink")
			f.must(f.Init(ctx, reused, "flink", NoProducer, timeoutMs))
			time.Sleep(time.Second)
			committed, p := f.initNew("flink")
			f.want(f.Add(ctx, committed, p, partitions), nil)
			f.wantMarker(f.must(f.End(ctx, committed, p, true, bump)), true)
			time.Sleep(time.Second)
			once := append([]Key{committed}, f.flood("flink")...)

			time.Sleep(2 * time.Hour)
			f.failOver()
			f.initNew("flink")
			if !f.exists(reused) || f.exists(committed) || !f.exists(once[3]) {
				t.Errorf("the reused ID exists: %t, the oldest other one: %t, a newer one: %t",
					f.exists(reused), f.exists(committed), f.exists(once[3]))
			}
			f.flood("flink")
			f.failOver()
			if slices.ContainsFunc(append(once, reused), f.exists) {
				t.Error("a new ID was refused although an idle one remains")
			}
		})
	}
}

func TestFloodOfIDsExpiresNoOpenRecentOrForeignID(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		foreign, _ := f.initNew("other")
		decided, p := f.initNew("flood")
		f.unreachable.Store(true)
		f.want(f.Add(ctx, decided, p, partitions), nil)
		f.must(f.End(ctx, decided, p, true, false))
		time.Sleep(time.Hour)
		open, p := f.initNew("flood")
		f.want(f.Add(ctx, open, p, partitions), nil)
		recent := f.flood("flood")

		f.nowOffset.Store(int64(time.Hour - time.Minute))
		if time.Sleep(rescanDelay); len(f.flood("flood")) > 0 || !f.exists(recent[0]) {
			t.Error("an ID that was used in the last hour has expired")
		}
		f.nowOffset.Store(int64(2 * time.Hour))
		f.latestOffset.Store(int64(2 * time.Hour))
		if time.Sleep(rescanDelay); len(f.flood("flood")) == 0 {
			t.Error("no idle ID has expired")
		}
		for _, k := range []Key{key, foreign, decided, open} {
			if !f.exists(k) {
				t.Errorf("the ID %s has expired", k.ID)
			}
		}
		if account := f.opts.Memory.For(budget.Owner{Tenant: key.Tenant, User: "flood"}); account.Available() < 0 {
			t.Errorf("the account has %d of %d bytes", account.Used(), account.Limit())
		}
	})
}

func TestNoIDExpiresIfThatWouldNotMakeSpace(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		idle, _ := f.initNew("u")
		account := f.opts.Memory.For(budget.Owner{Tenant: key.Tenant, User: "u"})
		account.Charge(account.Available() + 2*entryBytes) // as the offsets of its groups would
		time.Sleep(2 * time.Hour)
		f.want(errorOf(f.Init(ctx, f.newKey(), "u", NoProducer, timeoutMs)), ErrMemoryFull)
		if !f.exists(idle) || len(f.Warnings()) > 0 {
			t.Errorf("the idle ID exists: %t; warnings: %q", f.exists(idle), f.Warnings())
		}
	})
}

func TestStatusWarnsBeforeIDsExpireEarlyAndThenShowsTheirAge(t *testing.T) {
	run(t, func(_ context.Context, f *fixture) {
		age := func() time.Duration { return f.expiry.age(func(budget.Owner) bool { return true }).Round(time.Hour) }
		for len(f.Warnings()) == 0 {
			f.initNew("flink")
		}
		if w := f.Warnings()[0]; !strings.Contains(w, `"flink" of tenant t`) || !strings.Contains(w, "may soon expire") {
			t.Errorf("got %q", w)
		}
		if len(f.flood("flink")) == 0 || age() != DefaultIDExpiry {
			t.Errorf("the warning came too late, or the age is already %v", age())
		}
		time.Sleep(30 * time.Hour)
		f.initNew("flink")
		if w := f.Warnings()[0]; !strings.Contains(w, "after 30 hours instead of 168") || age() != 30*time.Hour {
			t.Errorf("got %q and an age of %v", w, age())
		}
		if time.Sleep(DefaultIDExpiry + time.Second); len(f.Warnings()) > 0 || age() != DefaultIDExpiry {
			t.Errorf("after all IDs have expired: got %q and an age of %v", f.Warnings(), age())
		}
	})
}

// An account exceeds its limit when its node takes over the shards of another.
func TestExistingIDMakesSpaceForItsTransaction(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		running, p := f.initNew("flink")
		f.must(f.Init(ctx, running, "flink", p, timeoutMs))
		f.flood("flink")
		account := f.opts.Memory.For(budget.Owner{Tenant: key.Tenant, User: "flink"})
		account.Charge(account.Limit() / 2)
		time.Sleep(2 * time.Hour)
		f.want(f.Add(ctx, running, bumped(p), partitions), nil)
	})
}

func TestFloodCostsAnotherLargeUserOnlyTheIDsThatItReplaces(t *testing.T) {
	run(t, func(_ context.Context, f *fixture) {
		idle := f.flood("large")
		time.Sleep(2 * time.Hour)
		f.flood("flood")
		if !f.exists(idle[0]) {
			t.Fatal("the flood has expired another user's ID")
		}
		if f.initNew("large"); !f.exists(idle[3]) {
			t.Error("one new ID has expired more than three old ones")
		}
	})
}

func TestLoadIntoAFullAccountExpiresIdleIDs(t *testing.T) {
	run(t, func(_ context.Context, f *fixture) {
		keys := f.flood("flink")
		account := f.opts.Memory.For(budget.Owner{Tenant: key.Tenant, User: "flink"})
		account.Charge(account.Available()) // what the next leader holds already
		f.failOver()
		time.Sleep(minIdleTime / 2)
		if !f.exists(keys[0]) {
			t.Fatal("a recent ID has expired")
		}
		time.Sleep(minIdleTime)
		if account.Low() || f.exists(keys[0]) || !f.exists(keys[len(keys)/2]) {
			t.Errorf("%d bytes are available, or the wrong IDs have expired", account.Available())
		}
	})
}

func TestLoadThatFitsExpiresNoID(t *testing.T) {
	run(t, func(_ context.Context, f *fixture) {
		keys := f.flood("flink")
		f.failOver()
		if time.Sleep(2 * minIdleTime); !f.exists(keys[0]) {
			t.Error("an ID has expired")
		}
	})
}
