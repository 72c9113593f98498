package streams

import (
	"testing"
	"time"

	"github.com/felixlog/felix/internal/errcode"
)

// reload moves the group to a new coordinator.
func (s *script) reload() {
	s.t.Helper()
	var members []*Member
	for m := range s.g.members.All() {
		members = append(members, &Member{Profile: m.Profile, Epochs: m.Epochs, Holdings: m.Holdings})
	}
	var err error
	if s.g, err = Load(&s.Env, s.g.Header, s.topology, members); err != nil {
		s.t.Fatal(err)
	}
}

func TestSuccessorRetriesUntilNewCoordinatorKnowsTheStaticMembersFate(t *testing.T) {
	s, live, dead := newScript(t, 2), static("a", "one"), static("b", "two")
	s.start(live, dead)
	s.reload()
	s.wait(sessionTimeout - time.Second)
	s.want(errcode.CoordinatorLoading, static("a2", "one"))
	s.want(errcode.CoordinatorLoading, static("b2", "two"))

	s.want(errcode.OK, live)
	s.wait(2 * time.Second)
	s.want(errcode.UnreleasedInstanceID, static("a2", "one"))
	s.want(errcode.OK, static("b2", "two"))
}

func TestRestartedProcessGetsTheTasksOfItsDeadMembers(t *testing.T) {
	s, a, b := newScript(t, 4), newThread("a"), newThread("b")
	s.start(b, a) // the older member is the one that keeps its tasks when a third joins
	ofA, ofB := partitionsOf(a.owned.Active), partitionsOf(b.owned.Active)
	s.g.Disconnect(&s.Env, b.ID, 1)
	s.wait(time.Second)
	restarted := newThread("b2")
	for range 3 {
		s.want(errcode.OK, restarted)
		s.want(errcode.OK, a)
	}
	s.wantTasks(a, ofA, nil)
	s.wantStatuses(a) // a status would suspend its processing

	s.wait(2 * time.Second)
	s.threads = []*thread{a}
	s.start(restarted)
	s.wantTasks(a, ofA, nil)
	s.wantTasks(restarted, ofB, nil)
}

func TestNewMemberWaitsOnlyForDisconnectedMembersOfItsProcess(t *testing.T) {
	s, a := newScript(t, 6), newThread("a")
	s.start(a)
	assigns := func(m *thread) bool {
		s.want(errcode.OK, m)
		return s.g.AssignmentEpoch == s.g.Epoch
	}
	if !assigns(newThread("a2")) {
		t.Error("a second thread waits for a connected member")
	}
	s.g.Disconnect(&s.Env, a.ID, 1)
	if !assigns(newThread("b")) {
		t.Error("another process waits")
	}
	if assigns(newThread("a3")) || !assigns(a) {
		t.Error("a third thread does not wait exactly until the disconnected member returns")
	}
}
