package tier

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/objectstore/storetest"
	"github.com/felixlog/felix/metadata"
)

func (f *nodeFixture) expectPendingDeletions(when string, want int) {
	f.t.Helper()
	if got := f.tiering().Deletions; len(got) != want {
		f.t.Fatalf("%s: the pending deletions are %v, want %d", when, got, want)
	}
}

func TestPurgeDeletesTheClustersObjectsOfATopicTwice(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.produce(55)
		f.settle()
		dir := f.bucket(f.shard).dir
		id, _, _ := parseName(f.objects(recordsSuffix)[0])
		ofOtherRestore := id
		ofOtherRestore.Owner += 1 << 20
		foreign := []string{dir + ofOtherRestore.name(recordsSuffix), dir + id.name(".backup"), dir + "notes"}
		late := f.newObjectName(50, recordsSuffix)
		for _, name := range append(foreign, dir+".unfinished") {
			f.store.Set(name, []byte("data"))
		}
		slices.Sort(foreign)
		f.store.SetPageSize(2)
		f.secondsToNextClaim()
		f.deleteTopic()
		listings := f.onRequest(storetest.OpList, dir[:len(dir)-2], nil)
		if f.sleep(claimInterval - tickInterval); listings.Load() > 0 {
			t.Error("the purge began before the next claim, so a snapshot with the topic can still be the owner")
		}
		f.expectProblems("before the next claim")
		f.sleep(2 * tickInterval)
		if got := f.objects(""); !slices.Equal(got, foreign) {
			t.Errorf("the first pass has left %v, want %v", got, foreign)
		}
		f.sleep(purgeGrace - claimInterval)
		f.store.Set(late, []byte("an upload that was in flight"))
		f.expectPendingDeletions("before the second pass", 1)
		f.settle()
		if got := f.objects(""); !slices.Equal(got, foreign) {
			t.Errorf("the second pass has left %v, want %v", got, foreign)
		}
		f.expectPendingDeletions("after the second pass", 0)
		f.expectCount("deleted_objects", 8)
		f.expectCount(string(OpDelete), 0)
	})
}

func TestPurgeLeavesTheObjectsOfTieringThatWasSwitchedOnAgain(t *testing.T) {
	for _, again := range []bool{true, false} {
		withNode(t, func(t *testing.T, f *nodeFixture) {
			f.produce(25)
			f.settle()
			old := f.objects("")
			f.switchTieringOff()
			if again {
				f.configure("remote.storage.enable=true", keepLittleLocally)
			}
			f.sleep(2 * settleTime)
			unfinished := f.bucket(f.shard).dir + ".unfinished"
			f.store.Set(unfinished, []byte("data"))
			f.sleep(purgeGrace)
			f.expectPendingDeletions("after both passes", 0)
			if slices.ContainsFunc(old, f.hasObject) || f.hasObject(unfinished) != again {
				t.Errorf("with tiering on: %t, the store has %v", again, f.objects(""))
			}
			if f.expectRecords(0, 25); again {
				f.expectOffsets("in the second generation", 0, 20, 20)
			}
		})
	}
}

func (f *nodeFixture) createAndDeleteTopic(id ids.TopicID) {
	f.execute(metadata.CreateTopics{Topics: []metadata.NewTopic{{
		ID: id, Tenant: "default", Namespace: "default", Name: "other", Durable: true, Partitions: 1,
		ReplicationFactor: 1, Overrides: map[string]string{"remote.storage.enable": "true"},
	}}})
	f.execute(metadata.DeleteTopics{Topics: []metadata.TopicRef{{ID: id}}})
}

func TestFailingPurgeIsReportedAndDelaysNoOther(t *testing.T) {
	for _, op := range []storetest.Op{storetest.OpList, storetest.OpDelete} {
		withNode(t, func(t *testing.T, f *nodeFixture) {
			f.produce(25)
			f.settle()
			f.store.SetPageSize(1)
			f.deleteTopic()
			f.createAndDeleteTopic(ids.TopicID{8})
			// The first page succeeds, and the second fails.
			var attempts int
			f.onRequest(op, f.shard.Topic.String(), func(_ context.Context, do func() error) error {
				if attempts++; attempts == 1 {
					return do()
				}
				return errStoreDown
			})
			f.sleep(purgeGrace + settleTime)
			f.expectPendingDeletions("while one purge fails", 1)
			if p := f.expectProblems("while one purge fails", OpDelete)[0]; !strings.Contains(p.Message, "is down") {
				t.Errorf("the problem %+v does not name its cause", p)
			}
			if attempts < 12 || attempts > 17 {
				t.Errorf("%d attempts, want one every %v", attempts, storeRetryInterval)
			}
			f.expectCount(string(OpDelete), attempts-1)
			f.store.SetHook(nil)
			f.settle()
			f.expectProblems("after the failure")
			f.sleep(purgeGrace)
			if f.expectPendingDeletions("after the failure", 0); len(f.objects("")) > 0 {
				t.Errorf("the store still has %v", f.objects(""))
			}
		})
	}
}

func TestPurgeDoesNotTakeAnUnmountedDirectoryForAnEmptyOne(t *testing.T) {
	withNode(t, func(_ *testing.T, f *nodeFixture) {
		f.deleteTopic()
		f.settle()
		f.onRequest(storetest.OpList, "", func(_ context.Context, do func() error) error {
			f.store.Set(f.claimName(), nil)
			return do()
		})
		f.sleep(purgeGrace)
		f.expectPendingDeletions("after a pass over another directory", 1)
	})
}

func TestFirstLiveBrokerWithTheStorePurges(t *testing.T) {
	for name, c := range map[string]struct {
		first      func(f *nodeFixture)
		wantSecond bool
	}{
		"running": {func(*nodeFixture) {}, false},
		"down": {func(f *nodeFixture) {
			f.stop()
			f.setLive(1, false)
		}, true},
		"without the store": {func(f *nodeFixture) {
			f.stop()
			f.execute(metadata.ReportTierStore{Broker: 1})
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			withNode(t, func(t *testing.T, f *nodeFixture) {
				view := f.store.View()
				listings := hookRequests(view, storetest.OpList, f.shard.Topic.String(), nil)
				f.addBroker("n2", func(o *Options) { o.Store = view })
				c.first(f)
				f.deleteTopic()
				f.sleep(purgeGrace + 2*settleTime)
				if f.expectPendingDeletions("after both passes", 0); (listings.Load() > 0) != c.wantSecond {
					t.Errorf("the second broker made %d listings", listings.Load())
				}
			})
		})
	}
}

func TestPurgeWaitsWhileNoBrokerCountsAsLive(t *testing.T) {
	withNode(t, func(_ *testing.T, f *nodeFixture) {
		f.deleteTopic()
		f.setLive(1, false)
		f.sleep(purgeGrace + settleTime)
		f.expectPendingDeletions("without a live broker", 1)
		f.setLive(1, true)
		f.sleep(purgeGrace + settleTime)
		f.expectPendingDeletions("with a live broker", 0)
	})
}

// fillDeletionQueue fills the queue as the retention of another shard would. Claims fail until f.store.SetHook(nil),
// so the queue stays full.
func (f *nodeFixture) fillDeletionQueue() {
	f.t.Helper()
	f.failStore(storetest.OpPut, f.claimName())
	f.sleep(claimInterval)
	b, err := f.own(f.bucket(ids.ShardID{Topic: ids.TopicID{8}}), 0)
	must(f.t, err)
	names := make([]string, maxQueuedDeletions)
	for i := range names {
		names[i] = fmt.Sprint(i, pageSuffix)
	}
	f.deletions.add(b, names)
}

func TestFullDeletionQueuePausesRetentionAndLeavesTheRestToAnAudit(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.produce(25)
		f.settle()
		f.fillDeletionQueue()
		f.produce(10)
		f.configure("retention.bytes=1")
		f.sleep(2 * time.Second)
		f.expectOffsets("while the queue is full", 0, 20, 30)
		f.store.SetHook(nil)
		f.sleep(3 * settleTime)
		f.expectOffsets("when the queue has drained", 30, 30, 30)
		f.expectTidyStore("when the queue has drained")
		if f.count("orphans") == 0 {
			t.Error("no audit deleted the manifest head that the upload replaced, so the full queue must have " +
				"accepted it and can grow without limit")
		}
	})
}

func TestFullDeletionQueueDoesNotPauseTheRetentionOfAShardWithoutObjects(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.configure(disableCopying)
		f.fillDeletionQueue()
		f.produce(25)
		f.advanceClock(2 * time.Hour)
		f.settle()
		if start := f.logs[0].Bounds().Start; start != 25 {
			t.Errorf("the local log starts at %d, want 25: expired records fill the disk during an outage", start)
		}
	}, retainAnHour)
}

func TestStalledPurgesAreReportedFromTheFirstTimeoutOn(t *testing.T) {
	withNode(t, func(_ *testing.T, f *nodeFixture) {
		for _, id := range []ids.TopicID{{8}, {9, 9, 1}, {9, 9, 2}} {
			f.createAndDeleteTopic(id)
		}
		f.onRequest(storetest.OpList, "/0909", stallRequest)
		f.sleep(requestTimeout)
		for range 8 {
			f.settle()
			f.expectProblems("while two of three purges stall", OpDelete)
		}
		failures := f.count(string(OpDelete))
		f.stop()
		f.expectCount(string(OpDelete), failures) // a shutdown is no failure
	})
}

func TestFinishedPurgesLeaveNoStateBehind(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.deleteTopic()
		states := map[metadata.TierDeletion]*purgeState{}
		f.purgeRound(t.Context(), states)
		f.sleep(purgeGrace + settleTime)
		if f.purgeRound(t.Context(), states); len(states) > 0 {
			t.Errorf("%v remains, so memory grows with each deleted topic", states)
		}
	})
}
