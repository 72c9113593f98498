package groups

import (
	"bytes"
	"math"
	"slices"
	"strings"
	"time"
)

// Generous estimates, in bytes, of the fixed memory overhead of a member, a pending member ID and a protocol.
const (
	memberCost   = 512
	pendingCost  = 256
	protocolCost = 64
)

// member is a member of a consumer group.
type member struct {
	id, instance                     string // instance is "" for a dynamic member
	clientID, clientHost             string
	sessionTimeout, rebalanceTimeout time.Duration
	protocols                        []Protocol // copied from the request; immutable
	assignment                       []byte     // latest assignment; immutable
	joinOrder                        uint64     // lower values joined earlier
	storedID                         string     // ID in the latest committed record, or ""
	isNew                            bool       // waiting for its first join response
	mustSync                         bool       // has not yet synced in this generation
	joinDone                         func(*JoinResult)
	syncDone                         func(*SyncResult)
	session                          *session
}

// loadMember restores a member from its record, which stores only the group's selected protocol.
func loadMember(rec *memberRecord, protocol string) *member {
	m := &member{
		id: strings.Clone(rec.ID), instance: strings.Clone(rec.InstanceID), storedID: strings.Clone(rec.ID),
		clientID: strings.Clone(rec.ClientID), clientHost: strings.Clone(rec.ClientHost),
		sessionTimeout:   time.Duration(rec.SessionTimeoutMs) * time.Millisecond,
		rebalanceTimeout: time.Duration(rec.RebalanceTimeoutMs) * time.Millisecond,
		protocols:        []Protocol{{Name: protocol, Metadata: bytes.Clone(rec.Subscription)}},
		assignment:       bytes.Clone(rec.Assignment),
	}
	m.session = &session{memberID: m.id}
	return m
}

// isWaiting reports whether m is waiting for a join or sync response, during which it need not heartbeat.
func (m *member) isWaiting() bool { return m.joinDone != nil || m.syncDone != nil }

// metadata returns m's metadata for a protocol, or nil if m does not support it.
func (m *member) metadata(protocol string) []byte {
	for i := range m.protocols {
		if m.protocols[i].Name == protocol {
			return m.protocols[i].Metadata
		}
	}
	return nil
}

// sameProtocols reports whether protocols equals m's list, including the metadata.
func (m *member) sameProtocols(protocols []Protocol) bool {
	return slices.EqualFunc(m.protocols, protocols, func(a, b Protocol) bool {
		return a.Name == b.Name && bytes.Equal(a.Metadata, b.Metadata)
	})
}

// sameProtocolNames reports whether protocols has the same names as m's list, in the same order.
func (m *member) sameProtocolNames(protocols []Protocol) bool {
	return slices.EqualFunc(m.protocols, protocols, func(a, b Protocol) bool { return a.Name == b.Name })
}

// cost estimates m's memory use in bytes.
func (m *member) cost() int {
	return memberCost + len(m.id) + len(m.instance) + len(m.clientID) + len(m.clientHost) + protocolsCost(m.protocols) +
		len(m.assignment)
}

func protocolsCost(protocols []Protocol) int {
	n := 0
	for i := range protocols {
		n += protocolCost + len(protocols[i].Name) + len(protocols[i].Metadata)
	}
	return n
}

// copyProtocols returns a deep copy of protocols. It keeps only the first entry for each name, so that none is
// counted twice.
func copyProtocols(protocols []Protocol) []Protocol {
	seen := make(map[string]bool, len(protocols))
	out := make([]Protocol, 0, len(protocols))
	for _, p := range protocols {
		if seen[p.Name] {
			continue
		}
		name := strings.Clone(p.Name)
		seen[name] = true
		out = append(out, Protocol{Name: name, Metadata: bytes.Clone(p.Metadata)})
	}
	return out
}

// millis converts d to milliseconds, clamped to a non-negative int32.
func millis(d time.Duration) int32 {
	return int32(min(max(d.Milliseconds(), 0), math.MaxInt32))
}

// fits reports whether the group can grow by more bytes within its own and its user's memory limit.
func (g *group) fits(more int) bool {
	return (g.limits.maxBytes <= 0 || more <= 0 || g.bytes+more <= g.limits.maxBytes) &&
		g.limits.memory.Admit(int64(more))
}

// add inserts m into the group without starting its session.
func (g *group) add(m *member) {
	g.joinCount++
	m.joinOrder = g.joinCount
	g.byID[m.id] = m
	if m.instance != "" {
		g.byInstance[m.instance] = m
	}
	g.countProtocols(m.protocols, 1)
	g.bytes += m.cost()
}

// countProtocols adds n to the count of members that support each protocol.
func (g *group) countProtocols(protocols []Protocol, n int) {
	for i := range protocols {
		name := protocols[i].Name
		if g.supported[name] += n; g.supported[name] <= 0 {
			delete(g.supported, name)
		}
	}
}

// setProtocols replaces m's protocols and updates the group's counts.
func (g *group) setProtocols(m *member, protocols []Protocol) {
	if m.sameProtocols(protocols) {
		return
	}
	g.countProtocols(m.protocols, -1)
	g.bytes -= protocolsCost(m.protocols)
	m.protocols = copyProtocols(protocols)
	g.countProtocols(m.protocols, 1)
	g.bytes += protocolsCost(m.protocols)
}

// setAssignment replaces m's assignment. It takes ownership of b.
func (g *group) setAssignment(m *member, b []byte) {
	g.bytes += len(b) - len(m.assignment)
	m.assignment = b
}

// remove deletes m from the group and fails its pending requests. The caller must then start or advance the
// rebalance.
func (g *group) remove(m *member, fx *effects) {
	g.failJoin(m, "", ErrUnknownMember, fx)
	failSync(m, ErrUnknownMember, fx)
	delete(g.byID, m.id)
	if m.instance != "" {
		delete(g.byInstance, m.instance)
	}
	g.countProtocols(m.protocols, -1)
	g.bytes -= m.cost()
	g.markSynced(m)
	if g.leader == m.id {
		g.leader = ""
	}
	g.sessions.Remove(&m.session.timeout)
}

// rename changes m's member ID and keeps the rest of its state.
func (g *group) rename(m *member, id string) {
	delete(g.byID, m.id)
	if g.leader == m.id {
		g.leader = id
	}
	g.bytes += len(id) - len(m.id)
	m.id, m.session.memberID = id, id
	g.byID[id] = m
}

// addPending records a member ID that was issued to a client, which must join with it within timeout (KIP-394).
func (g *group) addPending(id string, now time.Time, timeout time.Duration) {
	s := &session{memberID: id}
	g.pending[id] = s
	g.bytes += pendingCost + len(id)
	g.sessions.Set(s, &s.timeout, now.Add(timeout))
}

// dropPending removes a pending member ID, if it exists.
func (g *group) dropPending(id string) {
	s := g.pending[id]
	if s == nil {
		return
	}
	delete(g.pending, id)
	g.bytes -= pendingCost + len(id)
	g.sessions.Remove(&s.timeout)
}

// sortedMembers returns the members sorted by ID, the order used in responses and records.
func (g *group) sortedMembers() []*member {
	out := make([]*member, 0, len(g.byID))
	for _, m := range g.byID {
		out = append(out, m)
	}
	slices.SortFunc(out, func(a, b *member) int { return strings.Compare(a.id, b.id) })
	return out
}

// oldest returns the earliest-joined member that satisfies match, or nil.
func (g *group) oldest(match func(*member) bool) *member {
	var first *member
	for _, m := range g.byID {
		if match(m) && (first == nil || m.joinOrder < first.joinOrder) {
			first = m
		}
	}
	return first
}
