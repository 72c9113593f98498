package mirror

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror/internal/mirrortest"
	"github.com/felixlog/felix/mirror/mirrortypes"
)

func TestCopyFollowsRecordsAndOffsetsAcrossARestart(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		f.source.Write("a", "x", "y")
		f.start()
		f.expectRecords("a", "0=x", "1=y")
		f.stop()
		f.source.Edit("a", func(s *mirrortest.Topic) {
			s.AppendInTransaction(7, "z")
			s.AppendControl(7, mirrortest.CommitMarker)
		})
		f.source.Commit("g", "a", 3)
		f.start()
		f.expectRecords("a", "0=x", "1=y", "2=z", "3=commit")
		if got := f.offset("g", "a"); got != 3 {
			f.t.Errorf("the group would resume at offset %d, but had reached 3 on the source", got)
		}
	})
}

// moveLeader starts a new term of a copy's partition. The fixture's node is broker 1.
func (f *fixture) moveLeader(name string, to ids.BrokerID) {
	old := f.topic(name)
	next, epoch := *old, old.Partitions[0].Epoch+1
	next.Partitions = []metadata.Partition{
		{Leader: to, Epoch: epoch, TermStart: epoch, Version: old.Partitions[0].Version + 1, Replicas: []ids.BrokerID{1}},
	}
	f.meta.edit(func(b *metadata.Builder) { b.ReplaceTopic(old, &next) })
	synctest.Wait()
}

// expectCopyState checks the state of a copy, and that its error contains text. It must have none if text is empty.
func (f *fixture) expectCopyState(name, state, text string) {
	f.t.Helper()
	got := f.describeTopic(name)
	if got.State != state || !strings.Contains(got.Error, text) || text == "" && got.Error != "" {
		f.t.Errorf("%s is %s with the error %q, want %s with %q", name, got.State, got.Error, state, text)
	}
}

// countRequests returns the number of requests that the source receives in the given time, and that match.
func (f *fixture) countRequests(d time.Duration, match func(kmsg.Request) bool) int64 {
	var count atomic.Int64
	f.source.Change(func() {
		f.source.Intercept = func(req kmsg.Request, next func() kmsg.Response) kmsg.Response {
			if match(req) {
				count.Add(1)
			}
			return next()
		}
	})
	f.wait(d)
	return count.Load()
}

func isFetchRequest(req kmsg.Request) bool { return req.Key() == kmsg.Fetch.Int16() }

func TestSteadyCopyOnlyKeepsOneFetchWaiting(t *testing.T) {
	runFixture(t, []string{"a", "b"}, func(f *fixture) {
		f.source.Write("a", "x")
		f.start()
		if n := f.countRequests(2*time.Second, func(kmsg.Request) bool { return true }); n > 5 {
			f.t.Errorf("an idle mirror sent %d requests in two seconds", n)
		}
		f.source.Write("b", "y")
		f.wait(100 * time.Millisecond)
		f.expectRecords("b", "0=y")
		f.expectCopyState("b", mirrortypes.Mirroring, "")
		if n := errorsCounted(f); n > 0 {
			f.t.Errorf("%v errors were counted", n)
		}
	})
}

func errorsCounted(f *fixture) float64 {
	var m dto.Metric
	testutil.Must(f.t, f.service.metrics.errors.WithLabelValues(testMirror).Write(&m))
	return m.GetCounter().GetValue()
}

func TestOnlyTheLeaderCopiesAPartition(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		f.source.Write("a", "x")
		f.start()
		f.moveLeader("a", ids.NoBroker)
		f.wait(time.Second)
		f.source.Write("a", "y")
		if n := f.countRequests(time.Second, isFetchRequest); n > 0 {
			f.t.Errorf("a deposed leader sent %d fetches", n)
		}
		f.expectCopyState("a", mirrortypes.Mirroring, "not serving")
		f.moveLeader("a", 1)
		f.wait(time.Second)
		f.expectRecords("a", "0=x", "1=y")

		// Both changes fall between two checks of the copier.
		f.moveLeader("a", ids.NoBroker)
		f.moveLeader("a", 1)
		f.source.Write("a", "z")
		f.wait(time.Second)
		f.expectRecords("a", "0=x", "1=y", "2=z")
	})
}

func TestPausedMirrorCopiesNothingAndResumesAtOnce(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		f.start()
		f.propose(metadata.PauseMirror{Name: testMirror, Paused: true})
		f.wait(time.Second)
		f.source.Write("a", "x")
		if n := f.countRequests(2*time.Second, func(kmsg.Request) bool { return true }); n > 0 {
			f.t.Errorf("a paused mirror sent %d requests", n)
		}
		f.propose(metadata.PauseMirror{Name: testMirror})
		f.wait(time.Second)
		f.expectRecords("a", "0=x")
	})
}

func TestCopierKeepsTheMirrorsRate(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		f.source.Write("a", slices.Repeat([]string{strings.Repeat("x", 1000)}, 20)...)
		f.start(func(m *metadata.Mirror) { m.BytesPerSecond = 2000 })
		f.wait(4 * time.Second)
		if end := f.shard("a").Bounds().End; end < 7 || end > 12 {
			f.t.Errorf("at 2 records per second, %d were copied in 5 seconds", end)
		}
	})
}

func TestTopicFailsOnlyIfItStaysDeletedOnTheSource(t *testing.T) {
	for name, tt := range map[string]struct {
		change      func(*mirrortest.Source)
		state, text string
	}{
		"deleted":       {func(s *mirrortest.Source) { s.DeleteTopic("a") }, mirrortypes.MirrorFailed, "was deleted"},
		"created again": {func(s *mirrortest.Source) { s.CreateTopic("a") }, mirrortypes.MirrorFailed, "created again"},
		"without a leader": {
			func(s *mirrortest.Source) { s.Edit("a", func(t *mirrortest.Topic) { t.Leaderless, t.Epoch = true, 1 }) },
			mirrortypes.Mirroring, "no leader on the source",
		},
		"unreachable": {(*mirrortest.Source).Stop, mirrortypes.Mirroring, "127.0.0.1"},
	} {
		t.Run(name, func(t *testing.T) {
			runFixture(t, []string{"a"}, func(f *fixture) {
				f.source.Write("a", "x")
				f.start()
				tt.change(f.source)
				f.wait(9 * time.Second)
				f.expectCopyState("a", mirrortypes.Mirroring, tt.text)
				f.wait(6 * time.Second)
				f.expectCopyState("a", tt.state, tt.text)
				f.expectRecords("a", "0=x")
				if got := f.topic("a").Mirror.SourceDeleted; got != (tt.state == mirrortypes.MirrorFailed) {
					f.t.Errorf("SourceDeleted is %v, which decides whether retention applies to the copy", got)
				}
				if n := f.logs.FilterMessageSnippet("cannot copy a partition").Len(); n != 1 || errorsCounted(f) == 0 {
					f.t.Errorf("a lasting error caused %d warnings, and %v errors were counted", n, errorsCounted(f))
				}
			})
		})
	}
}

func TestNewLeaderOfTheSourceIsFollowedWithoutAWarning(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		f.start()
		f.source.Edit("a", func(t *mirrortest.Topic) { t.Epoch++ })
		f.source.Write("a", "x")
		f.wait(time.Second)
		f.expectRecords("a", "0=x")
		if warnings := f.logs.FilterLevelExact(zap.WarnLevel).All(); len(warnings) > 0 {
			f.t.Errorf("an election caused warnings: %v", warnings)
		}
	})
}

func TestFailedPartitionCopiesNothingWhileItsFailureCannotBeStored(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		f.source.Write("a", "x")
		f.start()
		f.meta.intercept(func(metadata.Command) error { return errors.New("no controller") })
		f.source.Edit("a", func(t *mirrortest.Topic) {
			t.Truncate(0)
			t.Epoch++
		})
		f.source.Write("a", "other", "y")
		f.wait(2 * time.Second)
		failures := func() int { return f.logs.FilterMessageSnippet("topic has failed").Len() }
		if n := f.countRequests(3*time.Second, isFetchRequest); n > 0 || failures() > 0 {
			f.t.Errorf("before the failure was stored, %d fetches were sent, and it was logged %d times", n, failures())
		}
		var reports atomic.Int64
		f.meta.intercept(func(cmd metadata.Command) error {
			if _, ok := cmd.(metadata.ReportMirroredShard); ok {
				reports.Add(1)
			}
			return nil
		})
		f.wait(time.Second)
		f.expectCopyState("a", mirrortypes.MirrorFailed, "written again")
		f.expectRecords("a", "0=x")
		if reports.Load() != 1 || failures() != 1 || f.topic("a").Mirror.SourceDeleted {
			f.t.Errorf("the failure was reported %d times and logged %d times: %+v",
				reports.Load(), failures(), f.topic("a").Mirror)
		}
		f.stop()
		f.start()
		if n := f.countRequests(3*time.Second, isFetchRequest); n > 0 {
			f.t.Errorf("after a restart, %d fetches were sent for a failed topic", n)
		}
	})
}

func TestMissedOffsetsAreSkippedOnlyOnceTheyAreStored(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		f.source.Write("a", "x")
		f.start()
		f.meta.intercept(func(metadata.Command) error { return errors.New("no controller") })
		f.source.Edit("a", func(t *mirrortest.Topic) { t.Start, t.End = 5, 5 })
		f.source.Write("a", "y")
		f.wait(2 * time.Second)
		f.expectRecords("a", "0=x")
		f.meta.intercept(nil)
		f.wait(3 * time.Second)
		f.expectRecords("a", "5=y")
		missed, warnings := f.describeTopic("a").MissedOffsets, f.logs.FilterMessageSnippet("before they were copied").Len()
		if missed != 4 || warnings != 1 {
			f.t.Errorf("%d offsets were missed, with %d warnings; want 4 and 1", missed, warnings)
		}
	})
}

func TestCopyPausesWhileTheDiskIsNearlyFull(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		f.start()
		f.disk.usedPercent.Store(95)
		f.wait(20 * time.Second)
		f.source.Write("a", "x")
		f.expectCopyState("a", mirrortypes.Mirroring, "")
		f.wait(15 * time.Second)
		f.expectCopyState("a", mirrortypes.Mirroring, "disk is nearly full")
		f.expectRecords("a")
		f.disk.usedPercent.Store(80)
		f.wait(time.Second)
		f.expectCopyState("a", mirrortypes.Mirroring, "")
		f.expectRecords("a", "0=x")
	})
}

func TestCopyRecoversFromAnAdvertisedAddressThatIsInvalid(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		f.start()
		f.source.Change(func() { f.source.AdvertisedHost, f.source.Topics["a"].Epoch = "[", 1 })
		f.source.Write("a", "x")
		f.wait(500 * time.Millisecond)
		f.expectCopyState("a", mirrortypes.Mirroring, "[:")
		f.source.Change(func() { f.source.AdvertisedHost = "" })
		f.wait(10 * time.Second)
		f.expectRecords("a", "0=x")
	})
}

func TestCopyBeginsOnceItsLogCanBeOpened(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		f.source.Write("a", "x")
		f.files.Add(vfstest.Rule{Err: syscall.EMFILE, Match: func(op vfstest.Op) bool {
			return strings.HasPrefix(op.Path, "data/shards")
		}})
		f.start()
		f.expectCopyState("a", mirrortypes.Mirroring, "not serving")
		announced := appliedSnapshot{Starts: []copiedOffset{{Shard: f.topic("a").Shard(0), Offset: 1}}}
		_, err := f.service.serveApplied(f.t.Context(), "n1", announced)
		testutil.Must(f.t, err)
		f.files.Clear()
		f.wait(10 * time.Second)
		f.expectRecords("a", "0=x")
	})
}

func TestOversizedBatchDoesNotDelayTheOtherTopicsOfItsFetcher(t *testing.T) {
	for _, lastBatchCompacted := range []bool{false, true} {
		runFixture(t, []string{"large", "busy", "idle"}, func(f *fixture) {
			f.source.Write("idle", "x", "y")
			f.start()
			f.source.Change(func() {
				if idle := f.source.Topics["idle"]; lastBatchCompacted {
					idle.Batches = idle.Batches[:1]
				}
				f.source.Tamper = func(response []byte) []byte {
					if bytes.Contains(response, []byte("oversized")) {
						binary.BigEndian.PutUint32(response, 100<<20)
					}
					return response
				}
			})
			f.source.Write("large", "oversized")
			f.wait(5 * time.Second)
			f.source.Write("busy", "x")
			f.wait(3 * time.Second)
			f.expectRecords("busy", "0=x")
			f.expectCopyState("busy", mirrortypes.Mirroring, "")
			f.expectCopyState("large", mirrortypes.Mirroring, "raise memory_budget_bytes")
		})
	}
}

func TestLookupThatAPauseInterruptsIsNoError(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		f.start()
		f.stop()
		resume := make(chan struct{})
		defer close(resume)
		f.source.Change(func() {
			f.source.Intercept = func(_ kmsg.Request, next func() kmsg.Response) kmsg.Response {
				<-resume
				return next()
			}
		})
		f.start()
		f.propose(metadata.PauseMirror{Name: testMirror, Paused: true})
		f.wait(time.Second)
		if n := errorsCounted(f); n > 0 {
			f.t.Errorf("%v errors were counted", n)
		}
	})
}

func TestFailureOfACopyThatWasJustDeletedIsNotReported(t *testing.T) {
	runFixture(t, []string{"a", "b"}, func(f *fixture) {
		f.start()
		f.stop()
		c := newCopier(&f.opts, f.mirror(), f.service.metrics)
		c.assign(f.mirror())
		claimed := claimAll(c)
		for _, p := range claimed {
			c.finish(p, errRewritten())
		}
		c.release(claimed)
		deleted := f.topic("a")
		f.meta.edit(func(b *metadata.Builder) { b.DeleteTopic(deleted) })
		c.reportFailures(f.t.Context())
		logged := f.logs.FilterMessageSnippet("topic has failed").Len()
		if logged != 1 || !f.topic("b").InMirrorState(metadata.MirrorFailed) {
			f.t.Errorf("%d failures were logged, and the remaining copy is %+v", logged, f.topic("b").Mirror)
		}
	})
}

func claimAll(c *copier) []*partition { return c.claimIf(func(*slot) bool { return true }) }

func claimedNames(claimed []*partition) string {
	var names []string
	for _, p := range claimed {
		names = append(names, p.name.topic)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// A new copy of the same topic would otherwise share its requests with the old one.
func TestDeletedCopyIsForgottenEvenIfAFetcherHoldsIt(t *testing.T) {
	for _, held := range []bool{false, true} {
		runFixture(t, []string{"a", "b"}, func(f *fixture) {
			f.start()
			f.stop()
			c := newCopier(&f.opts, f.mirror(), f.service.metrics)
			c.assign(f.mirror())
			claimed := claimAll(c)
			if !held {
				c.release(claimed)
			}
			deleted := f.topic("a")
			f.meta.edit(func(b *metadata.Builder) { b.DeleteTopic(deleted) })
			synctest.Wait()
			c.assign(f.mirror())
			if held {
				c.release(claimed)
			}
			if got := claimedNames(claimAll(c)); got != "b" {
				f.t.Errorf("held %v: the copier goes on with %q, want b", held, got)
			}
		})
	}
}

func TestCopierLeavesAStoppedTopicAlone(t *testing.T) {
	runFixture(t, []string{"a", "b"}, func(f *fixture) {
		f.start()
		f.propose(metadata.StopMirror{Name: testMirror, Topics: []ids.TopicID{f.topic("a").ID}})
		f.wait(time.Second)
		f.source.Write("a", "x")
		f.source.Write("b", "y")
		f.wait(time.Second)
		f.expectCopyState("a", mirrortypes.MirrorStopped, "")
		f.expectRecords("a")
		f.expectRecords("b", "0=y")
		if shards := f.opts.collect(f.t.Context()).shards; len(shards) != 1 {
			f.t.Errorf("the copier still tracks %d partitions", len(shards))
		}
	})
}

var firstBroker, secondBroker = endpoint{addr: "first:9092"}, endpoint{addr: "second:9092"}

// newRoutedCopier returns a copier with the topics a and b on firstBroker, c on secondBroker, and d without a route.
// It passes a to change, as a fetcher would hold it.
func newRoutedCopier(t *testing.T, change func(*partition, *checkedLog)) *copier {
	opts := &Options{Logger: zap.NewNop(), Now: func() time.Time { return time.Unix(1, 0) }}
	c := newCopier(opts, &metadata.Mirror{}, newMetrics(nil, nil))
	c.fetchers = map[endpoint]bool{}
	for i, to := range []endpoint{firstBroker, firstBroker, secondBroker, {}} {
		l, id := newCheckedLog(t), ids.ShardID{Topic: ids.TopicID{byte(i)}}
		l.topic.Namespace, l.topic.Name = ids.DefaultNamespace, string(rune('a'+i))
		p := newPartition(id, l)
		if p.route.endpoint = to; i == 0 {
			change(&p, l)
		}
		c.slots[id] = &slot{partition: p, latest: l}
	}
	return c
}

func TestFetcherClaimsThePartitionsThatCanTakeRecords(t *testing.T) {
	now := time.Unix(1, 0)
	for name, tt := range map[string]struct {
		change      func(*partition, *checkedLog)
		first, next string // the claims of two requests, without a release in between
		shortWait   bool
	}{
		"ready":   {change: func(*partition, *checkedLog) {}, first: "a b"},
		"delayed": {change: func(p *partition, _ *checkedLog) { p.finish(errNoResult, now) }, first: "b"},
		"failed":  {change: func(p *partition, _ *checkedLog) { p.finish(errRewritten(), now.Add(-time.Hour)) }, first: "b"},
		"stopping": {
			change: func(_ *partition, l *checkedLog) { l.topic.Mirror.State = metadata.MirrorStopping }, first: "b",
		},
		"full disk": {change: func(_ *partition, l *checkedLog) { l.nearlyFull = true }, first: "b"},
		"followers keep up": {
			change: func(_ *partition, l *checkedLog) { l.uncommittedBytes = 16<<20 - 1 }, first: "a b",
		},
		"followers lag": {
			change: func(_ *partition, l *checkedLog) { l.uncommittedBytes = 16 << 20 }, first: "b", shortWait: true,
		},
		"start has yet to advance": {
			change: func(_ *partition, l *checkedLog) { l.end, l.topic.Mirror.Shards[0].Accounted = 5, 5 },
			first:  "a b", shortWait: true,
		},
		"after an oversized response": {
			change: func(p *partition, _ *checkedLog) { p.alone = true }, first: "a", next: "b", shortWait: true,
		},
	} {
		c := newRoutedCopier(t, tt.change)
		first, wait, _ := c.claim(firstBroker)
		next, _, needed := c.claim(firstBroker)
		if claimedNames(first) != tt.first || claimedNames(next) != tt.next ||
			(wait < fetchWait) != tt.shortWait || !needed {
			t.Errorf("%s: claimed %q with a wait of %v, and then %q; needed is %v",
				name, claimedNames(first), wait, claimedNames(next), needed)
		}
	}
}

func TestEachSourceBrokerHasAFetcherWhileItHasPartitionsToCopy(t *testing.T) {
	for name, end := range map[string]func(*partition){
		"new leader": func(p *partition) { p.route = route{} },
		"failed":     func(p *partition) { p.finish(errRewritten(), time.Time{}) },
		"stopping":   func(p *partition) { p.shard.Topic().Mirror.State = metadata.MirrorStopping },
	} {
		c := newRoutedCopier(t, func(*partition, *checkedLog) {})
		got := c.addFetchers()
		if len(got) != 2 || !slices.Contains(got, firstBroker) || !slices.Contains(got, secondBroker) {
			t.Fatalf("fetchers were started for %v", got)
		}
		claimed, _, _ := c.claim(secondBroker)
		end(claimed[0])
		c.release(claimed)
		if _, _, needed := c.claim(secondBroker); needed {
			t.Errorf("%s: a fetcher without partitions keeps its connection", name)
		}
		if got := c.addFetchers(); len(got) > 0 {
			t.Errorf("%s: needless fetchers were started for %v", name, got)
		}
		claimed, _, _ = c.claim(firstBroker)
		claimed[0].route.endpoint = secondBroker
		c.release(claimed)
		if got := c.addFetchers(); !slices.Equal(got, []endpoint{secondBroker}) {
			t.Errorf("%s: after a partition has moved there, fetchers were started for %v", name, got)
		}
	}
}

func TestFetcherThatCannotStartIsTriedAgain(t *testing.T) {
	c, now := newRoutedCopier(t, func(*partition, *checkedLog) {}), time.Unix(1, 0)
	c.opts.Now = func() time.Time { return now }
	c.addFetchers()
	c.abandon(secondBroker, errors.New("invalid address"))
	now = now.Add(time.Second)
	claimed := c.claimIf(func(s *slot) bool { return s.err != nil && s.route.addr == "" })
	if got := claimedNames(claimed); got != "c" {
		t.Fatalf("the leaders of %q are looked up again, want c", got)
	}
	claimed[0].route.endpoint = secondBroker
	c.release(claimed)
	if got := c.addFetchers(); !slices.Equal(got, []endpoint{secondBroker}) {
		t.Errorf("fetchers were started for %v", got)
	}
}

func TestRouteLeadsOnlyToTheTopicThatWasCopied(t *testing.T) {
	type topic = kmsg.MetadataResponseTopic
	copied, other, none := ids.TopicID{1}, ids.TopicID{2}, ids.TopicID{}
	for name, tt := range map[string]struct {
		sourceID ids.TopicID
		change   func(*topic)
		want     string
		deleted  bool
	}{
		"same ID":   {sourceID: copied, change: func(*topic) {}, want: "k:9092 by name false, epoch 3"},
		"ID is new": {sourceID: none, change: func(*topic) {}, want: "k:9092 by name false, epoch 3"},
		"ID is not known": {
			sourceID: copied, change: func(t *topic) { t.TopicID = none }, want: "k:9092 by name true, epoch 3",
		},
		"another ID":       {sourceID: other, change: func(*topic) {}, want: "created again", deleted: true},
		"fewer partitions": {change: func(t *topic) { t.Partitions = nil }, want: "created again", deleted: true},
		"unknown": {
			change: func(t *topic) { *t = topic{Topic: t.Topic, ErrorCode: kerr.UnknownTopicOrPartition.Code} },
			want:   "was deleted", deleted: true,
		},
		"denied": {
			change: func(t *topic) { *t = topic{Topic: t.Topic, ErrorCode: kerr.TopicAuthorizationFailed.Code} },
			want:   "denies access",
		},
		"no leader": {change: func(t *topic) { t.Partitions[0].Leader = -1 }, want: "no leader"},
		"no name":   {change: func(t *topic) { t.Topic = nil }, want: "omits"},
	} {
		resp := &kmsg.MetadataResponse{
			Brokers: []kmsg.MetadataResponseBroker{{NodeID: 1, Host: "k", Port: 9092}},
			Topics: []topic{{
				Topic: new("a"), TopicID: copied, Partitions: []kmsg.MetadataResponseTopicPartition{{Leader: 1, LeaderEpoch: 3}},
			}},
		}
		tt.change(&resp.Topics[0])
		r, err := newLeaderTable(resp).route(topicPartition{"a", 0}, tt.sourceID)
		got := fmt.Sprintf("%s by name %v, epoch %d", r.addr, r.byName, r.epoch)
		if err != nil {
			got = err.Error()
		}
		f, fails := errors.AsType[*failure](err)
		if !strings.Contains(got, tt.want) || fails != tt.deleted || fails && (!f.suspected || !f.deleted) {
			t.Errorf("%s: got %q and the failure %+v, want %q", name, got, f, tt.want)
		}
	}
}
