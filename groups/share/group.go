package share

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"time"

	"github.com/felixlog/felix/groups/consumer"
	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/ids"
)

// Estimates, in bytes, of fixed memory overheads. They also exceed the encoded sizes.
const (
	memberCost = 512
	nameCost   = 160
	topicCost  = 64
)

// Header is the stored state of a group, apart from its members. Its slices are sorted and immutable.
type Header struct {
	Epoch      int32
	TopicsHash uint64        // of the subscribed topics' IDs and partition counts
	Used       []ids.TopicID // the topics on which the group may have queues
	Deleting   []ids.TopicID // the part of Used whose queues may be partly deleted
	// Counts has the number of partitions that a topic of Used had when the group subscribed to it, if that is known.
	// It is immutable.
	Counts map[ids.TopicID]int32
}

// Profile is the stored state of a member.
type Profile struct {
	roster.Client // without an instance ID
	roster.Epochs
	Topics   []string // sorted and immutable
	JoinedMs int64    // Unix time; 0 if it joined before metadata version 3
}

func (p *Profile) cost() int {
	n := memberCost + p.TextBytes()
	for _, name := range p.Topics {
		n += nameCost + len(name)
	}
	return n
}

type member struct {
	Profile
	roster.Session
}

type subscribedTopic struct {
	roster.Topic          // zero if the topic does not exist
	members      []string // sorted IDs
}

// Group is a share group. It is not safe for concurrent use.
type Group struct {
	Header

	members  *roster.Roster[*member]
	changing bool // between BeginSeek or BeginDeletion and EndChange

	topics          map[string]*subscribedTopic // nil if the members have changed since the last Refresh
	metadataVersion uint64                      // of topics

	rebalance     roster.Event // since TakeRebalance
	headerChanged bool         // since the last TakeChanges
}

// New returns an empty group that has not been stored.
func New() *Group {
	return &Group{members: roster.New[*member](), headerChanged: true}
}

// Load returns a group with the given stored state. All sessions start again.
func Load(env *roster.Env, h Header, members []Profile) *Group {
	g := New()
	for i := range members {
		g.renewSession(env, g.put(&members[i]))
	}
	g.Header = h
	g.TakeChanges()
	return g
}

// TakeChanges reports what has changed since the last call: the header, and the IDs of changed or removed members.
func (g *Group) TakeChanges() (header bool, members []string) {
	header, g.headerChanged = g.headerChanged, false
	return header, g.members.TakeChanged()
}

// Member returns the member with the given ID, or nil.
func (g *Group) Member(id string) *Profile {
	if m := g.members.Get(id); m != nil {
		return &m.Profile
	}
	return nil
}

// MemberIDs returns the members' IDs, sorted.
func (g *Group) MemberIDs() []string { return g.members.IDs() }

// Size returns the number of members.
func (g *Group) Size() int { return g.members.Len() }

// Bytes estimates the memory of the members and the used topics.
func (g *Group) Bytes() int { return g.members.Bytes() + topicCost*len(g.Used) }

// State returns Kafka's name for the group's state.
func (g *Group) State() string {
	if g.members.Len() == 0 {
		return roster.Empty
	}
	return roster.Stable
}

// Deadline returns when Expire is next due, or the zero time.
func (g *Group) Deadline() time.Time { return g.members.Deadline() }

// Expire removes the members whose session has expired, and describes them.
func (g *Group) Expire(now time.Time) (evictions []roster.Event) {
	for m, reason := range g.members.Expired(now) {
		evictions, g.rebalance = append(evictions, m.Event(reason)), m.Event(roster.MemberTimedOut)
		g.remove(m)
	}
	return evictions
}

// TakeRebalance returns the reason for a new assignment since the last call, if there is one.
func (g *Group) TakeRebalance() (cause roster.Event) {
	cause, g.rebalance = g.rebalance, roster.Event{}
	return cause
}

func (g *Group) renewSession(env *roster.Env, m *member) {
	g.members.Renew(m, env.Now.Add(env.SessionTimeout))
}

// put adds or replaces a member.
func (g *Group) put(p *Profile) *member {
	if old := g.members.Get(p.ID); old != nil {
		g.remove(old)
	}
	m := &member{Profile: *p}
	g.members.Add(m, m.cost())
	g.membersChanged()
	return m
}

func (g *Group) remove(m *member) {
	g.members.Remove(m)
	g.membersChanged()
}

func (g *Group) membersChanged() {
	g.topics = nil
	g.advanceEpoch()
}

func (g *Group) advanceEpoch() { g.Epoch, g.headerChanged = g.Epoch+1, true }

// Refresh brings the assignments up to date with the members and the metadata.
func (g *Group) Refresh(env *roster.Env) {
	if g.topics == nil {
		g.indexSubscriptions()
	} else if g.metadataVersion == env.MetadataVersion {
		return
	}
	g.metadataVersion = env.MetadataVersion
	hash := fnv.New64a()
	for _, name := range slices.Sorted(maps.Keys(g.topics)) {
		t := g.topics[name]
		t.Topic, _ = env.Topic(name)
		_, _ = fmt.Fprintf(hash, "%x %d,", t.ID[:], t.Partitions) // never fails
	}
	if g.TopicsHash != hash.Sum64() {
		g.TopicsHash = hash.Sum64()
		g.rebalance = cmp.Or(g.rebalance, roster.Event{Reason: roster.TopicsChanged})
		g.advanceEpoch()
	}
}

func (g *Group) indexSubscriptions() {
	g.topics = map[string]*subscribedTopic{}
	for _, id := range g.MemberIDs() {
		for _, name := range g.members.Get(id).Topics {
			if g.topics[name] == nil {
				g.topics[name] = new(subscribedTopic)
			}
			g.topics[name].members = append(g.topics[name].members, id)
		}
	}
}

// Assignment returns a member's partitions. The caller must call Refresh first.
//
// Each topic is cut into slots, which go to its subscribers in round-robin order. A partition has at least two
// adjacent slots, so that one slow member cannot stall it, and there is at least one slot for each member.
func (g *Group) Assignment(id string) consumer.Partitions {
	var list []ids.ShardID
	for _, name := range g.members.Get(id).Topics {
		t := g.topics[name]
		if t.Partitions == 0 {
			continue
		}
		rank, _ := slices.BinarySearch(t.members, id)
		n := len(t.members)
		slots := max(n, 2*t.Partitions)
		// Rotating by the topic's ID spreads the remainders of several topics over different members.
		for slot := (rank + int(t.ID[len(t.ID)-1])) % n; slot < slots; slot += n {
			list = append(list, ids.ShardID{Topic: t.ID, Partition: int32(slot * t.Partitions / slots)})
		}
	}
	return roster.NewSet(list)
}
