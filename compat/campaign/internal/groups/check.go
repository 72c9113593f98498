package groups

import (
	"fmt"
	"sync"
	"time"
)

// Group settings and liveness limits. The limits are suspended while the server is down. They restart when the server
// starts and whenever the campaign changes the group's membership.
const (
	sessionTimeout    = 6 * time.Second
	rebalanceTimeout  = 6 * time.Second
	heartbeatInterval = 600 * time.Millisecond
	// slack allows for heartbeat delay, a second rebalance, client backoff and a busy machine.
	slack = 3 * time.Second
	// maxUnowned is how long a partition may be unassigned in a non-empty group. Detecting a crashed member takes one
	// session timeout, and a crash during a join can delay the rebalance by as long again.
	maxUnowned = sessionTimeout + rebalanceTimeout + slack
	// maxStall is how long a member may take to consume and commit, or to leave.
	maxStall = maxUnowned + 5*time.Second
)

// groupChecker checks offsets, generations and partition ownership of all groups. It does no I/O, and callers supply
// the time. It is safe for concurrent use and calls failf with mu held.
type groupChecker struct {
	failf func(format string, args ...any)

	mu     sync.Mutex
	up     time.Time // when the server started; zero while it is down
	groups []*groupState

	consumed, repeated int64 // first deliveries and redeliveries of records
	commits            int64 // acknowledged commits, counted per partition
	assignments        int64
	longestUnowned     time.Duration
	longestStall       time.Duration
}

// groupState is the checker's view of one consumer group.
type groupState struct {
	name       string
	next       []int64 // by partition: first offset not yet delivered to any member
	floor      []int64 // by partition: highest offset known to be committed
	generation int32   // highest generation seen by any member
	lastChurn  time.Time
	members    map[*memberState]bool
	unowned    []time.Time // by partition: when it became unassigned, or zero
	reported   []bool      // by partition: a maxUnowned violation was reported
}

// memberState is the checker's view of one group member.
type memberState struct {
	name         string
	group        *groupState
	owns         map[int32]bool
	since        time.Time // when the member started or reconnected
	disconnected bool      // a disconnected member does not count as an owner
	leaving      time.Time
	lastRecord   time.Time
	lastCommit   time.Time
	generation   int32 // lowest generation the member may be assigned next
	reported     bool
}

func newGroupChecker(groups, partitions int, failf func(format string, args ...any)) *groupChecker {
	c := &groupChecker{failf: failf}
	for i := range groups {
		g := &groupState{
			name: fmt.Sprintf("campaign.group-%d", i+1), members: map[*memberState]bool{},
			next: make([]int64, partitions), floor: make([]int64, partitions),
			unowned: make([]time.Time, partitions), reported: make([]bool, partitions),
		}
		for p := range g.floor {
			g.floor[p] = -1 // no commit
		}
		c.groups = append(c.groups, g)
	}
	return c
}

// serverUp restarts the liveness limits, which serverDown suspends.
func (c *groupChecker) serverUp(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.up = now
}

func (c *groupChecker) serverDown() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.up = time.Time{}
}

// started registers a member that is about to join.
func (c *groupChecker) started(group int, name string, now time.Time) *memberState {
	c.mu.Lock()
	defer c.mu.Unlock()
	g := c.groups[group]
	m := &memberState{name: name, group: g, owns: map[int32]bool{}, since: now, generation: g.generation}
	g.members[m] = true
	g.lastChurn = now
	c.updateUnownedLocked(g, now)
	return m
}

// markLeaving records that a member is leaving. It keeps its partitions until they are revoked.
func (c *groupChecker) markLeaving(m *memberState, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m.leaving, m.group.lastChurn = now, now
}

// remove unregisters a member that left or crashed. Later assignments to it are ignored.
func (c *groupChecker) remove(m *memberState, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(m.group.members, m)
	m.group.lastChurn = now
	c.updateUnownedLocked(m.group, now)
}

// setDisconnected records that a member lost or regained its network.
func (c *groupChecker) setDisconnected(m *memberState, cut bool, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m.disconnected, m.since, m.group.lastChurn = cut, now, now
	c.updateUnownedLocked(m.group, now)
}

// assigned records an assignment and checks that the generation did not decrease.
func (c *groupChecker) assigned(m *memberState, generation int32, partitions []int32, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	g := m.group
	if !g.members[m] {
		return
	}
	c.assignments++
	if generation < m.generation {
		c.failf("%s: %s received generation %d after %d", g.name, m.name, generation, m.generation)
	}
	m.generation, g.generation = max(m.generation, generation), max(g.generation, generation)
	for _, p := range partitions {
		m.owns[p] = true
	}
	c.updateUnownedLocked(g, now)
}

// revoked records a revocation. The member then rejoins, so its next generation must be at least the group's current
// one.
func (c *groupChecker) revoked(m *memberState, partitions []int32, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range partitions {
		delete(m.owns, p)
	}
	m.generation = max(m.generation, m.group.generation)
	c.updateUnownedLocked(m.group, now)
}

// updateUnownedLocked updates the times at which partitions became unassigned.
func (c *groupChecker) updateUnownedLocked(g *groupState, now time.Time) {
	for p := range g.unowned {
		owners := g.ownersOf(int32(p))
		switch {
		case owners == 0 && g.unowned[p].IsZero():
			g.unowned[p] = now
		case owners > 0 && !g.unowned[p].IsZero():
			if !c.up.IsZero() {
				c.longestUnowned = max(c.longestUnowned, now.Sub(c.timeoutStartLocked(g, g.unowned[p])))
			}
			g.unowned[p], g.reported[p] = time.Time{}, false
		}
	}
}

// ownersOf returns the number of connected members that own partition p.
func (g *groupState) ownersOf(p int32) int {
	n := 0
	for m := range g.members {
		if m.owns[p] && !m.disconnected {
			n++
		}
	}
	return n
}

// timeoutStartLocked returns the latest of at, the server's start and the group's last membership change.
func (c *groupChecker) timeoutStartLocked(g *groupState, at time.Time) time.Time {
	for _, later := range []time.Time{g.lastChurn, c.up} {
		if later.After(at) {
			at = later
		}
	}
	return at
}

// onRecord records a delivery. Members resume from committed offsets, so a group must never skip an offset.
func (c *groupChecker) onRecord(m *memberState, partition int32, offset int64, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	g := m.group
	m.lastRecord = now
	switch next := g.next[partition]; {
	case offset < next:
		c.repeated++
		return
	case offset > next:
		c.failf("%s partition %d: offset %d delivered to %s, but %d to %d were skipped", g.name, partition, offset,
			m.name, next, offset-1)
	}
	c.consumed++
	g.next[partition] = offset + 1
}

// commitFloors returns the highest known committed offset of each partition. No later request may commit or fetch a
// lower one.
func (c *groupChecker) commitFloors(g *groupState) []int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return append([]int64(nil), g.floor...)
}

// committed checks an acknowledged commit against floor, the committed offset when the request was sent. A lower
// offset means that the member had a stale position or should have been fenced.
func (c *groupChecker) committed(m *memberState, partition int32, offset, floor int64, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	g := m.group
	m.lastCommit = now
	c.commits++
	if offset < floor {
		c.failf("%s partition %d: a commit of %d by %s was accepted, %d was committed before it was sent", g.name,
			partition, offset, m.name, floor)
	}
	g.floor[partition] = max(g.floor[partition], offset)
}

// checkFetchedOffset checks an OffsetFetch result (-1 for none) against floor, the committed offset when the request
// was sent.
func (c *groupChecker) checkFetchedOffset(g *groupState, partition int32, offset, floor int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if offset < floor {
		c.failf("%s partition %d: committed is %d, it was %d before", g.name, partition, offset, floor)
	}
	if next := g.next[partition]; offset > next {
		c.failf("%s partition %d: committed offset %d is past the consumed position %d", g.name, partition, offset, next)
	}
	g.floor[partition] = max(g.floor[partition], offset)
}

// checkTimeouts reports partitions that exceed maxUnowned and members that exceed maxStall.
func (c *groupChecker) checkTimeouts(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.up.IsZero() {
		return
	}
	for _, g := range c.groups {
		reachable := 0
		for m := range g.members {
			if !m.disconnected && m.leaving.IsZero() {
				reachable++
			}
			c.checkMemberLocked(m, now)
		}
		if reachable == 0 {
			continue // an empty group has no owners
		}
		for p, since := range g.unowned {
			if since.IsZero() || g.reported[p] {
				continue
			}
			if d := now.Sub(c.timeoutStartLocked(g, since)); d > maxUnowned {
				g.reported[p] = true
				c.failf("%s partition %d is owned by no member for %v (at most %v)", g.name, p,
					d.Round(time.Millisecond), maxUnowned)
			}
		}
	}
}

// checkMemberLocked reports a member that has stopped making progress or is stuck leaving.
func (c *groupChecker) checkMemberLocked(m *memberState, now time.Time) {
	if m.disconnected || m.reported {
		return
	}
	doing, since := "has had no record and no acknowledged commit", m.since
	if last := m.progress(); last.After(since) {
		since = last
	}
	if !m.leaving.IsZero() {
		doing, since = "has been leaving", m.leaving
	}
	silence := now.Sub(c.timeoutStartLocked(m.group, since))
	c.longestStall = max(c.longestStall, silence)
	if silence > maxStall {
		m.reported = true
		c.failf("%s: %s %s for %v (at most %v)", m.group.name, m.name, doing, silence.Round(time.Millisecond), maxStall)
	}
}

// progress returns the earlier of the member's last record and last commit times.
func (m *memberState) progress() time.Time {
	if m.lastRecord.Before(m.lastCommit) {
		return m.lastRecord
	}
	return m.lastCommit
}

// unstableReasons lists why the groups are not yet stable. A group is stable when each partition has one owner and
// each member has consumed and committed since the last membership change.
func (c *groupChecker) unstableReasons() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.up.IsZero() {
		return []string{"the server is down"}
	}
	var out []string
	for _, g := range c.groups {
		for m := range g.members {
			switch {
			case m.disconnected:
				out = append(out, m.name+" is disconnected")
			case !m.leaving.IsZero():
				out = append(out, m.name+" is leaving")
			case !m.progress().After(c.timeoutStartLocked(g, m.since)):
				out = append(out, m.name+" has made no progress")
			}
		}
		for p := range g.unowned {
			if n := g.ownersOf(int32(p)); n != 1 {
				out = append(out, fmt.Sprintf("%s partition %d has %d owners", g.name, p, n))
			}
		}
	}
	return out
}

// lagging lists the partitions that a group has not consumed up to ends.
func (c *groupChecker) lagging(ends map[int32]int64) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var out []string
	for _, g := range c.groups {
		for p, end := range ends {
			if g.next[p] < end {
				out = append(out, fmt.Sprintf("%s partition %d is at %d of %d", g.name, p, g.next[p], end))
			}
		}
	}
	return out
}

// uncommitted lists the partitions that a group has not committed up to ends.
func (c *groupChecker) uncommitted(ends map[int32]int64) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var out []string
	for _, g := range c.groups {
		for p, end := range ends {
			if g.floor[p] != end {
				out = append(out, fmt.Sprintf("%s partition %d: %d of %d is committed", g.name, p, g.floor[p], end))
			}
		}
	}
	return out
}

// savedGroup is the state of one group, persisted so that a run can resume.
type savedGroup struct {
	Name       string  `json:"name"`
	Next       []int64 `json:"next"`
	Floor      []int64 `json:"floor"`
	Generation int32   `json:"generation"`
	Live       []bool  `json:"live"` // occupied member slots
}

// save returns a snapshot of all groups.
func (c *groupChecker) save() []savedGroup {
	c.mu.Lock()
	defer c.mu.Unlock()
	var out []savedGroup
	for _, g := range c.groups {
		out = append(out, savedGroup{
			Name: g.name, Next: append([]int64(nil), g.next...),
			Floor: append([]int64(nil), g.floor...), Generation: g.generation,
		})
	}
	return out
}

// restore loads a snapshot and advances it to the server's committed offsets, which must not be lower than the saved
// ones.
func (c *groupChecker) restore(saved []savedGroup, committed map[string][]int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, s := range saved {
		if i >= len(c.groups) || c.groups[i].name != s.Name {
			continue
		}
		g := c.groups[i]
		g.generation = s.Generation
		for p := range g.next {
			at := committed[g.name][p]
			if at < s.Floor[p] {
				c.failf("%s partition %d: committed is %d, it was %d before the campaign was interrupted", g.name, p,
					at, s.Floor[p])
			}
			g.floor[p], g.next[p] = max(s.Floor[p], at), max(s.Next[p], at)
		}
	}
}
