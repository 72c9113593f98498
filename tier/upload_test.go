package tier

import (
	"context"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/objectstore"
	"github.com/felixlog/felix/internal/objectstore/storetest"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

func TestRolledSegmentsAreUploadedTrimmedAndStayReadable(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.produce(35)
		f.settle()
		f.expectOffsets("after three segments have rolled", 0, 30, 30)
		f.expectRecords(0, 35)
		f.newTerm()
		f.restart()
		f.produce(10)
		f.sleep(3 * settleTime)
		f.expectOffsets("after a restart", 0, 40, 40)
		f.expectRecords(0, 45)
		f.expectProblems("at the end")
		if records, heads := f.objects(recordsSuffix), f.objects(manifestSuffix); len(records) != 4 || len(heads) != 1 {
			t.Errorf("the store has %v and %v, want one object for each segment and one head", records, heads)
		}
	}, keepLittleLocally)
}

func TestUploadsRecordTheirTotalsEpochsAndTakeovers(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.produce(15)
		first := f.bounds().Epoch
		f.settle()
		f.newTerm()
		f.produce(10)
		f.settle()
		f.takeOverAgain()
		f.produce(10)
		f.settle()
		f.produce(10)
		f.settle()
		got := f.tier()
		epochs := []metadata.EpochStart{{Epoch: first}, {Epoch: first + 1, Offset: 15}}
		takeovers := []metadata.TakeoverStart{{}, {Takeover: 1, Offset: 20}}
		if !slices.Equal(got.Epochs, epochs) || !slices.Equal(got.Takeovers, takeovers) {
			t.Errorf("got %+v, want %v and %v, by which a repair tells histories apart", got, epochs, takeovers)
		}
		var stored int
		for _, name := range f.objects(recordsSuffix) {
			stored += len(f.store.Objects()[name])
		}
		if got.Objects != 4 || got.Bytes != int64(stored) {
			t.Errorf("got %+v, want the totals of 4 objects with %d bytes", got, stored)
		}
		f.expectCount("uploaded_objects", 4)
		f.expectCount("uploaded_bytes", stored)
		f.expectCount("orphans", 0)
	})
}

func TestRecordsAreSyncedBeforeTheirUpload(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.onRequest(storetest.OpPut, recordsSuffix, func(_ context.Context, do func() error) error {
			if b := f.logs[0].Bounds(); b.DurableEnd < b.End {
				t.Errorf("the log is %+v, so a power failure could lose uploaded records", b)
			}
			return do()
		})
		f.produce(5)
		f.settle()
		f.expectOffsets("after the upload of the active segment", 0, 5, 5)
	}, "local.retention.ms=1")
}

func TestBacklogIsUploadedAtOnceInCommitsOfLimitedSize(t *testing.T) {
	withNodeOptions(t, fixtureOptions{segmentBytes: 2 * recordBytes}, func(t *testing.T, f *nodeFixture) {
		f.onTierUpdate(func(next metadata.Tier, do func() metadata.Result) (metadata.Result, error) {
			if n := next.Objects - f.tier().Objects; n > maxCommitObjects {
				t.Errorf("%d objects wait for one commit, and a failure would waste them all", n)
			}
			return do(), nil
		})
		f.produce(101)
		f.sleep(tickInterval)
		f.expectOffsets("after one tick", 0, 0, 100)
	})
}

func TestFailedUploadCommitsTheObjectsBeforeIt(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.produce(45)
		f.store.SetHook(func(_ context.Context, op storetest.Op, name string, do func() error) error {
			if op == storetest.OpPut && strings.Contains(name, cursorAt(20)) && strings.HasSuffix(name, recordsSuffix) {
				return errStoreDown
			}
			return do()
		})
		f.sleep(2 * settleTime)
		f.expectOffsets("while the third object fails", 0, 0, 20)
		if p := f.expectProblems("while the third object fails", OpUpload)[0]; !strings.Contains(p.Message, "is down") {
			t.Errorf("the problem %+v does not name its cause", p)
		}
		f.store.SetHook(nil)
		f.sleep(2 * settleTime)
		f.expectOffsets("after the outage", 0, 0, 40)
		f.expectProblems("after the outage")
	})
}

func TestStalledUploadIsGivenUpAndRepeated(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.onRequest(storetest.OpPut, recordsSuffix, stallRequest)
		f.produce(11)
		f.sleep(requestTimeout)
		f.expectProblems("before the timeout")
		f.store.SetHook(nil)
		f.sleep(tickInterval)
		if p := f.expectProblems("at the timeout", OpUpload)[0]; !strings.Contains(p.Message, "no progress") {
			t.Errorf("the problem %+v does not name its cause", p)
		}
		f.settle()
		f.expectOffsets("after the next attempt", 0, 0, 10)
	})
}

func TestUploadKeepsToTheRateLimitWithoutCountingAsStalled(t *testing.T) {
	opts := fixtureOptions{segmentBytes: 150 * recordBytes, adjust: func(o *Options) { o.UploadBytesPerSecond = 1500 }}
	withNodeOptions(t, opts, func(t *testing.T, f *nodeFixture) {
		f.produce(150)
		f.sleep(95 * time.Second)
		f.expectOffsets("before the limit allows the whole object", 0, 0, 0)
		f.sleep(10 * time.Second)
		if f.tier().End == 0 {
			t.Errorf("nothing was uploaded: %+v", f.Status())
		}
		f.expectCount(string(OpUpload), 0)
	})
}

func TestStalledUploadIsGivenUpAfterAWaitForTheRateLimit(t *testing.T) {
	opts := fixtureOptions{adjust: func(o *Options) { o.UploadBytesPerSecond = recordBytes }}
	withNodeOptions(t, opts, func(_ *testing.T, f *nodeFixture) {
		f.onRequest(storetest.OpPut, recordsSuffix, stallRequest)
		f.produce(11)
		f.sleep(requestTimeout + settleTime)
		f.expectProblems("after the timeout", OpUpload)
	})
}

func TestUploadThatFailsBeforeItsBodyIsSentEndsAtOnce(t *testing.T) {
	for _, rate := range []int64{0, 10} {
		opts := fixtureOptions{adjust: func(o *Options) { o.UploadBytesPerSecond = rate }}
		withNodeOptions(t, opts, func(t *testing.T, f *nodeFixture) {
			f.onRequest(storetest.OpGet, f.claimName(), func(context.Context, func() error) error {
				time.Sleep(time.Millisecond)
				return errStoreDown
			})
			f.produce(11)
			f.sleep(2 * tickInterval)
			if p := f.expectProblems("after the failure", OpUpload)[0]; !strings.Contains(p.Message, "is down") {
				t.Errorf("the problem %+v does not name its cause", p)
			}
		})
	}
}

func TestLargeUploadsPauseOnlyWhileNothingElseIsDue(t *testing.T) {
	withNodeOptions(t, fixtureOptions{segmentBytes: 400 * recordBytes}, func(t *testing.T, f *nodeFixture) {
		var paused []bool
		f.onRequest(storetest.OpPut, recordsSuffix, func(_ context.Context, do func() error) error {
			paused = append(paused, time.Now().Nanosecond() > 0) // passes begin at whole seconds
			return do()
		})
		f.produce(800)
		f.settle()
		f.produce(400)
		f.settle()
		if want := []bool{false, true, true}; !slices.Equal(paused, want) {
			t.Errorf("the uploads paused as in %v, want %v", paused, want)
		}
		f.configure(keepLittleLocally)
		f.settle()
		f.expectRecords(0, 1200)
	})
}

func TestManifestIsNotCommittedIfTheStoreHasChangedDuringTheUpload(t *testing.T) {
	withNode(t, func(_ *testing.T, f *nodeFixture) {
		f.onRequest(storetest.OpPut, manifestSuffix, func(_ context.Context, do func() error) error {
			f.store.Set(f.claimName(), nil)
			return do()
		})
		f.produce(11)
		f.settle()
		f.expectOffsets("after an upload to another store", 0, 0, 0)
	})
}

func TestObjectsOfAFailedCommitAreDeletedOnlyIfItCannotTakeEffect(t *testing.T) {
	rejected := metadata.Result{Err: errcode.New(errcode.NotLeader, "deposed")}
	for name, c := range map[string]struct {
		result      metadata.Result
		err         error
		wantObjects int
	}{
		"rejected":        {rejected, nil, 0},
		"unknown outcome": {metadata.Result{}, context.DeadlineExceeded, 5},
	} {
		t.Run(name, func(t *testing.T) {
			withNodeOptions(t, fixtureOptions{adjust: smallPages}, func(t *testing.T, f *nodeFixture) {
				f.onTierUpdate(func(metadata.Tier, func() metadata.Result) (metadata.Result, error) {
					return c.result, c.err
				})
				f.produce(35)
				f.sleep(tickInterval)
				if got := f.objects(""); len(got) != c.wantObjects {
					t.Errorf("the store has %v, want %d objects", got, c.wantObjects)
				}
			})
		})
	}
}

func TestUploadGivesWayToAnEarlierOneWhoseCommitArrivesLate(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.delayNextTierUpdate()
		f.produce(25)
		f.sleep(tickInterval)
		earlier := f.objects("")
		f.sleep(2 * settleTime)
		if got := f.objects(""); !slices.Equal(got, earlier) {
			t.Errorf("the store has %v, want the committed %v", got, earlier)
		}
		f.expectOffsets("after both commits", 0, 20, 20)
		f.expectRecords(0, 25)
		f.expectProblems("after both commits")
	}, keepLittleLocally)
}

func TestDeletionOfRecordsMayOvertakeTheirUpload(t *testing.T) {
	for _, start := range []ids.Offset{5, 15, 33} {
		withNode(t, func(t *testing.T, f *nodeFixture) {
			var deleted atomic.Bool
			f.onRequest(storetest.OpPut, recordsSuffix, func(_ context.Context, do func() error) error {
				if !deleted.Swap(true) {
					if err := f.deleteRecords(start); err != nil {
						t.Error(err)
					}
				}
				return do()
			})
			f.produce(35)
			f.sleep(2 * settleTime)
			f.expectOffsets("after the deletion", start, max(start, 30), max(start, 30))
			f.expectRecords(start, 35)
			f.expectTidyStore("after the deletion")
			f.expectCount(string(OpUpload), 0)
		}, keepLittleLocally)
	}
}

// uploadCountingStore counts the uploads in flight. The hook of storetest.Memory sees one only after its whole body.
type uploadCountingStore struct {
	objectstore.Store
	inFlight atomic.Int64
}

func (s *uploadCountingStore) Upload(ctx context.Context, name string, r io.Reader, size int64, sum [16]byte) error {
	s.inFlight.Add(1)
	defer s.inFlight.Add(-1)
	return s.Store.Upload(ctx, name, r, size, sum)
}

func TestDeleteRecordsDuringAnUploadIsNotReportedAsAFailure(t *testing.T) {
	store := new(uploadCountingStore)
	opts := fixtureOptions{segmentBytes: 3 << 20, adjust: func(o *Options) {
		store.Store = o.Store
		o.Store, o.UploadBytesPerSecond = store, 100<<10
	}}
	withNodeOptions(t, opts, func(t *testing.T, f *nodeFixture) {
		f.produceMebibytes(3)
		f.sleep(3 * time.Second)
		if n := store.inFlight.Load(); n != 1 {
			t.Fatalf("%d uploads are in flight, want one for DeleteRecords to interrupt", n)
		}
		must(t, f.deleteRecords(3))
		f.sleep(2 * settleTime)
		f.expectCount("uploaded_objects", 0)
		f.expectCount(string(OpUpload), 0)
	})
}

// produceMebibytes appends n records of 1 MiB each.
func (f *nodeFixture) produceMebibytes(n int) {
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
	b.Append(f.now().UnixMilli(), nil, make([]byte, 1<<20))
	batch, err := b.Build()
	must(f.t, err)
	for range n {
		f.appendTo(f.shard, log.AppendInput{Batch: slices.Clone(batch)})
	}
}

func TestLargeBacklogIsCommittedInPartsSoThatItsSegmentsCanLeaveTheDisk(t *testing.T) {
	testutil.SlowWithRace(t)
	withNodeOptions(t, fixtureOptions{segmentBytes: 3 << 20}, func(t *testing.T, f *nodeFixture) {
		var ends []ids.Offset
		f.onTierUpdate(func(next metadata.Tier, do func() metadata.Result) (metadata.Result, error) {
			ends = append(ends, next.End)
			return do(), nil
		})
		f.produceMebibytes(35)
		f.settle()
		if want := []ids.Offset{32, 34}; !slices.Equal(ends, want) {
			t.Errorf("the commits end at %v MiB, want %v", ends, want)
		}
	})
}
