package tier

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/objectstore/storetest"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

func TestActiveSegmentIsUploadedAnHourAfterItsFirstUnsentRecord(t *testing.T) {
	withNode(t, func(_ *testing.T, f *nodeFixture) {
		f.suspend(10 * time.Minute) // an empty log has nothing that waits
		for _, end := range []ids.Offset{0, 2} {
			f.produce(1)
			f.settle()
			f.suspend(55 * time.Minute)
			f.produce(1)
			f.settle()
			f.expectOffsets("before the hour has passed", 0, 0, end)
			f.suspend(5 * time.Minute)
			f.expectOffsets("after the hour", 0, 0, end+2)
		}
		f.produce(1)
		f.settle()
		f.suspend(55 * time.Minute)
		f.produce(6)
		f.settle()
		f.suspend(10 * time.Minute)
		f.expectOffsets("ten minutes after the segment has rolled", 0, 0, 10)
		must(f.t, f.deleteRecords(10))
		f.settle()
		f.suspend(51 * time.Minute)
		f.expectOffsets("an hour after the roll, with a deletion in between", 10, 10, 11)
	})
}

func TestRecordsOfAnOpenTransactionAreNeitherUploadedNorExcess(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		expectExcess := func(want int) {
			t.Helper()
			if got := ExcessSegments(f.logs[0], f.topic(), f.bounds().LastStable, f.now()); got != want {
				t.Errorf("%d segments count as excess, want %d: a mirror pauses for them", got, want)
			}
		}
		f.produce(10)
		b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{
			Producer: &recordbatch.Producer{ID: 1}, Transactional: true,
		})
		b.Append(f.now().UnixMilli(), nil, recordValue(10))
		batch, err := b.Build()
		must(t, err)
		verified, _ := f.logs[0].BeginVerification(1, 0)
		f.appendTo(f.shard, log.AppendInput{Batch: batch, Verification: verified})
		f.produce(24)
		expectExcess(0)
		f.settle()
		f.expectOffsets("while the transaction is open", 0, 0, 10)
		f.expectProblems("while the transaction is open")
		f.configure("local.retention.ms=1")
		expectExcess(1)
		f.appendTo(f.shard, log.AppendInput{End: &log.EndTransaction{ProducerID: 1, Commit: true}})
		f.advanceClock(time.Second)
		expectExcess(3) // the active segment is not full
		f.configure("local.retention.ms", fmt.Sprint("local.retention.bytes=", 12*recordBytes))
		expectExcess(2)
		f.configure("local.retention.bytes=0")
		expectExcess(3)
		f.settle()
		f.expectOffsets("after the transaction", 0, 30, 30)
		expectExcess(0)
	})
}

func TestOldTimestampsDoNotCauseAnObjectForEachRecord(t *testing.T) {
	opts := fixtureOptions{configs: []string{"local.retention.ms=3600000"}, segmentBytes: 1 << 20}
	withNodeOptions(t, opts, func(t *testing.T, f *nodeFixture) {
		f.onConfirm(func() error { return errControllerDown }) // keeps the segment, which would otherwise roll
		// uploadDelay returns how many seconds a record with an old timestamp waits for its upload.
		uploadDelay := func() (seconds int) {
			f.produceTo(f.shard, 1, f.now().Add(-2*time.Hour).UnixMilli(), recordbatch.BuilderOptions{})
			for ; f.tier().End < f.bounds().End && seconds < 400; seconds++ {
				f.sleep(time.Second)
			}
			return seconds
		}
		expectDelays := func(want ...int) {
			t.Helper()
			var got []int
			for range want {
				got = append(got, uploadDelay())
			}
			if !slices.Equal(got, want) {
				t.Errorf("the uploads came after %v seconds, want %v", got, want)
			}
		}
		expectDelays(1, 1, 2, 4, 8, 16, 32, 64, 128, 256, 300)
		f.suspend(11 * time.Minute)
		expectDelays(1, 1, 2)
	})
}

func TestUploadsOfFullSegmentsDoNotDelayThatOfTheActiveOne(t *testing.T) {
	withNode(t, func(_ *testing.T, f *nodeFixture) {
		f.produce(1)
		for range 8 {
			f.produce(10)
			f.sleep(tickInterval)
		}
		f.advanceClock(2 * time.Hour)
		f.sleep(tickInterval)
		if end := f.tier().End; end != 81 {
			f.t.Errorf("the uploads end at %d, although local retention wants all 81 records", end)
		}
	}, "local.retention.ms=3600000")
}

func TestTimestampInTheFutureDoesNotKeepASegmentOnDisk(t *testing.T) { // KAFKA-20609
	withNode(t, func(_ *testing.T, f *nodeFixture) {
		future := f.now().Add(1000 * time.Hour).UnixMilli()
		f.produceTo(f.shard, 15, future, recordbatch.BuilderOptions{})
		f.advanceClock(50 * time.Minute)
		f.produceTo(f.shard, 10, future, recordbatch.BuilderOptions{})
		f.settle()
		f.expectOffsets("within the local retention", 0, 0, 20)
		f.advanceClock(20 * time.Minute)
		f.settle()
		f.expectOffsets("an hour after the first roll", 0, 10, 20)
		f.configure("local.retention.ms=0")
		f.settle()
		f.expectOffsets("without local retention", 0, 20, 20)
	}, "local.retention.ms=3600000")
}

func TestActiveSegmentThatFarExceedsLoweredLimitsLeavesTheDisk(t *testing.T) {
	withNodeOptions(t, fixtureOptions{segmentBytes: 2200 * recordBytes}, func(_ *testing.T, f *nodeFixture) {
		f.produce(2000) // a little above 2 MiB
		for _, configs := range [][]string{
			{"segment.bytes=1048576"},
			{"segment.bytes=1048576", "local.retention.bytes=1500000"},
			{"segment.bytes=1500000", "local.retention.bytes=0"},
		} {
			f.configure(configs...)
			f.settle()
			f.expectOffsets(fmt.Sprint("with ", configs), 0, 0, 0)
		}
		f.configure("segment.bytes=1048576")
		f.settle()
		f.expectOffsets("at twice both limits", 0, 2000, 2000)
	})
}

func TestStatusShowsTheLagThroughoutAnOutage(t *testing.T) { // KAFKA-19530
	withNode(t, func(t *testing.T, f *nodeFixture) {
		expectLag := func(records int64, lag time.Duration) {
			t.Helper()
			got := f.Status().Shards
			if len(got) != 1 || got[0].LagBytes/(recordBytes*21/20) != records || got[0].Lag != lag {
				t.Errorf("the status is %+v, want a lag of %d records and %v", got, records, lag)
			}
		}
		f.produce(5)
		f.settle()
		expectLag(0, 0)
		attempts := f.onRequest(storetest.OpPut, recordsSuffix, failRequest)
		f.produce(20)
		f.sleep(tickInterval + time.Minute)
		expectLag(20, time.Minute)
		f.expectProblems("during the outage", OpUpload)
		if n := attempts.Load(); n != 8 { // after 0, 1, 3, 7, 15, 30, 45 and 60 seconds
			t.Errorf("%d attempts in a minute, want 8", n)
		}
		f.expectCount(string(OpUpload), 8)
		must(t, f.deleteRecords(15))
		f.sleep(tickInterval)
		expectLag(5, time.Minute+tickInterval)
		must(t, f.deleteRecords(20))
		f.sleep(tickInterval)
		expectLag(0, 0)
		f.expectProblems("once nothing is due")
		f.produce(10)
		f.sleep(tickInterval)
		f.store.SetHook(nil)
		f.sleep(tickInterval)
		expectLag(0, 0)
		f.expectProblems("after the outage")
	})
}

func TestLagContinuesWhileOnlyAPartOfTheBacklogIsUploaded(t *testing.T) {
	withNodeOptions(t, fixtureOptions{segmentBytes: 2 * recordBytes}, func(t *testing.T, f *nodeFixture) {
		f.onRequest(storetest.OpPut, recordsSuffix, func(_ context.Context, do func() error) error {
			time.Sleep(time.Second)
			return do()
		})
		f.produce(2 * maxCommitObjects)
		f.sleep(tickInterval + 50*time.Second)
		if got := f.Status().Shards; f.tier().End == 0 || got[0].Lag != 50*time.Second {
			t.Errorf("the status is %+v with uploads up to %d, want the age of the backlog", got, f.tier().End)
		}
		f.settle()
	})
}

func TestEndOfTheLeadershipEndsTheShardsStatus(t *testing.T) {
	for name, end := range map[string]func(*nodeFixture){
		"tiering switched off": (*nodeFixture).switchTieringOff,
		"topic deleted":        (*nodeFixture).deleteTopic,
		"no leader": func(f *nodeFixture) {
			f.editTopic(func(topic *metadata.Topic) {
				p := &topic.Partitions[0]
				p.Leader, p.Epoch, p.TermStart = ids.NoBroker, p.Epoch+1, p.Epoch+1
			})
		},
	} {
		for _, moment := range []string{recordsSuffix, manifestSuffix, "commit"} {
			t.Run(name+" at "+moment, func(t *testing.T) {
				withNode(t, func(t *testing.T, f *nodeFixture) {
					f.onRequest(storetest.OpPut, moment, func(ctx context.Context, do func() error) error {
						end(f)
						return errors.Join(do(), stallRequest(ctx, do))
					})
					f.onTierUpdate(func(_ metadata.Tier, do func() metadata.Result) (metadata.Result, error) {
						defer end(f)
						return do(), nil
					})
					f.produce(11)
					for _, wait := range []time.Duration{2 * tickInterval, requestTimeout} {
						f.sleep(wait)
						if st := f.Status(); len(st.Shards)+len(st.Problems) > 0 {
							t.Errorf("the status is %+v for a shard that this node does not upload", st)
						}
						err := f.AcceptLoss(t.Context(), f.shard, Range{0, 1})
						if !errors.Is(err, errNotLeading) {
							t.Errorf("accepting a loss returned %v", err)
						}
					}
					f.expectCount(string(OpUpload), 0)
				})
			})
		}
	}
}

func TestNewTermDoesNotInheritTheProblemsOfTheLastOne(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.failStore(storetest.OpPut, "")
		f.produce(11)
		f.sleep(5 * time.Second)
		f.expectProblems("in the first term", OpUpload)
		f.newTerm()
		f.expectProblems("when the term has ended")
		f.sleep(tickInterval)
		f.expectProblems("in the next term")
		if got := f.Status().Shards; len(got) != 1 || got[0].Lag != 0 {
			t.Errorf("the status is %+v", got)
		}
	})
}

func TestShutdownDuringAnUploadIsNoFailure(t *testing.T) {
	withNodeOptions(t, fixtureOptions{partitions: maxPasses + 1}, func(_ *testing.T, f *nodeFixture) {
		f.onRequest(storetest.OpPut, recordsSuffix, stallRequest)
		for i := range f.logs {
			f.produceTo(f.topic().Shard(int32(i)), 11, f.now().UnixMilli(), recordbatch.BuilderOptions{})
		}
		f.sleep(2 * tickInterval)
		f.stop()
		f.expectCount(string(OpUpload), 0)
	})
}

func TestFewShardsUploadAtATimeAndAllGetTheirTurn(t *testing.T) {
	withNodeOptions(t, fixtureOptions{partitions: maxPasses + 2}, func(t *testing.T, f *nodeFixture) {
		uploads := f.onRequest(storetest.OpPut, recordsSuffix, func(_ context.Context, do func() error) error {
			time.Sleep(5 * time.Second)
			return do()
		})
		for i := range f.logs {
			f.produceTo(f.topic().Shard(int32(i)), 11, f.now().UnixMilli(), recordbatch.BuilderOptions{})
		}
		f.sleep(4 * time.Second)
		if n := uploads.Load(); n != maxPasses {
			t.Errorf("%d uploads are in flight, want %d", n, maxPasses)
		}
		f.settle()
		f.expectCount("uploaded_objects", len(f.logs))
	})
}

func TestUploadedRecordsLeaveTheDiskWhileOtherShardsHaveAllUploadSlots(t *testing.T) {
	withNodeOptions(t, fixtureOptions{partitions: 4 * maxPasses}, func(t *testing.T, f *nodeFixture) {
		f.configure("local.retention.bytes=1")
		var slow atomic.Bool
		f.onRequest(storetest.OpPut, recordsSuffix, func(ctx context.Context, do func() error) error {
			if slow.Load() {
				return stallRequest(ctx, do)
			}
			return do()
		})
		f.produce(11)
		for f.tier() == nil || f.tier().End == 0 {
			f.sleep(tickInterval)
		}
		f.expectOffsets("before the claim that must precede the trim", 0, 0, 10)
		slow.Store(true)
		for i := 1; i < len(f.logs); i++ {
			f.produceTo(f.topic().Shard(int32(i)), 11, f.now().UnixMilli(), recordbatch.BuilderOptions{})
		}
		f.sleep(requestTimeout - tickInterval)
		f.expectOffsets("while the other uploads are in flight", 0, 10, 10)
	})
}

func TestChangesWaitForAClaimThatFollowsTheirCause(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.produce(11)
		f.settle()
		f.failStore(storetest.OpPut, f.claimName())
		f.sleep(claimInterval)
		f.produce(10)
		f.settle()
		f.expectOffsets("without a claim after the upload", 0, 10, 20)
		if heads := f.objects(manifestSuffix); len(heads) != 2 {
			t.Errorf("the store has the heads %v, but a snapshot that names the older one can still be the owner", heads)
		}
		f.newTerm()
		f.produce(10)
		requests := f.onRequest("", f.bucket(f.shard).dir, nil)
		f.failProposals()
		f.settle()
		f.expectOffsets("without a claim after the new epoch", 0, 10, 20)
		if requests.Load() > 0 {
			t.Errorf("the shard made %d requests that cannot lead to a change", requests.Load())
		}
		f.metadata.setHook(nil)
		f.settle()
		f.expectOffsets("after further claims", 0, 30, 30)
		f.expectTidyStore("after further claims")
	}, keepLittleLocally)
}

func TestSteadyUploadsDoNotPostponeLocalRetention(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		for range 30 {
			f.produce(10)
			f.sleep(time.Second)
			if b := f.bounds(); b.End-b.LocalStart > 130 {
				t.Fatalf("the log is %+v, so segments stay on disk for more than two claims", b)
			}
		}
	}, keepLittleLocally)
}

// loseUploadedObject leaves three objects whose records are not on disk, and deletes the second from the store.
func (f *nodeFixture) loseUploadedObject() (putBack func()) {
	f.configure(keepLittleLocally)
	f.produce(35)
	f.settle()
	name := f.objects(recordsSuffix)[1]
	object := f.store.Objects()[name]
	f.store.Set(name, nil)
	return func() { f.store.Set(name, object) }
}

func (f *nodeFixture) hasProblem(op Operation) bool {
	return slices.ContainsFunc(f.Status().Problems, func(p Problem) bool { return p.Op == op })
}

func TestLastingDamageIsAuditedLessAndLessOften(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.loseUploadedObject()
		f.store.SetPageSize(2)
		var minutes []int
		for minute, audits := 0, 0; minute < 18; minute++ {
			if _, err := f.consume(10); errcode.Of(err) != errcode.StorageFailed {
				t.Fatalf("the read of a lost object returned %v", err)
			}
			for range 4 {
				f.settle()
				if !f.hasProblem(OpAudit) {
					t.Fatalf("in minute %d, the status does not show the damage", minute)
				}
			}
			if n := f.count(string(OpAudit)); n > audits {
				minutes, audits = append(minutes, slices.Repeat([]int{minute}, n-audits)...), n
			}
		}
		if want := []int{0, 1, 3, 7, 15}; !slices.Equal(minutes, want) {
			t.Errorf("audits found the damage in the minutes %v, want %v", minutes, want)
		}
	})
}

func TestDamageLeavesTheStatusSoonAfterItHasEnded(t *testing.T) {
	for name, end := range map[string]func(f *nodeFixture, putBack func()){
		"a reader gets past it": func(f *nodeFixture, putBack func()) {
			putBack()
			f.settle()
			// The reader retries its own offset. From an earlier one, a download in advance could get there first.
			_, err := f.consume(10)
			must(f.t, err)
			f.expectRecords(0, 35)
		},
		"a check finds none": func(f *nodeFixture, putBack func()) {
			putBack()
			_, err := f.Check(f.t.Context(), f.shard, false)
			must(f.t, err)
		},
		"its records are deleted": func(f *nodeFixture, _ func()) { must(f.t, f.deleteRecords(20)) },
		"its records expire": func(f *nodeFixture, _ func()) {
			f.configure("retention.bytes=1")
			f.settle()
		},
		"the loss is accepted": func(f *nodeFixture, _ func()) {
			must(f.t, f.AcceptLoss(f.t.Context(), f.shard, Range{10, 20}))
			f.expectProblems("when the command returns")
		},
	} {
		t.Run(name, func(t *testing.T) {
			withNode(t, func(t *testing.T, f *nodeFixture) {
				putBack := f.loseUploadedObject()
				_, _ = f.consume(10)
				f.sleep(2 * tickInterval)
				if !f.hasProblem(OpAudit) {
					t.Fatal("the status does not show the damage")
				}
				end(f, putBack)
				f.settle()
				if f.hasProblem(OpAudit) {
					t.Errorf("the status still has %+v", f.Status().Problems)
				}
				_, err := f.Check(t.Context(), f.shard, true)
				must(t, err)
				listings := f.onRequest(storetest.OpList, "", nil)
				if f.settle(); listings.Load() > 0 {
					t.Error("the check of an intact shard has caused an audit")
				}
			})
		})
	}
}

func TestAuditInSeveralStepsReportsDamageThroughoutButNoPastFailure(t *testing.T) {
	for _, damaged := range []bool{true, false} {
		withNode(t, func(t *testing.T, f *nodeFixture) {
			if putBack := f.loseUploadedObject(); !damaged {
				putBack()
				f.failStore(storetest.OpList, "")
			}
			f.newTerm()
			f.settle()
			f.expectProblems("after the first audit", OpAudit)
			f.store.SetPageSize(1)
			listings := f.onRequest(storetest.OpList, "", nil)
			for i := 0; listings.Load() == 0 && i < 100; i++ {
				f.sleep(tickInterval)
			}
			if listings.Load() == 0 || f.hasProblem(OpAudit) != damaged {
				t.Errorf("after the next audit's first step, the status has %+v", f.Status().Problems)
			}
		})
	}
}

func TestLargeShardIsAuditedInFullOnlyForAReason(t *testing.T) {
	testutil.SlowWithRace(t)
	withNodeOptions(t, fixtureOptions{segmentBytes: 2 * recordBytes}, func(t *testing.T, f *nodeFixture) {
		f.produce(maxExpiredEntries + 50)
		f.sleep(2 * settleTime)
		f.store.SetPageSize(600)
		failOnce := func(op storetest.Op, part string) {
			f.failStore(op, part)
			f.produce(1)
			f.sleep(2 * claimInterval)
			f.store.SetHook(nil)
		}
		// auditsAfter reports whether unlisted objects at the end and at the start of the shard are deleted.
		auditsAfter := func(cause func()) (recent, full bool) {
			first, last := f.newObjectName(5, manifestSuffix), f.newObjectName(f.tier().End, manifestSuffix)
			for _, name := range []string{first, last} {
				f.store.Set(name, []byte("left by a crash"))
			}
			cause()
			f.sleep(3 * settleTime)
			recent, full = !f.hasObject(last), !f.hasObject(first)
			f.store.Set(first, nil)
			f.store.Set(last, nil)
			return recent, full
		}
		for _, c := range []struct {
			event        string
			cause        func()
			recent, full bool
		}{
			{"nothing", func() {}, false, false},
			{"a new term", f.newTerm, true, false},
			{"a failed upload", func() { failOnce(storetest.OpPut, recordsSuffix) }, true, false},
			{"a failed deletion", func() { failOnce(storetest.OpDelete, "") }, true, true},
			{"a failure of retention", func() {
				must(t, f.deleteRecords(1))
				failOnce(storetest.OpGet, recordsSuffix)
			}, true, true},
			{"a rejected commit whose objects cannot be deleted", func() {
				f.onTierUpdate(func(metadata.Tier, func() metadata.Result) (metadata.Result, error) {
					f.metadata.setHook(nil)
					return metadata.Result{Err: errcode.New(errcode.NotReady, "rejected")}, nil
				})
				f.failStore(storetest.OpDelete, recordsSuffix)
				f.produce(1)
			}, true, true},
			{"a takeover", f.takeOverAgain, true, true},
			{"a new term before the first upload since", f.newTerm, true, true},
			{"a new term after that upload", func() {
				f.produce(1)
				f.settle()
				f.newTerm()
			}, true, false},
			{"30 hours", func() { f.suspend(30 * time.Hour) }, true, true},
			{"a further hour", func() { f.suspend(time.Hour) }, false, false},
		} {
			recent, full := auditsAfter(c.cause)
			if full && !c.full { // the daily audit comes at a random time, which may be just now
				recent, full = auditsAfter(c.cause)
			}
			if recent != c.recent || full != c.full {
				t.Errorf("after %s, the newest objects were audited: %t, and the oldest: %t", c.event, recent, full)
			}
		}

		// The other owner may have changed the part that the audit has already seen.
		var listings atomic.Int64
		lastPage, resume := make(chan struct{}, 1), make(chan struct{})
		f.onRequest(storetest.OpList, "", func(_ context.Context, do func() error) error {
			if listings.Add(1) == 2 {
				lastPage <- struct{}{}
				<-resume
			}
			return do()
		})
		f.requestAudit(f.shard)
		f.settle()
		old := f.newObjectName(5, manifestSuffix)
		f.store.Set(old, []byte("left by the other owner"))
		f.takeOverAgain()
		f.sleep(claimInterval + tickInterval)
		close(resume)
		if f.sleep(2 * settleTime); len(lastPage) == 0 || f.hasObject(old) {
			t.Error("no full audit has followed a takeover during the last step of an audit")
		}

		f.onTierUpdate(func(next metadata.Tier, do func() metadata.Result) (metadata.Result, error) {
			if n := f.tier().Objects - next.Objects; n > maxExpiredEntries {
				t.Errorf("one step of retention holds %d entries, a number that grows with the shard", n)
			}
			return do(), nil
		})
		must(t, f.deleteRecords(f.tier().End))
		f.settle()
		if left := f.objects(""); len(left) > 2 { // the failed uploads keep theirs for minOrphanAge
			t.Errorf("%d objects remain after all records were deleted", len(left))
		}
	})
}

func TestOperatorsCommandWaitsForThePassAndForAClaim(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.loseUploadedObject()
		acceptWithin := func(d time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), d)
			defer cancel()
			return f.AcceptLoss(ctx, f.shard, Range{10, 20})
		}
		var uploading atomic.Bool
		f.onRequest(storetest.OpPut, recordsSuffix, func(_ context.Context, do func() error) error {
			if !uploading.Swap(true) {
				time.Sleep(5 * time.Second)
			}
			return do()
		})
		f.produce(10)
		f.sleep(tickInterval)
		if err := acceptWithin(time.Second); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("during an upload, the command returned %v", err)
		}
		f.settle()
		f.failStore(storetest.OpPut, f.claimName())
		f.newTerm()
		if err := acceptWithin(time.Hour); !errors.Is(err, errUnclaimed) {
			t.Errorf("without a claim in the new term, the command returned %v", err)
		}
		f.store.SetHook(nil)
		f.settle()
		f.secondsToNextClaim()
		f.newTerm()
		began := time.Now()
		if must(t, f.AcceptLoss(t.Context(), f.shard, Range{})); time.Since(began) > claimInterval {
			t.Errorf("the command took %v, longer than until the next claim", time.Since(began))
		}
		f.restart()
		must(t, acceptWithin(time.Hour))
		for range maxPasses {
			must(t, f.AcceptLoss(t.Context(), f.shard, Range{}))
		}
		f.produce(10)
		f.settle()
		f.expectOffsets("after the commands", 0, 50, 50)
	})
}

func TestRolledSegmentStaysOnDiskWhileTheLocalLimitNeedsIt(t *testing.T) {
	withNodeOptions(t, fixtureOptions{segmentBytes: 2200 * recordBytes}, func(t *testing.T, f *nodeFixture) {
		f.produce(2100)
		f.configure("segment.bytes=1048576", "local.retention.bytes=1048576")
		if f.settle(); f.tier().End == 0 || f.bounds().LocalStart > 0 {
			t.Errorf("the log is %+v with uploads up to %d, so it keeps less than its limit", f.bounds(), f.tier().End)
		}
	})
}

func TestLagIgnoresAnEmptyActiveSegment(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.failStore(storetest.OpPut, recordsSuffix)
		f.produce(5)
		size := f.activeSegmentBytes()
		f.advanceClock(2000 * 24 * time.Hour) // beyond segment.ms
		_, err := f.logs[0].Maintain(t.Context())
		must(t, err)
		f.settle()
		if got := f.Status().Shards; got[0].LagBytes != size {
			t.Errorf("the status is %+v, want a lag of %d bytes", got, size)
		}
	})
}

func TestMetadataThatHasLostUploadsFindsThemBeforeItUploadsMore(t *testing.T) {
	for name, lostFirstTier := range map[string]bool{"Tier without objects": false, "no Tier": true} {
		t.Run(name, func(t *testing.T) {
			withNode(t, func(t *testing.T, f *nodeFixture) {
				recovered := f.tier()
				if lostFirstTier {
					recovered = nil
				}
				f.produce(25)
				f.settle()
				f.stop()
				f.editTopic(func(topic *metadata.Topic) { topic.Partitions[0].Tier = recovered })
				f.newTerm()
				f.produce(10)
				before := f.objects("")
				f.failStore(storetest.OpList, "")
				f.start()
				f.sleep(2 * settleTime)
				f.expectProblems("while the store cannot be listed", OpAudit)
				if got := f.objects(""); !slices.Equal(got, before) {
					t.Errorf("the objects changed from %v to %v before a listing found the lost uploads", before, got)
				}
				f.store.SetHook(nil)
				f.sleep(2 * settleTime)
				f.expectOffsets("after the audit", 0, 30, 30)
				f.expectRecords(0, 35)
			}, keepLittleLocally)
		})
	}
}

func TestUploadsResumeSoonAfterNoOtherReplicaCanHaveTheMissingRecords(t *testing.T) {
	withSmallPages(t, fixtureOptions{}, func(_ *testing.T, f repairFixture) {
		setReplicas := func(replicas ...ids.BrokerID) {
			f.editTopic(func(t *metadata.Topic) {
				p := &t.Partitions[0]
				p.Replicas, p.Epoch, p.Version = replicas, p.Epoch+1, p.Version+1
			})
		}
		f.produce(21)
		f.loseFirstSegment()
		setReplicas(1, f.register("n2"))
		f.start()
		f.sleep(4 * minDamagePause) // audits of other damage would be minutes apart by now
		f.expectOffsets("while the other replica may have the first segment", 0, 10, 0)
		setReplicas(1)
		f.sleep(2 * settleTime)
		f.expectOffsets("after the other replica was removed", 10, 10, 20)
	})
}

// A step without a store ID would take the cluster for a copy, and the status would then ask for a takeover.
func TestStepNamesTheWrongStoreIfThatIsFoundAfterItWasPlanned(t *testing.T) {
	for name, run := range map[string]func(*pass, context.Context) error{
		"upload":      (*pass).upload,
		"retention":   (*pass).applyRetention,
		"trim":        (*pass).trim,
		"repair":      (*pass).repairIfPossible,
		"accept loss": func(p *pass, ctx context.Context) error { return p.acceptLoss(ctx, Range{10, 20}) },
	} {
		t.Run(name, func(t *testing.T) {
			withNode(t, func(t *testing.T, f *nodeFixture) {
				f.produce(35)
				f.settle()
				f.produce(10)
				f.configure(keepLittleLocally)
				must(t, f.deleteRecords(10))
				w := f.worker(f.shard)
				p := w.plan(true)
				f.store.Set(f.claimName(), nil)
				_ = f.Service.store.check(t.Context(), f.metadata.Image()) // it fails
				err := run(w.newPass(p), t.Context())
				if err == nil || !strings.Contains(err.Error(), "is not the one that holds the cluster's records") {
					t.Errorf("the step returned %v, want an error that names the wrong store", err)
				}
			})
		})
	}
}

func TestTopicMayBeDeletedWhileItsWorkIsPlanned(t *testing.T) {
	var onClock atomic.Pointer[func()]
	opts := fixtureOptions{adjust: func(o *Options) {
		o.Now = func() time.Time {
			if hook := onClock.Swap(nil); hook != nil {
				(*hook)()
			}
			return time.Now()
		}
	}}
	withNodeOptions(t, opts, func(t *testing.T, f *nodeFixture) {
		f.secondsToNextClaim() // a claim reads the clock too
		deleteTopic := f.deleteTopic
		onClock.Store(&deleteTopic)
		if f.sleep(2 * tickInterval); f.topic() != nil || len(f.Status().Shards) > 0 {
			t.Errorf("the status is %+v for the topic %+v", f.Status(), f.topic())
		}
	})
}

func TestUploadMayFailWhileTheLeadersLeaseHasLapsed(t *testing.T) {
	var lapsed atomic.Bool
	opts := fixtureOptions{adjust: func(o *Options) {
		term := o.Term
		o.Term = func(id ids.ShardID) *replica.Term {
			if lapsed.Load() {
				return nil
			}
			return term(id)
		}
	}}
	withNodeOptions(t, opts, func(t *testing.T, f *nodeFixture) {
		f.onRequest(storetest.OpPut, recordsSuffix, stallRequest)
		f.produce(11)
		f.sleep(2 * tickInterval)
		goroutines := runtime.NumGoroutine()
		if f.sleep(20 * time.Second); runtime.NumGoroutine() > goroutines+5 {
			t.Error("goroutines pile up behind a stalled upload")
		}
		lapsed.Store(true)
		f.store.SetHook(nil)
		f.settle()
		f.expectProblems("without the lease")
		lapsed.Store(false)
		f.settle()
		f.expectOffsets("with the lease", 0, 0, 10)
	})
}

func TestReadersCauseALimitedNumberOfAuditsInAnHour(t *testing.T) {
	opts := fixtureOptions{configs: []string{keepLittleLocally}, segmentBytes: 2 * recordBytes}
	withNodeOptions(t, opts, func(t *testing.T, f *nodeFixture) {
		f.produce(maxReportedDamage + 5)
		f.settle()
		for _, name := range f.objects(recordsSuffix) {
			f.store.Set(name, nil)
		}
		expectAudit := func(from, to ids.Offset, want bool) {
			t.Helper()
			before := f.count(string(OpAudit))
			for off := from; off < to; off++ {
				_, _ = f.consume(off) // it fails
			}
			if f.sleep(2 * minAuditInterval); (f.count(string(OpAudit)) > before) != want {
				t.Errorf("after reads from %d to %d, want an audit: %t", from, to, want)
			}
		}
		expectAudit(0, maxReportedDamage, true)
		expectAudit(maxReportedDamage, maxReportedDamage+1, false)
		f.suspend(maxDamagePause)
		f.settle()
		expectAudit(0, 1, true)
	})
}

func TestAuditThatAnOutageInterruptsIsNoDamage(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.produce(25)
		f.settle()
		f.failStore(storetest.OpList, "")
		f.newTerm()
		f.settle()
		f.expectProblems("during the outage", OpAudit)
		f.requestAudit(f.shard)
		f.sleep(time.Minute)
		listings := f.onRequest(storetest.OpList, "", nil)
		f.sleep(2 * settleTime)
		if f.expectProblems("after the outage"); listings.Load() < 2 {
			t.Error("the audit that was requested meanwhile has been postponed, as if only an operator could help")
		}
	})
}
