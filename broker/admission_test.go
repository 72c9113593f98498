package broker

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/broker/internal/admission"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

func TestFloodingTenantDoesNotBlockOthers(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		a := tb.shard(t, tb.meta.addStream(t, "t", "a", false, 1), 0)
		b := tb.shard(t, tb.meta.addStream(t, "u", "b", false, 1), 0)
		release := stallNextWrite(t, a)
		first := tb.publishAsync(t, a, OnAccept, "first")
		const total, depth = 12, 4 // workers are free, but the shard is busy
		accepted := 0
		for i := range 40 {
			at := time.Now()
			r := <-tb.publish(t, a, OnAccept, fmt.Sprint(i))
			if !time.Now().Equal(at) {
				t.Fatal("Publish blocked")
			}
			if r.Err == nil {
				accepted++
			} else if overloadReason(r.Err) != errcode.PublishQueueFull {
				t.Fatal(r.Err)
			}
		}
		if accepted != total-depth {
			t.Errorf("accepted %d publishes, want %d", accepted, total-depth)
		}
		if r := <-tb.publish(t, b, OnAccept, "quiet"); r.Err != nil {
			t.Errorf("the other tenant: %v", r.Err)
		}
		release()
		synctest.Wait()
		if r := <-first; r.Err != nil {
			t.Error(r.Err)
		}
		got := readValues(t, a, 0)
		if len(got) != 1+accepted || got[1] != "0" || got[accepted] != fmt.Sprint(accepted-1) {
			t.Errorf("written: %v", got) // rejected publishes must not be written
		}
		if n := tb.counter(t, "felix_tenant_publish_queue_full_total", "t", "refused"); n != float64(40-accepted) {
			t.Errorf("rejection counter = %v", n)
		}
	}, withQueue(4, 3))
}

type allowAll struct{}

func (allowAll) Allowed(Action, string, string) bool { return true }

func TestFloodingUserDoesNotBlockOthersInItsTenant(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addStream(t, "t", "a", false, 1), 0)
		defer stallNextWrite(t, s)()
		tb.publishAsync(t, s, OnAccept, "first")
		publishAs := func(user string) error {
			result := newResultChan()
			p := tb.newPublication(t, s, OnAccept, result.complete, "x")
			p.Caller = &Caller{Tenant: "t", Principal: user, Permissions: allowAll{}}
			tb.b.Publish(p)
			return (<-result).Err
		}
		for range 40 {
			_ = publishAs("heavy")
		}
		blocked := tb.newPublication(t, s, OnCommit, newResultChan().complete, "x")
		blocked.Caller = &Caller{Tenant: "t", Principal: "heavy", Permissions: allowAll{}}
		go tb.b.Publish(blocked)
		synctest.Wait()
		if heavy, light := publishAs("heavy"), publishAs("light"); heavy == nil || light != nil {
			t.Errorf("the heavy user got %v, and the light one %v", heavy, light)
		}
	}, withQueue(4, 3))
}

// A tenant can queue its guaranteed number of publishes even when other tenants have used up the shared capacity.
func TestTenantKeepsGuaranteedQueueDepth(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		var shards []*Shard
		for i := range 4 {
			tenant := string(rune('u' + i))
			shards = append(shards, tb.shard(t, tb.meta.addStream(t, tenant, "s", false, 1), 0))
		}
		for i, s := range shards {
			defer stallNextWrite(t, s)()
			tb.publishAsync(t, s, OnAccept, "busy") // stays queued for the last two tenants: no worker is free
			accepted := 0
			for range 20 {
				if r := <-tb.publish(t, s, OnAccept, "x"); r.Err == nil {
					accepted++
				}
			}
			// The first two tenants occupy both workers. The total capacity is 8, of which 4 cannot be borrowed.
			want := 4
			if i >= 2 {
				want = 3 // the "busy" publish occupies one slot
			}
			if accepted != want {
				t.Errorf("tenant %d queued %d publishes, want %d", i, accepted, want)
			}
		}
	}, withQueue(4, 2))
}

func TestPublishWaitsForQueueCapacity(t *testing.T) {
	setup := func(t *testing.T, tb *testBroker) (x, y *Shard, release func()) {
		topic := tb.meta.addStream(t, "t", "s", true, 2)
		x, y = tb.shard(t, topic, 0), tb.shard(t, topic, 1)
		release = stallNextWrite(t, x)
		tb.publishAsync(t, x, OnCommit, "held")
		for i := range 2 {
			if a := tb.publish(t, x, OnCommit, fmt.Sprint("q", i)); !a.pending() {
				t.Fatalf("unexpected result %+v", <-a)
			}
		}
		return x, y, release
	}
	options := withQueue(2, 1)
	t.Run("capacity_frees_up", func(t *testing.T) {
		runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
			x, _, release := setup(t, tb)
			waits := tb.publish(t, x, OnCommit, "waits")
			time.Sleep(500 * time.Millisecond)
			if !waits.pending() {
				t.Fatalf("unexpected result %+v", <-waits)
			}
			release()
			if r := <-waits; r.Err != nil || r.Offset != 3 {
				t.Errorf("unexpected result %+v", r)
			}
			if n := tb.counter(t, "felix_tenant_publish_queue_full_total", "t", "delayed"); n != 1 {
				t.Errorf("delayed counter = %v", n)
			}
		}, options)
	})
	t.Run("times_out", func(t *testing.T) {
		runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
			x, _, release := setup(t, tb)
			start := time.Now()
			waits := tb.publish(t, x, OnCommit, "again")
			r := <-waits
			if took := time.Since(start); overloadReason(r.Err) != errcode.PublishQueueFull || took < 2*time.Second ||
				took > 2010*time.Millisecond {
				t.Errorf("unexpected result after %v: %+v", took, r)
			}
			release()
			synctest.Wait()
			if r := <-tb.publish(t, x, OnCommit, "again"); r.Err != nil {
				t.Error(r.Err)
			}
			if got := fmt.Sprint(readValues(t, x, 0)); got != "[held q0 q1 again]" {
				t.Errorf("written %s", got)
			}
		}, options)
	})
	t.Run("timeout_counts_from_arrival", func(t *testing.T) {
		runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
			x, _, release := setup(t, tb)
			defer release()
			start := time.Now()
			for i, waited := range []time.Duration{0, 1500 * time.Millisecond, 3 * time.Second, 500 * time.Millisecond} {
				a := newResultChan()
				p := tb.newPublication(t, x, OnCommit, func(r PublishResult) {
					want := max(2*time.Second-waited, 0)
					if took := time.Since(start); overloadReason(r.Err) != errcode.PublishQueueFull || took < want ||
						took > want+10*time.Millisecond {
						t.Errorf("publish %d: unexpected result %+v after %v", i, r, took)
					}
					a.complete(r)
				}, "x")
				p.Arrived = start.Add(-waited)
				tb.b.Publish(p)
				defer func() { <-a }()
			}
			time.Sleep(3 * time.Second)
		}, options)
	})
	t.Run("other_tenants_proceed", func(t *testing.T) {
		runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
			// Use a different tenant, because capacity is per tenant.
			x, _, release := setup(t, tb)
			other := tb.shard(t, tb.meta.addStream(t, "u", "s", true, 1), 0)
			waits := tb.publish(t, x, OnCommit, "waits")
			if r := <-tb.publish(t, other, OnCommit, "goes"); r.Err != nil {
				t.Errorf("unexpected result %+v", r)
			}
			if !waits.pending() {
				t.Errorf("unexpected result %+v", <-waits)
			}
			release()
			if r := <-waits; r.Err != nil {
				t.Error(r.Err)
			}
		}, withQueue(2, 2))
	})
	t.Run("in_order", func(t *testing.T) {
		runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
			x, y, release := setup(t, tb)
			first := tb.publish(t, x, OnCommit, "w0")
			second := tb.publish(t, x, OnCommit, "w1")
			// No later publish may overtake the blocked ones, whatever its mode.
			if r := <-tb.publish(t, x, OnAccept, "refused"); overloadReason(r.Err) != errcode.PublishQueueFull {
				t.Errorf("unexpected result %+v", r)
			}
			if r := <-tb.publish(t, x, FireAndForget, "shed"); overloadReason(r.Err) != errcode.PublishQueueFull {
				t.Errorf("unexpected result %+v", r)
			}
			release()
			if r := <-second; r.Err != nil || first.pending() {
				t.Errorf("unexpected result %+v", r)
			}
			if got := fmt.Sprint(readValues(t, x, 0)); got != "[held q0 q1 w0 w1]" {
				t.Errorf("written %s", got)
			}
			if off := tb.mustPublish(t, y, "y"); off != 0 {
				t.Errorf("offset in the other shard = %d, want 0", off)
			}
		}, options)
	})
	t.Run("small_publish_cannot_overtake_blocked_one", func(t *testing.T) {
		runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
			x, _, release := setup(t, tb)
			defer release()
			large := strings.Repeat("x", 1<<20)
			waits := tb.publish(t, x, OnCommit, large)
			if r := <-tb.publish(t, x, OnAccept,
				"small, and would fit"); overloadReason(r.Err) != errcode.PublishQueueFull {
				t.Errorf("unexpected result %+v", r)
			}
			if !waits.pending() {
				t.Errorf("unexpected result %+v", <-waits)
			}
		}, withQueue(100, 1), func(o *Options) { o.TenantPublishBytes, o.publishBytes = 1<<10, 1<<10 })
	})
}

func TestFireAndForgetIsShedUnlessWaitIsSet(t *testing.T) {
	for _, wait := range []bool{false, true} {
		t.Run(fmt.Sprint("wait_", wait), func(t *testing.T) {
			runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
				s := tb.shard(t, tb.meta.addStream(t, "t", "s", false, 1), 0)
				release := stallNextWrite(t, s)
				held := tb.publishAsync(t, s, FireAndForget, "held")
				var all []resultChan
				for i := range 20 {
					a := newResultChan()
					p := tb.newPublication(t, s, FireAndForget, a.complete, fmt.Sprint(i))
					p.Wait = wait
					tb.b.Publish(p)
					all = append(all, a)
				}
				time.Sleep(time.Minute)
				shed := 0
				for _, a := range all {
					if !a.pending() {
						if r := <-a; overloadReason(r.Err) != errcode.PublishQueueFull {
							t.Errorf("unexpected result %+v", r)
						}
						shed++
					}
				}
				want := 16
				if wait {
					want = 0
				}
				if shed != want || !held.pending() {
					t.Errorf("%d shed, want %d", shed, want)
				}
				if n := tb.counter(t, "felix_broker_ingress_dropped_total"); n != float64(want) {
					t.Errorf("counter = %v", n)
				}
				release()
				synctest.Wait()
				if n := len(readValues(t, s, 0)); n != 21-want {
					t.Errorf("%d written, want %d", n, 21-want)
				}
			}, withQueue(4, 1))
		})
	}
}

// While two tenants both have publishes queued, their written bytes differ by at most one scheduling round.
func TestTenantsGetEqualWriteBandwidth(t *testing.T) {
	testutil.SlowWithRace(t)
	const large = 1 << 20
	for _, tc := range []struct {
		name   string
		shards int
		sizes  [2]int // publish size for each tenant
		counts [2]int
		slack  int
	}{
		{"one_shard_each", 1, [2]int{1 << 10, large}, [2]int{8 << 10, 8}, large + 2*admission.Quantum},
		{"several_shards", 4, [2]int{1 << 10, large}, [2]int{8 << 10, 8}, large + 2*admission.Quantum},
		{"small_publishes", 1, [2]int{100, 1000}, [2]int{4000, 400}, 3 * admission.Quantum},
	} {
		t.Run(tc.name, func(t *testing.T) {
			runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
				blocker := tb.shard(t, tb.meta.addStream(t, "w", "s", false, 1), 0)
				release := stallNextWrite(t, blocker)
				tb.publishAsync(t, blocker, OnAccept, "held") // occupies the only worker
				var served [2]int
				left := tc.counts
				worst, tail := 0, 0
				for tenant, size := range tc.sizes {
					topic := tb.meta.addStream(t, string(rune('t'+tenant)), "s", false, tc.shards)
					value := strings.Repeat("x", size)
					for i := range tc.counts[tenant] {
						s := tb.shard(t, topic, int32(i%tc.shards))
						p := tb.newPublication(t, s, FireAndForget, func(r PublishResult) {
							if r.Err != nil {
								t.Error(r.Err)
							}
							served[tenant] += size
							left[tenant]--
							if left[0] > 0 && left[1] > 0 {
								worst = max(worst, served[0]-served[1], served[1]-served[0])
							} else {
								tail++
							}
						}, value)
						tb.b.Publish(p)
					}
				}
				release()
				synctest.Wait()
				if left != [2]int{} {
					t.Fatalf("unfinished publishes: %v", left)
				}
				if worst > tc.slack {
					t.Errorf("tenants' written bytes differ by %d, want at most %d", worst, tc.slack)
				}
			}, func(o *Options) {
				o.PublishQueueDepth, o.PublishWorkers, o.publishBytes, o.TenantPublishBytes = 1<<14, 1, 1<<30, 1<<30
			})
		})
	}
}

func TestQuietTenantWaitsAtMostOneRound(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		blocker := tb.shard(t, tb.meta.addStream(t, "w", "s", false, 1), 0)
		release := stallNextWrite(t, blocker)
		tb.publishAsync(t, blocker, OnAccept, "held")
		before := 0
		for i := range 5 {
			s := tb.shard(t, tb.meta.addStream(t, string(rune('a'+i)), "s", false, 1), 0)
			for range 200 {
				tb.b.Publish(tb.newPublication(t, s, FireAndForget, func(PublishResult) { before++ },
					strings.Repeat("x", 4000)))
			}
		}
		quiet := -1
		s := tb.shard(t, tb.meta.addStream(t, "z", "s", false, 1), 0)
		tb.b.Publish(tb.newPublication(t, s, FireAndForget, func(PublishResult) { quiet = before }, "x"))
		release()
		synctest.Wait()
		if limit := 5 * (admission.Quantum/4000 + 1); quiet < 0 || quiet > limit || before != 1000 {
			t.Errorf("written after %d of %d others, want at most %d", quiet, before, limit)
		}
	}, withQueue(512, 1))
}

func TestBusyTenantLeavesAWorkerForOthers(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		const workers = 4
		busy := tb.meta.addStream(t, "t", "s", false, workers)
		quiet := tb.shard(t, tb.meta.addStream(t, "u", "s", false, 1), 0)
		// stallAll returns how many of the busy tenant's writes start at once.
		stallAll := func(meanwhile func()) (started int) {
			for p := range int32(workers) {
				s := tb.shard(t, busy, p)
				end := s.Bounds().End
				defer stallNextWrite(t, s)()
				tb.publishAsync(t, s, OnAccept, "held")
				started += int(s.Bounds().End - end)
			}
			meanwhile()
			return started
		}
		tb.publishAsync(t, quiet, OnAccept, "first")
		stallAll(func() {
			if tb.publishAsync(t, quiet, OnAccept, "second"); quiet.Bounds().End != 2 {
				t.Error("the quiet tenant waits for the busy one")
			}
		})
		time.Sleep(time.Minute)
		if started := stallAll(func() {}); started != workers {
			t.Errorf("the only active tenant runs %d writes, want %d", started, workers)
		}
	}, withQueue(8, 4))
}

func TestPublisherDoesNotRunTheWritesOfAnotherTenant(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		own := tb.shard(t, tb.meta.addStream(t, "t", "s", false, 1), 0)
		other := tb.shard(t, tb.meta.addStream(t, "u", "s", false, 1), 0)
		release := stallNextWrite(t, own)
		defer stallNextWrite(t, other)()
		returned := make(chan struct{}, 1)
		go func() {
			tb.publish(t, own, OnAccept, "held")
			returned <- struct{}{}
		}()
		synctest.Wait()
		tb.publishAsync(t, other, OnAccept, "queued")
		release()
		if synctest.Wait(); len(returned) == 0 {
			t.Error("Publish has not returned")
		}
	}, withQueue(8, 1))
}

// As an exception to the limit, a tenant with an empty queue can always queue one publish.
func TestQueuedBytesAreLimited(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		a := tb.shard(t, tb.meta.addStream(t, "t", "s", false, 1), 0)
		b := tb.shard(t, tb.meta.addStream(t, "u", "s", false, 1), 0)
		defer stallNextWrite(t, a)()
		tb.publishAsync(t, a, OnAccept, "held")
		count := func(s *Shard, value string) int {
			for n := 0; ; n++ {
				if r := <-tb.publish(t, s, OnAccept, value); r.Err != nil {
					if overloadReason(r.Err) != errcode.PublishQueueFull {
						t.Fatal(r.Err)
					}
					return n
				}
			}
		}
		if n := count(a, strings.Repeat("x", 1000)); n != 3 { // limit 4 KiB, with 2 KiB guaranteed per tenant
			t.Errorf("first tenant queued %d publishes, want 3", n)
		}
		defer stallNextWrite(t, b)()
		if n := count(b, strings.Repeat("x", 10_000)); n != 1 {
			t.Errorf("queued %d oversized batches, want 1", n)
		}
	}, func(o *Options) { o.PublishWorkers, o.publishBytes, o.TenantPublishBytes = 1, 4<<10, 2<<10 })
}

func TestEphemeralWritesDoNotWaitForDiskWorkers(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		topic := tb.meta.addStream(t, "t", "disk", true, 3)
		memory := tb.shard(t, tb.meta.addStream(t, "t", "memory", false, 1), 0)
		for p := range int32(2) {
			s := tb.shard(t, topic, p)
			defer stallNextWrite(t, s)()
			tb.publishAsync(t, s, OnCommit, "held")
		}
		waits := tb.publish(t, tb.shard(t, topic, 2), OnCommit, "no worker")
		if r := <-tb.publish(t, memory, OnAccept, "goes"); r.Err != nil || memory.Bounds().End != 1 || !waits.pending() {
			t.Errorf("unexpected result %+v, end offset %d", r, memory.Bounds().End)
		}
	}, withQueue(8, 2))
}

func TestAcknowledgedButUnwrittenPublishIsCounted(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		topic := tb.meta.addStream(t, "t", "s", true, 1)
		s := tb.shard(t, topic, 0)
		release := stallNextWrite(t, s)
		tb.publishAsync(t, s, OnCommit, "held")
		for range 3 {
			if r := <-tb.publish(t, s, OnAccept, "x"); r.Err != nil || r.Offset != ids.NoOffset {
				t.Fatalf("unexpected result %+v", r)
			}
		}
		tb.meta.update(func(b *metadata.Builder) { b.DeleteTopic(topic) })
		synctest.Wait()
		release()
		synctest.Wait()
		if n := tb.counter(t, "felix_broker_acked_publishes_dropped_total", errcode.UnknownShard.String()); n != 3 {
			t.Errorf("counter = %v", n)
		}
	})
}

func TestCloseDrainsQueueAndRejectsBlockedPublishes(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		topic := tb.meta.addStream(t, "t", "s", true, 1)
		s := tb.shard(t, topic, 0)
		release := stallNextWrite(t, s)
		held := tb.publishAsync(t, s, OnCommit, "held")
		queued := tb.publish(t, s, OnCommit, "queued")
		accepted := tb.publish(t, s, OnAccept, "accepted")
		waits := tb.publish(t, s, OnCommit, "waits")
		closed := make(chan error, 1)
		go func() { closed <- tb.b.Close(t.Context()) }()
		synctest.Wait()
		if r := <-waits; errcode.Of(r.Err) != errcode.Draining {
			t.Errorf("blocked publish: got %+v, want Draining", r)
		}
		if r := <-tb.publish(t, s, OnCommit, "late"); errcode.Of(r.Err) != errcode.Draining {
			t.Errorf("publish after Close: got %+v, want Draining", r)
		}
		release()
		if err := <-closed; err != nil {
			t.Error(err)
		}
		for i, a := range []resultChan{held, accepted, queued} {
			if r := <-a; r.Err != nil {
				t.Errorf("publish %d: unexpected result %+v", i, r)
			}
		}
		again := newTestBroker(t, tb.meta, tb.b.opts.Shared.FS.(*gateFS).FS.(*vfstest.Mem).ProcessKillImage(),
			log.SyncPeriodic)
		if got := fmt.Sprint(readValues(t, again.shard(t, topic, 0), 0)); got != "[held queued accepted]" {
			t.Errorf("written %s", got)
		}
	}, withQueue(2, 1))
}

func TestCloseCompletesAllPublishesWhenContextExpires(t *testing.T) {
	runWithFakeTime(t, log.SyncOnCommit, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addStream(t, "t", "s", true, 1), 0)
		unblock := tb.b.opts.Shared.FS.(*gateFS).blockSyncs()
		var all []resultChan
		for i := range 5 {
			all = append(all, tb.publish(t, s, OnCommit, fmt.Sprint(i)))
		}
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start := time.Now()
		time.AfterFunc(3*time.Second, unblock)
		if err := tb.b.Close(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		if took := time.Since(start); took > 3*time.Second {
			t.Errorf("Close took %v", took)
		}
		for i, a := range all {
			want := errcode.LeadershipLost // possibly written
			if i >= 2 {
				want = errcode.Draining // not written
			}
			if r := <-a; errcode.Of(r.Err) != want {
				t.Errorf("publish %d: unexpected result %+v", i, r)
			}
		}
	}, func(o *Options) { o.CommitConcurrency = 2 })
}

func TestDoneCallbackCanPublish(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addStream(t, "t", "s", true, 1), 0)
		const n = 5000
		done := make(chan struct{})
		i := 0
		p := tb.newPublication(t, s, OnCommit, nil, "0")
		p.Done = func(p *Publication, r PublishResult) {
			if r.Err != nil || r.Offset != ids.Offset(i) {
				t.Errorf("publish %d: %+v", i, r)
			}
			if i++; i == n {
				close(done)
				return
			}
			p.Batch = nativeBatch(t, tb.pool, "x")
			tb.b.Publish(p)
		}
		tb.b.Publish(p)
		<-done
	})
}

// Kafka batches keep their order relative to native publishes, wait for capacity and time out in the same way.
func TestKafkaAndNativeWritesShareQueue(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addStream(t, "t", "s", true, 1), 0)
		other := tb.shard(t, tb.meta.addStream(t, "u", "s", true, 1), 0)
		type outcome struct {
			res  AppendResult
			err  error
			took time.Duration
		}
		produce := func(s *Shard, value string) chan outcome {
			result := make(chan outcome, 1)
			batch := nativeBatch(t, tb.pool, value)
			recordbatch.SetTimestamps(batch.Bytes(), time.Now().UnixMilli(), false)
			recordbatch.UpdateCRC(batch.Bytes())
			go func() {
				start := time.Now()
				res, err := s.Append(AppendInput{Records: batch.Bytes(), Owner: batch})
				batch.Release()
				result <- outcome{res, err, time.Since(start)}
			}()
			synctest.Wait()
			return result
		}
		release := stallNextWrite(t, s)
		held := produce(s, "held")
		queued, native := produce(s, "queued"), tb.publish(t, s, OnCommit, "native")
		waits, late := produce(s, "waits"), tb.publish(t, s, OnAccept, "no")
		if r := <-late; overloadReason(r.Err) != errcode.PublishQueueFull {
			t.Errorf("native publish after a blocked batch: %+v", r)
		}
		if r := <-produce(other, "elsewhere"); r.err != nil || r.took > 0 {
			t.Errorf("another tenant: %+v", r)
		}
		r := <-waits
		if overloadReason(r.err) != errcode.PublishQueueFull || r.took < 2*time.Second || r.took > 2010*time.Millisecond {
			t.Errorf("blocked batch: unexpected result %+v", r)
		}
		late2 := produce(s, "in time")
		time.Sleep(time.Second)
		release()
		for i, c := range []chan outcome{held, queued, late2} {
			if r := <-c; r.err != nil {
				t.Errorf("%d: %+v", i, r)
			}
		}
		if r := <-native; r.Err != nil || r.Offset != 2 {
			t.Errorf("native: %+v", r)
		}
		if got := fmt.Sprint(readValues(t, s, 0)); got != "[held queued native in time]" {
			t.Errorf("written %s", got)
		}
		if n := tb.counter(t, "felix_tenant_publish_queue_full_total", "t", "delayed"); n != 2 {
			t.Errorf("delayed counter = %v", n)
		}
	}, withQueue(2, 2))
}

// Both worker pools share a tenant's capacity, so a disk write can unblock a publish that needs an in-memory worker.
func TestDiskWriteUnblocksEphemeralPublish(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		disk := tb.shard(t, tb.meta.addStream(t, "t", "disk", true, 1), 0)
		memory := tb.shard(t, tb.meta.addStream(t, "t", "memory", false, 1), 0)
		releaseDisk, releaseMemory := stallNextWrite(t, disk), stallNextWrite(t, memory)
		tb.publishAsync(t, disk, OnCommit, "stalled")
		tb.publishAsync(t, memory, OnAccept, "stalled")
		tb.publish(t, disk, OnCommit, "fills the queue")
		blocked := newResultChan()
		p := tb.newPublication(t, memory, FireAndForget, blocked.complete, "blocked")
		p.Wait = true
		tb.b.Publish(p)
		releaseMemory()
		synctest.Wait()
		releaseDisk()
		synctest.Wait()
		if blocked.pending() {
			t.Error("the blocked publish was not written")
		}
	}, withQueue(1, 1))
}

func TestQueuedBytesAreChargedToNodeBudget(t *testing.T) {
	node := budget.NewNode(1 << 30)
	root := node.Share(budget.PublishQueue)
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addStream(t, "t", "s", true, 1), 0)
		release := stallNextWrite(t, s)
		tb.publishAsync(t, s, OnCommit, "stalled")
		tb.publish(t, s, OnCommit, strings.Repeat("x", 1000))
		queued := root.Used()
		release()
		synctest.Wait()
		if queued < 1000 || root.Used() != 0 {
			t.Errorf("used %d bytes while queued and %d afterwards, want at least 1000 and 0", queued, root.Used())
		}
	}, func(o *Options) { o.Memory = node })
}

// A mirror's transaction marker is a write without bytes.
func TestQueuedMarkersReturnTheirQueueCapacity(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addStream(t, "t", "s", true, 1, mirrored), 0)
		scheduler := tb.b.writes.scheduler
		for offset := range ids.Offset(tb.b.opts.PublishWorkers * tb.b.opts.PublishQueueDepth) {
			if !scheduler.TryBegin(&s.queue) {
				t.Fatal("the shard is busy")
			}
			appended := make(chan error, 1)
			go func() {
				appended <- MirrorWriter{s}.AppendMarker(offset, recordbatch.Marker{ProducerID: 1, Commit: true}, 1)
			}()
			synctest.Wait()
			scheduler.End(&s.queue)
			if err := <-appended; err != nil {
				t.Fatalf("marker %d: %v", offset, err)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		testutil.Must(t, tb.b.Close(ctx))
	})
}
