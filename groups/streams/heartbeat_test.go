package streams

import (
	"reflect"
	"testing"
	"time"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

func static(id, instance string) *thread {
	m := newThread(id)
	m.InstanceID = instance
	return m
}

func owning(subtopology string, partitions ...int32) func(*Heartbeat) {
	return func(r *Heartbeat) { r.Owned = &Assignment{Active: []TaskList{{subtopology, partitions}}} }
}

func withoutReport(r *Heartbeat) { r.Owned = nil }

func shutdown(r *Heartbeat) { r.Shutdown = true }

func TestRejectedHeartbeatChangesNothing(t *testing.T) {
	s, a := newScript(t, 2), newThread("a")
	s.start(a)
	withTopology := func(epoch int32, source string) func(*Heartbeat) {
		return func(r *Heartbeat) { r.Topology, _ = NewTopology(epoch, []Subtopology{{Sources: []string{source}}}) }
	}
	s.g.TakeChanges()
	s.want(errcode.InvalidRequest, newThread("b"), withoutReport)
	s.want(errcode.InvalidRequest, newThread("b"), owning("0", 0))
	s.want(errcode.InvalidRequest, newThread("b"), func(r *Heartbeat) { r.Topology = nil })
	s.want(errcode.InvalidRequest, newThread("b"), func(r *Heartbeat) { r.RebalanceTimeout = -1 })
	s.want(errcode.InvalidRequest, a, withTopology(0, "in"))
	s.want(errcode.InvalidRequest, a, owning("0", 2))
	s.want(errcode.InvalidRequest, a, owning("", 0))
	s.want(errcode.InvalidRequest, a, owning("0", make([]int32, MaxTasks+1)...))
	s.want(errcode.InvalidRequest, a, func(r *Heartbeat) { r.ProcessID = "other" })
	s.want(errcode.FencedMemberEpoch, a, func(r *Heartbeat) { r.Epoch++ })
	s.want(errcode.UnknownMember, a, func(r *Heartbeat) { r.ID = "other" })
	s.want(errcode.InvalidTopologyEpoch, newThread("b"), withTopology(0, "in"))
	s.want(errcode.InvalidRequest, newThread("b"), withTopology(1, "in"))
	s.topology.Epoch = 1
	s.want(errcode.TopologyFenced, newThread("b"), withTopology(0, "in"))
	s.MaxMembers = 1
	s.want(errcode.GroupMaxSizeReached, newThread("b"))
	s.MaxMembers, s.Fits = 0, func(int, int) bool { return false }
	s.want(errcode.GroupMaxSizeReached, newThread("b"))
	s.want(errcode.GroupMaxSizeReached, a, func(r *Heartbeat) { r.Tags = []KeyValue{{"k", "v"}} })
	s.want(errcode.OK, a, func(r *Heartbeat) { r.Offsets = []TaskOffset{{"0", 0, 5}} })
	if header, members := s.g.TakeChanges(); header || len(members) > 0 || len(s.g.Member("a").offsets) > 0 {
		t.Errorf("changed the header (%v), the members %v or the offsets", header, members)
	}
}

func TestHugeGroupIsRejectedBeforeItCreatesTopics(t *testing.T) {
	for name, tc := range map[string]struct {
		partitions, standbys int
		changelogs           []InternalTopic
		want                 errcode.Kind
	}{
		"at the limit": {MaxTasks / 2, 1, topics("s1", "s2"), errcode.OK},
		"standbys":     {MaxTasks / 2, 2, topics("s1"), errcode.GroupMaxSizeReached},
		"changelogs":   {MaxTasks / 2, 0, topics("s1", "s2", "s3"), errcode.GroupMaxSizeReached},
		"stateless":    {MaxTasks + 1, 0, nil, errcode.GroupMaxSizeReached},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScript(t, tc.partitions)
			s.topology = mustTopology(t, Subtopology{Sources: []string{"in"}, Changelogs: tc.changelogs})
			s.Standbys = tc.standbys
			s.want(tc.want, newThread("a"))
			if got := s.g.Bytes(); got > 10_000 {
				t.Errorf("the group counts %d bytes without its topics", got)
			}
		})
	}
}

func TestTasksCountOnceAgainstTheMemoryLimit(t *testing.T) {
	s := newScript(t, 1000)
	s.Fits = func(used, more int) bool { return used+more < taskCost*1000 }
	s.want(errcode.GroupMaxSizeReached, newThread("a"))
	s.Fits = func(used, more int) bool { return used+more < taskCost*1100 }
	s.start(newThread("a"))
	s.g, _ = Load(&s.Env, s.g.Header, s.topology, []*Member{storedCopy(s.g.Member("a"))})
	if s.want(errcode.OK, newThread("b")); s.g.Bytes() < taskCost*1000 {
		t.Errorf("the group counts %d bytes", s.g.Bytes())
	}
}

func TestTaskIsFreeOnlyAfterItsReleaseIsReported(t *testing.T) {
	s, a, b := newScript(t, 2), newThread("a"), newThread("b")
	s.Standbys = 1
	s.start(a)
	epoch := a.epoch
	s.want(errcode.OK, b)
	s.wantTasks(b, nil, []int32{0})
	s.want(errcode.OK, a)
	s.wantTasks(a, []int32{0}, []int32{1}) // one response demotes the task
	s.want(errcode.OK, a, withoutReport)
	s.want(errcode.OK, a, owning("0", 0, 1))
	s.want(errcode.OK, b)
	if s.wantTasks(b, nil, []int32{0}); a.epoch != epoch {
		t.Errorf("the epoch has advanced from %d to %d during a revocation", epoch, a.epoch)
	}
	s.want(errcode.OK, a)
	s.want(errcode.OK, b)
	s.wantTasks(b, []int32{1}, []int32{0})

	previous := func(r *Heartbeat) { r.Epoch = epoch }
	s.want(errcode.FencedMemberEpoch, a, previous, owning("0", 0, 1))
	s.want(errcode.FencedMemberEpoch, a, previous, owning("0", 7))
	s.want(errcode.FencedMemberEpoch, a, previous, withoutReport)
	s.want(errcode.OK, a, previous)
}

func TestUnconfirmedTaskIsRevokedAfterItsReport(t *testing.T) {
	s, a, b := newScript(t, 2), newThread("a"), newThread("b")
	s.start(a, b)
	s.stop(b, roster.LeaveEpoch)
	s.want(errcode.OK, a, withoutReport)
	s.want(errcode.OK, newThread("c"))
	s.want(errcode.OK, a, withoutReport)
	s.wantTasks(a, []int32{0, 1}, nil)
	s.want(errcode.OK, a)
	s.wantTasks(a, []int32{0}, nil)
}

func TestStandbyStaysUntilItIsPromoted(t *testing.T) {
	s, a, b := newScript(t, 2), newThread("a"), newThread("b")
	s.Standbys = 1
	s.start(a, b)
	// Swap the targets, as an assignment can.
	ma, mb := s.g.Member("a"), s.g.Member("b")
	ma.Target, mb.Target = mb.Target, ma.Target
	s.g.Epoch++
	s.g.AssignmentEpoch++
	s.want(errcode.OK, a)
	s.want(errcode.OK, a)
	s.wantTasks(a, nil, []int32{0, 1})
	s.start()
	s.wantTasks(a, []int32{1}, []int32{0})
}

func TestMemberThatDoesNotRevokeIsEvicted(t *testing.T) {
	s, a, b := newScript(t, 2), newThread("a"), newThread("b")
	a.RebalanceTimeout = 10 * time.Second
	s.start(a)
	s.want(errcode.OK, b)
	s.want(errcode.OK, a)
	s.wait(9 * time.Second)
	s.want(errcode.OK, a, withoutReport)
	if got := s.wait(time.Second); len(got) != 1 || got[0].MemberID != "a" || got[0].Reason != roster.RebalanceTimedOut {
		t.Fatalf("evicted %v", got)
	}
	s.want(errcode.OK, b)
	s.wantTasks(b, []int32{0, 1}, nil)
}

func TestGroupFollowsItsTopics(t *testing.T) {
	s, a := newScript(t, 2), newThread("a")
	s.start(a)
	for _, step := range []struct {
		topic      string
		partitions int
		status     StatusCode
		interval   time.Duration
	}{
		{"in", 1, WrongPartitions, quickInterval},
		{"state", 0, MissingInternal, quickInterval},
		{"in", 0, MissingSource, 5 * time.Second},
	} {
		s.setTopic(step.topic, step.partitions)
		s.want(errcode.OK, a)
		s.wantStatuses(a, step.status)
		if s.wantTasks(a, nil, nil); s.g.State() != NotReady || a.last.Interval != step.interval {
			t.Errorf("the group is %s with an interval of %v", s.g.State(), a.last.Interval)
		}
	}
	s.setTopic("in", 3)
	s.setTopic("state", 3)
	s.start()
	s.wantTasks(a, []int32{0, 1, 2}, nil)
	s.setTopic("in", 1)
	s.setTopic("state", 1)
	s.start() // the member reports tasks that no longer exist
	s.wantTasks(a, []int32{0}, nil)
}

func TestFirstAssignmentWaitsForTheInitialDelay(t *testing.T) {
	s, a, b := newScript(t, 2), newThread("a"), newThread("b")
	s.InitialDelay = 3 * time.Second
	s.want(errcode.OK, a)
	s.wait(2500 * time.Millisecond)
	s.want(errcode.OK, a)
	if s.wantStatuses(a, AssignmentDelayed); a.epoch != 1 || a.last.Interval != quickInterval {
		t.Errorf("got %+v during the delay", a.last)
	}
	s.want(errcode.OK, b)
	s.wait(500 * time.Millisecond)
	s.want(errcode.OK, a)
	s.wantStatuses(a)
	s.wantTasks(a, []int32{0}, nil)
	s.wait(quickPeriod)
	if s.want(errcode.OK, a, withoutReport); a.last.Interval != time.Second || a.last.Assignment != nil {
		t.Errorf("got %+v in a steady state", a.last)
	}
}

func TestShutdownLastsUntilNoMemberRuns(t *testing.T) {
	s, a, b := newScript(t, 2), newThread("a"), static("b", "one")
	s.start(a, b)
	s.stop(a, roster.LeaveEpoch, shutdown)
	c := newThread("c")
	s.start(c)
	s.wantStatuses(b, ShutdownRequested)
	s.stop(b, roster.StaticLeaveEpoch)
	s.want(errcode.OK, c)
	s.wantStatuses(c, ShutdownRequested)
	s.stop(c, roster.LeaveEpoch)
	b = static("b2", "one")
	s.start(b)
	s.wantStatuses(b)
	s.want(errcode.OK, b, shutdown)
	s.stop(b, roster.StaticLeaveEpoch)
	b = static("b3", "one")
	s.start(b)
	s.wantStatuses(b)
}

func TestStoppedGroupTakesAnotherTopology(t *testing.T) {
	s, a, b := newScript(t, 2), static("a", "one"), static("b", "two")
	s.start(a, b)
	s.g.TakeTopology()
	s.stop(a, roster.StaticLeaveEpoch)
	s.setTopic("other", 3)
	s.topology = mustTopology(t, Subtopology{ID: "x", Sources: []string{"other"}})
	s.want(errcode.InvalidTopologyEpoch, static("a2", "one"))
	s.stop(b, roster.StaticLeaveEpoch)
	a = static("a2", "one")
	s.start(a)
	if s.wantTasks(a, []int32{0, 1, 2}, nil); s.g.TakeTopology() != s.topology || s.g.TakeTopology() != nil {
		t.Error("the topology is not stored exactly once")
	}
}

func TestStaticMemberKeepsItsTasksInItsProcess(t *testing.T) {
	s, a, b := newScript(t, 2), static("a", "one"), newThread("b")
	s.start(a, b)
	epoch := s.g.Epoch
	s.want(errcode.UnreleasedInstanceID, static("a2", "one"))
	s.stop(a, roster.StaticLeaveEpoch)
	s.want(errcode.FencedInstanceID, static("b", "one"))
	next := static("a2", "one")
	s.want(errcode.OK, next)
	if s.wantTasks(next, []int32{0}, nil); next.epoch != epoch {
		t.Errorf("got epoch %d, want %d", next.epoch, epoch)
	}
	s.want(errcode.FencedInstanceID, a)
	s.stop(next, roster.StaticLeaveEpoch)
	if s.start(static("c", "one")); s.g.Epoch != epoch+1 {
		t.Errorf("got epoch %d for another process, want %d", s.g.Epoch, epoch+1)
	}
}

func TestClosedConnectionEndsTheSessionOfASilentMember(t *testing.T) {
	s, a, b := newScript(t, 2), newThread("a"), static("b", "one")
	s.start(a, b)
	s.g.Disconnect(&s.Env, "a", 2) // an earlier connection
	s.g.Disconnect(&s.Env, "unknown", 1)
	s.wait(10 * time.Second)
	s.g.Disconnect(&s.Env, "a", 1)
	s.g.Disconnect(&s.Env, "b", 1)
	s.wait(2 * time.Second)
	s.want(errcode.CoordinatorLoading, static("b2", "one"))
	s.start()
	s.wait(10 * time.Second)
	s.want(errcode.UnreleasedInstanceID, static("b2", "one"))

	s.HeartbeatInterval = 2 * time.Second
	s.g.Disconnect(&s.Env, "a", 1)
	s.g.Disconnect(&s.Env, "b", 1)
	if got := s.wait(5 * time.Second); len(got) > 0 {
		t.Fatalf("evicted %v within three intervals", got)
	}
	if got := s.wait(time.Second); len(got) != 1 || got[0].MemberID != "a" || got[0].Reason != Disconnected {
		t.Fatalf("evicted %v", got)
	}
	s.want(errcode.OK, static("b2", "one"))

	s.wait(sessionTimeout - time.Second)
	s.g.Disconnect(&s.Env, "b2", 1)
	if got := s.wait(time.Second); len(got) != 1 || got[0].Reason != roster.SessionTimedOut {
		t.Fatalf("evicted %v at the end of the session", got)
	}
}

func TestOlderEpochCommitsOnlyTasksHeldSince(t *testing.T) {
	s, a, b := newScript(t, 2), newThread("a"), newThread("b")
	s.Standbys = 1
	commit := func(want errcode.Kind, id string, epoch int32, topic string, partition int32) {
		t.Helper()
		list := []ids.ShardID{{Topic: s.topics[topic].ID, Partition: partition}}
		if err := s.g.CheckCommit(&s.Env.Env, id, epoch, false, list); errcode.Of(err) != want {
			t.Errorf("got %v, want %v", err, want)
		}
	}
	commit(errcode.OK, "", -1, "in", 0)
	commit(errcode.UnknownMember, "a", 1, "in", 0)
	s.start(a)
	first := a.epoch
	s.start(b)
	commit(errcode.OK, "a", first, "in", 0)
	commit(errcode.StaleMemberEpoch, "a", first, "in", 1) // it has only the standby
	commit(errcode.StaleMemberEpoch, "a", first, "state", 0)
	commit(errcode.StaleMemberEpoch, "b", first, "in", 1)
	commit(errcode.StaleMemberEpoch, "a", a.epoch+1, "in", 0)
	commit(errcode.OK, "a", a.epoch, "in", 1)
	commit(errcode.UnknownMember, "", -1, "in", 0)
	if err := s.g.CheckCommit(&s.Env.Env, "a", a.epoch, true, nil); errcode.Of(err) != errcode.UnsupportedVersion {
		t.Errorf("a version without epochs got %v", err)
	}
}

func TestEndpointsListTheInputsOfEachProcess(t *testing.T) {
	s := newScript(t, 4)
	s.Standbys = 1
	s.setTopic("small", 1)
	s.topology = mustTopology(t, Subtopology{ID: "0", Sources: []string{"in", "small"}, Changelogs: topics("state")})
	a1, a2, b := newThread("a1"), newThread("a2"), newThread("b")
	a1.Endpoint, a2.Endpoint = &Endpoint{"a", 80}, &Endpoint{"a", 80}
	s.start(a1, a2)
	want := []EndpointPartitions{
		{Endpoint: *a1.Endpoint, Active: []TopicPartitions{{"in", []int32{0, 1, 2, 3}}, {"small", []int32{0}}}},
	}
	if got := a2.last.Endpoints; !reflect.DeepEqual(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
	known := a2.last.EndpointsEpoch
	echo := func(r *Heartbeat) { r.EndpointsEpoch = known }
	if s.want(errcode.OK, a2, echo); a2.last.Endpoints != nil || known <= 0 {
		t.Errorf("got %+v for the current epoch", a2.last)
	}
	s.start(b)
	if s.want(errcode.OK, a2, echo); len(a2.last.Endpoints) != 1 || len(a2.last.Endpoints[0].Standby) == 0 {
		t.Errorf("got %+v after a rebalance", a2.last)
	}
	s.setTopic("state", 0)
	if s.want(errcode.OK, a2, echo); a2.last.Endpoints == nil || len(a2.last.Endpoints) > 0 {
		t.Errorf("got %+v while the group is not ready", a2.last)
	}
}
