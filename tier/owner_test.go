package tier

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/objectstore"
	"github.com/felixlog/felix/internal/objectstore/storetest"
	"github.com/felixlog/felix/metadata"
)

func (f *nodeFixture) storedClaim() metadata.Claim {
	c, err := parseClaim(f.store.Objects()[f.claimName()])
	must(f.t, err)
	return c
}

// secondsToNextClaim returns how long it takes until the store has another claim, or -1 after a minute.
func (f *nodeFixture) secondsToNextClaim() int {
	before := f.storedClaim()
	for seconds := 1; seconds <= 60; seconds++ {
		if f.sleep(time.Second); f.storedClaim() != before {
			return seconds
		}
	}
	return -1
}

func (f *nodeFixture) expectNextClaim(when string, from, to int) {
	f.t.Helper()
	if got := f.secondsToNextClaim(); got < from || got > to {
		f.t.Errorf("%s: the next claim came after %d seconds, want %d to %d", when, got, from, to)
	}
}

func expectClaimProblem(t *testing.T, s *Service, want ProblemKind) Problem {
	t.Helper()
	problems := s.Status().Problems
	if len(problems) != 1 || problems[0].Op != OpClaim || problems[0].Kind != want {
		t.Fatalf("the status has %+v, want a claim's problem of kind %d", problems, want)
	}
	return problems[0]
}

func TestOwnerRenewsItsClaimEveryFiveSecondsWithTwoRequests(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.secondsToNextClaim()
		requests := f.onRequest("", "", nil)
		for range 3 {
			f.expectNextClaim("while running", 5, 5)
		}
		if n := requests.Load(); n != 6 {
			t.Errorf("three claims took %d requests, want a read and a write for each", n)
		}
	})
}

func TestClusterClaimsTheStoreOnlyWhileItUsesIt(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.switchTieringOff()
		f.sleep(purgeGrace + settleTime)
		requests := f.onRequest(storetest.OpGet, "", nil)
		if f.settle(); requests.Load() > 0 || f.tiering().StoreID != "" {
			t.Errorf("without a tiered topic, the node made %d reads and has %+v", requests.Load(), f.tiering())
		}
		// A deletion needs a claim too, even if the topic was never tiered for long enough to cause one.
		f.stop()
		f.configure("remote.storage.enable=true")
		f.switchTieringOff()
		f.start()
		if f.sleep(purgeGrace + settleTime); len(f.tiering().Deletions) > 0 {
			t.Errorf("the deletions %v never end", f.tiering().Deletions)
		}
		f.stop()
		f.configure("remote.storage.enable=true")
		f.start()
		if f.tiering().StoreID == "" || f.storedClaim() != f.tiering().Claim {
			t.Error("a cluster without objects did not claim the store at once")
		}
	})
}

func TestNewProcessWatchesTheClaimWithoutInterruptionBeforeItsFirst(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.restart()
		select {
		case <-f.Checked():
		default:
			t.Error("the start of the node waits for the watch")
		}
		f.expectNextClaim("after a crash", 14, 15)

		f.restart()
		f.sleep(10 * time.Second)
		f.failStore(storetest.OpGet, "")
		f.sleep(time.Second)
		f.store.SetHook(nil)
		f.expectNextClaim("after a failed read", 15, 16)

		other := f.register("n2")
		f.restart()
		f.sleep(10 * time.Second)
		claim := f.store.Objects()[f.claimName()]
		f.store.Set(f.claimName(), nil)
		f.execute(metadata.ReportTierStore{Broker: other}) // this makes the node check its store
		synctest.Wait()
		f.store.Set(f.claimName(), claim)
		f.expectNextClaim("after the store was unmounted", 15, 21)
	})
}

func TestOnlyTheSoleBrokerReleasesTheClaimWhenItStops(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.secondsToNextClaim() // the release must not depend on a claim being due
		f.Release(t.Context())
		if c := f.storedClaim(); !c.Released {
			t.Errorf("the claim %+v is not released, so the next start must wait for a running owner", c)
		}
		f.expectNextClaim("after the release", -1, -1)
		f.restart()
		if c := f.storedClaim(); c.Released || c != f.tiering().Claim {
			t.Errorf("after a clean stop, the node has not replaced the claim %+v at once", c)
		}

		f.addBroker("n2", nil)
		f.Release(t.Context())
		if f.storedClaim().Released {
			t.Error("one of two brokers has released the claim, so a snapshot could replace the running one")
		}
	})
}

func TestReleaseDoesNotWaitForAStalledStore(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.onRequest("", "", stallRequest)
		f.sleep(claimInterval)
		began := time.Now()
		if f.Release(t.Context()); time.Since(began) > releaseTimeout {
			t.Errorf("the shutdown took %v", time.Since(began))
		}
	})
}

// addBroker registers a broker without replicas, and runs its Service. adjust may be nil.
func (f *nodeFixture) addBroker(id ids.NodeID, adjust func(*Options)) (_ *Service, stop func()) {
	s := f.newService(f.register(id), f.metadata, adjust)
	return s, f.runService(s)
}

func TestFurtherBrokersClaimOnlyInPlaceOfTheFirst(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		_, stopSecond := f.addBroker("n2", nil)
		f.addBroker("n3", nil)
		f.sleep(2 * settleTime)
		f.metadata.setHook(func(cmd metadata.Command, do func() metadata.Result) (metadata.Result, error) {
			if c, ok := cmd.(metadata.ClaimTierStore); ok && c.Broker != 1 {
				t.Errorf("broker %d competes with the first", c.Broker)
			}
			return do(), nil
		})
		f.settle()
		f.metadata.setHook(nil)
		expectClaims := func(when string, minSeconds, maxSeconds int) {
			t.Helper()
			f.secondsToNextClaim()
			seconds := 0
			for range 10 {
				seconds += f.secondsToNextClaim()
			}
			if seconds < minSeconds || seconds > maxSeconds {
				t.Errorf("%s: ten claims took %d seconds, want %d to %d", when, seconds, minSeconds, maxSeconds)
			}
		}
		f.stop()
		expectClaims("after the first has failed", 59, 61)
		stopSecond()
		expectClaims("after the second has failed", 69, 71)
		f.setLive(1, false)
		expectClaims("when the first is known to be down", 59, 61)
		f.execute(metadata.ReportTierStore{Broker: 2})
		expectClaims("when the second has no store", 49, 51)
	})
}

func TestLeaderProceedsOnTheClaimOfAnotherBroker(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.addBroker("n2", nil)
		f.sleep(2 * settleTime)
		f.metadata.setHook(func(cmd metadata.Command, do func() metadata.Result) (metadata.Result, error) {
			if c, ok := cmd.(metadata.ClaimTierStore); ok && c.Broker == 1 {
				return metadata.Result{}, errControllerDown
			}
			return do(), nil
		})
		f.newTerm()
		f.produce(11)
		f.sleep(2 * settleTime)
		f.expectOffsets("with the second broker's claims", 0, 10, 10)
	}, keepLittleLocally)
}

func TestOperatorsCommandProceedsOnTheClaimOfAnotherBroker(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		other := f.register("n2")
		f.execute(metadata.ReportTierStore{Broker: other, Store: f.tiering().Nodes[1]})
		f.secondsToNextClaim()
		f.newTerm()
		result := make(chan error, 1)
		go func() { result <- f.AcceptLoss(t.Context(), f.shard, Range{}) }()
		if f.sleep(claimInterval / 2); len(result) > 0 {
			t.Fatalf("the command returned %v before any claim of the new term", <-result)
		}
		f.execute(metadata.ClaimTierStore{
			Broker: other, StoreID: f.tiering().StoreID, Found: f.storedClaim(), Token: 1,
		})
		f.store.Set(f.claimName(), encodeClaim(f.tiering().Claim))
		f.sleep(claimInterval / 2)
		select {
		case err := <-result:
			must(t, err)
		default:
			t.Errorf("the command still waits after %v, although the store has a claim of the new term", claimInterval)
		}
	})
}

func TestBrokerReadsTheClaimOnceATickWhileItWatchesOrFails(t *testing.T) {
	const ticks = 10
	for name, hook := range map[string]requestHook{"watching": nil, "failing": failRequest} {
		t.Run(name, func(t *testing.T) {
			withNode(t, func(t *testing.T, f *nodeFixture) {
				f.restart()
				reads := f.onRequest(storetest.OpGet, f.claimName(), hook)
				if f.sleep(ticks * tickInterval); reads.Load() != ticks {
					t.Errorf("%d reads in %d ticks, want one in each: stores bill and limit them", reads.Load(), ticks)
				}
			})
		})
	}
}

// laggingMetadata serves an old image until it is synced.
type laggingMetadata struct {
	*testMetadata
	old     atomic.Pointer[metadata.Image]
	syncErr error
}

func (m *laggingMetadata) Image() *metadata.Image {
	if old := m.old.Load(); old != nil {
		return old
	}
	return m.testMetadata.Image()
}

func (m *laggingMetadata) use(o *Options) {
	o.Metadata = m
	o.Sync = func(context.Context) error {
		if m.syncErr == nil {
			m.old.Store(nil)
		}
		return m.syncErr
	}
}

func TestLaggingBrokerDoesNotTakeTheClusterForACopy(t *testing.T) {
	for _, syncErr := range []error{nil, errControllerDown} {
		withNode(t, func(t *testing.T, f *nodeFixture) {
			m := &laggingMetadata{testMetadata: f.metadata, syncErr: syncErr}
			s, _ := f.addBroker("n2", m.use)
			m.old.Store(f.metadata.Image())
			f.metadata.setHook(func(cmd metadata.Command, do func() metadata.Result) (metadata.Result, error) {
				if c, ok := cmd.(metadata.ClaimTierStore); ok && c.Broker != 1 {
					t.Errorf("the lagging broker reports %+v as foreign", c.Found)
				}
				return do(), nil
			})
			f.sleep(2 * settleTime)
			if problems := s.Status().Problems; (len(problems) > 0) != (syncErr != nil) {
				t.Errorf("with the sync error %v, the status has %+v", syncErr, problems)
			}
		})
	}
}

func TestSnapshotBesideTheOriginalBecomesACopyForGood(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		store, earlier := f.store.View(), f.store.Objects()[f.claimName()]
		writes := hookRequests(store, storetest.OpPut, "", nil)
		snapshot := f.newService(1, newTestMetadata(f.metadata.Image()), func(o *Options) { o.Store = store })
		f.runService(snapshot)
		f.sleep(claimInterval + tickInterval)
		if p := expectClaimProblem(t, snapshot, Copy); !strings.Contains(p.Message, "n1:9092") {
			t.Errorf("the problem %+v does not name the owner", p)
		}
		f.settle()
		f.expectProblems("in the original")
		f.stop()
		f.store.Set(f.claimName(), earlier)
		f.sleep(2 * settleTime)
		if expectClaimProblem(t, snapshot, Copy); writes.Load() > 0 {
			t.Errorf("the copy made %d writes", writes.Load())
		}
	})
}

func TestCopyChangesNothingUntilItTakesOver(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.produce(25)
		f.settle()
		must(t, f.deleteRecords(10))
		f.settle()
		f.secondsToNextClaim()
		f.loseClaim()
		f.produce(10)
		f.sleep(2 * tickInterval)
		f.expectProblems("when only an upload has seen the claim")
		f.expectCount(string(OpUpload), 0)
		f.sleep(claimInterval)
		requests := f.onRequest("", f.bucket(f.shard).dir, nil)
		f.configure("retention.bytes=1")
		f.settle()
		f.expectOffsets("in a copy", 10, 10, 20)
		if expectClaimProblem(t, f.Service, Copy); requests.Load() > 0 || f.count(string(OpClaim)) == 0 {
			t.Errorf("the copy made %d requests and counted %d errors", requests.Load(), f.count(string(OpClaim)))
		}
		err := f.AcceptLoss(t.Context(), f.shard, Range{0, 10})
		if !errors.Is(err, ErrCopy) || errcode.Of(err) != errcode.PolicyViolation {
			t.Errorf("accepting a loss in a copy returned %v", err)
		}
		f.takeOverAgain()
		f.settle()
		f.expectOffsets("after the takeover", 30, 30, 30)
		f.expectProblems("after the takeover")
	})
}

func TestClonesFromBeforeTheFirstTieredTopicAreBothOwners(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.switchTieringOff()
		f.sleep(purgeGrace + settleTime)
		f.stop()
		f.configure("remote.storage.enable=true")
		cloned := newTestMetadata(f.metadata.Image())
		f.start()
		clone := f.newService(1, cloned, nil)
		f.runService(clone)
		for range 20 {
			if f.sleep(time.Second); len(clone.Status().Problems) > 0 {
				t.Fatalf("the clone has the problems %+v", clone.Status().Problems)
			}
		}
		f.expectProblems("in the original")
		if id := cloned.Image().Tiering().StoreID; id == "" || id == f.tiering().StoreID {
			t.Errorf("the clone has the store ID %q, want one of its own", id)
		}
	})
}

func TestEarlierClaimIsALateWriteOnlyForTheRunningOwner(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		earlier := f.store.Objects()[f.claimName()]
		f.settle()
		f.store.Set(f.claimName(), earlier)
		f.expectNextClaim("after a late write", 1, 5)
		f.expectProblems("after a late write")
		f.stop()
		f.store.Set(f.claimName(), earlier)
		f.start()
		expectClaimProblem(t, f.Service, OutdatedStore)
		f.expectNextClaim("with an outdated store", -1, -1)
		f.takeOverAgain()
		f.expectNextClaim("after a takeover", 1, 6)

		// Without objects, nothing can be missing from an outdated store.
		f.switchTieringOff()
		name := f.claimName()
		f.sleep(purgeGrace + settleTime)
		f.stop()
		f.store.Set(name, earlier)
		f.configure("remote.storage.enable=true")
		f.failProposals()
		f.start()
		if !bytes.Equal(f.store.Objects()[name], earlier) {
			t.Error("the node has written to a store that the controller has not accepted")
		}
		f.metadata.setHook(nil)
		f.expectNextClaim("without objects", 1, 6)
		f.expectProblems("without objects")
	})
}

func TestNothingChangesWhileTheNodesHaveDifferentLocations(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.restart()
		f.sleep(10 * time.Second)
		report := metadata.ReportTierStore{
			Broker: f.register("n2"), Store: metadata.TierStore{ID: f.tiering().StoreID, Location: "a copy"},
		}
		setLocation := func(location string) {
			report.Store.Location = location
			f.execute(report)
		}
		setLocation("a copy")
		f.sleep(tickInterval)
		expectClaimProblem(t, f.Service, SplitStore)
		setLocation("memory")
		f.expectNextClaim("after an interrupted watch", 15, 16)
		f.settle()
		setLocation("a copy")
		f.produce(11)
		f.settle()
		f.expectOffsets("with two locations", 0, 0, 0)
		expectClaimProblem(t, f.Service, SplitStore)
		setLocation("memory")
		f.settle()
		f.expectOffsets("with one location", 0, 0, 10)
	})
}

func TestFailingClaimIsReportedOnceItLasts(t *testing.T) {
	for name, c := range map[string]struct {
		cause func(f *nodeFixture)
		kind  ProblemKind
	}{
		"reads fail":  {func(f *nodeFixture) { f.failStore(storetest.OpGet, "") }, Failure},
		"writes fail": {func(f *nodeFixture) { f.failStore(storetest.OpPut, "") }, Failure},
		"every write conflicts": {func(f *nodeFixture) {
			f.onRequest(storetest.OpPut, "", func(context.Context, func() error) error { return objectstore.ErrChanged })
		}, StuckClaim},
		"no controller": {(*nodeFixture).failProposals, Failure},
	} {
		t.Run(name, func(t *testing.T) {
			withNode(t, func(t *testing.T, f *nodeFixture) {
				f.secondsToNextClaim()
				c.cause(f)
				f.sleep(claimFailureDelay)
				f.expectProblems("as long as an election may take")
				f.expectCount(string(OpClaim), 0)
				f.settle()
				expectClaimProblem(t, f.Service, c.kind)
				f.store.SetHook(nil)
				f.metadata.setHook(nil)
				f.sleep(tickInterval)
				if f.expectProblems("after the failure"); f.storedClaim() != f.tiering().Claim {
					t.Errorf("the store has %+v, want the latest claim %+v", f.storedClaim(), f.tiering().Claim)
				}
			})
		})
	}
}

func TestUnreadableClaimIsReportedAtOnceAndKept(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		later, _ := cutChecksum(f.store.Objects()[f.claimName()])
		binary.BigEndian.PutUint16(later[len(claimMagic):], formatVersion+1)
		f.store.Set(f.claimName(), []byte("corrupt"))
		f.sleep(claimInterval)
		expectClaimProblem(t, f.Service, StuckClaim)
		f.store.Set(f.claimName(), appendChecksum(later))
		f.restart()
		expectClaimProblem(t, f.Service, NewerFormat)
		if err := f.AcceptLoss(t.Context(), f.shard, Range{0, 1}); !strings.Contains(err.Error(), "newer release") {
			t.Errorf("accepting a loss returned %v, which hides the cause", err)
		}
	})
}

func TestOfTwoSimultaneousClaimsTheFirstWriteWins(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.secondsToNextClaim()
		f.newTerm()
		f.produce(11)
		writes := f.onRequest(storetest.OpPut, "", func(_ context.Context, do func() error) error {
			f.loseClaim()
			return do()
		})
		f.sleep(claimInterval + 2*tickInterval)
		if expectClaimProblem(t, f.Service, Copy); writes.Load() != 1 {
			t.Errorf("the loser made %d writes, want only that of its claim", writes.Load())
		}
	})
}

func TestBrokerWritesOnlyAClaimThatItHasCommitted(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.secondsToNextClaim()
		f.metadata.setHook(func(cmd metadata.Command, do func() metadata.Result) (metadata.Result, error) {
			other, _ := cmd.(metadata.ClaimTierStore)
			other.Token++
			f.metadata.setHook(nil)
			f.metadata.execute(other)
			return do(), nil
		})
		f.expectNextClaim("after another broker has committed one and crashed", 10, 12)
		f.expectProblems("afterwards")
	})
}

func TestEachChangeChecksTheClaimInTheStore(t *testing.T) {
	duringRead := func(store *storetest.Memory, d time.Duration) {
		var slow atomic.Bool
		hookRequests(store, storetest.OpGet, "", func(_ context.Context, do func() error) error {
			err := do()
			if !slow.Swap(true) {
				time.Sleep(d)
			}
			return err
		})
	}
	type change struct {
		*nodeFixture
		b        *ownedBucket
		view     *storetest.Memory
		lagging  *laggingMetadata
		earliest metadata.Claim
	}
	for name, c := range map[string]struct {
		prepare func(c change)
		want    error
	}{
		"own claim":      {func(change) {}, nil},
		"no claim since": {func(c change) { c.b.after = c.latestClaim() }, errUnclaimed},
		"foreign claim":  {func(c change) { c.loseClaim() }, errUnclaimed},
		"outdated claim": {func(c change) { c.store.Set(c.claimName(), encodeClaim(c.earliest)) }, errUnclaimed},
		"slow read":      {func(c change) { duringRead(c.view, 4*claimInterval) }, nil},
		"takeover since": {func(c change) { c.takeOverAgain() }, errUnclaimed},
		"takeover not written": {func(c change) {
			own := c.storedClaim()
			c.execute(metadata.ClaimTierStore{
				Broker: 1, StoreID: c.tiering().StoreID, TakeOver: true, Found: metadata.Claim{Count: own.Count + 1},
			})
			c.store.Set(c.claimName(), encodeClaim(c.tiering().PreviousClaim))
		}, errUnclaimed},
		"work planned under a takeover that is not written": {func(c change) {
			c.execute(metadata.ClaimTierStore{
				Broker: 1, StoreID: c.tiering().StoreID, TakeOver: true, Found: metadata.Claim{Count: 1000},
			})
			c.store.Set(c.claimName(), encodeClaim(c.tiering().PreviousClaim))
			c.b.tags = tagsOf(c.tiering())
		}, errUnclaimed},
		"copy, with the store rolled back": {func(c change) {
			own := c.storedClaim()
			c.loseClaim()
			c.sleep(claimInterval)
			c.store.Set(c.claimName(), encodeClaim(own))
		}, ErrCopy},
		"lagging metadata": {func(c change) {
			c.lagging.old.Store(c.metadata.Image())
			c.settle()
		}, nil},
		"lagging metadata, no controller": {func(c change) {
			c.lagging.old.Store(c.metadata.Image())
			c.settle()
			c.lagging.syncErr = errControllerDown
		}, errControllerDown},
		"own claim, no controller": {func(c change) { c.lagging.syncErr = errControllerDown }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			withNode(t, func(t *testing.T, f *nodeFixture) {
				// The second broker makes no rounds, as if it were paused.
				lagging, view := &laggingMetadata{testMetadata: f.metadata}, f.store.View()
				s := f.newService(f.register("n2"), f.metadata, func(o *Options) {
					lagging.use(o)
					o.Store = view
				})
				defer s.Close()
				must(t, s.store.check(t.Context(), f.metadata.Image()))
				b, err := s.own(s.bucket(f.shard), 0)
				must(t, err)
				earliest := f.storedClaim()
				f.settle()
				c.prepare(change{f, &b, view, lagging, earliest})
				err = b.put(t.Context(), "object", []byte("data"))
				if !errors.Is(err, c.want) || f.hasObject(b.dir+"object") != (c.want == nil) {
					t.Errorf("the write returned %v, want %v; the store has %v", err, c.want, f.objects(""))
				}
			})
		})
	}
}

func TestClusterWithoutObjectsIsNeverReportedAsACopy(t *testing.T) {
	for name, prepare := range map[string]func(f *nodeFixture){
		"the store is down": func(f *nodeFixture) { f.failStore("", "") },
		"a clone has claimed the ID, and no new one can be written": func(f *nodeFixture) {
			f.store.Set(f.layout().storeDir()+f.tiering().Nodes[1].ID, encodeClaim(metadata.Claim{Count: 1000}))
			f.failStore(storetest.OpPut, "")
		},
	} {
		t.Run(name, func(t *testing.T) {
			withNode(t, func(t *testing.T, f *nodeFixture) {
				f.switchTieringOff()
				f.sleep(purgeGrace + settleTime)
				f.stop()
				f.configure("remote.storage.enable=true")
				prepare(f)
				f.start()
				if err := f.AcceptLoss(t.Context(), f.shard, Range{0, 1}); !errors.Is(err, errUnclaimed) {
					t.Errorf("accepting a loss returned %v", err)
				}
				for _, p := range f.Status().Problems {
					if p.Kind == Copy {
						t.Errorf("the status has %+v, which asks for a takeover from a healthy cluster", p)
					}
				}
			})
		})
	}
}

func TestTakeoverFailsIfTheOwnerReturnsAtTheLastMoment(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.loseClaim()
		o, err := f.Ownership(t.Context())
		must(t, err)
		f.onRequest(storetest.OpPut, f.claimName(), func(_ context.Context, do func() error) error {
			f.store.Set(f.claimName(), encodeClaim(metadata.Claim{Count: o.Found.Count + 1}))
			return do()
		})
		if _, err := f.TakeOver(t.Context(), o.FoundID()); !errors.Is(err, ErrOwnerRunning) {
			t.Errorf("the takeover returned %v", err)
		}
	})
}

func TestRunEndsWithItsContextBeforeClose(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		for _, store := range []objectstore.Store{f.store, nil} {
			s := f.newService(f.register("n2"), f.metadata, func(o *Options) { o.Store = store })
			ctx, cancel := context.WithTimeout(t.Context(), settleTime)
			s.Run(ctx)
			cancel()
			s.Release(t.Context())
			s.Close()
		}
	})
}
