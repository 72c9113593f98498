package raw_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var _ = register(
	Case{
		ID:   "join-group.v3",
		What: "JoinGroup v0 to v3 with an empty member id, first and again with the id",
		Want: "joined directly with an ID prefixed with the client ID; generation 1, then the leader rejoins into 2",
	},
	Case{
		ID:   "join-group.v4",
		What: "JoinGroup v4 to v9 with an empty member id, then with the id",
		Want: "MEMBER_ID_REQUIRED (79) with an ID prefixed with the client ID, generation -1; then generation 1",
	},
	Case{
		ID:   "join-group.id-not-required",
		What: "JoinGroup v0 to v3 with an empty member id into a group with members",
		Want: "no MEMBER_ID_REQUIRED (79); each member gets an ID",
	},
	Case{
		ID:   "join-group.id",
		What: "member IDs returned by two MEMBER_ID_REQUIRED responses",
		Want: "two different ids, never empty",
	},
	Case{ID: "join-group.no-group", What: "JoinGroup with an empty group id", Want: "INVALID_GROUP_ID (24)"},
	Case{
		ID:   "join-group.session",
		What: "session timeouts of 5999 ms, 1800001 ms, 6000 ms, 1800000 ms",
		Want: "INVALID_SESSION_TIMEOUT (26); INVALID_SESSION_TIMEOUT (26); 0; 0",
	},
	Case{
		ID:   "join-group.no-protocol",
		What: "JoinGroup without protocols; with an empty protocol type",
		Want: "INCONSISTENT_GROUP_PROTOCOL (23); INCONSISTENT_GROUP_PROTOCOL (23)",
	},
	Case{
		ID:   "join-group.type",
		What: "protocol type differs from the group's",
		Want: "INCONSISTENT_GROUP_PROTOCOL (23)",
	},
	Case{
		ID:   "join-group.common",
		What: "no protocol name in common with all members",
		Want: "INCONSISTENT_GROUP_PROTOCOL (23)",
	},
	Case{
		ID:   "join-group.not-common",
		What: "a third member offers only protocols that some existing member lacks",
		Want: "INCONSISTENT_GROUP_PROTOCOL (23)",
	},
	Case{
		ID:   "join-group.unknown",
		What: "unknown member id: in a group with members, in one that never existed",
		Want: "UNKNOWN_MEMBER_ID (25); UNKNOWN_MEMBER_ID (25)",
	},
	Case{
		ID:   "join-group.error-fields",
		What: "JoinGroup v0 to v9 error response for an unknown member ID",
		Want: "generation -1, no protocol, no leader, no members, the member id as sent",
	},
	Case{
		ID:   "join-group.pending",
		What: "Heartbeat; SyncGroup from a pending member (has an ID but has not joined)",
		Want: "UNKNOWN_MEMBER_ID (25); UNKNOWN_MEMBER_ID (25)",
	},
	Case{
		ID:   "join-group.pending-expired",
		What: "JoinGroup from a pending member after its session timeout",
		Want: "UNKNOWN_MEMBER_ID (25)",
	},
	Case{
		ID:   "join-group.leader",
		What: "Stable, the leader rejoins unchanged",
		Want: "rebalance: blocked until the others rejoined, generation 3",
	},
	Case{
		ID:   "join-group.follower",
		What: "Stable, a follower rejoins unchanged",
		Want: "generation 2 immediately, leader named, no members; Stable",
	},
	Case{
		ID:   "join-group.changed",
		What: "Stable, a follower rejoins with changed metadata",
		Want: "rebalance: blocked until the others rejoined, generation 3; the leader sees the change",
	},
	Case{
		ID:   "join-group.completing",
		What: "in CompletingRebalance, the leader and a follower repeat their JoinGroup (as after a lost response)",
		Want: "generation 2 immediately with 2 members; generation 2 immediately with 0 members",
	},
	Case{
		ID:   "join-group.members",
		What: "member list in JoinGroup responses for three members with two protocols",
		Want: "leader: all with the metadata of the chosen protocol; others: empty",
	},
	Case{
		ID:   "join-group.protocol",
		What: "protocol selected when the members prefer [a b], [b a] and [b a c]",
		Want: "b",
	},
	Case{
		ID:   "join-group.blocks",
		What: "a new member joins a Stable group",
		Want: "blocked; PreparingRebalance; one generation for all three when the others rejoined",
	},
	Case{
		ID:   "join-group.timeout",
		What: "v1 and later, rebalance timeout 1 s, session 30 s: a member does not rejoin",
		Want: "the rebalance completes after the rebalance timeout; " +
			"removed member's heartbeat: UNKNOWN_MEMBER_ID (25)",
	},
	Case{
		ID:   "join-group.timeout-short",
		What: "rebalance timeout 300 ms: a member does not rejoin",
		Want: "the rebalance completes in less than 1 s",
	},
	Case{
		ID:   "join-group.timeout-v0",
		What: "v0, session timeout 6 s: a member heartbeats and does not rejoin",
		Want: "the rebalance completes after the session timeout; removed member's heartbeat: UNKNOWN_MEMBER_ID (25)",
	},
	Case{
		ID:   "join-group.type-and-name",
		What: "protocol type and name in the JoinGroup response: v6; v7",
		Want: "<null> range; consumer range",
	},
	Case{ID: "join-group.empty-again", What: "all members leave, another joins", Want: "Empty; generation 3"},
	Case{
		ID:   "join-group.other-type",
		What: "a group that became Empty is joined with another protocol type",
		Want: "0 connect",
	},
)

// formatMemberID returns a fixed description if id consists of the client ID, a dash and a long random suffix.
// Otherwise it reports the ID itself.
func formatMemberID(id string) string {
	if rest, ok := strings.CutPrefix(id, "raw-"); ok && len(rest) >= 16 {
		return "an ID prefixed with the client ID"
	}
	return "id " + id
}

// mergeVersionResults returns the common result if all API versions agree, and lists each version's result otherwise.
func mergeVersionResults(byVersion map[int16]string) string {
	var all []string
	different := map[string]bool{}
	for version := range int16(20) {
		if text, ok := byVersion[version]; ok {
			all = append(all, fmt.Sprintf("v%d: %s", version, text))
			different[text] = true
		}
	}
	if len(different) == 1 {
		for text := range different {
			return text
		}
	}
	return strings.Join(all, "; ")
}

func TestGroupJoinByVersion(t *testing.T) {
	got := map[int16]string{}
	for version := range int16(4) {
		m := newMember(t, newGroup(t))
		m.version = version
		first := do[*kmsg.JoinGroupResponse](m.client, m.joinRequest())
		m.noError("join", first.ErrorCode)
		m.id, m.generation, m.leader = first.MemberID, first.Generation, true
		syncAll([]*member{m})
		second := m.mustJoin()
		got[version] = fmt.Sprintf("joined directly with %s; generation %d, then the leader rejoins into %d",
			formatMemberID(first.MemberID), first.Generation, second.Generation)
		if first.LeaderID != first.MemberID || second.MemberID != first.MemberID || len(first.Members) != 1 {
			got[version] = fmt.Sprintf("%+v, %+v", first, second)
		}
	}
	expect(t, "join-group.v3", mergeVersionResults(got))
	got = map[int16]string{}
	for version := int16(4); version <= 9; version++ {
		m := newMember(t, newGroup(t))
		m.version = version
		first := do[*kmsg.JoinGroupResponse](m.client, m.joinRequest())
		m.id = first.MemberID
		second := m.mustJoin()
		got[version] = fmt.Sprintf("%s with %s, generation %d; then generation %d",
			codeName(first.ErrorCode), formatMemberID(first.MemberID), first.Generation, second.Generation)
		if second.MemberID != first.MemberID || second.LeaderID != second.MemberID || len(second.Members) != 1 {
			got[version] = fmt.Sprintf("%+v", second)
		}
	}
	expect(t, "join-group.v4", mergeVersionResults(got))
}

func TestGroupMemberIDRequired(t *testing.T) {
	group := newGroup(t)
	members := []*member{newMember(t, group)}
	members[0].mustJoin()
	syncAll(members)
	for version := range int16(4) {
		m := newMember(t, group)
		m.version = version
		m.beginJoin()
		members = append(members, m)
	}
	dial(t).awaitState(group, "PreparingRebalance", 5)
	members[0].beginJoin()
	ids := map[string]bool{}
	got := "no MEMBER_ID_REQUIRED (79); each member gets an ID"
	for _, m := range members {
		if resp := m.endJoin(); resp.ErrorCode != 0 || resp.MemberID == "" || ids[resp.MemberID] {
			got = fmt.Sprintf("v%d: %s, id %q", m.version, codeName(resp.ErrorCode), resp.MemberID)
		}
		ids[m.id] = true
	}
	expect(t, "join-group.id-not-required", got)

	first, second := newMember(t, group).requestMemberID(), newMember(t, group).requestMemberID()
	got = "two different ids, never empty"
	if first.id == second.id {
		got = "twice " + first.id
	}
	expect(t, "join-group.id", got)
}

func TestJoinGroupErrors(t *testing.T) {
	m := newMember(t, "")
	expect(t, "join-group.no-group", codeName(do[*kmsg.JoinGroupResponse](m.client, m.joinRequest()).ErrorCode))

	var codes []int16
	for _, ms := range []int{5999, 1_800_001, 6000, 1_800_000} {
		m := newMember(t, newGroup(t))
		m.session = time.Duration(ms) * time.Millisecond
		req := m.joinRequest()
		req.Version = 3
		codes = append(codes, do[*kmsg.JoinGroupResponse](m.client, req).ErrorCode)
	}
	expect(t, "join-group.session", codeNames(codes...))

	none, untyped := newMember(t, newGroup(t)), newMember(t, newGroup(t))
	none.version, none.protocols = 3, nil
	untyped.version, untyped.protocolType = 3, ""
	expect(t, "join-group.no-protocol", codeNames(none.join().ErrorCode, untyped.join().ErrorCode))

	members := newStableGroup(t, 2, func(i int, m *member) {
		if i == 0 {
			m.setProtocols("x", "", "y", "")
		} else {
			m.setProtocols("x", "", "z", "")
		}
	})
	group := members[0].group
	joiner := newMember(t, group)
	joiner.version = 3 // v3 skips the MEMBER_ID_REQUIRED round trip
	joiner.setProtocols("x", "")
	joiner.protocolType = "connect"
	expect(t, "join-group.type", codeName(joiner.join().ErrorCode))
	joiner = newMember(t, group)
	joiner.version = 3
	joiner.setProtocols("w", "")
	expect(t, "join-group.common", codeName(joiner.join().ErrorCode))
	joiner.setProtocols("z", "", "y", "")
	expect(t, "join-group.not-common", codeName(joiner.join().ErrorCode))

	joiner.id = "nobody"
	joiner.setProtocols("x", "")
	elsewhere := newMember(t, newGroup(t))
	elsewhere.id = "nobody"
	expect(t, "join-group.unknown", codeNames(joiner.join().ErrorCode, elsewhere.join().ErrorCode))
	got := map[int16]string{}
	for version := range int16(10) {
		joiner.version = version
		resp := joiner.join()
		got[version] = "generation -1, no protocol, no leader, no members, the member id as sent"
		protocol := resp.Protocol == nil || *resp.Protocol == ""
		if resp.ErrorCode != 25 || resp.Generation != -1 || !protocol || resp.ProtocolType != nil ||
			resp.LeaderID != "" ||
			resp.MemberID != "nobody" || len(resp.Members) > 0 || resp.SkipAssignment {
			got[version] = fmt.Sprintf("%s, %s %s, %+v", codeName(resp.ErrorCode), stringOrNull(resp.ProtocolType),
				stringOrNull(resp.Protocol), resp)
		}
	}
	expect(t, "join-group.error-fields", mergeVersionResults(got))
	if d := dial(t).describeGroup(group); d.State != "Stable" || len(d.Members) != 2 {
		t.Errorf("rejected joins changed the group: %s with %d members", d.State, len(d.Members))
	}

	pending := newMember(t, group)
	pending.setProtocols("x", "")
	pending.requestMemberID()
	pending.generation = members[0].generation
	expect(t, "join-group.pending", codeNames(pending.heartbeatOn(pending.client), pending.sync(nil).ErrorCode))
}

func TestPendingMemberIDExpires(t *testing.T) {
	t.Parallel()
	members := newStableGroup(t, 1, nil)
	m := newMember(t, members[0].group)
	m.session = 6 * time.Second
	m.requestMemberID()
	c := dial(t)
	// The only visible sign that the pending ID has expired is that the leader's rejoin stops waiting for it.
	members[0].beginJoin()
	awaitWithKeepalive(t, "the leader's rejoin", members[0].hasResponse, func() { members[0].heartbeatOn(c) })
	members[0].noError("join", members[0].endJoin().ErrorCode)
	expect(t, "join-group.pending-expired", codeName(m.join().ErrorCode))
}

// finishRebalance completes the rebalance triggered by initiator's pending JoinGroup. It describes whether that
// request blocked, and the new generation.
func finishRebalance(c *client, initiator *member, all []*member) string {
	c.t.Helper()
	got := "rebalance"
	c.awaitState(initiator.group, "PreparingRebalance", len(all))
	if initiator.staysBlocked() {
		got += ": blocked until the others rejoined"
	}
	rejoinAll(all)
	return fmt.Sprintf("%s, generation %d", got, initiator.generation)
}

func TestGroupRejoin(t *testing.T) {
	c := dial(t)
	members := newStableGroup(t, 2, nil)
	members[0].beginJoin()
	expect(t, "join-group.leader", finishRebalance(c, members[0], members))

	members = newStableGroup(t, 2, nil)
	resp := members[1].join()
	got := fmt.Sprintf("generation %d immediately", resp.Generation)
	if resp.ErrorCode == 0 && resp.LeaderID == members[0].id && stringOrNull(resp.Protocol) == "range" {
		got += ", leader named"
	}
	if len(resp.Members) == 0 {
		got += ", no members"
	}
	expect(t, "join-group.follower", got+"; "+c.describeGroup(members[0].group).State)

	members[1].setProtocols("range", string(subscription("changed")))
	members[1].beginJoin()
	got = "rebalance"
	c.awaitState(members[1].group, "PreparingRebalance", 2)
	if members[1].staysBlocked() {
		got += ": blocked until the others rejoined"
	}
	seen := "the leader does not see the change"
	lead := members[0].mustJoin()
	for _, m := range lead.Members {
		if m.MemberID == members[1].id && string(m.ProtocolMetadata) == string(subscription("changed")) {
			seen = "the leader sees the change"
		}
	}
	expect(t, "join-group.changed", fmt.Sprintf("%s, generation %d; %s", got, members[1].endJoin().Generation, seen))
	syncAll(members)

	members = joinMembers(t, newGroup(t), 2, nil)
	again, follower := members[0].join(), members[1].join()
	expect(t, "join-group.completing", fmt.Sprintf("generation %d immediately with %d members; generation %d immediately with %d members",
		again.Generation, len(again.Members), follower.Generation, len(follower.Members)))
	syncAll(members)
}

func TestGroupJoinResult(t *testing.T) {
	c := dial(t)
	group := newGroup(t)
	offers := [][]string{{
		"a", "a of 0", "b", "b of 0",
	}, {"b", "b of 1", "a", "a of 1"}, {"b", "b of 2", "a", "a of 2", "c", ""}}
	members := make([]*member, len(offers))
	for i := range members {
		members[i] = newMember(t, group)
		members[i].protocolType = "custom"
		members[i].setProtocols(offers[i]...)
	}
	members[0].mustJoin()
	syncAll(members[:1])
	for _, m := range members[1:] {
		m.beginJoin()
	}
	c.awaitState(group, "PreparingRebalance", 3)
	got := "not blocked"
	if members[1].staysBlocked() && members[2].staysBlocked() {
		got = "blocked; " + c.describeGroup(group).State
	}
	lead := members[0].mustJoin()
	others := []*kmsg.JoinGroupResponse{members[1].endJoin(), members[2].endJoin()}
	if g := lead.Generation; others[0].Generation == g && others[1].Generation == g {
		got += "; one generation for all three when the others rejoined"
	}
	expect(t, "join-group.blocks", got)
	expect(t, "join-group.protocol", stringOrNull(lead.Protocol))

	got = "leader: all with the metadata of the chosen protocol"
	if len(lead.Members) != 3 {
		got = fmt.Sprintf("leader: %d members", len(lead.Members))
	}
	for _, m := range lead.Members {
		i := slices.IndexFunc(members, func(x *member) bool { return x.id == m.MemberID })
		if want := fmt.Sprintf("b of %d", i); string(m.ProtocolMetadata) != want || m.InstanceID != nil {
			got = fmt.Sprintf("leader: %q for %s", m.ProtocolMetadata, want)
		}
	}
	if len(others[0].Members)+len(others[1].Members) == 0 {
		got += "; others: empty"
	}
	expect(t, "join-group.members", got)

	six, seven := newMember(t, newGroup(t)), newMember(t, newGroup(t))
	six.version, seven.version = 6, 7
	a, b := six.mustJoin(), seven.mustJoin()
	expect(t, "join-group.type-and-name", fmt.Sprintf("%s %s; %s %s", stringOrNull(a.ProtocolType),
		stringOrNull(a.Protocol), stringOrNull(b.ProtocolType), stringOrNull(b.Protocol)))

	members = newStableGroup(t, 1, nil)
	if got := formatLeave(c.leave(members[0].group, members[0].id)); got != "0 [0]" {
		t.Fatal(got)
	}
	got = c.describeGroup(members[0].group).State
	next := newMember(t, members[0].group)
	expect(t, "join-group.empty-again", fmt.Sprintf("%s; generation %d", got, next.mustJoin().Generation))
	c.leave(next.group, next.id)
	next = newMember(t, members[0].group)
	next.protocolType = "connect"
	next.setProtocols("default", "")
	resp := next.join()
	expect(t, "join-group.other-type", fmt.Sprintf("%s %s", codeName(resp.ErrorCode), stringOrNull(resp.ProtocolType)))
}

func TestGroupRebalanceTimeout(t *testing.T) {
	c := dial(t)
	members := newStableGroup(t, 2, func(_ int, m *member) { m.rebalance = time.Second })
	absent := members[0]
	members[1].setProtocols("range", string(subscription("changed")))
	members[1].beginJoin()
	c.awaitState(absent.group, "PreparingRebalance", 2)
	took := awaitWithKeepalive(t, "the rebalance timeout", members[1].hasResponse, func() { absent.heartbeatOn(c) })
	expect(t, "join-group.timeout", formatJoinAfterTimeout(c, members[1], absent, took, "rebalance", time.Second))
}

// Load can only lengthen a rebalance, so one fast attempt proves that the timeout is not rounded up to a second.
func TestGroupShortRebalanceTimeout(t *testing.T) {
	const timeout = 300 * time.Millisecond
	got := "every rebalance takes at least 1 s"
	for range 30 {
		group := newGroup(t)
		absent, joining := newMember(t, group), newMember(t, group)
		absent.rebalance, joining.rebalance = timeout, timeout
		start := time.Now()
		absent.mustJoin()
		joining.mustJoin()
		if took := time.Since(start); took >= timeout && took < time.Second {
			got = "the rebalance completes in less than 1 s"
			break
		}
	}
	expect(t, "join-group.timeout-short", got)
}

func TestGroupRebalanceTimeoutV0(t *testing.T) {
	t.Parallel()
	c := dial(t)
	members := newStableGroup(t, 2, func(_ int, m *member) {
		m.version, m.session, m.rebalance = 0, 6*time.Second, time.Second
	})
	absent := members[0]
	members[1].setProtocols("range", string(subscription("changed")))
	members[1].beginJoin()
	c.awaitState(absent.group, "PreparingRebalance", 2)
	took := awaitWithKeepalive(t, "the session timeout", members[1].hasResponse, func() { absent.heartbeatOn(c) })
	expect(t, "join-group.timeout-v0", formatJoinAfterTimeout(c, members[1], absent, took, "session", 6*time.Second))
}

// formatJoinAfterTimeout checks that m's JoinGroup completed without the absent member after about timeout, and
// describes the result.
func formatJoinAfterTimeout(
	c *client, m, absent *member, took time.Duration, which string, timeout time.Duration,
) string {
	c.t.Helper()
	resp := m.endJoin()
	if resp.ErrorCode != 0 || !m.leader || len(resp.Members) != 1 {
		return fmt.Sprintf("%s, leader %v, %d members", codeName(resp.ErrorCode), m.leader, len(resp.Members))
	}
	// The server's timer started slightly before the test began measuring.
	if took < timeout*8/10 || took > timeout+5*time.Second {
		return fmt.Sprintf("the rebalance completes after %v", took)
	}
	return fmt.Sprintf("the rebalance completes after the %s timeout; removed member's heartbeat: %s", which,
		codeName(absent.heartbeatOn(c)))
}
