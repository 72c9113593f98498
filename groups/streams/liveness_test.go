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
