package tier

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/objectstore/storetest"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

const (
	keepLittleLocally = "local.retention.bytes=1"
	retainAnHour      = "retention.ms=3600000"
	disableCopying    = "remote.log.copy.disable=true"
)

func TestRecordsExpireOnceTheyAreOlderThanTheRetention(t *testing.T) {
	for _, c := range []struct {
		config    string
		age       time.Duration // of the first segment; the others are a minute younger
		wantStart ids.Offset
	}{
		{retainAnHour, time.Hour, 0},
		{retainAnHour, time.Hour + time.Millisecond, 10},
		{retainAnHour, 2 * time.Hour, 25},
		{"retention.ms=0", time.Minute, 10},
		{"retention.ms=-1", 10_000 * time.Hour, 0},
		{"retention.ms=9223372036854775807", 10_000 * time.Hour, 0}, // KAFKA-17995
	} {
		t.Run(fmt.Sprint(c.config, " at ", c.age), func(t *testing.T) {
			now := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC) // where synctest starts
			stopClock := func(o *Options) { o.Now = func() time.Time { return now } }
			withNodeOptions(t, fixtureOptions{adjust: stopClock}, func(_ *testing.T, f *nodeFixture) {
				f.produceTo(f.shard, 10, now.Add(-c.age).UnixMilli(), recordbatch.BuilderOptions{})
				f.produceTo(f.shard, 15, now.Add(time.Minute-c.age).UnixMilli(), recordbatch.BuilderOptions{})
				f.configure(c.config)
				f.settle()
				f.expectOffsets("after retention", c.wantStart, c.wantStart, max(c.wantStart, 20))
				f.expectRecords(c.wantStart, 25)
				f.expectTidyStore("after retention")
			})
		})
	}
}

func TestRetentionAppliesNeitherToAMirrorNorWithoutTheDeletePolicy(t *testing.T) {
	for name, c := range map[string]struct {
		mirror  *metadata.MirroredTopic
		policy  string
		expires bool
	}{
		"ordinary topic":   {nil, "delete", true},
		"no policy":        {nil, "", false},
		"mirror":           {&metadata.MirroredTopic{State: metadata.Mirroring}, "delete", false},
		"mirror, stalled":  {&metadata.MirroredTopic{State: metadata.Mirroring, Stalled: true}, "delete", true},
		"mirror, promoted": {&metadata.MirroredTopic{State: metadata.MirrorStopped}, "delete", true},
	} {
		for _, configs := range [][]string{{retainAnHour}, {"retention.bytes=1"}, {retainAnHour, disableCopying}} {
			t.Run(fmt.Sprint(name, configs), func(t *testing.T) {
				withNode(t, func(t *testing.T, f *nodeFixture) {
					f.produce(25)
					f.configure(append(configs, "cleanup.policy="+c.policy)...)
					f.editTopic(func(topic *metadata.Topic) { topic.Mirror = c.mirror })
					f.advanceClock(2 * time.Hour)
					f.settle()
					if !c.expires {
						f.expectRecords(0, 25)
					} else if start := f.bounds().Start; start < 20 {
						t.Errorf("the log starts at %d, so it keeps records beyond its retention", start)
					}
				})
			})
		}
	}
}

func (f *nodeFixture) activeSegmentBytes() (n int64) {
	for s := range f.logs[0].Segments(0) {
		n = s.Bytes
	}
	return n
}

func TestSizeLimitCoversBothTiersAndNeverKeepsLess(t *testing.T) {
	withNode(t, func(_ *testing.T, f *nodeFixture) {
		f.produce(45)
		f.settle()
		object, unsent := f.tier().Bytes/4, f.activeSegmentBytes()
		for _, c := range []struct {
			limit     int64
			wantStart ids.Offset
		}{{3*object + unsent + 1, 0}, {3*object + unsent, 10}, {object + unsent, 30}} {
			f.configure(fmt.Sprint("retention.bytes=", c.limit))
			f.settle()
			f.expectRecords(c.wantStart, 45)
		}
		f.expectCount("deleted_objects", 3)
	})
}

func TestSizeLimitCountsAPartlyUploadedSegmentOnceAndLeavesTheNewestObject(t *testing.T) {
	withNode(t, func(_ *testing.T, f *nodeFixture) {
		f.produce(29)
		f.settle()
		f.suspend(maxUploadDelay)
		f.expectOffsets("after an hour", 0, 0, 29)
		f.configure(fmt.Sprint("retention.bytes=", 22*recordBytes))
		f.settle()
		f.expectRecords(0, 29)
		f.configure("retention.bytes=0")
		f.settle()
		f.expectRecords(20, 29)
	})
}

func TestNothingExpiresByAgeSoonAfterAStart(t *testing.T) {
	for _, configs := range [][]string{{retainAnHour}, {retainAnHour, disableCopying}} {
		opts := fixtureOptions{configs: configs, adjust: func(o *Options) { o.ExpiryDelay = time.Minute }}
		withNodeOptions(t, opts, func(_ *testing.T, f *nodeFixture) {
			f.produce(25)
			f.advanceClock(2 * time.Hour)
			f.sleep(50 * time.Second)
			f.expectRecords(0, 25)
			f.sleep(20 * time.Second)
			f.expectRecords(25, 25)
		})
	}
}

func TestWithCopyingDisabledLocalRecordsExpireAfterTheObjects(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.produce(20)
		f.advanceClock(30 * time.Minute)
		f.produce(1)
		f.settle()
		f.configure(disableCopying)
		f.produce(19)
		f.advanceClock(time.Hour)
		f.produce(5)
		f.settle()
		f.expectOffsets("with copying disabled", 0, 0, 20)
		if shards := f.Status().Shards; len(shards) != 1 || shards[0] != (ShardStatus{Shard: f.shard}) {
			t.Errorf("the status is %+v, although no upload is due", shards)
		}
		f.configure("retention.ms=4500000") // between the two ages
		f.settle()
		f.expectRecords(20, 45)
		f.configure("retention.ms=1800000")
		f.settle()
		f.expectOffsets("after the local records have expired", 40, 40, 40)
		if left := f.objects(""); len(left) > 0 {
			t.Errorf("the store still has %v", left)
		}
	}, "retention.ms=9000000")
}

func TestOutageDeletesOnlyRecordsThatWillNeverBeUploaded(t *testing.T) {
	for _, restart := range []bool{false, true} {
		withNode(t, func(_ *testing.T, f *nodeFixture) {
			f.failStore("", "")
			if restart {
				f.restart()
			}
			f.produce(25)
			f.advanceClock(2 * time.Hour)
			f.settle()
			f.expectRecords(0, 25)
			f.configure(disableCopying)
			f.settle()
			if start := f.logs[0].Bounds().Start; start != 25 {
				f.t.Errorf("the local log starts at %d, so an outage fills the disk with expired records", start)
			}
		}, retainAnHour)
	}
}

func TestRecordsAreDeletedOnlyUnderTheLatestConfig(t *testing.T) {
	for _, limit := range []string{retainAnHour, "local.retention.ms=3600000"} {
		for name, c := range map[string]struct {
			confirm func(f *nodeFixture) error
			deletes bool
		}{
			"unchanged":     {func(*nodeFixture) error { return nil }, true},
			"no controller": {func(*nodeFixture) error { return errControllerDown }, false},
			"limit raised": {func(f *nodeFixture) error {
				f.configure("retention.ms=-1", "local.retention.ms")
				return nil
			}, false},
			"topic deleted": {func(f *nodeFixture) error {
				f.metadata.execute(metadata.DeleteTopics{Topics: []metadata.TopicRef{{ID: f.shard.Topic}}})
				return nil
			}, false},
		} {
			t.Run(limit+" "+name, func(t *testing.T) {
				withNode(t, func(t *testing.T, f *nodeFixture) {
					f.produce(25)
					f.settle()
					f.onConfirm(func() error { return c.confirm(f) })
					f.advanceClock(2 * time.Hour)
					f.settle()
					if b := f.bounds(); (b.LocalStart > 0) != c.deletes {
						t.Errorf("the bounds are %+v; want a deletion: %t", b, c.deletes)
					}
				}, limit)
			})
		}
	}
}

// rewriteAsLaterRelease raises the format version of an object with records.
func (f *nodeFixture) rewriteAsLaterRelease(name string) {
	object := f.store.Objects()[name]
	at := len(object) - int(binary.BigEndian.Uint32(object[len(object)-trailerBytes:]))
	index, _ := cutChecksum(slices.Clone(object[at:]))
	binary.BigEndian.PutUint16(index[len(indexMagic):], formatVersion+1)
	f.store.Set(name, append(object[:at], appendChecksum(index)...))
}

func TestRetentionKeepsTheRecordsOfALaterRelease(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.produce(25)
		f.settle()
		f.rewriteAsLaterRelease(f.objects(recordsSuffix)[0])
		listings := f.onRequest(storetest.OpList, "", nil)
		f.configure("retention.bytes=1")
		f.settle()
		f.expectOffsets("with an unknown format", 0, 0, 20)
		problems := f.expectProblems("with an unknown format", OpDelete, OpTrim)
		if problems[0].Kind != NewerFormat || listings.Load() > 0 {
			t.Errorf("got %+v and %d audits, want a newer format, for which no audit helps", problems, listings.Load())
		}
	})
}

func TestRecordsExpireWhileTheirObjectsCannotBeRead(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.produce(25)
		f.settle()
		f.failStore(storetest.OpGet, recordsSuffix)
		f.configure("retention.bytes=1")
		f.settle()
		f.expectOffsets("during the outage", 20, 20, 20)
		f.expectProblems("during the outage", OpDelete)
		if n := f.tier().Objects; n != 2 {
			t.Errorf("the manifest lists %d objects, but both may have a later format", n)
		}
		f.store.Set(f.objects(recordsSuffix)[0], nil) // a missing object is no reason to wait
		f.store.SetHook(nil)
		f.sleep(2 * settleTime)
		f.expectProblems("after the outage")
		if left := f.objects(""); len(left) > 0 {
			t.Errorf("the store still has %v", left)
		}
	})
}

func smallPages(o *Options) { o.PageEntries = 2 }

func TestDeletedRecordsFreeExactlyTheirObjectsAndPages(t *testing.T) {
	opts := fixtureOptions{configs: []string{keepLittleLocally}, adjust: smallPages}
	withNodeOptions(t, opts, func(t *testing.T, f *nodeFixture) {
		f.produce(75)
		f.settle()
		objectBytes := f.tier().Bytes / 7
		for _, start := range []ids.Offset{9, 10, 20, 35, 50, 70} {
			must(t, f.deleteRecords(start))
			f.settle()
			f.expectTidyStore(fmt.Sprint("after a deletion up to ", start))
			f.expectRecords(start, 75)
			if got, want := f.tier(), 7-int64(start)/10; got.Objects != want || got.Bytes != want*objectBytes {
				t.Errorf("from offset %d on, the totals are %+v, want those of %d objects", start, got, want)
			}
		}
		if left := f.objects(""); len(left) > 0 || f.tier().Manifest != "" {
			t.Errorf("the store still has %v, and the Tier is %+v", left, f.tier())
		}
		f.expectCount("deleted_objects", 7)
		f.expectCount("orphans", 0)
		f.expectCount("repairs", 0)
		f.produce(10)
		f.settle()
		f.expectOffsets("after a further upload", 70, 80, 80)
		f.expectRecords(70, 85)
	})
}

func TestObjectWithTwoEntriesStaysUntilBothHaveExpired(t *testing.T) {
	for _, starts := range [][]ids.Offset{{10, 20, 30}, {30}} {
		withNodeOptions(t, fixtureOptions{adjust: smallPages}, func(t *testing.T, f *nodeFixture) {
			f.produce(55)
			f.settle()
			// A former leader with larger segments has left this object, which replaces the first and the third.
			var large bytes.Buffer
			l, _ := f.term().Tiered()
			_, err := writeObject(t.Context(), &large, l, 0, 30, f.now().UnixMilli())
			must(t, err)
			f.configure(keepLittleLocally)
			f.settle()
			listed, name := f.objects(recordsSuffix), f.newObjectName(0, recordsSuffix)
			f.store.Set(name, large.Bytes())
			f.store.Set(listed[0], nil)
			f.store.Set(listed[2], nil)
			f.newTerm()
			f.sleep(2 * settleTime)
			for _, start := range starts {
				must(t, f.deleteRecords(start))
				f.settle()
				if f.hasObject(name) != (start < 30) {
					t.Fatalf("from offset %d on, the store has %v", start, f.objects(recordsSuffix))
				}
			}
			f.expectRecords(30, 55)
			f.expectCount("deleted_objects", 2)
		})
	}
}

// delayNextTierUpdate makes the next UpdateTier time out, and take effect just before the one after it.
func (f *nodeFixture) delayNextTierUpdate() {
	var late atomic.Pointer[func() metadata.Result]
	f.onTierUpdate(func(_ metadata.Tier, do func() metadata.Result) (metadata.Result, error) {
		if late.CompareAndSwap(nil, &do) {
			return metadata.Result{}, context.DeadlineExceeded
		}
		f.metadata.setHook(nil)
		(*late.Load())()
		return do(), nil
	})
}

func TestRetentionKeepsAnUploadWhoseCommitArrivesLate(t *testing.T) {
	withNode(t, func(_ *testing.T, f *nodeFixture) {
		f.produce(11)
		f.settle()
		f.advanceClock(2 * time.Hour)
		f.produce(10)
		f.delayNextTierUpdate()
		f.sleep(2 * settleTime)
		f.expectOffsets("after both commits", 10, 20, 20)
		f.expectRecords(10, 21)
		f.expectTidyStore("after both commits")
		f.expectCount("repairs", 0)
	}, retainAnHour, keepLittleLocally)
}

func TestObjectsStayWhileTheirExpiryCannotBeCommitted(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.produce(25)
		f.settle()
		must(t, f.deleteRecords(10))
		f.onTierUpdate(func(metadata.Tier, func() metadata.Result) (metadata.Result, error) {
			return metadata.Result{}, errControllerDown
		})
		f.settle()
		f.expectProblems("without a controller", OpDelete)
		if left := f.objects(recordsSuffix); len(left) != 2 {
			t.Errorf("the store has %v, but the manifest still lists two objects", left)
		}
	})
}

func TestIdleShardReadsNothingFromTheStore(t *testing.T) {
	for _, local := range []string{keepLittleLocally, "local.retention.bytes=-2"} {
		withNode(t, func(t *testing.T, f *nodeFixture) {
			f.produce(25)
			f.settle()
			must(t, f.deleteRecords(10))
			f.settle()
			requests, version := f.onRequest("", f.bucket(f.shard).dir, nil), f.tier().Version
			f.onConfirm(func() error {
				t.Error("an idle shard makes requests to the controller")
				return nil
			})
			f.suspend(2 * cacheIdleTime)
			f.settle()
			if requests.Load() > 0 || f.tier().Version != version {
				t.Errorf("an idle shard made %d requests and %d commits", requests.Load(), f.tier().Version-version)
			}
		}, retainAnHour, local)
	}
}

func TestLocalRecordsStayUnlessEveryReplicaCanGetThemFromTheStore(t *testing.T) {
	addReplica := func(f *nodeFixture, storeID string) {
		b := f.register("n2")
		f.execute(metadata.ReportTierStore{Broker: b, Store: metadata.TierStore{ID: storeID, Location: "memory"}})
		f.editTopic(func(topic *metadata.Topic) { topic.Partitions[0].Replicas = []ids.BrokerID{1, b} })
	}
	for name, c := range map[string]struct {
		prepare        func(f *nodeFixture)
		wantLocalStart ids.Offset
	}{
		"intact":            {func(*nodeFixture) {}, 20},
		"unreadable object": {func(f *nodeFixture) { f.failStore(storetest.OpGet, recordsSuffix) }, 0},
		"missing object": {func(f *nodeFixture) {
			f.store.Set(f.objects(recordsSuffix)[1], nil)
			f.failStore(storetest.OpPut, recordsSuffix)
		}, 0},
		"missing object, uploaded again": {func(f *nodeFixture) { f.store.Set(f.objects(recordsSuffix)[1], nil) }, 20},
		"corruption that a check has found": {func(f *nodeFixture) {
			f.corruptRecordsOf(1)
			f.failStore(storetest.OpPut, recordsSuffix)
		}, 0},
		"corruption, uploaded again": {func(f *nodeFixture) { f.corruptRecordsOf(1) }, 20},
		"other owner": {func(f *nodeFixture) {
			f.onRequest(storetest.OpGet, recordsSuffix, func(_ context.Context, do func() error) error {
				f.loseClaim()
				return do()
			})
		}, 0},
		"replica with the store":    {func(f *nodeFixture) { addReplica(f, f.tiering().StoreID) }, 20},
		"replica without the store": {func(f *nodeFixture) { addReplica(f, "") }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withNode(t, func(_ *testing.T, f *nodeFixture) {
				f.produce(25)
				f.settle()
				c.prepare(f)
				f.configure(keepLittleLocally)
				f.settle()
				f.expectOffsets("after local retention", 0, c.wantLocalStart, 20)
				f.expectRecords(0, 25)
			})
		})
	}
}

// corruptRecordsOf flips a bit in the records of the nth object, and lets a check find that.
func (f *nodeFixture) corruptRecordsOf(n int) {
	name := f.objects(recordsSuffix)[n]
	object := f.store.Objects()[name]
	object[len(object)/2] ^= 1
	f.store.Set(name, object)
	if report, err := f.Check(f.t.Context(), f.shard, true); err != nil || len(report.Damage) != 1 {
		f.t.Fatalf("the check returned %+v, %v", report, err)
	}
}

func TestDeletedRecordsLeaveTheDiskWithoutTheStore(t *testing.T) {
	for _, restart := range []bool{false, true} {
		withNode(t, func(t *testing.T, f *nodeFixture) {
			f.produce(35)
			f.settle()
			f.failStore("", "")
			f.onConfirm(func() error { return errControllerDown })
			l, _ := f.term().Tiered()
			must(t, f.AdvanceStart(t.Context(), l, 10)) // DeleteRecords is interrupted after this
			if restart {
				f.restart()
			}
			f.sleep(tickInterval)
			f.expectCount(string(OpTrim), 0)
			must(t, f.AdvanceStart(t.Context(), l, 20))
			f.configure(keepLittleLocally)
			f.sleep(tickInterval)
			if start := f.logs[0].Bounds().Start; start != 20 {
				t.Errorf("the local log starts at %d, want the log start offset 20", start)
			}
		})
	}
}

func TestLocalRetentionContinuesAfterAnInterruptedDeletion(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.produce(35)
		f.settle()
		l, _ := f.term().Tiered()
		must(t, f.AdvanceStart(t.Context(), l, 10))
		f.configure(keepLittleLocally)
		f.sleep(tickInterval)
		f.expectOffsets("after one pass", 10, 30, 30)
		f.expectCount(string(OpTrim), 0)
	})
}

func TestLocalRecordsAreNotDeletedForObjectsOfAnEndedGeneration(t *testing.T) {
	withNode(t, func(_ *testing.T, f *nodeFixture) {
		f.produce(25)
		f.settle()
		// Tiering is switched off and on, which the replica has yet to apply.
		f.metadata.execute(metadata.SetTopicConfigs{Topics: []metadata.TopicConfigChange{{
			Topic: metadata.TopicRef{ID: f.shard.Topic},
			Changes: []kafkaconfig.ConfigChange{
				{Name: "remote.storage.enable", Value: "false"},
				{Name: "remote.log.delete.on.disable", Value: "true"},
				{Name: "local.retention.bytes", Value: "1"},
			},
		}}})
		f.metadata.execute(metadata.SetTopicConfigs{Topics: []metadata.TopicConfigChange{{
			Topic:   metadata.TopicRef{ID: f.shard.Topic},
			Changes: []kafkaconfig.ConfigChange{{Name: "remote.storage.enable", Value: "true"}},
		}}})
		f.sleep(2 * tickInterval)
		f.applyImage()
		f.sleep(purgeGrace + settleTime)
		f.expectRecords(0, 25)
	})
}

func TestRetentionContinuesOnceAnObjectFromTheFutureIsGivenUp(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.produceTo(f.shard, 10, f.now().Add(1000*time.Hour).UnixMilli(), recordbatch.BuilderOptions{})
		f.produce(15)
		f.settle()
		f.advanceClock(2 * time.Hour)
		f.settle()
		f.expectOffsets("behind a timestamp in the future", 0, 25, 25)
		f.store.Set(f.objects(recordsSuffix)[0], nil)
		must(t, f.AcceptLoss(t.Context(), f.shard, Range{0, 10}))
		f.settle()
		f.expectOffsets("after its loss", 25, 25, 25)
	}, retainAnHour, keepLittleLocally)
}
