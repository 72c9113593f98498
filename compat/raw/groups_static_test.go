package raw_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var _ = register(
	Case{
		ID:   "static-member.join",
		What: "JoinGroup v5 to v9 with an instance id and an empty member id",
		Want: "joined without MEMBER_ID_REQUIRED",
	},
	Case{
		ID:   "static-member.restart",
		What: "static follower joins with an empty member id, Stable, unchanged subscription",
		Want: "a new id, generation 2 immediately; SyncGroup returns its assignment; heartbeat of the other 0; " +
			"Stable",
	},
	Case{
		ID:   "static-member.fenced",
		What: "the old member id with its instance id: heartbeat, sync, commit, join, leave",
		Want: "FENCED_INSTANCE_ID (82); FENCED_INSTANCE_ID (82); FENCED_INSTANCE_ID (82); " +
			"FENCED_INSTANCE_ID (82); FENCED_INSTANCE_ID (82)",
	},
	Case{
		ID:   "static-member.old-id",
		What: "the old member id without an instance id: heartbeat, join",
		Want: "UNKNOWN_MEMBER_ID (25); UNKNOWN_MEMBER_ID (25)",
	},
	Case{
		ID:   "static-member.leader-v8",
		What: "static leader restarts, JoinGroup v8",
		Want: "0; leader: the old id; 0 members; Stable",
	},
	Case{
		ID:   "static-member.leader-v9",
		What: "static leader restarts, JoinGroup v9",
		Want: "0; leader: itself; 2 members, assignment to be skipped; Stable",
	},
	Case{
		ID:   "static-member.changed",
		What: "static follower restarts with changed metadata for the selected protocol",
		Want: "generation 2 immediately",
	},
	Case{
		ID:   "static-member.protocol",
		What: "static follower restarts without the protocol that was chosen",
		Want: "rebalance, generation 3 with the remaining protocol",
	},
	Case{
		ID:   "static-member.unknown-instance",
		What: "JoinGroup with an existing member ID and an unknown instance ID",
		Want: "UNKNOWN_MEMBER_ID (25)",
	},
	Case{
		ID:   "static-member.list",
		What: "instance ids in the leader's list and in DescribeGroups",
		Want: "leader: [a b]; described: [a b]",
	},
	Case{
		ID:   "static-member.leave",
		What: "LeaveGroup with a known instance ID and an unknown one",
		Want: "0 [0; UNKNOWN_MEMBER_ID (25)]",
	},
	Case{ID: "static-member.dynamic", What: "a dynamic and a static member in one group", Want: "one generation"},
	Case{
		ID:   "rebalance.static",
		What: "static member restarts in CompletingRebalance while the others wait in sync",
		Want: "the others: REBALANCE_IN_PROGRESS (27); they rejoin and sync, generation 3",
	},
	Case{
		ID:   "rebalance.static-waiting",
		What: "static member restarts while its JoinGroup is blocked",
		Want: "the old join: FENCED_INSTANCE_ID (82); rebalance completes, generation 2",
	},
)

// restarted simulates a client restart. It returns a copy of the static member with a new connection and no member
// ID.
func (m *member) restarted() *member {
	m.t.Helper()
	again := *m
	again.client, again.id, again.generation, again.inFlight = dial(m.t), "", -1, nil
	return &again
}

// newStaticGroup creates a Stable group with the static members "a" (the leader) and "b".
func newStaticGroup(t *testing.T) []*member {
	t.Helper()
	return newStableGroup(t, 2, func(i int, m *member) { m.withInstanceID([]string{"a", "b"}[i]) })
}

func TestGroupStaticJoin(t *testing.T) {
	got := map[int16]string{}
	for version := int16(5); version <= 9; version++ {
		m := newMember(t, newGroup(t)).withInstanceID("x")
		m.version = version
		resp := do[*kmsg.JoinGroupResponse](m.client, m.joinRequest())
		got[version] = codeName(resp.ErrorCode)
		if resp.ErrorCode == 0 && resp.MemberID != "" && resp.LeaderID == resp.MemberID && len(resp.Members) == 1 &&
			stringOrNull(resp.Members[0].InstanceID) == "x" {
			got[version] = "joined without MEMBER_ID_REQUIRED"
		}
	}
	expect(t, "static-member.join", mergeVersionResults(got))

	members := newStableGroup(t, 2, func(i int, m *member) {
		if i == 1 {
			m.withInstanceID("x")
		}
	})
	expect(t, "static-member.dynamic", map[bool]string{true: "one generation"}[members[0].generation == members[1].generation])
}

func TestGroupStaticRestart(t *testing.T) {
	c := dial(t)
	members := newStaticGroup(t)
	group, old := members[0].group, members[1]
	again := old.restarted()
	resp := again.join()
	got := fmt.Sprintf("generation %d immediately", resp.Generation)
	if resp.ErrorCode == 0 && resp.MemberID != old.id && len(resp.Members) == 0 && resp.LeaderID == members[0].id {
		got = "a new id, " + got
	}
	if s := again.sync(nil); s.ErrorCode == 0 && string(s.MemberAssignment) == "part 1" {
		got += "; SyncGroup returns its assignment"
	}
	got += fmt.Sprintf("; heartbeat of the other %s; %s", codeName(members[0].heartbeatOn(c)),
		c.describeGroup(group).State)
	expect(t, "static-member.restart", got)

	topic := c.newTopic(1)
	commit := commitRequest(8, group, topic, map[int32]int64{0: 1})
	commit.MemberID, commit.InstanceID, commit.Generation = old.id, old.instance, old.generation
	leaving := kmsg.NewPtrLeaveGroupRequest()
	leaving.Version, leaving.Group = 5, group
	lm := kmsg.NewLeaveGroupRequestMember()
	lm.MemberID, lm.InstanceID = old.id, old.instance
	leaving.Members = append(leaving.Members, lm)
	expect(t, "static-member.fenced", codeNames(old.heartbeatOn(c), old.sync(nil).ErrorCode, c.commit(commit)[0],
		old.join().ErrorCode,
		do[*kmsg.LeaveGroupResponse](c, leaving).Members[0].ErrorCode))
	old.instance = nil
	expect(t, "static-member.old-id", codeNames(old.heartbeatOn(c), old.join().ErrorCode))
	nobody := newMember(t, group).withInstanceID("nobody")
	nobody.id = again.id
	expect(t, "static-member.unknown-instance", codeName(nobody.join().ErrorCode))

	again = again.restarted()
	again.setProtocols("range", string(subscription("changed")))
	again.beginJoin()
	await(t, "a response or a rebalance", func() bool {
		return again.hasResponse() || c.describeGroup(group).State == "PreparingRebalance"
	})
	if !again.hasResponse() {
		t.Fatal("static member with changed metadata triggered a rebalance")
	}
	expect(t, "static-member.changed", fmt.Sprintf("generation %d immediately", again.endJoin().Generation))
	again.noError("sync", again.sync(nil).ErrorCode)

	expect(t, "static-member.leave", formatLeave(c.leave(group, "instance:b", "instance:nobody")))
	if code := again.heartbeatOn(c); code != 25 {
		t.Errorf("heartbeat after leaving: %s", codeName(code))
	}
}

func TestStaticMemberProtocolChangeRebalances(t *testing.T) {
	members := newStableGroup(t, 2, func(i int, m *member) {
		m.withInstanceID([]string{"a", "b"}[i]).setProtocols("x", string(subscription()), "y", string(subscription()))
	})
	members[1] = members[1].restarted()
	members[1].setProtocols("y", string(subscription()))
	members[1].beginJoin()
	dial(t).awaitState(members[0].group, "PreparingRebalance", 2)
	resp := members[0].join()
	members[1].noError("join", members[1].endJoin().ErrorCode)
	got := fmt.Sprintf("rebalance, generation %d", resp.Generation)
	if stringOrNull(resp.Protocol) == "y" {
		got += " with the remaining protocol"
	}
	expect(t, "static-member.protocol", got)
}

func TestGroupStaticLeaderRestart(t *testing.T) {
	c := dial(t)
	for _, version := range []int16{8, 9} {
		members := newStaticGroup(t)
		again := members[0].restarted()
		again.version = version
		resp := again.join()
		leader := resp.LeaderID
		switch leader {
		case members[0].id:
			leader = "the old id"
		case again.id:
			leader = "itself"
		}
		got := fmt.Sprintf("%s; leader: %s; %d members", codeName(resp.ErrorCode), leader, len(resp.Members))
		if resp.SkipAssignment {
			got += ", assignment to be skipped"
		}
		if s := again.sync(nil); s.ErrorCode != 0 || string(s.MemberAssignment) != "part 0" {
			got += fmt.Sprintf("; sync: %s, %q", codeName(s.ErrorCode), s.MemberAssignment)
		}
		expect(t, fmt.Sprintf("static-member.leader-v%d", version), got+"; "+c.describeGroup(again.group).State)
	}
}

func TestGroupInstanceIDs(t *testing.T) {
	c := dial(t)
	members := newStaticGroup(t)
	members[0].beginJoin()
	c.awaitState(members[0].group, "PreparingRebalance", 2)
	members[1].beginJoin()
	var listed, described []string
	for _, m := range members[0].endJoin().Members {
		listed = append(listed, stringOrNull(m.InstanceID))
	}
	members[1].noError("join", members[1].endJoin().ErrorCode)
	syncAll(members)
	for _, m := range c.describeGroup(members[0].group).Members {
		described = append(described, stringOrNull(m.InstanceID))
	}
	slices.Sort(listed)
	slices.Sort(described)
	expect(t, "static-member.list", fmt.Sprintf("leader: %v; described: %v", listed, described))
}

func TestStaticMemberRestartDuringRebalance(t *testing.T) {
	c := dial(t)
	configure := func(i int, m *member) { m.withInstanceID([]string{"a", "b", "c"}[i]) }
	members := joinMembers(t, newGroup(t), 3, configure)
	members[1].beginSync(nil)
	members[2] = members[2].restarted()
	members[2].beginJoin()
	code := members[1].endSync().ErrorCode
	if state := c.describeGroup(members[0].group).State; state != "PreparingRebalance" {
		t.Errorf("after the restart the group is %s", state)
	}
	rejoinAll(members)
	syncAll(members)
	expect(t, "rebalance.static", fmt.Sprintf("the others: %s; they rejoin and sync, generation %d", codeName(code),
		members[0].generation))

	group := newGroup(t)
	members = []*member{newMember(t, group).withInstanceID("a"), newMember(t, group).withInstanceID("b")}
	members[0].mustJoin()
	syncAll(members[:1])
	members[1].beginJoin()
	c.awaitState(group, "PreparingRebalance", 2)
	old := members[1]
	members[1] = old.restarted()
	members[1].beginJoin()
	got := fmt.Sprintf("the old join: %s", codeName(old.endJoin().ErrorCode))
	rejoinAll(members)
	syncAll(members)
	expect(t, "rebalance.static-waiting", fmt.Sprintf("%s; rebalance completes, generation %d", got,
		members[0].generation))
}
