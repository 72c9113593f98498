package streams

import (
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

const sessionTimeout = 45 * time.Second

// cluster is the environment of a group.
type cluster struct {
	Env
	topics map[string]roster.Topic
}

func newCluster(sizes map[string]int) *cluster {
	c := &cluster{topics: map[string]roster.Topic{}}
	c.Env = Env{
		Now: time.Unix(1, 0), SessionTimeout: sessionTimeout, HeartbeatInterval: time.Second,
		Fits:  func(int, int) bool { return true },
		Topic: func(name string) (roster.Topic, bool) { return c.topics[name], c.topics[name].Partitions > 0 },
	}
	for name, n := range sizes {
		c.setTopic(name, n)
	}
	return c
}

// setTopic creates a topic anew, or deletes it if it has no partitions.
func (c *cluster) setTopic(name string, partitions int) {
	c.MetadataVersion++
	id := ids.TopicID{byte(c.MetadataVersion), byte(c.MetadataVersion >> 8)}
	c.topics[name] = roster.Topic{ID: id, Partitions: partitions}
}

func topics(names ...string) (list []InternalTopic) {
	for _, name := range names {
		list = append(list, InternalTopic{Name: name})
	}
	return list
}

func mustTopology(t testing.TB, list ...Subtopology) *Topology {
	t.Helper()
	topology, err := NewTopology(0, list)
	if err != nil {
		t.Fatal(err)
	}
	return topology
}

// thread is a well-behaved client.
type thread struct {
	Profile
	epoch   int32
	owned   Assignment
	offsets []TaskOffset
	last    Response
}

// script runs a group whose subtopology "0" has one stateful task for each partition of topic "in".
type script struct {
	*cluster
	t        *testing.T
	g        *Group
	topology *Topology
	threads  []*thread
}

func newScript(t *testing.T, partitions int) *script {
	return &script{
		cluster: newCluster(map[string]int{"in": partitions, "state": partitions}), t: t, g: New(0),
		topology: mustTopology(t, Subtopology{ID: "0", Sources: []string{"in"}, Changelogs: topics("state")}),
	}
}

// newThread returns a thread whose process is named by the first letter of its ID.
func newThread(id string) *thread {
	return &thread{ID: id, ProcessID: id[:1], RebalanceTimeout: 5 * time.Minute}
}

func (s *script) send(m *thread, change ...func(*Heartbeat)) error {
	r := &Heartbeat{Profile: m.Profile, Epoch: m.epoch, Owned: &m.owned, Offsets: m.offsets, Connection: 1}
	if m.epoch == roster.JoinEpoch {
		r.Topology = s.topology
	}
	for _, f := range change {
		f(r)
	}
	if err := r.Validate(); err != nil {
		return err
	}
	res, err := s.g.Heartbeat(&s.Env, r)
	if err != nil {
		return err
	}
	if m.last, m.epoch = res, res.Epoch; res.Assignment != nil {
		m.owned = *res.Assignment
	}
	return nil
}

func (s *script) want(kind errcode.Kind, m *thread, change ...func(*Heartbeat)) {
	s.t.Helper()
	if err := s.send(m, change...); errcode.Of(err) != kind {
		s.t.Fatalf("%s got %v, want %v", m.ID, err, kind)
	}
}

// start joins the threads, and waits until the group is stable.
func (s *script) start(threads ...*thread) {
	s.t.Helper()
	s.threads = append(s.threads, threads...)
	for range 4 {
		for _, m := range s.threads {
			s.want(errcode.OK, m)
		}
	}
	if got := s.g.State(); got != roster.Stable {
		s.t.Fatalf("the group is %s", got)
	}
}

func (s *script) stop(m *thread, epoch int32, change ...func(*Heartbeat)) {
	s.t.Helper()
	m.epoch = epoch
	s.want(errcode.OK, m, change...)
	s.threads = slices.DeleteFunc(s.threads, func(o *thread) bool { return o == m })
}

func (s *script) wait(d time.Duration) []roster.Event {
	s.Now = s.Now.Add(d)
	return s.g.Expire(s.Now)
}

func partitionsOf(lists []TaskList) (partitions []int32) {
	for _, list := range lists {
		partitions = append(partitions, list.Partitions...)
	}
	return partitions
}

func (s *script) wantTasks(m *thread, active, standby []int32) {
	s.t.Helper()
	if !slices.Equal(partitionsOf(m.owned.Active), active) || !slices.Equal(partitionsOf(m.owned.Standby), standby) {
		s.t.Fatalf("%s has %v, want active %v and standby %v", m.ID, m.owned, active, standby)
	}
}

func (s *script) wantStatuses(m *thread, want ...StatusCode) {
	s.t.Helper()
	if !slices.EqualFunc(m.last.Statuses, want, func(s Status, c StatusCode) bool { return s.Code == c }) {
		s.t.Fatalf("%s got %v, want the codes %v", m.ID, m.last.Statuses, want)
	}
}
