package consumer

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

const simTimeout = 40 * time.Second

var simTopics = []string{"a", "b", "c"}

// simClient is a consumer process. It knows only what the responses that reached it contained.
type simClient struct {
	roster.Client
	classic   bool
	assignor  string
	topics    []string
	epoch     int32
	assigned  Partitions // the latest assignment that it received
	consuming Partitions // lags assigned while it revokes
	sendAll   bool       // the next heartbeat has every field; a classic member must rejoin
}

type simulation struct {
	t       *testing.T
	rng     *rand.Rand
	env     roster.Env
	g       *Group
	topics  map[string]roster.Topic
	clients [6]*simClient
	faults  bool

	header  Header             // stored
	members map[string]*Member // stored
}

func TestSimulationNeverHasTwoOwners(t *testing.T) {
	for seed := range uint64(30) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			s := newSimulation(t, seed)
			for range 4 {
				s.faults = true
				for range 150 {
					s.step()
				}
				s.converge()
			}
		})
	}
}

func newSimulation(t *testing.T, seed uint64) *simulation {
	s := &simulation{t: t, rng: rand.New(rand.NewPCG(seed, 0)), topics: map[string]roster.Topic{}}
	s.members = map[string]*Member{}
	s.env = roster.Env{
		Now: time.Unix(1, 0), SessionTimeout: simTimeout, Fits: func(int, int) bool { return true },
		Topic: func(name string) (roster.Topic, bool) { return s.topics[name], s.topics[name].Partitions > 0 },
	}
	s.reload()
	for i := range s.clients {
		s.changeTopic()
		s.start(i)
	}
	return s
}

func (s *simulation) fault() bool { return s.faults && s.rng.IntN(5) == 0 }

func (s *simulation) subscribe(c *simClient) {
	c.topics = slices.DeleteFunc(slices.Clone(simTopics), func(string) bool { return s.fault() })
	c.sendAll = true
}

// start replaces client i with a new process.
func (s *simulation) start(i int) {
	c := &simClient{classic: s.rng.IntN(3) == 0, assignor: []string{"", uniformAssignor, rangeAssignor}[s.rng.IntN(3)]}
	if c.ID = fmt.Sprint(s.rng.Uint64()); i%2 == 0 {
		c.InstanceID = fmt.Sprint(i)
	}
	s.subscribe(c)
	s.clients[i] = c
}

// changeTopic creates, grows or deletes a topic.
func (s *simulation) changeTopic() {
	s.env.MetadataVersion++
	name := simTopics[s.rng.IntN(len(simTopics))]
	t := s.topics[name]
	if t.Partitions == 0 {
		t.ID = ids.TopicID{byte(s.env.MetadataVersion)}
	}
	if t.Partitions += 1 + s.rng.IntN(3); s.fault() {
		t = roster.Topic{}
	}
	s.topics[name] = t
}

func (s *simulation) step() {
	i := s.rng.IntN(len(s.clients))
	switch c := s.clients[i]; s.rng.IntN(40) {
	case 0:
		s.reload()
	case 1:
		s.changeTopic()
	case 2:
		s.subscribe(c)
	case 3:
		s.start(i) // a crash
	case 4, 5:
		// The process ignores the result of leaving.
		if c.InstanceID != "" {
			_, _ = s.g.Heartbeat(&s.env, &Heartbeat{Client: c.Client, Epoch: roster.StaticLeaveEpoch})
		} else {
			_ = s.g.Remove(s.env.Now, c.ID, "")
		}
		s.start(i)
	case 6, 7, 8:
		s.advance(simTimeout / 3)
	default:
		s.poll(c)
	}
	s.storeAndCheck()
}

// advance moves the clock. A member that times out is assumed to have stopped consuming.
func (s *simulation) advance(d time.Duration) {
	s.env.Now = s.env.Now.Add(d)
	before := s.g.MemberIDs()
	s.g.Expire(s.env.Now)
	for _, c := range s.clients {
		if slices.Contains(before, c.ID) && s.g.Member(c.ID) == nil {
			c.assigned, c.consuming = nil, nil
		}
	}
}

func (s *simulation) poll(c *simClient) {
	revoked := !slices.Equal(c.consuming, c.assigned) && !s.fault()
	if revoked {
		c.consuming = c.assigned
	}
	var err error
	if c.classic {
		err = s.pollClassic(c)
	} else {
		err = s.heartbeat(c, revoked)
	}
	switch errcode.Of(err) {
	case errcode.OK:
	case errcode.RebalanceInProgress:
		c.sendAll = true
	case errcode.UnknownMember, errcode.FencedMemberEpoch, errcode.UnreleasedInstanceID:
		c.epoch, c.assigned, c.consuming, c.sendAll = roster.JoinEpoch, nil, nil, true
	default:
		s.t.Fatalf("%+v: %v", c, err)
	}
}

func (s *simulation) heartbeat(c *simClient, report bool) error {
	r := &Heartbeat{Client: c.Client, Epoch: c.epoch, RebalanceTimeout: -1}
	if c.sendAll {
		r.RebalanceTimeout, r.Topics, r.Assignor = simTimeout, c.topics, c.assignor
	}
	if c.sendAll || report {
		r.Owned = &c.consuming
	}
	res, err := s.g.Heartbeat(&s.env, r)
	if c.sendAll = s.fault(); err != nil || c.sendAll { // the response is lost
		return err
	}
	if c.epoch = res.Epoch; res.Assignment != nil {
		c.receive(*res.Assignment)
	}
	return nil
}

func (s *simulation) pollClassic(c *simClient) error {
	if !c.sendAll {
		return s.g.ClassicHeartbeat(&s.env, c.ID, c.InstanceID, c.epoch)
	}
	generation, err := s.g.Join(&s.env, Profile{
		Client: c.Client, Subscription: Subscription{Topics: c.topics}, RebalanceTimeout: simTimeout,
		Classic: &Classic{SessionTimeout: simTimeout, Protocols: []Protocol{{Name: "sticky"}}},
	}, c.epoch == roster.JoinEpoch, c.consuming)
	if err != nil || s.fault() {
		return err
	}
	c.epoch = generation
	m, err := s.g.Sync(&s.env, c.ID, c.InstanceID, generation)
	if c.sendAll = err != nil || s.fault(); !c.sendAll {
		c.receive(m.Assigned)
	}
	return err
}

// receive starts consuming new partitions at once, and leaves revocations for later.
func (c *simClient) receive(assigned Partitions) {
	c.assigned, c.consuming = assigned, roster.NewSet(slices.Concat(c.consuming, assigned))
}

func storedCopy(m *Member) *Member {
	return &Member{
		Profile: m.Profile, Epoch: m.Epoch, PreviousEpoch: m.PreviousEpoch,
		Target: m.Target, Assigned: m.Assigned, Revoking: m.Revoking, Acquired: maps.Clone(m.Acquired),
	}
}

func (s *simulation) reload() {
	var members []*Member
	for _, id := range slices.Sorted(maps.Keys(s.members)) {
		if live := storedCopy(s.g.Member(id)); fmt.Sprint(live) != fmt.Sprint(s.members[id]) {
			s.t.Fatalf("stored %+v, want %+v", s.members[id], live)
		}
		members = append(members, storedCopy(s.members[id]))
	}
	var err error
	if s.g, err = Load(&s.env, s.header, members); err != nil {
		s.t.Fatal(err)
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
	owners := map[ids.ShardID]string{}
	for _, c := range s.clients {
		for _, p := range c.consuming {
			if owners[p] != "" {
				s.t.Fatalf("%v is consumed by %s and %s", p, owners[p], c.ID)
			}
			owners[p] = c.ID
		}
	}
}

// converge checks that without faults every subscribed partition ends up with a subscriber.
func (s *simulation) converge() {
	s.faults = false
	for range 20 {
		for _, c := range s.clients {
			s.poll(c)
			s.storeAndCheck()
		}
		s.advance(simTimeout / 8)
	}
	missing := 0
	for name := range s.g.Subscribed() {
		missing += s.topics[name].Partitions
	}
	for _, c := range s.clients {
		missing -= len(c.consuming)
		for id := range ByTopic(c.consuming) {
			if !slices.ContainsFunc(c.topics, func(name string) bool { return s.topics[name].ID == id }) {
				s.t.Fatalf("%+v consumes a topic that it does not subscribe to", c)
			}
		}
	}
	if s.g.State() != roster.Stable || s.g.Size() != len(s.clients) || missing != 0 {
		s.t.Fatalf("%s with %d members and %d unconsumed partitions", s.g.State(), s.g.Size(), missing)
	}
}
