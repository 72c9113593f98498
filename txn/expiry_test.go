package txn

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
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

// fill uses up a user's account, as the offsets of its groups would.
func (f *fixture) fill(user string) { f.account(user).Charge(f.account(user).Available()) }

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
		if account := f.account("flood"); account.Available() < 0 {
			t.Errorf("the account has %d of %d bytes", account.Used(), account.Limit())
		}
	})
}

func TestNoIDExpiresIfThatWouldNotMakeSpace(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		idle, _ := f.initNew("u")
		account := f.account("u")
		account.Charge(account.Available() + 2*entryBytes) // as the offsets of its groups would
		time.Sleep(2 * time.Hour)
		f.want(errorOf(f.Init(ctx, f.newKey(), "u", NoProducer, timeoutMs)), ErrMemoryFull)
		if account.Denied() != 1 {
			t.Errorf("the account has counted %d rejections, want 1", account.Denied())
		}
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
		account := f.account("flink")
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
		account := f.account("flink")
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
		time.Sleep(time.Minute)
		f.fill("flink") // it is not the load that fills the account
		if time.Sleep(2 * minIdleTime); !f.exists(keys[0]) {
			t.Error("an ID has expired")
		}
	})
}

// A shard that is still loading may have older IDs, which must expire first.
func TestLoadExpiresNoIDWhileAnotherShardIsLoading(t *testing.T) {
	run(t, func(_ context.Context, f *fixture) {
		idle, _ := f.initNew("flink")
		f.fill("flink")
		time.Sleep(minIdleTime)
		f.loading.Store(true)
		f.failOver()
		if time.Sleep(10 * time.Minute); !f.exists(idle) {
			t.Fatal("an ID has expired during the load")
		}
		f.loading.Store(false)
		if time.Sleep(2 * time.Minute); f.exists(idle) {
			t.Error("the ID remains after the load")
		}
	}, withAccountLimit(8<<10))
}

func TestLoadDoesNotExpireAnIDThatIsUsedAfterIt(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		k, p := f.initNew("flink")
		f.fill("flink")
		f.failOver()
		time.Sleep(minIdleTime / 2)
		f.must(f.Init(ctx, k, "flink", p, timeoutMs))
		if time.Sleep(2 * minIdleTime); !f.exists(k) {
			t.Error("the ID has expired")
		}
	}, withAccountLimit(8<<10))
}

func TestNothingExpiresEarlyOrWarnsWithoutAMemoryLimit(t *testing.T) {
	run(t, func(_ context.Context, f *fixture) {
		f.failOver()
		if time.Sleep(2 * minIdleTime); !f.exists(key) || len(f.Warnings()) > 0 {
			t.Errorf("the ID exists: %t; warnings: %q", f.exists(key), f.Warnings())
		}
	}, withoutMemoryLimit)
}

func TestNewIDReplacesOneIdleIDOfTheSameSize(t *testing.T) {
	run(t, func(_ context.Context, f *fixture) {
		f.keys = 1000 // both IDs have four digits
		idle, _ := f.initNew("flink")
		f.fill("flink")
		time.Sleep(minIdleTime)
		if f.initNew("flink"); f.exists(idle) {
			t.Error("the idle ID remains")
		}
	}, withAccountLimit(8<<10))
}

// A limit rises when other users release memory.
func TestRequestIsRepeatedIfItFitsBeforeTheScan(t *testing.T) {
	for name, c := range map[string]struct {
		canceled bool
		want     error
	}{
		"waiting caller":  {},
		"canceled caller": {canceled: true, want: ErrMemoryFull},
	} {
		t.Run(name, func(t *testing.T) {
			var nextLimit, laterLimit atomic.Int64
			nextLimit.Store(8 << 10)
			laterLimit.Store(8 << 10)
			limit := func(budget.Owner) int64 { return nextLimit.Swap(laterLimit.Load()) }
			run(t, func(ctx context.Context, f *fixture) {
				idle, _ := f.initNew("flink")
				time.Sleep(2 * minIdleTime)
				k, p := f.initNew("flink")
				nextLimit.Store(f.account("flink").Used())
				laterLimit.Store(f.account("flink").Used() + entryPartitionBytes)
				ctx, cancel := context.WithCancel(ctx)
				defer cancel()
				if c.canceled {
					cancel()
				}
				if f.want(f.Add(ctx, k, p, partitions[:1]), c.want); !f.exists(idle) {
					t.Error("an ID has expired although the request fits")
				}
			}, func(o *Options) { o.Memory.SetAccountLimit(limit) })
		})
	}
}

func TestAccountIsNotScannedAgainRightAfterAScanInVain(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		f.flood("flink")
		f.flood("other")
		f.nowOffset.Store(int64(2 * minIdleTime))
		f.want(errorOf(f.Init(ctx, f.newKey(), "flink", NoProducer, timeoutMs)), ErrMemoryFull)
		time.Sleep(rescanDelay)
		f.initNew("flink")
	}, withAccountLimit(8<<10))
}

func TestOldScansAreForgotten(t *testing.T) {
	run(t, func(_ context.Context, f *fixture) {
		for _, user := range []string{"a", "b", "c"} {
			f.flood(user)
			time.Sleep(2 * rescanDelay)
		}
		if n := len(f.expiry.scans); n != 1 {
			t.Errorf("%d scans are remembered, want only the last", n)
		}
	}, withAccountLimit(2<<10))
}

func TestSelectVictims(t *testing.T) {
	// Each ID has 10 bytes, and is identified by the time of its last use.
	once := func(updatedAt int64) idleID { return idleID{updatedAt: updatedAt, bytes: 10} }
	reused := func(updatedAt int64) idleID { return idleID{updatedAt: updatedAt, bytes: 10, reused: true} }
	idle := []idleID{reused(2), once(5), reused(3), once(4), reused(1)}
	for name, c := range map[string]struct {
		needed, extra int64
		want          []int64
	}{
		"the oldest that was used once":         {needed: 10, want: []int64{4}},
		"extra bytes":                           {needed: 10, extra: 1, want: []int64{4, 5}},
		"no reused ID only for the extra bytes": {needed: 20, extra: 20, want: []int64{4, 5}},
		"a reused ID if it is needed":           {needed: 21, want: []int64{4, 5, 1}},
		"then also for the extra bytes":         {needed: 21, extra: 10, want: []int64{4, 5, 1, 2}},
		"all":                                   {needed: 50, extra: 10, want: []int64{4, 5, 1, 2, 3}},
		"none if all do not suffice":            {needed: 51},
	} {
		victims, bytes := selectVictims(slices.Clone(idle), c.needed, c.extra)
		var got []int64
		for _, v := range victims {
			got = append(got, v.updatedAt)
		}
		if !slices.Equal(got, c.want) || bytes != 10*int64(len(c.want)) {
			t.Errorf("%s: got %v with %d bytes, want %v", name, got, bytes, c.want)
		}
	}
}

func TestIDThatChangesAfterTheScanDoesNotExpire(t *testing.T) {
	for name, c := range map[string]struct {
		change  func(context.Context, *fixture)
		expires bool
	}{
		"unchanged": {change: func(context.Context, *fixture) {}, expires: true},
		"initialized": {change: func(ctx context.Context, f *fixture) {
			f.must(f.Init(ctx, key, "", NoProducer, timeoutMs))
		}},
		"deleted and created again": {change: func(ctx context.Context, f *fixture) {
			f.purge(key.Incarnation + 1)
			f.must(f.Init(ctx, key, "", NoProducer, timeoutMs))
		}},
		"opened after the clock has stepped back": {change: func(ctx context.Context, f *fixture) {
			f.nowOffset.Store(int64(-minIdleTime))
			f.latestOffset.Store(int64(-minIdleTime))
			f.want(f.Add(ctx, key, f.producer, partitions), nil)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(ctx context.Context, f *fixture) {
				time.Sleep(minIdleTime)
				victims := f.expiry.idleIDs(budget.Owner{Tenant: key.Tenant})
				c.change(ctx, f)
				_, freed := f.expiry.expire(victims)
				if f.failOver(); len(victims) != 1 || (freed > 0) != c.expires || f.exists(key) == c.expires {
					t.Errorf("%d victims, %d bytes freed, and the ID exists: %t", len(victims), freed, f.exists(key))
				}
			})
		})
	}
}

func TestWarningShowsTheAgeOfItsOwnUsersIDs(t *testing.T) {
	run(t, func(_ context.Context, f *fixture) {
		f.flood("a")
		time.Sleep(3 * time.Hour)
		f.flood("a") // its last scan expires nothing
		time.Sleep(2 * rescanDelay)
		f.flood("b")
		w := f.Warnings()
		if len(w) != 2 || !strings.Contains(w[0], "after 3 hours") || !strings.Contains(w[1], "may soon expire") {
			t.Errorf("got %q, want an age only for the first user", w)
		}
	}, withAccountLimit(8<<10))
}

func TestWarningsNameTheFirstThreeUsersAtSixtyPercent(t *testing.T) {
	run(t, func(_ context.Context, f *fixture) {
		for _, user := range []string{"f", "e", "d", "c", "b", "a"} {
			f.initNew(user)
			f.account(user).Charge(1200 - f.account(user).Used())
		}
		f.account("a").Release(1)
		var got []string
		for _, w := range f.Warnings() {
			user, _, _ := strings.Cut(w, " of tenant t has 1 transactional IDs")
			got = append(got, user)
		}
		if want := []string{`"b"`, `"c"`, `"d"`}; !slices.Equal(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}, withAccountLimit(2000))
}
