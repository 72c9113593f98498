package groups

import (
	"time"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/deadline"
)

// groupState is a group's state in Kafka's rebalance protocol.
type groupState uint8

const (
	stateEmpty      groupState = iota // no members; committed offsets may remain
	statePreparing                    // waiting for members to join
	stateCompleting                   // waiting for the leader's assignments to arrive and be stored
	stateStable                       // assignments are stored
	stateDead                         // deleted or unloaded
)

var stateNames = [...]string{"Empty", "PreparingRebalance", "CompletingRebalance", "Stable", "Dead"}

// newMemberJoinTimeout limits how long a new member waits for its first generation. Such a member may not know its
// ID, so it cannot heartbeat, and each reconnect would otherwise leak a member.
const newMemberJoinTimeout = 5 * time.Minute

// limits holds the settings of a group.
type limits struct {
	minSession, maxSession time.Duration
	initialRebalanceDelay  time.Duration  // disabled if not positive
	maxSize                int            // members per group; 0 means unlimited
	maxBytes               int            // bytes of member state per group; 0 means unlimited
	memory                 *budget.Budget // for the member state; nil means unlimited
}

// response is a join or sync result together with its callback. The coordinator delivers it after unlocking.
type response struct {
	join     *JoinResult
	joinDone func(*JoinResult)
	sync     *SyncResult
	syncDone func(*SyncResult)
}

// effects is the output of a state machine step, for the coordinator to carry out.
type effects struct {
	responses []response
	// persist requests a write of the group's current record. The coordinator reports the result to group.onWritten.
	persist bool

	// For the server's log.
	evictions    []roster.Event
	rebalance    roster.Event
	clientReason string // from the request (KIP-800)
}

// group is the state machine of one consumer group. Its methods only update its fields and record their output in an
// effects value. It is not safe for concurrent use.
type group struct {
	key    Key
	limits *limits

	state        groupState
	changedAt    int64 // Unix ms of the last state transition
	generation   int32
	protocolType string // kept after the last member leaves
	protocol     string // selected for this generation; "" if the group is empty
	leader       string // member ID; "" from the leader's removal until the next generation

	byID       map[string]*member
	byInstance map[string]*member  // static members, by instance ID
	pending    map[string]*session // member IDs issued but not yet used to join
	supported  map[string]int      // number of members that support each protocol
	joinCount  uint64              // members ever added; the source of member.joinOrder
	bytes      int                 // estimated memory of members and pending IDs

	awaitingJoin      int       // members waiting for a join response
	joinDeadline      time.Time // end of the join phase; zero outside statePreparing
	inInitialDelay    bool      // waiting out the initial rebalance delay
	initialDelayLimit time.Time // latest time to which that delay can be extended
	newMemberAdded    bool      // a member joined since the delay was last extended

	unsynced     int       // members that have not synced in this generation
	syncDeadline time.Time // when unsynced members are removed; zero if there are none
	assigning    bool      // the leader's assignments are set but not yet committed

	writes   []pendingWrite // oldest first
	sessions deadline.Queue[session]
}

// newGroup returns an empty group.
func newGroup(k Key, l *limits) *group {
	return &group{
		key: k, limits: l,
		byID: map[string]*member{}, byInstance: map[string]*member{}, pending: map[string]*session{},
		supported: map[string]int{},
	}
}

// loadGroup restores a group from its latest record. Every member starts a new session.
func loadGroup(k Key, rec *groupRecord, l *limits, now time.Time) *group {
	g := newGroup(k, l)
	g.generation, g.protocolType, g.changedAt = rec.Generation, rec.ProtocolType, rec.ChangedAt
	if len(rec.Members) == 0 {
		return g
	}
	g.state, g.protocol = stateStable, rec.Protocol
	for i := range rec.Members {
		m := loadMember(&rec.Members[i], rec.Protocol)
		if g.byID[m.id] != nil || m.instance != "" && g.byInstance[m.instance] != nil {
			continue // only a corrupt record has duplicates; keep the first
		}
		g.add(m)
		g.renewSession(m, now)
	}
	if g.byID[rec.Leader] != nil {
		g.leader = rec.Leader
	} else {
		g.leader = g.oldest(func(*member) bool { return true }).id
	}
	return g
}

// record returns the group's persistent state.
func (g *group) record() *groupRecord {
	rec := &groupRecord{
		Generation: g.generation, ProtocolType: g.protocolType, Protocol: g.protocol, Leader: g.leader,
		ChangedAt: g.changedAt,
	}
	for _, m := range g.sortedMembers() {
		rec.Members = append(rec.Members, memberRecord{
			ID: m.id, InstanceID: m.instance, ClientID: m.clientID, ClientHost: m.clientHost,
			SessionTimeoutMs: millis(m.sessionTimeout), RebalanceTimeoutMs: millis(m.rebalanceTimeout),
			Subscription: m.metadata(g.protocol), Assignment: m.assignment,
		})
	}
	return rec
}

// heartbeat renews a member's session. It returns ErrRebalanceInProgress if the member must rejoin.
func (g *group) heartbeat(now time.Time, id, instance string, generation int32) error {
	m, err := g.member(id, instance)
	if err != nil {
		return err
	}
	if generation != g.generation {
		return ErrIllegalGeneration
	}
	g.renewSession(m, now)
	if g.state == statePreparing {
		return ErrRebalanceInProgress
	}
	return nil
}

// checkCommit validates an offset commit and renews the member's session. Commits with generation -1 are allowed only
// while the group is empty. Members may commit during the join phase, so that they can hand over their partitions
// cleanly, but not while they wait for their new assignment.
func (g *group) checkCommit(now time.Time, id, instance string, generation int32) error {
	switch {
	case g.state == stateDead:
		return ErrNotAvailable
	case generation < 0 && g.state == stateEmpty:
		return nil
	case generation < 0 && id == "" && instance == "":
		return ErrUnknownMember
	}
	m, err := g.member(id, instance)
	if err != nil {
		return err
	}
	if generation != g.generation {
		return ErrIllegalGeneration
	}
	if g.state == stateCompleting {
		return ErrRebalanceInProgress
	}
	g.renewSession(m, now)
	return nil
}

// member looks up the member that sent a request. It returns ErrFencedInstance if the instance ID belongs to a
// different member ID.
func (g *group) member(id, instance string) (*member, error) {
	if g.state == stateDead {
		return nil, ErrNotAvailable
	}
	if instance != "" {
		switch holder := g.byInstance[instance]; {
		case holder == nil:
			return nil, ErrUnknownMember
		case holder.id != id:
			return nil, ErrFencedInstance
		}
	}
	m := g.byID[id]
	if m == nil {
		return nil, ErrUnknownMember
	}
	return m, nil
}

// leave removes members and returns one result for each. Admin clients can identify a static member by its instance
// ID alone.
func (g *group) leave(now time.Time, members []LeavingMember, fx *effects) []error {
	itemErrs := make([]error, len(members))
	var removed *member
	removedPending := false
	for i, l := range members {
		if g.state != stateDead && l.InstanceID == "" && g.pending[l.MemberID] != nil {
			g.dropPending(l.MemberID)
			removedPending = true
			continue
		}
		id := l.MemberID
		if holder := g.byInstance[l.InstanceID]; id == "" && l.InstanceID != "" && holder != nil {
			id = holder.id
		}
		m, err := g.member(id, l.InstanceID)
		if err != nil {
			itemErrs[i] = err
			continue
		}
		g.remove(m, fx)
		removed, fx.clientReason = m, l.Reason
	}
	switch {
	case removed != nil:
		g.rebalance(now, removed.event(roster.MemberLeft), fx)
	case removedPending:
		g.maybeCompleteJoin(now, fx)
	}
	return itemErrs
}

// abort fails all pending joins and syncs with err, discards the members and marks the group dead.
func (g *group) abort(err error, fx *effects) {
	for _, m := range g.sortedMembers() {
		g.failJoin(m, m.id, err, fx)
		failSync(m, err, fx)
	}
	*g = *newGroup(g.key, g.limits)
	g.state = stateDead
}

// stateName returns Kafka's name for the group's state.
func (g *group) stateName() string { return stateNames[g.state] }

// size returns the number of members.
func (g *group) size() int { return len(g.byID) }

// describe returns the group's description. It includes the protocol and member metadata only for a stable group, and
// omits assignments that are not yet committed.
func (g *group) describe() Description {
	d := Description{State: g.stateName(), ProtocolType: g.protocolType}
	if g.state == stateStable {
		d.Protocol = g.protocol
	}
	for _, m := range g.sortedMembers() {
		md := MemberDescription{MemberID: m.id, InstanceID: m.instance, ClientID: m.clientID, ClientHost: m.clientHost}
		if d.Protocol != "" {
			md.Metadata = m.metadata(d.Protocol)
		}
		if !g.assigning {
			md.Assignment = m.assignment
		}
		d.Members = append(d.Members, md)
	}
	return d
}

func (g *group) transitionTo(s groupState, now time.Time) {
	g.state, g.changedAt = s, now.UnixMilli()
}
