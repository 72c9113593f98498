package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/pace"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror/internal/mirrortest"
	"github.com/felixlog/felix/mirror/mirrortypes"
)

// retryFor asks for a group's position in a topic once a second, as a consumer does. It reports whether that was
// allowed within the given time.
func (f *fixture) retryFor(d time.Duration, group, topic string) bool {
	for deadline := time.Now().Add(d); time.Now().Before(deadline); f.wait(time.Second) {
		if f.opts.Gate.Admit(f.topic(topic).ID, group, "consumer", false) == nil {
			return true
		}
	}
	return false
}

// beginPromotion starts to promote one topic.
func (f *fixture) beginPromotion(topic string) {
	f.propose(metadata.StopMirror{
		Name: testMirror, Topics: []ids.TopicID{f.topic(topic).ID}, PromoteByMs: time.Now().Add(time.Hour).UnixMilli(),
	})
}

// holdSnapshots keeps all later snapshots from applying, with a transaction that stays open in a topic.
func (f *fixture) holdSnapshots(topic string) {
	f.source.Edit(topic, func(t *mirrortest.Topic) { t.AppendInTransaction(1, "open") })
}

func (f *fixture) denyGroupOnSource(group string) {
	f.source.Change(func() { f.source.FailGroups = map[string]*kerr.Error{group: kerr.GroupAuthorizationFailed} })
}

func TestWaitingGroupIsAdmittedOnlyOnceItsOffsetsAreStored(t *testing.T) {
	for name, tt := range map[string]struct {
		prepare  func(*fixture)
		admitted bool
		problem  string
	}{
		"stored":               {prepare: func(*fixture) {}, admitted: true},
		"denied by the source": {prepare: func(f *fixture) { f.denyGroupOnSource("g") }, problem: "needs the permission"},
		"coordinator fails":    {prepare: func(f *fixture) { f.opts.Groups = nil }, problem: "no Kafka listener"},
		"snapshot is delayed":  {prepare: func(f *fixture) { f.holdSnapshots("b") }},
	} {
		t.Run(name, func(t *testing.T) {
			runFixture(t, []string{"a", "b"}, func(f *fixture) {
				f.source.Write("a", "x")
				f.source.Commit("g", "a", 1)
				tt.prepare(f)
				f.start()
				if got := f.retryFor(7*time.Second, "g", "a"); got != tt.admitted || got && f.offset("g", "a") != 1 {
					f.t.Errorf("admitted is %v, want %v, and only with the source's offset", got, tt.admitted)
				}
				problems := f.describe().Offsets.Errors
				if (len(problems) == 0) != (tt.problem == "") || !strings.Contains(fmt.Sprint(problems), tt.problem) {
					f.t.Errorf("the problems are %q, want %q", problems, tt.problem)
				}
				if !f.retryFor(7*time.Second, "new", "a") {
					f.t.Error("a group without offsets on the source has to wait too")
				}
			})
		})
	}
}

func TestOverdueGroupTakesTheNewestOffsetsOnlyOfAStoppedTopic(t *testing.T) {
	for _, coordinatorFails := range []bool{false, true} {
		runFixture(t, []string{"stopped", "copying"}, func(f *fixture) {
			f.source.Write("stopped", "x", "y")
			f.source.Write("copying", "x", "y")
			coordinator := f.opts.Groups
			f.start()
			f.beginPromotion("stopped")
			f.wait(16 * time.Second)
			f.expectCopyState("stopped", mirrortypes.MirrorStopped, "")
			if coordinatorFails {
				f.stop()
				f.opts.Groups = nil
				f.start()
			}
			f.holdSnapshots("copying")
			for _, group := range []string{"g", "late"} {
				f.source.Commit(group, "stopped", 2)
				f.source.Commit(group, "copying", 2)
			}
			admitted := map[string]bool{}
			for second := range 26 { // the gate itself gives up after 28 seconds
				for _, topic := range []string{"stopped", "copying"} {
					admitted[topic] = f.opts.Gate.Admit(f.topic(topic).ID, "g", "consumer", false) == nil
				}
				if second > 13 {
					admitted["late"] = f.opts.Gate.Admit(f.topic("stopped").ID, "late", "consumer", false) == nil
				} else if admitted["stopped"] {
					f.t.Fatalf("after only %d seconds, the group may skip input whose output is missing", second)
				}
				f.wait(time.Second)
			}
			f.stop()
			f.opts.Groups = coordinator
			if admitted["stopped"] == coordinatorFails || admitted["stopped"] && f.offset("g", "stopped") != 2 {
				f.t.Errorf("coordinator fails %v: admitted %v at offset %d", coordinatorFails, admitted, f.offset("g", "stopped"))
			}
			if admitted["copying"] || admitted["late"] || f.offset("g", "copying") >= 0 || f.offset("late", "stopped") >= 0 {
				f.t.Errorf("a snapshot that has not applied was used for other waits: admitted %v", admitted)
			}
		})
	}
}

// The gate can learn of new settings before the tracker does.
func TestGroupThatTheTrackerStillExcludesIsNotAdmitted(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		f.start()
		f.stop()
		f.opts.Leading = func() bool { return false }
		f.start()
		control, err := f.service.connect(f.mirror(), new(pace.Clock))
		testutil.Must(f.t, err)
		defer control.Close()
		outdated, tr := *f.mirror(), &tracker{opts: &f.opts, logger: f.opts.Logger}
		outdated.ExcludeGroups = []string{"g"}
		f.retryFor(time.Second, "g", "a")
		if tr.track(f.t.Context(), &outdated, control, new(round)); f.retryFor(time.Second, "g", "a") {
			f.t.Error("the group may start, although its offsets were not read")
		}
		if tr.track(f.t.Context(), f.mirror(), control, new(round)); !f.retryFor(time.Second, "g", "a") {
			f.t.Error("the group still waits after its offsets were read")
		}
	})
}

func TestGroupThatWasNeverReadStartsOnAPromotedTopicWhoseSourceIsGone(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		f.start()
		f.beginPromotion("a")
		f.wait(16 * time.Second)
		f.source.Stop()
		if f.retryFor(25*time.Second, "g", "a") || !f.retryFor(5*time.Second, "g", "a") {
			f.t.Error("the group did not wait for about 30 seconds")
		}
	})
}

func TestTrackerLimitsItsConcurrentCallsToCoordinators(t *testing.T) {
	runFixture(t, nil, func(f *fixture) {
		var calls atomic.Int64
		defer copyGroupMethod.Handle(f.opts.RPC, func(context.Context, ids.NodeID, copiedGroup) (groups.CopyResult, error) {
			calls.Add(1)
			time.Sleep(time.Second)
			return groups.CopyResult{}, nil
		})()
		snap, requests := &sourceSnapshot{groups: map[string]*sourceGroup{}}, map[string]copiedGroup{}
		for i := range 100 {
			name := fmt.Sprint("g", i)
			snap.groups[name], requests[name] = &sourceGroup{}, copiedGroup{Offsets: []copiedOffset{{}}}
		}
		atFirst := make(chan int64, 1)
		time.AfterFunc(time.Millisecond, func() { atFirst <- calls.Load() })
		tr := &tracker{opts: &f.opts}
		results, _ := tr.copyGroups(f.t.Context(), &metadata.Mirror{Tenant: testTenant}, snap, requests)
		if n := <-atFirst; n > maxConcurrentCalls || len(results) != len(requests) {
			f.t.Errorf("%d calls ran at once, and %d groups were copied", n, len(results))
		}
	})
}

func TestDeniedGroupKeepsWaitingAfterAPromotion(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		f.start()
		f.beginPromotion("a")
		f.wait(16 * time.Second)
		f.expectCopyState("a", mirrortypes.MirrorStopped, "")
		f.denyGroupOnSource("g")
		if f.retryFor(35*time.Second, "g", "a") {
			f.t.Error("a group whose offsets the source withholds would skip its backlog")
		}
	})
}

func TestStatusNamesEachWaitingGroupThatTheSourceDenies(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		f.start()
		f.stop()
		tr, denied := &tracker{opts: &f.opts}, &sourceGroup{err: kerr.GroupAuthorizationFailed}
		snap := &sourceSnapshot{groups: map[string]*sourceGroup{"a": denied, "b": denied, "read": {}}}
		for _, name := range []string{"b", "a", "read", "excluded", "b"} { // b waits on two nodes
			snap.waiting = append(snap.waiting, waitingGroup{Group: name})
		}
		tr.reportUnreadable(f.t.Context(), snap)
		want := []string{explainGroup("a", denied.err), explainGroup("b", denied.err)}
		if got := tr.current().UnreadableGroups; !slices.Equal(got, want) {
			f.t.Errorf("the status has %q, want %q", got, want)
		}
	})
}

func TestPromotionWaitsForAGroupThatTheSourceDenies(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		f.source.Commit("g", "a", 0)
		f.denyGroupOnSource("g")
		f.start()
		f.beginPromotion("a")
		f.wait(16 * time.Second)
		p := f.describe().Promotion
		if p == nil || !strings.Contains(p.WaitingFor, `some offsets cannot be copied: group "g"`) {
			f.t.Fatalf("the promotion is %+v", p)
		}
		f.denyGroupOnSource("another")
		f.wait(16 * time.Second)
		f.expectCopyState("a", mirrortypes.MirrorStopped, "")
	})
}

func TestPromotionIgnoresAFailingGroupOfAnotherTopic(t *testing.T) {
	runFixture(t, []string{"a", "b"}, func(f *fixture) {
		f.source.Commit("g", "b", 0)
		f.opts.Groups = nil
		f.start()
		f.beginPromotion("a")
		f.wait(16 * time.Second)
		f.expectCopyState("a", mirrortypes.MirrorStopped, "")
	})
}

// The status is an operator's evidence for a failover, so it must not blame a group that has nothing to lose.
func TestOfflineCoordinatorIsAProblemOnlyForGroupsThatReadACopy(t *testing.T) {
	runFixture(t, []string{"a", "excluded"}, func(f *fixture) {
		f.source.Commit("reader", "a", 0)
		f.source.Commit("unrelated", "excluded", 0)
		f.meta.edit(func(b *metadata.Builder) {
			coordinators := b.Current().TopicByID(metadata.GroupsTopicID)
			offline := coordinators.Clone()
			offline.Partitions = slices.Clone(offline.Partitions)
			for i := range offline.Partitions {
				offline.Partitions[i].Leader = ids.NoBroker
			}
			b.ReplaceTopic(coordinators, offline)
		})
		f.start(func(m *metadata.Mirror) { m.ExcludeTopics = []string{"excluded"} })
		f.wait(time.Minute)
		if problems := f.describe().Offsets.Errors; len(problems) != 1 || !strings.Contains(problems[0], `"reader"`) {
			f.t.Errorf("the problems are %q, want only the group whose offsets are not copied", problems)
		}
	})
}

func TestUncopiedGroupDelaysAPromotionIfItMayReadAPromotingTopic(t *testing.T) {
	promoting, other := []ids.TopicID{{1}}, []ids.TopicID{{2}}
	usable := map[string]*metadata.Topic{
		"promoting": {ID: promoting[0], Mirror: &metadata.MirroredTopic{State: metadata.MirrorPromoting}},
		"other":     {ID: other[0], Mirror: &metadata.MirroredTopic{}},
	}
	in := func(topic string) map[topicPartition]copiedOffset {
		return map[topicPartition]copiedOffset{{topic, 0}: {}}
	}
	unread := errors.New("no response")
	for name, tt := range map[string]struct {
		source sourceGroup
		copied groups.CopiedGroup
		delays bool
	}{
		"offset in it":            {source: sourceGroup{offsets: in("promoting")}, delays: true},
		"queue in it":             {source: sourceGroup{queues: in("promoting")}, delays: true},
		"offset in another copy":  {source: sourceGroup{listed: true, offsets: in("other")}},
		"offset in no copy":       {source: sourceGroup{offsets: in("excluded")}},
		"no longer has an offset": {copied: groups.CopiedGroup{Topics: promoting}},
		"unread, but listed":      {source: sourceGroup{err: unread, listed: true}, delays: true},
		"unread, had an offset":   {sourceGroup{err: unread}, groups.CopiedGroup{Topics: promoting}, true},
		"unread, had a queue":     {sourceGroup{err: unread}, groups.CopiedGroup{Queues: promoting}, true},
		"unread, had others":      {sourceGroup{err: unread}, groups.CopiedGroup{Topics: other, Queues: other}, false},
	} {
		if got := tt.source.delaysPromotion(usable, tt.copied); got != tt.delays {
			t.Errorf("%s: delays is %v", name, got)
		}
	}
}

func TestStatusShowsWhichGroupsFollowTheSourceAndWhichRunHere(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		f.source.Write("a", "x", "y", "z")
		f.start()
		for _, group := range []string{"moved", "both"} {
			f.opts.Groups.Join(&groups.JoinRequest{
				Key: f.groupKey(group), ClientID: "c", SessionTimeout: time.Minute, RebalanceTimeout: time.Minute,
				ProtocolType: "consumer", Protocols: []groups.Protocol{{Name: "range"}},
			}, func(*groups.JoinResult) {})
		}
		committed := make(chan error, 1)
		f.opts.Groups.Commit(&groups.CommitRequest{
			Key: f.groupKey("local"), Generation: -1, RetentionMs: -1,
			Offsets: []groups.OffsetCommit{{Topic: f.topic("a").ID, Offset: 3, LeaderEpoch: -1}},
		}, func(err error, items []error) { committed <- errors.Join(append(items, err)...) })
		testutil.Must(f.t, <-committed)
		for _, group := range []string{"local", "moved", "both", "remote"} {
			f.source.Commit(group, "a", 1)
		}
		f.wait(5 * time.Second)
		f.source.Commit("both", "a", 2)
		f.source.Commit("remote", "a", 2)
		f.wait(5 * time.Second)
		got := f.describe().Offsets
		if got.Groups != 3 || !slices.Equal(got.Local, []string{"local"}) || !slices.Equal(got.OnBoth, []string{"both"}) {
			f.t.Errorf("%d groups follow the source, %q are local and %q run on both", got.Groups, got.Local, got.OnBoth)
		}
	})
}

func TestStatusReportsUnreadableQueuesOfAStoppedTopic(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		unavailable := false
		f.source.Edit("a", func(t *mirrortest.Topic) { t.Configs[metadata.ConfigConsistency] = "quorum" }) // it is Felix
		f.source.Change(func() {
			f.source.Intercept = func(_ kmsg.Request, next func() kmsg.Response) kmsg.Response {
				resp := next()
				f.source.Change(func() {
					if configs, ok := resp.(*kmsg.DescribeConfigsResponse); ok && unavailable {
						configs.Resources[0].ErrorCode = kerr.CoordinatorNotAvailable.Code
					}
				})
				return resp
			}
		})
		f.start()
		f.beginPromotion("a")
		f.wait(21 * time.Second)
		if problems := f.describe().Offsets.Errors; len(problems) > 0 {
			f.t.Errorf("the problems are %q", problems)
		}
		f.source.Change(func() { unavailable = true })
		f.wait(5 * time.Second)
		if problems := f.describe().Offsets.Errors; !strings.Contains(fmt.Sprint(problems), "the queues of a") {
			f.t.Errorf("the problems are %q", problems)
		}
	})
}

func TestLogStartFollowsTheSourceWithTheNextSnapshot(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		f.source.Write("a", "x", "y")
		f.start()
		f.source.Edit("a", func(t *mirrortest.Topic) { t.Start = 1 })
		f.wait(5 * time.Second)
		f.expectRecords("a", "1=y")
	})
}

// An announcement can be late, so the topic may have changed in any way.
func TestAnnouncedStartDeletesOnlyStableRecordsOfATopicThatIsBeingCopied(t *testing.T) {
	topics := []string{"a", "failed", "stopping", "moved"}
	runFixture(t, topics, func(f *fixture) {
		for _, name := range topics {
			f.source.Write(name, "x", "y")
		}
		// The open transaction keeps the last stable offset at 2, below the announced start.
		f.source.Edit("a", func(t *mirrortest.Topic) { t.AppendInTransaction(1, "open") })
		f.start()
		f.propose(metadata.ReportMirroredShard{Broker: 1, Topic: f.topic("failed").ID, Failure: "diverged"})
		f.meta.intercept(func(cmd metadata.Command) error {
			if _, ok := cmd.(metadata.ReportMirroredShard); ok {
				return errors.New("the stop offset cannot be stored yet")
			}
			return nil
		})
		f.propose(metadata.StopMirror{Name: testMirror, Topics: []ids.TopicID{f.topic("stopping").ID}})
		f.moveLeader("moved", ids.NoBroker)
		for _, name := range topics {
			f.announceStart(f.service, 3, f.topic(name).Shard(0))
		}
		f.moveLeader("moved", 1)
		f.expectRecords("a", "2=open")
		for _, name := range topics[1:] {
			f.expectRecords(name, "0=x", "1=y")
		}
	})
}

// Every node receives all starts, and its metadata may be older or newer than the sender's.
func TestAnnouncedStartIsIgnoredForAShardThatTheNodeDoesNotHave(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		f.source.Write("a", "x", "y")
		f.start()
		a, controllerOnly := f.topic("a"), f.opts
		controllerOnly.Broker = nil
		f.announceStart(New(f.t.Context(), controllerOnly), 1, a.Shard(0))
		unknown := []ids.ShardID{{Topic: ids.TopicID{9}}, a.Shard(-1), a.Shard(1)}
		f.announceStart(f.service, 1, unknown...)
		f.expectRecords("a", "0=x", "1=y")

		// Unknown shards do not keep the rest of an announcement from being applied.
		f.announceStart(f.service, 1, append(unknown, a.Shard(0))...)
		f.expectRecords("a", "1=y")
	})
}

// announceStart sends s one announcement that the shards start at the given offset.
func (f *fixture) announceStart(s *Service, start ids.Offset, shards ...ids.ShardID) {
	f.t.Helper()
	var applied appliedSnapshot
	for _, shard := range shards {
		applied.Starts = append(applied.Starts, copiedOffset{Shard: shard, Offset: start})
	}
	_, err := s.serveApplied(f.t.Context(), "n1", applied)
	testutil.Must(f.t, err)
}
