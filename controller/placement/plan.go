package placement

import (
	"cmp"
	"iter"
	"slices"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// Plan lists the moves that a cluster needs next, regardless of limits and pauses.
type Plan struct {
	Moves []metadata.ShardMove // at most one per shard, the most urgent first
	// Unplaceable lists the shards that need a new replica for which there is no broker.
	Unplaceable []ids.ShardID
	// Waiting lists those of them for which a broker lacks only the disk space, the most urgent first. Each size is the
	// sum of the shard's missing replicas.
	Waiting []ReplicaSize
	// WaitingBytes is the size of one replica of each shard in Waiting.
	WaitingBytes int64
	// Spared lists the brokers to which the running rebalance gives less than their share, because they are low on space.
	Spared []ids.BrokerID
	// Overfull lists the critical disks that no move can free.
	Overfull []Overfull
	// Balanced reports that the running rebalance has nothing left to do.
	Balanced bool
	// InFlight counts the moves of online shards that have started.
	InFlight int

	// missing has an entry for each unplaceable shard: its size if it is in Waiting, and otherwise -1.
	missing map[ids.ShardID]int64
}

// WaitsForSpace reports whether Waiting has a shard, and returns the size of its missing replicas.
func (p *Plan) WaitsForSpace(id ids.ShardID) (bytes int64, waits bool) {
	bytes, unplaceable := p.missing[id]
	return bytes, unplaceable && bytes >= 0
}

// broker is a node and its load after all moves in flight and all moves planned so far. Leaders are preferred leaders.
type broker struct {
	metadata.Node
	lost         bool
	full, filled bool          // see Conditions
	lacksStore   bool          // of the current topic; see metadata.Image.LacksStore
	unreported   bool          // see Conditions
	topic, total metadata.Load // of the current topic and of all topics
	space        space
}

func (b *broker) leaving() bool { return b.lost || b.Draining }

type planner struct {
	Plan
	image     *metadata.Image
	reported  *metadata.Image             // see Conditions
	brokers   []broker                    // indexed by broker ID
	moves     map[*metadata.Partition]int // indexes of Moves
	sizes     map[ids.ShardID]int64       // of the largest replica, if any broker has listed one
	balancing bool                        // the passes for more urgent reasons are over

	topic        *metadata.Topic // the current topic
	destinations []*broker       // the brokers that can receive its replicas
	shard        shard           // the current shard
}

// Conditions describes the brokers beyond what the metadata records.
type Conditions struct {
	// Lost lists the brokers whose replicas are replaced if they are down, like those of removed brokers.
	Lost []ids.BrokerID
	// Full lists the brokers whose disks stay full although shards are moving.
	Full []ids.BrokerID
	// Filled lists the brokers that have been full since the moves began, and so includes Full. A rebalance gives them
	// no replicas, and other moves do so only as a last resort. That keeps a large shard from moving back and forth.
	Filled []ids.BrokerID
	// Disks has the latest report of each broker that has responded.
	Disks map[ids.BrokerID]Disk
	// Reported is an image from before the reports. If it is nil, they include all moves that have ended.
	Reported *metadata.Image
	// Unreported lists the brokers whose report is still to come. Copies to and from them wait, and so does a rebalance.
	Unreported []ids.BrokerID
}

// New plans the moves for m.
func New(m *metadata.Image, c Conditions) *Plan {
	pl := newPlanner(m, c)
	pl.pass(metadata.MoveRollback, pl.obsolete, rollback)
	pl.evacuateAll(metadata.MoveRestore, pl.incomplete)
	pl.freeDisks()
	pl.evacuateAll(metadata.MoveDrain, pl.onDraining)
	if pl.mayBalance() && m.MoveControl().Rebalance == metadata.RebalanceRunning {
		pl.balance()
	}
	slices.SortFunc(pl.Unplaceable, ids.ShardID.Compare)
	return &pl.Plan
}

// newPlanner returns a planner that has accounted for the moves in flight, and has planned none.
func newPlanner(m *metadata.Image, c Conditions) *planner {
	pl := &planner{
		image: m, reported: cmp.Or(c.Reported, m), brokers: make([]broker, m.NextBroker()),
		moves: map[*metadata.Partition]int{}, sizes: map[ids.ShardID]int64{},
		Plan: Plan{missing: map[ids.ShardID]int64{}},
	}
	for _, n := range m.Nodes() {
		b := &pl.brokers[n.Broker]
		b.Node, b.lost = n, n.Removed || !n.Live && slices.Contains(c.Lost, n.Broker)
		b.full, b.filled = slices.Contains(c.Full, n.Broker), slices.Contains(c.Filled, n.Broker)
		b.space.Disk, b.unreported = c.Disks[n.Broker], slices.Contains(c.Unreported, n.Broker)
	}
	pl.projectDisks()
	pl.countTotals()
	return pl
}

// SameInputs reports whether two images lead to the same plan and admit the same moves. Most metadata changes, such as
// logins, blocks of producer IDs and the progress of followers, do not affect placement.
func SameInputs(a, b *metadata.Image) bool {
	same := a.MoveControl() == b.MoveControl() && a.PlacementPaused() == b.PlacementPaused() &&
		slices.Equal(a.Nodes(), b.Nodes()) && a.Tiering().SameStores(b.Tiering())
	metadata.Diff(a, b, func(from, to *metadata.Topic) {
		same = same && from != nil && to != nil && from.ReplicationFactor == to.ReplicationFactor &&
			from.Tiered() == to.Tiered() && from.CommitRule() == to.CommitRule() &&
			slices.EqualFunc(from.Partitions, to.Partitions, samePlacement)
	})
	return same
}

// samePlacement compares two assignments without the fields that planning never reads.
func samePlacement(a, b metadata.Partition) bool {
	if a.Equal(&b) {
		return true
	}
	b.Version, b.Tier = a.Version, a.Tier
	b.SetLagging(a.Lagging())
	b.SetWithdrawn(a.Withdrawn())
	return a.Equal(&b)
}

// topics iterates over all topics in a deterministic order.
func (pl *planner) topics(yield func(*metadata.Topic) bool) { pl.image.TopicsAfter("", "", "", yield) }

// shard is a partition and its topic.
type shard struct {
	*metadata.Partition
	topic *metadata.Topic
	index int32
}

// candidates iterates over the shards that match, have no move yet, and can move for the given reason.
func (pl *planner) candidates(reason metadata.MoveReason, matches func(shard) bool) iter.Seq[shard] {
	return func(yield func(shard) bool) {
		for t := range pl.topics {
			for i := range t.Partitions {
				s := shard{&t.Partitions[i], t, int32(i)}
				if !matches(s) || pl.hasMove(s) || reason.Automatic() && pl.image.Offline(t, s.Partition) != metadata.Online {
					continue
				}
				if !yield(s) {
					return
				}
			}
		}
	}
}

// pass plans a move for each candidate for which choose returns a different set.
func (pl *planner) pass(reason metadata.MoveReason, matches func(shard) bool, choose func(shard) []ids.BrokerID) {
	for s := range pl.candidates(reason, matches) {
		pl.plan(s, reason, choose)
	}
}

// evacuateAll is a pass of evacuate. The space may not suffice for all shards, so the urgent ones go first, and then
// those with the fewest copies. Among equals, a draining broker's own shards precede those that it only follows.
func (pl *planner) evacuateAll(reason metadata.MoveReason, matches func(shard) bool) {
	type ranked struct {
		shard
		rank [3]int
	}
	var list []ranked
	for s := range pl.candidates(reason, matches) {
		copies := 0
		for _, b := range s.Replicas {
			copies += one(!pl.brokers[b].leaving())
		}
		list = append(list, ranked{s, [3]int{one(!pl.isUrgent(s)), copies, one(!pl.brokers[s.Replicas[0]].Draining)}})
	}
	slices.SortStableFunc(list, func(a, b ranked) int { return slices.Compare(a.rank[:], b.rank[:]) })
	for _, s := range list {
		pl.plan(s.shard, reason, pl.evacuate)
	}
}

func (pl *planner) plan(s shard, reason metadata.MoveReason, choose func(shard) []ids.BrokerID) {
	pl.selectTopic(s.topic)
	pl.shard = s
	if to := choose(s); !slices.Equal(s.Planned(), to) {
		pl.add(s, to, reason)
	}
}

func (pl *planner) hasMove(s shard) bool {
	_, ok := pl.moves[s.Partition]
	return ok
}

// planned returns the replica set of s after the moves planned so far.
func (pl *planner) planned(s shard) []ids.BrokerID {
	if i, ok := pl.moves[s.Partition]; ok {
		return pl.Moves[i].To
	}
	return s.Planned()
}

// add plans a move of s, or changes the target of the move that it has.
func (pl *planner) add(s shard, to []ids.BrokerID, reason metadata.MoveReason) {
	from, bytes := pl.planned(s), pl.sizeOf(s)
	pl.count(from, totalLoad, -1)
	pl.count(to, totalLoad, 1)
	if pl.topic == s.topic { // selectTopic counts any other topic again
		pl.count(from, topicLoad, -1)
		pl.count(to, topicLoad, 1)
	}
	for _, b := range metadata.Subtract(to, from) {
		pl.brokers[b].space.arriving += bytes
	}
	for _, b := range metadata.Subtract(from, to) {
		pl.brokers[b].space.leaving += bytes
	}
	if !pl.hasMove(s) {
		pl.moves[s.Partition] = len(pl.Moves)
		pl.Moves = append(pl.Moves, metadata.ShardMove{Topic: s.topic.ID, Partition: s.index, From: from, Reason: reason})
	}
	pl.Moves[pl.moves[s.Partition]].To = to
}

func topicLoad(b *broker) *metadata.Load { return &b.topic }
func totalLoad(b *broker) *metadata.Load { return &b.total }

func (pl *planner) count(set []ids.BrokerID, load func(*broker) *metadata.Load, n int) {
	load(&pl.brokers[set[0]]).Leaders += n
	for _, b := range set {
		load(&pl.brokers[b]).Replicas += n
	}
}

func (pl *planner) countTotals() {
	for t := range pl.topics {
		changed := pl.reported.TopicByID(t.ID) != t // topics are immutable
		for i := range t.Partitions {
			p := &t.Partitions[i]
			pl.count(p.Planned(), totalLoad, 1)
			if p.Moving() || changed {
				pl.projectUnlisted(shard{p, t, int32(i)})
			}
			if p.Moving() && pl.image.Offline(t, p) == metadata.Online {
				pl.InFlight++
			}
		}
	}
}

// selectTopic makes t the current topic.
func (pl *planner) selectTopic(t *metadata.Topic) {
	if pl.topic == t {
		return
	}
	pl.topic, pl.destinations = t, pl.destinations[:0]
	for i := range pl.brokers {
		b := &pl.brokers[i]
		b.lacksStore = pl.image.LacksStore(t, b.Broker)
		if b.topic = (metadata.Load{}); b.Eligible() && pl.image.CanHost(b.Node, t.ID) {
			pl.destinations = append(pl.destinations, b)
		}
	}
	for i := range t.Partitions {
		pl.count(pl.planned(shard{&t.Partitions[i], t, int32(i)}), topicLoad, 1)
	}
}

func (pl *planner) anyOf(set []ids.BrokerID, is func(*broker) bool) bool {
	return slices.ContainsFunc(set, func(b ids.BrokerID) bool { return is(&pl.brokers[b]) })
}

// obsolete reports whether a move's destination is down, draining or full, or the move replaces a broker that has
// returned.
func (pl *planner) obsolete(s shard) bool {
	if !s.Moving() {
		return false
	}
	failed := func(b *broker) bool { // an operator's move waits for a destination that was shut down cleanly
		undrained := s.MoveReason() == metadata.MoveDrain && !pl.anyOf(s.Origin(), (*broker).leaving)
		optional := s.MoveReason() == metadata.MoveBalance || s.MoveReason() == metadata.MoveDisk || undrained
		outOfSpace := b.full && (optional || s.MoveReason().Automatic() && pl.hasSpare(s))
		return b.leaving() || outOfSpace || !b.Live && (!b.Stopping || s.MoveReason() != metadata.MoveOperator)
	}
	if pl.anyOf(metadata.Subtract(s.Target(), rollback(s)), failed) {
		return true
	}
	replaced := metadata.Subtract(s.Replicas, s.Target())
	recorded := len(s.Transient.Origin) > 0 // otherwise the reason is unknown
	return recorded && s.MoveReason() == metadata.MoveRestore && len(s.Replicas) == len(s.Target()) &&
		!pl.anyOf(replaced, func(b *broker) bool { return !b.Eligible() })
}

// hasSpare reports whether a broker with space could receive a replica of s.
func (pl *planner) hasSpare(s shard) bool {
	return slices.ContainsFunc(pl.brokers, func(b broker) bool {
		return b.Eligible() && !b.filled && !s.HasCopy(b.Broker) && pl.image.CanHost(b.Node, s.topic.ID)
	})
}

// rollback returns the original replica set or, if one of its members has already left, the current one.
func rollback(s shard) []ids.BrokerID {
	if len(metadata.Subtract(s.Origin(), s.Replicas)) > 0 {
		return s.Replicas
	}
	return s.Origin()
}

func (pl *planner) incomplete(s shard) bool {
	return s.topic.Durable &&
		(len(s.Planned()) < s.topic.ReplicationFactor || pl.anyOf(s.Planned(), func(b *broker) bool { return b.lost }))
}

func (pl *planner) onDraining(s shard) bool {
	return !s.Moving() && pl.anyOf(s.Replicas, func(b *broker) bool { return b.Draining })
}

// replace fills up a replica set, and then replaces its lost and its draining members, as far as there are brokers.
func (pl *planner) replace(s shard) []ids.BrokerID {
	set := slices.Clone(s.Planned())
	for {
		at := slices.IndexFunc(set, func(b ids.BrokerID) bool { return pl.brokers[b].lost })
		if at < 0 {
			at = slices.IndexFunc(set, func(b ids.BrokerID) bool { return pl.brokers[b].Draining })
		}
		if s.topic.Durable && len(set) < s.topic.ReplicationFactor {
			at = len(set)
		}
		if at < 0 {
			return set
		}
		to := pl.destination(set, at)
		if to == nil {
			pl.addUnplaceable(s, set)
			// A Quorum pair is offline while either node is down, which is worse than the one replica that it has.
			if waitsForSpace := pl.missing[s.topic.Shard(s.index)] >= 0; s.becomesPair(set) && waitsForSpace {
				return s.Planned()
			}
			return set
		}
		set = slices.Replace(set, at, min(at+1, len(set)), to.Broker)
	}
}

// becomesPair reports whether set would turn the only replica of s into a Quorum pair.
func (s shard) becomesPair(set []ids.BrokerID) bool {
	return len(s.Planned()) == 1 && len(set) == 2 && s.topic.Consistency == metadata.ConsistencyQuorum
}

// addUnplaceable records that no broker can join set, the planned replicas of s.
func (pl *planner) addUnplaceable(s shard, set []ids.BrokerID) {
	id := s.topic.Shard(s.index)
	if _, known := pl.missing[id]; known {
		return
	}
	pl.missing[id], pl.Unplaceable = -1, append(pl.Unplaceable, id)
	lackSpace := 0
	for _, b := range pl.destinations {
		lackSpace += one(!slices.Contains(set, b.Broker) && !b.unreported)
	}
	if lackSpace == 0 || pl.brokers[s.Leader].unreported {
		return
	}
	needed := 0
	if s.topic.Durable {
		needed = max(s.topic.ReplicationFactor-len(set), 0)
	}
	for _, b := range set {
		needed += one(pl.brokers[b].leaving())
	}
	// More space does not help a replica that has no broker. The second replica of a pair waits for the third.
	copies := min(needed, lackSpace) + one(s.becomesPair(set))
	bytes := int64(copies) * pl.sizeOf(s)
	pl.missing[id], pl.Waiting = bytes, append(pl.Waiting, ReplicaSize{id, bytes})
	pl.WaitingBytes += pl.sizeOf(s)
}

// evacuate is like replace, and chooses a successor for a preferred leader that is replaced or draining.
func (pl *planner) evacuate(s shard) []ids.BrokerID {
	if !s.topic.Durable { // only the leader has the shard
		s.Partition = &metadata.Partition{Replicas: []ids.BrokerID{s.Leader}}
	}
	set := pl.replace(s)
	if to := pl.leastLeading(set); to != nil && (set[0] != s.Planned()[0] || pl.brokers[set[0]].Draining) {
		return Prefer(set, to.Broker)
	}
	if len(set) > len(s.Planned()) {
		return pl.moveLeader(set, gain{}) // the added brokers get their share
	}
	return set
}

// Prefer returns a copy of set with b as its first member.
func Prefer(set []ids.BrokerID, b ids.BrokerID) []ids.BrokerID {
	first := []ids.BrokerID{b}
	return slices.Concat(first, metadata.Subtract(set, first))
}

// destination returns the best broker for position at of the current shard's set, or nil. In order of importance, its
// disk is not full, some member has the object store, it shares a zone with few members, the shard fits, and it has
// little load. It never returns a broker that lacks the space.
func (pl *planner) destination(set []ids.BrokerID, at int) (best *broker) {
	if pl.shard.topic.Durable && pl.brokers[pl.shard.Leader].unreported {
		return nil // the size of the shard will be known soon
	}
	keepsStore := pl.anyOf(set, func(b *broker) bool {
		return !b.lacksStore && !b.leaving() && slices.Index(set, b.Broker) != at
	})
	var lowest [7]int
	bytes := pl.sizeOf(pl.shard)
	for _, b := range pl.destinations {
		fits := b.fits(bytes)
		if slices.Contains(set, b.Broker) || !fits && !pl.hasSpaceFor(pl.shard, b) || pl.balancing && (b.filled || !fits) {
			continue
		}
		unreadable := b.lacksStore && !keepsStore // no replica could serve the older records
		if b.lacksStore && pl.balancing {
			continue // any replica without the store suspends the shard's local deletion
		}
		cost := [7]int{
			one(b.full), one(unreadable), one(b.filled), pl.sharingZone(set, at, b), one(!fits),
			b.topic.Replicas, b.total.Replicas,
		}
		if best == nil || slices.Compare(cost[:], lowest[:]) < 0 {
			best, lowest = b, cost
		}
	}
	return best
}

func one(condition bool) int {
	if condition {
		return 1
	}
	return 0
}

// sharingZone counts the members of set, except for position at, that will remain in b's zone.
func (pl *planner) sharingZone(set []ids.BrokerID, at int, b *broker) (n int) {
	for i, id := range set {
		if other := &pl.brokers[id]; b.Rack != "" && i != at && other.Rack == b.Rack && !other.leaving() {
			n++
		}
	}
	return n
}

// leastLeading returns the eligible member of set that leads the fewest shards, or nil. Those with the store go first.
func (pl *planner) leastLeading(set []ids.BrokerID) (best *broker) {
	for _, id := range set {
		b := &pl.brokers[id]
		if b.Eligible() && (best == nil || compareAsLeader(b, best) < 0) {
			best = b
		}
	}
	return best
}

func compareAsLeader(a, b *broker) int {
	return cmp.Or(one(a.lacksStore)-one(b.lacksStore), a.topic.Leaders-b.topic.Leaders, a.total.Leaders-b.total.Leaders)
}
