package tier

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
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

// repairFixture is a node whose manifests have two entries in each page.
type repairFixture struct{ *nodeFixture }

func withSmallPages(t *testing.T, opts fixtureOptions, test func(t *testing.T, f repairFixture)) {
	t.Helper()
	opts.adjust = func(o *Options) { o.PageEntries = 2 }
	withNodeOptions(t, opts, func(t *testing.T, f *nodeFixture) {
		f.settle()
		test(t, repairFixture{f})
	})
}

// withSevenObjects runs test when the offsets 0 to 69 are in objects of ten records. The log ends at 71.
func withSevenObjects(t *testing.T, localStart ids.Offset, test func(t *testing.T, f repairFixture)) {
	t.Helper()
	withSmallPages(t, fixtureOptions{}, func(t *testing.T, f repairFixture) {
		f.produce(71)
		f.uploadAndTrim(localStart)
		f.expectOffsets("at first", 0, localStart, 70)
		test(t, f)
	})
}

func (f repairFixture) uploadAndTrim(localStart ids.Offset) {
	f.t.Helper()
	f.settle()
	l, _ := f.term().Tiered()
	must(f.t, l.Trim(localStart))
	f.settle()
}

// objectAt returns the name of the first object with the suffix whose name begins with the offset.
func (f repairFixture) objectAt(off ids.Offset, suffix string) string {
	f.t.Helper()
	for _, name := range f.objects(suffix) {
		if id, _, _ := parseName(name); id.Offset == off {
			return name
		}
	}
	f.t.Fatalf("no object at offset %d among %v", off, f.objects(suffix))
	return ""
}

// lose deletes an object from the store and empties the cache. It returns a function that puts the object back.
func (f repairFixture) lose(name string) (putBack func()) {
	data := f.store.Objects()[name]
	f.store.Set(name, nil)
	f.cache.expire(time.Now())
	return func() { f.store.Set(name, data) }
}

func (f repairFixture) loseRecords(off ids.Offset) (putBack func()) {
	return f.lose(f.objectAt(off, recordsSuffix))
}

func (f repairFixture) loseHead() { f.lose(f.bucket(f.shard).dir + f.tier().Manifest) }

// losePage deletes the page with the entries of the offsets in r.
func (f repairFixture) losePage(r Range) {
	f.t.Helper()
	objects := f.store.Objects()
	for _, name := range f.objects(pageSuffix) {
		p, err := parsePage(objects[name], f.shard)
		if err == nil && len(p.entries) > 0 && p.entries[0].Offset == r.Start && p.end() == r.End {
			f.lose(name)
			return
		}
	}
	f.t.Fatalf("no page has the offsets %v", r)
}

// flipByte corrupts an object without changing its size.
func (f repairFixture) flipByte(name string, pos int) {
	data := slices.Clone(f.store.Objects()[name])
	data[pos] ^= 1
	f.store.Set(name, data)
	f.cache.expire(time.Now())
}

// addUnlisted stores the local records in r as a deposed leader would have, whose commit then failed.
func (f repairFixture) addUnlisted(r Range) {
	f.t.Helper()
	must(f.t, f.worker(f.shard).runNow(f.t.Context(), func(p *pass, ctx context.Context) error {
		_, err := p.uploadObject(ctx, p.newObjectID(r.Start), r.End)
		return err
	}))
}

// repairRange runs the repair of an audit that has found damage among the given offsets.
func (f repairFixture) repairRange(r Range) error {
	return f.worker(f.shard).runNow(f.t.Context(), func(p *pass, ctx context.Context) error {
		return p.repair(ctx, r, nil)
	})
}

// restoreTier makes the metadata go back in time.
func (f repairFixture) restoreTier(old *metadata.Tier) {
	f.editTopic(func(t *metadata.Topic) { t.Partitions[0].Tier = old })
}

// expectLost checks that exactly the given offsets are lost, and that the store has no other damage.
func (f repairFixture) expectLost(when string, want ...Range) {
	f.t.Helper()
	head := f.tier().Manifest
	report, err := f.Check(f.t.Context(), f.shard, true)
	if f.tier().Manifest != head {
		f.t.Fatalf("%s: the manifest was damaged, and the check had to repair it", when)
	}
	if err != nil || !slices.Equal(report.Lost, want) || len(report.Damage) != len(want) {
		f.t.Fatalf("%s: the check returned %+v and %v, want the lost offsets %v", when, report, err, want)
	}
}

// expectAllBut checks that a reader gets from the log start to the end, and misses only the given offsets.
func (f repairFixture) expectAllBut(skipped ...Range) {
	f.t.Helper()
	var want []ids.Offset
	for off := f.bounds().Start; off < f.bounds().End; off++ {
		if !slices.ContainsFunc(skipped, func(r Range) bool { return r.Start <= off && off < r.End }) {
			want = append(want, off)
		}
	}
	if got, err := f.consume(f.bounds().Start); err != nil || !slices.Equal(got, want) {
		f.t.Fatalf("read %v and %v, want all records but %v", got, err, skipped)
	}
}

// expectReaderStopsAt checks that a reader gets an error with the given text at the offset.
func (f repairFixture) expectReaderStopsAt(off ids.Offset, text string) {
	f.t.Helper()
	got, err := f.consume(0)
	if len(got) != int(off) || errcode.Of(err) != errcode.StorageFailed || !strings.Contains(err.Error(), text) {
		f.t.Fatalf("read %d records and %v, want %d and an error with %q", len(got), err, off, text)
	}
}

// failEachRequest repeats an operation, and lets another of its requests for the shard's objects fail each time.
// It must then return an expected error and leave the Tier alone. The last attempt has no failure, and must succeed.
func (f repairFixture) failEachRequest(operation func() error, isExpected func(error) bool) {
	f.t.Helper()
	defer f.store.SetHook(nil)
	before, objects, dir := f.tier(), f.objects(""), f.bucket(f.shard).dir
	for failing := int32(1); ; failing++ {
		var requests atomic.Int32
		f.store.SetHook(func(_ context.Context, _ storetest.Op, name string, do func() error) error {
			if strings.HasPrefix(name, dir) && requests.Add(1) == failing {
				return errStoreDown
			}
			return do()
		})
		err := operation()
		if requests.Load() < failing {
			must(f.t, err)
			return
		}
		if !isExpected(err) || !f.tier().Equal(before) {
			f.t.Fatalf("request %d has failed, and the operation returned %v and left %+v", failing, err, f.tier())
		}
		// The next attempt would otherwise use the objects of this one, and make fewer requests.
		for _, name := range f.objects("") {
			if !slices.Contains(objects, name) {
				f.lose(name)
			}
		}
	}
}

func TestRepairRestoresAllRecordsAndUploadsOnlyThoseThatTheStoreLacks(t *testing.T) {
	testutil.SlowWithRace(t)
	for name, c := range map[string]struct {
		damage  func(f repairFixture)
		offsets Range
		uploads int
	}{
		"head":                  {repairFixture.loseHead, Range{0, 70}, 0},
		"head, in a late range": {repairFixture.loseHead, Range{40, 50}, 0},
		"first page":            {func(f repairFixture) { f.losePage(Range{0, 20}) }, Range{0, 10}, 0},
		"first page, in a late range": {
			func(f repairFixture) { f.losePage(Range{0, 20}) }, Range{40, 50}, 0,
		},
		"later page":                        {func(f repairFixture) { f.losePage(Range{20, 40}) }, Range{0, 70}, 0},
		"range within a lost page":          {func(f repairFixture) { f.losePage(Range{20, 40}) }, Range{30, 35}, 0},
		"page after the first of the range": {func(f repairFixture) { f.losePage(Range{20, 40}) }, Range{0, 21}, 0},
		"first local object":                {func(f repairFixture) { f.loseRecords(40) }, Range{40, 50}, 1},
		"range within an object":            {func(f repairFixture) { f.loseRecords(40) }, Range{45, 46}, 1},
		"last object":                       {func(f repairFixture) { f.loseRecords(60) }, Range{0, 70}, 1},
		"truncated object": {func(f repairFixture) {
			f.store.Set(f.objectAt(50, recordsSuffix), []byte("short"))
		}, Range{0, 70}, 1},
		"corrupt object": {func(f repairFixture) {
			f.flipByte(f.objectAt(50, recordsSuffix), 100)
			_, err := f.Check(f.t.Context(), f.shard, true)
			must(f.t, err)
		}, Range{0, 70}, 1},
		"head and a local object": {func(f repairFixture) {
			f.loseHead()
			f.loseRecords(50)
		}, Range{0, 70}, 1},
		"object with an unlisted copy": {func(f repairFixture) {
			name := f.objectAt(40, recordsSuffix)
			f.addUnlisted(Range{40, 55})
			f.lose(name)
		}, Range{45, 50}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withSevenObjects(t, 40, func(t *testing.T, f repairFixture) {
				c.damage(f)
				before := len(f.objects(recordsSuffix))
				must(t, f.repairRange(c.offsets))
				if uploads := len(f.objects(recordsSuffix)) - before; uploads != c.uploads || f.tier().Objects != 7 {
					t.Errorf("the repair has uploaded %d objects and lists %d, want %d and 7",
						uploads, f.tier().Objects, c.uploads)
				}
				f.expectLost("after the repair")
				f.uploadAndTrim(70)
				f.expectRecords(0, 71)
			})
		})
	}
}

func TestRepairThatFindsNothingBetterChangesNothing(t *testing.T) {
	withSevenObjects(t, 70, func(t *testing.T, f repairFixture) {
		before, name := f.tier(), f.objectAt(20, recordsSuffix)
		must(t, f.repairRange(Range{0, 70}))
		putBack := f.lose(name)
		for r, isDamaged := range map[Range]bool{{0, 20}: false, {0, 21}: true, {29, 30}: true, {30, 70}: false} {
			err := f.repairRange(r)
			if isDamaged != errors.Is(err, errMissing) || !isDamaged && err != nil {
				t.Errorf("the repair of %v returned %v, and the offsets 20 to 29 are lost", r, err)
			}
		}
		if !f.tier().Equal(before) {
			t.Errorf("the Tier has changed from %+v to %+v, so every audit would write a manifest", before, f.tier())
		}
		f.expectReaderStopsAt(20, name)
		putBack()
		f.settle()
		f.expectRecords(0, 71)
	})
}

func TestRepairKeepsTheEntryOfALostObjectSoThatItCanBePutBack(t *testing.T) {
	for localStart, lost := range map[ids.Offset]Range{25: {20, 25}, 40: {20, 30}} {
		withSevenObjects(t, localStart, func(t *testing.T, f repairFixture) {
			name := f.objectAt(20, recordsSuffix)
			putBack := f.lose(name)
			f.loseRecords(50)
			if err := f.repairRange(Range{0, 70}); !errors.Is(err, errMissing) || !strings.Contains(err.Error(), name) {
				t.Errorf("got %v, want an error that names %s", err, name)
			}
			f.expectLost("after the repair", lost)
			f.expectReaderStopsAt(20, name)
			putBack()
			f.uploadAndTrim(70)
			f.expectRecords(0, 71)
		})
	}
}

func TestUploadedOffsetsWithoutAnEntryStayAnErrorUntilTheirObjectIsBack(t *testing.T) {
	for _, lost := range []Range{{0, 10}, {20, 30}, {60, 70}} {
		withSevenObjects(t, 70, func(t *testing.T, f repairFixture) {
			f.loseHead()
			putBack := f.loseRecords(lost.Start)
			if err := f.repairRange(lost); !errors.Is(err, errMissing) {
				t.Errorf("got %v, want missing offsets", err)
			}
			f.expectLost("after the repair", lost)
			f.expectReaderStopsAt(lost.Start, "no object has the offsets")
			putBack()
			must(t, f.repairRange(lost))
			f.settle()
			f.expectRecords(0, 71)
		})
	}
}

func TestRepairNeverReplacesAnIntactListedObject(t *testing.T) {
	withSevenObjects(t, 0, func(t *testing.T, f repairFixture) {
		// The unlisted object fills a gap, and also has the records of the next entry.
		f.loseHead()
		f.addUnlisted(Range{20, 40})
		intact := f.objectAt(30, recordsSuffix)
		var putBack func()
		for _, name := range f.objects(recordsSuffix) {
			if id, _, _ := parseName(name); id.Offset == 20 {
				if isLong := len(f.store.Objects()[name]) > testSegmentBytes; isLong {
					putBack = f.lose(name)
				} else {
					f.lose(name)
				}
			}
		}
		l, _ := f.term().Tiered()
		must(t, l.Trim(70))
		if err := f.repairRange(Range{0, 70}); !errors.Is(err, errMissing) {
			t.Fatalf("got %v, want missing offsets", err)
		}
		putBack()
		must(t, f.repairRange(Range{0, 70}))
		f.expectRecords(0, 71)
		f.lose(intact)
		f.expectLost("without the listed object", Range{30, 40})
	})
}

func TestFailedRequestNeverMakesARepairDropRecords(t *testing.T) {
	for _, loseEntries := range []bool{false, true} {
		withSevenObjects(t, 20, func(t *testing.T, f repairFixture) {
			f.store.Set(f.objectAt(20, recordsSuffix), []byte("the object is truncated"))
			f.loseRecords(30)
			if loseEntries {
				f.losePage(Range{20, 40})
			}
			f.failEachRequest(func() error { return f.repairRange(Range{0, 70}) }, func(err error) bool {
				return errors.Is(err, errStoreDown)
			})
			f.expectLost("after the repair")
		})
	}
}

func TestRepairFindsAReplacementThatBeginsBeforeItsRange(t *testing.T) {
	withSevenObjects(t, 0, func(t *testing.T, f repairFixture) {
		f.addUnlisted(Range{20, 40})
		f.addUnlisted(Range{20, 40})
		f.uploadAndTrim(70)
		// The first unlisted object replaces the original one, and the second replaces the first.
		for _, offsets := range []Range{{0, 70}, {30, 40}} {
			m, err := f.storedManifest(t.Context(), f.bucket(f.shard), f.tier())
			must(t, err)
			listed, _, err := m.first(t.Context(), 30)
			must(t, err)
			f.lose(f.bucket(f.shard).dir + listed.name())
			must(t, f.repairRange(offsets))
		}
		f.expectRecords(0, 71)
	})
}

func TestRepairReplacesALostHeadEvenIfNoObjectRemains(t *testing.T) {
	withSevenObjects(t, 70, func(t *testing.T, f repairFixture) {
		for _, name := range f.objects("") {
			f.lose(name)
		}
		if err := f.repairRange(Range{0, 70}); !errors.Is(err, errMissing) {
			t.Errorf("got %v, want missing offsets", err)
		}
		f.expectLost("after the repair", Range{0, 70})
		f.produce(10)
		f.settle()
		f.expectOffsets("uploads must continue", 0, 70, 80)
	})
}

func TestRepairChangesNothingWhileTheStoreLooksEmpty(t *testing.T) {
	withSevenObjects(t, 70, func(t *testing.T, f repairFixture) {
		before, objects := f.tier(), f.store.Objects()
		for name := range objects {
			f.lose(name)
		}
		if err := f.repairRange(Range{0, 70}); err == nil || isDamage(err) || !f.tier().Equal(before) {
			t.Errorf("the repair in an unmounted store returned %v, and left %+v", err, f.tier())
		}
	})
}

func TestRepairDropsADamagedPageOfDeletedRecords(t *testing.T) {
	for _, start := range []ids.Offset{20, 25, 40, 70} {
		withSevenObjects(t, 70, func(t *testing.T, f repairFixture) {
			f.losePage(Range{0, 20})
			must(t, f.deleteRecords(start))
			f.sleep(2 * settleTime)
			f.expectProblems("after the repair")
			if got, want := len(f.objects(recordsSuffix)), 7-int(start/10); got != want || f.tier().Objects != int64(want) {
				t.Errorf("from %d: %d objects remain and %d are listed, want %d", start, got, f.tier().Objects, want)
			}
			f.expectRecords(start, 71)
		})
	}
}

func TestRepairAmongDeletedOffsetsKeepsAllLaterRecords(t *testing.T) {
	withSevenObjects(t, 70, func(t *testing.T, f repairFixture) {
		must(t, f.deleteRecords(25))
		f.loseHead()
		must(t, f.repairRange(Range{0, 20}))
		f.expectRecords(25, 71)
	})
}

func TestReplacedPagesAreDeletedSoonAfterARepair(t *testing.T) {
	withSevenObjects(t, 0, func(t *testing.T, f repairFixture) {
		pages := len(f.objects(pageSuffix))
		f.loseRecords(0)
		must(t, f.repairRange(Range{0, 70}))
		f.sleep(2 * settleTime)
		if got := f.objects(pageSuffix); len(got) != pages {
			t.Errorf("the store has the pages %v, want %d", got, pages)
		}
	})
}

// withLostCommits runs test when the metadata has lost the commits of the objects from tieredEnd to 40, whose records
// are no longer local. Each ten records have a new leader epoch, which test gets.
func withLostCommits(t *testing.T, tieredEnd ids.Offset, test func(*testing.T, repairFixture, []ids.LeaderEpoch)) {
	t.Helper()
	withSmallPages(t, fixtureOptions{}, func(t *testing.T, f repairFixture) {
		old, epochs := f.tier(), []ids.LeaderEpoch{}
		f.produce(1)
		for f.bounds().End < 41 {
			f.newTerm()
			f.produce(10)
			f.settle()
			if epochs = append(epochs, f.term().EpochAt(f.bounds().End-1)); f.tier().End == tieredEnd {
				old = f.tier()
			}
		}
		f.uploadAndTrim(40)
		f.restoreTier(old)
		test(t, f, epochs)
	})
}

func TestRepairListsTheObjectsOfLostCommitsWithTheirEpochs(t *testing.T) {
	for _, tieredEnd := range []ids.Offset{0, 20} {
		withLostCommits(t, tieredEnd, func(t *testing.T, f repairFixture, epochs []ids.LeaderEpoch) {
			f.settle()
			f.expectOffsets("after the repair", 0, 40, 40)
			f.expectRecords(0, 41)
			for i, want := range epochs {
				if off := ids.Offset(10*i + 1); f.tier().EpochAt(off) != want {
					t.Errorf("offset %d is not in epoch %d, so a consumer would see a truncation: %+v", off, want, f.tier())
				}
			}
			// The next repair recognizes them as this history's.
			f.loseHead()
			must(t, f.repairRange(Range{0, 40}))
		})
	}
}

// The log may continue differently from the unused rest of an object, and a Tier keeps the first epoch for an offset.
func TestRepairTakesNoEpochFromTheUnusedRestOfAnObject(t *testing.T) {
	withSmallPages(t, fixtureOptions{}, func(t *testing.T, f repairFixture) {
		old, first := f.tier(), f.term().FirstEpoch()
		f.produce(5)
		f.newTerm()
		f.produce(6)
		f.uploadAndTrim(5)
		f.restoreTier(old)
		must(t, f.repairRange(Range{0, 5}))
		want := []metadata.EpochStart{{Epoch: first, Offset: 0}}
		if got := f.tier(); got.End != 5 || !slices.Equal(got.Epochs, want) {
			t.Errorf("the Tier ends at %d with the epochs %v, want 5 and %v", got.End, got.Epochs, want)
		}
	})
}

func TestReadersContinueAfterRecordsThatWereLostBeforeTheirUpload(t *testing.T) {
	for _, c := range []struct {
		tieredEnd ids.Offset
		lost      Range
	}{{0, Range{0, 10}}, {0, Range{30, 40}}, {20, Range{20, 30}}, {20, Range{20, 40}}} {
		withLostCommits(t, c.tieredEnd, func(t *testing.T, f repairFixture, _ []ids.LeaderEpoch) {
			for off := c.lost.Start; off < c.lost.End; off += 10 {
				f.loseRecords(off)
			}
			f.settle()
			f.expectOffsets("after the repair", 0, 40, 40)
			f.expectAllBut(c.lost)
			f.expectEpochsNeverFall()
			f.expectProblems("after the repair")
		})
	}
}

// expectEpochsNeverFall checks the leader epochs of all batches. A consumer takes a lower one for a truncation.
func (f repairFixture) expectEpochsNeverFall() {
	f.t.Helper()
	var epoch int32
	f.eachBatch(func(h recordbatch.Header, _ []byte) {
		if h.LeaderEpoch < epoch {
			f.t.Errorf("the epoch falls from %d to %d at offset %d", epoch, h.LeaderEpoch, h.BaseOffset)
		}
		epoch = h.LeaderEpoch
	})
}

func TestLossOfUploadedRecordsIsNotHiddenByALossBeforeTheUpload(t *testing.T) {
	withLostCommits(t, 20, func(t *testing.T, f repairFixture, _ []ids.LeaderEpoch) {
		f.loseRecords(10)
		f.loseRecords(20)
		f.settle()
		f.expectLost("after the repair", Range{10, 20})
	})
}

func TestLogStartFollowsTheLogIfNothingWasEverUploaded(t *testing.T) {
	withLostCommits(t, 0, func(t *testing.T, f repairFixture, _ []ids.LeaderEpoch) {
		for _, name := range f.objects("") {
			f.lose(name)
		}
		// An unreachable store is not an empty one.
		f.failStore(storetest.OpList, "")
		if err := f.repairRange(Range{0, 40}); !errors.Is(err, errStoreDown) || f.tier().Start != 0 {
			t.Fatalf("during an outage, the repair returned %v and left %+v", err, f.tier())
		}
		f.store.SetHook(nil)
		f.settle()
		f.expectRecords(40, 41)
		f.expectProblems("after the repair")
	})
}

// loseFirstSegment stops the Service, and opens the log again without its first segment.
func (f repairFixture) loseFirstSegment() {
	f.t.Helper()
	f.stop()
	must(f.t, f.replicas[0].Close(true))
	synctest.Wait()
	opts := fixtureStorage{f.nodeFixture}.LogOptions(f.shard)
	files, err := f.disk.ReadDir(opts.Dir)
	must(f.t, err)
	for _, file := range files {
		if strings.HasPrefix(file.Name, strings.Repeat("0", 20)) {
			must(f.t, f.disk.Remove(path.Join(opts.Dir, file.Name)))
		}
	}
	opts.Replicated = func() bool { return true }
	must(f.t, f.shared.Journal.WriteMarks())
	f.logs[0], err = log.Open(opts)
	must(f.t, err)
	f.manager = replica.NewManager(replica.ManagerOptions{
		Self: 1, Storage: fixtureStorage{f.nodeFixture}, Remote: f, WakeWorker: func() {},
	})
	f.newTerm()
	f.replicas[0], err = f.manager.Attach(f.shard, f.logs[0], false)
	must(f.t, err)
	for f.manager.RunJob() {
	}
}

func TestRepairGivesUpNoRecordsThatAnotherReplicaMayHave(t *testing.T) {
	for uploaded, want := range map[bool]error{false: errMissing, true: nil} {
		withSmallPages(t, fixtureOptions{}, func(t *testing.T, f repairFixture) {
			f.produce(21)
			if uploaded {
				f.settle()
			}
			f.loseFirstSegment()
			replicas := []ids.BrokerID{1, f.register("n2")}
			f.editTopic(func(t *metadata.Topic) {
				p := &t.Partitions[0]
				p.Replicas, p.Epoch, p.Version = replicas, p.Epoch+1, p.Version+1
			})
			f.start()
			err := f.repairRange(Range{0, 20})
			if f.tier().Start != 0 || !errors.Is(err, want) {
				t.Errorf("with uploads %v: the repair returned %v and left %+v", uploaded, err, f.tier())
			}
		})
	}
}
