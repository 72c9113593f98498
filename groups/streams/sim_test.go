package streams

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/errcode"
)

// simThread knows only what the responses that reached it contained. Like the Java client, it reports its tasks only
// after they have changed, or after a failed request.
type simThread struct {
	Profile
	epoch             int32
	assigned, running Tasks // running lags assigned while it revokes
	mustReport        bool
}

type simulation struct {
	*cluster
	t        *testing.T
	rng      *rand.Rand
	topology *Topology
	g        *Group
	threads  [6]*simThread
	faults   bool

	header  Header             // stored
	members map[string]*Member // stored
}

func TestSimulationKeepsTheOwnershipRulesAndConverges(t *testing.T) {
	for seed := range uint64(40) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			l := mixedLayout(t, 1, 1)
			s := &simulation{
				cluster: newCluster(nil), t: t, rng: rand.New(rand.NewPCG(seed, 0)), topology: l.Topology, g: New(0),
				members: map[string]*Member{},
			}
			s.InitialDelay = time.Second
			s.changeTopics()
			for i := range s.threads {
				s.start(i)
			}
			s.poll(s.threads[0])
			s.storeAndCheck()
			for range 4 {
				s.faults = true
				for range 300 {
					s.step()
				}
				s.converge()
			}
		})
	}
}

func (s *simulation) fault() bool { return s.faults && s.rng.IntN(5) == 0 }

// start replaces thread i with a new one. Two threads share a process, unless one has lost its state.
func (s *simulation) start(i int) {
	m := &simThread{ID: fmt.Sprint(s.rng.Uint64()), ProcessID: fmt.Sprint(i / 2), RebalanceTimeout: time.Minute}
	if s.fault() {
		m.ProcessID = fmt.Sprint(s.rng.IntN(4))
	}
	if i%3 == 0 {
		m.InstanceID = fmt.Sprint(i)
	}
	s.threads[i] = m
}

func (s *simulation) changeTopics() {
	n := 1 + s.rng.IntN(8)
	s.setTopic("a", n)
	s.setTopic("b", 1+s.rng.IntN(8))
	if s.fault() {
		n = s.rng.IntN(2)
	}
	s.setTopic("s", n)
}

func (s *simulation) step() {
	i := s.rng.IntN(len(s.threads))
	switch m := s.threads[i]; s.rng.IntN(60) {
	case 0:
		s.reload()
	case 1:
		s.changeTopics()
	case 2:
		s.Standbys = s.rng.IntN(3)
	case 3:
		s.g.Disconnect(&s.Env, m.ID, 1)
		s.start(i) // a crash
	case 4, 5:
		r := &Heartbeat{Profile: m.Profile, Epoch: roster.LeaveEpoch}
		if m.InstanceID != "" {
			r.Epoch = roster.StaticLeaveEpoch
		}
		_, _ = s.g.Heartbeat(&s.Env, r) // the thread ignores the result
		s.start(i)
	case 6, 7:
		s.advance(sessionTimeout / 4)
	default:
		s.poll(m)
	}
	s.storeAndCheck()
}

// advance moves the clock. A member that times out is assumed to have stopped its tasks.
func (s *simulation) advance(d time.Duration) {
	s.Now = s.Now.Add(d)
	for _, e := range s.g.Expire(s.Now) {
		for _, m := range s.threads {
			if m.ID == e.MemberID {
				if !s.faults {
					s.t.Fatalf("a healthy member was evicted: %+v", e)
				}
				m.epoch, m.assigned, m.running = roster.JoinEpoch, nil, nil
			}
		}
	}
}

func (s *simulation) poll(m *simThread) {
	if !slices.Equal(m.running, m.assigned) && !s.fault() {
		m.running, m.mustReport = m.assigned, true
	}
	r := &Heartbeat{Profile: m.Profile, Epoch: m.epoch, Connection: 1}
	if m.epoch == roster.JoinEpoch {
		r.Topology = s.topology
	}
	if m.mustReport || m.epoch == roster.JoinEpoch {
		r.Owned = new(s.topology.assignment(m.running))
	}
	res, err := s.g.Heartbeat(&s.Env, r)
	switch errcode.Of(err) {
	case errcode.OK:
	case errcode.UnknownMember, errcode.FencedMemberEpoch, errcode.UnreleasedInstanceID, errcode.CoordinatorLoading:
		m.epoch, m.assigned, m.running = roster.JoinEpoch, nil, nil
		return
	default:
		s.t.Fatalf("%+v: %v", m, err)
	}
	if m.mustReport = s.fault(); m.mustReport { // the response is lost
		return
	}
	if m.mustReport, m.epoch = m.epoch == roster.JoinEpoch, res.Epoch; res.Assignment != nil {
		s.receive(m, res.Assignment)
	}
}

// receive starts new active tasks at once, and leaves revocations and new standbys for later.
func (s *simulation) receive(m *simThread, a *Assignment) {
	var list []Task
	for i, named := range slices.Concat(a.Active, a.Standby) {
		index, _ := s.topology.index(named.Subtopology)
		for _, p := range named.Partitions {
			list = append(list, Task{index, p, i >= len(a.Active)})
		}
	}
	m.assigned = roster.NewSet(list)
	for _, t := range m.assigned.Without(m.running) {
		if t.Standby && m.assigned.Contains(t.active()) {
			s.t.Fatalf("%s got %v in both roles", m.ID, t)
		}
		if !t.Standby {
			m.running, m.mustReport = m.running.Without(Tasks{t.standby()}).With([]Task{t}), true
		}
	}
}

func storedCopy(m *Member) *Member {
	c := &Member{Profile: m.Profile, Epochs: m.Epochs, Holdings: m.Holdings}
	c.Acquired = maps.Clone(m.Acquired)
	return c
}

func (s *simulation) reload() {
	var members []*Member
	for _, id := range slices.Sorted(maps.Keys(s.members)) {
		members = append(members, storedCopy(s.members[id]))
	}
	for _, m := range s.threads {
		m.mustReport = true // its connection has failed
	}
	before := s.g
	var err error
	if s.g, err = Load(&s.Env, s.header, s.topology, members); err != nil {
		s.t.Fatal(err)
	}
	if !maps.Equal(s.g.active, before.active) || len(s.g.seats) != len(before.seats) {
		s.t.Fatalf("loaded the owners %v, want %v", s.g.seats, before.seats)
	}
}

func (s *simulation) storeAndCheck() {
	header, changed := s.g.TakeChanges()
	if header {
		s.header = s.g.Header
	}
	for _, id := range changed {
		if delete(s.members, id); s.g.Member(id) != nil {
			s.members[id] = storedCopy(s.g.Member(id))
		}
	}
	for _, id := range s.g.MemberIDs() {
		if live := storedCopy(s.g.Member(id)); !reflect.DeepEqual(live, s.members[id]) {
			s.t.Fatalf("stored %+v, want %+v", s.members[id], live)
		}
	}
	owners, seats := map[Task]string{}, map[seat]string{}
	for _, m := range s.threads {
		for _, t := range m.running {
			at := seat{m.ProcessID, t.active()}
			if seats[at] != "" || !t.Standby && owners[t] != "" {
				s.t.Fatalf("%v runs on %s, and on %s%s", t, m.ID, seats[at], owners[t])
			}
			owners[t], seats[at] = m.ID, m.ID
		}
	}
}

// converge checks that without faults every task gets its owner and standbys.
func (s *simulation) converge() {
	for _, m := range s.threads {
		m.running, m.mustReport = m.assigned, m.mustReport || !slices.Equal(m.running, m.assigned)
	}
	s.faults = false
	s.changeTopics()
	for range 30 {
		for _, m := range s.threads {
			s.poll(m)
			s.storeAndCheck()
		}
		s.advance(sessionTimeout / 10)
	}
	var running []*Member
	for _, m := range s.threads {
		running = append(running, &Member{Profile: m.Profile, Target: m.running})
	}
	if err := checkTargets(s.g.layout, running, s.Standbys); err != nil || s.g.State() != roster.Stable {
		s.t.Fatalf("%s with %d members: %v", s.g.State(), s.g.Size(), err)
	}
}
