package raw_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var _ = register(
	Case{
		ID: "group.heartbeat-stable",
		What: "Heartbeat in Stable: valid; older generation; newer generation; unknown member; unknown group; " +
			"empty group ID",
		Want: "0; ILLEGAL_GENERATION (22); ILLEGAL_GENERATION (22); UNKNOWN_MEMBER_ID (25); " +
			"UNKNOWN_MEMBER_ID (25); INVALID_GROUP_ID (24)",
	},
	Case{ID: "group.heartbeat-preparing", What: "Heartbeat in PreparingRebalance", Want: "REBALANCE_IN_PROGRESS (27)"},
	Case{ID: "group.heartbeat-completing", What: "Heartbeat in CompletingRebalance", Want: "0"},
	Case{
		ID:   "group.heartbeat-empty",
		What: "Heartbeat of a member that left: group Empty",
		Want: "UNKNOWN_MEMBER_ID (25)",
	},
	Case{
		ID:   "group.sync-wrong",
		What: "SyncGroup: unknown member, older and newer generation, empty group id",
		Want: "UNKNOWN_MEMBER_ID (25); ILLEGAL_GENERATION (22); ILLEGAL_GENERATION (22); INVALID_GROUP_ID (24)",
	},
	Case{
		ID:   "group.sync-protocol",
		What: "SyncGroup v5 with another protocol type; another protocol name; neither",
		Want: "INCONSISTENT_GROUP_PROTOCOL (23); INCONSISTENT_GROUP_PROTOCOL (23); INCONSISTENT_GROUP_PROTOCOL (23)",
	},
	Case{ID: "group.sync-preparing", What: "SyncGroup in PreparingRebalance", Want: "REBALANCE_IN_PROGRESS (27)"},
	Case{
		ID:   "group.sync-waits",
		What: "CompletingRebalance, a follower syncs before the leader",
		Want: "blocked; then receives its assignment",
	},
	Case{
		ID:   "group.sync-unnamed",
		What: "SyncGroup from a member that the leader's assignment omits",
		Want: "0, 0 bytes",
	},
	Case{
		ID:   "group.sync-stable",
		What: "SyncGroup in Stable, by follower and by leader with other assignments",
		Want: "the current assignment; the current assignment",
	},
	Case{ID: "group.sync-result", What: "protocol type and name in the SyncGroup v5 response", Want: "consumer range"},
	Case{
		ID:   "group.sync-pending",
		What: "the leader does not sync within the rebalance timeout of 1 s",
		Want: "the follower's sync: REBALANCE_IN_PROGRESS (27); the leader: UNKNOWN_MEMBER_ID (25)",
	},
	Case{
		ID:   "group.commit",
		What: "OffsetCommit in Stable: valid; older generation; newer generation; unknown member",
		Want: "0; ILLEGAL_GENERATION (22); ILLEGAL_GENERATION (22); UNKNOWN_MEMBER_ID (25)",
	},
	Case{
		ID:   "group.commit-preparing",
		What: "OffsetCommit in PreparingRebalance by a member of the last generation",
		Want: "0",
	},
	Case{
		ID:   "group.commit-completing",
		What: "OffsetCommit in CompletingRebalance with the new generation",
		Want: "REBALANCE_IN_PROGRESS (27)",
	},
	Case{
		ID:   "membership.killed",
		What: "a member dies without LeaveGroup while the others wait in JoinGroup (session timeout 6 s)",
		Want: "the rebalance completes after the session timeout; removed member's heartbeat: UNKNOWN_MEMBER_ID (25)",
	},
	Case{
		ID:   "membership.expired",
		What: "a member of a Stable group stops sending heartbeats",
		Want: "the other member must rejoin after the session timeout; 1 member in generation 3",
	},
	Case{
		ID: "membership.sessions",
		What: "four members outlast a 6 s session timeout by heartbeating, committing, or waiting in JoinGroup " +
			"or SyncGroup",
		Want: "all four still members",
	},
	Case{
		ID:   "membership.connection",
		What: "all connections of a member are lost",
		Want: "still a member: heartbeat from another connection 0",
	},
	Case{
		ID:   "membership.leave",
		What: "LeaveGroup v5 of a member in Stable",
		Want: "0 [0]; the other: REBALANCE_IN_PROGRESS (27)",
	},
	Case{
		ID:   "membership.leave-list",
		What: "LeaveGroup v5 listing a member, the same member again, and an unknown member",
		Want: "0 [0; UNKNOWN_MEMBER_ID (25); UNKNOWN_MEMBER_ID (25)]",
	},
	Case{
		ID:   "membership.leave-wrong",
		What: "LeaveGroup v5: empty group id; group that never existed",
		Want: "INVALID_GROUP_ID (24) []; 0 [UNKNOWN_MEMBER_ID (25)]",
	},
	Case{ID: "membership.leave-v2", What: "LeaveGroup v2: a member, the same again", Want: "0; UNKNOWN_MEMBER_ID (25)"},
	Case{ID: "membership.leave-leader", What: "the leader leaves", Want: "the other leads generation 3"},
	Case{ID: "membership.empty", What: "the last member leaves", Want: "Empty, 0 members"},
	Case{
		ID:   "rebalance.leave",
		What: "in PreparingRebalance, the only member that has not rejoined leaves",
		Want: "the join completes immediately: generation 3 with 2 members",
	},
	Case{
		ID:   "rebalance.pending",
		What: "a rebalance is waiting only for a pending member, which leaves",
		Want: "0 [0]; the join completes immediately: generation 2",
	},
	Case{
		ID:   "rebalance.leave-completing",
		What: "a member leaves in CompletingRebalance while another waits in sync",
		Want: "the sync: REBALANCE_IN_PROGRESS (27); the others rejoin, generation 3",
	},
)

func TestGroupHeartbeat(t *testing.T) {
	c := dial(t)
	members := newStableGroup(t, 2, nil)
	m, group := members[1], members[0].group
	g := m.generation
	expect(t, "group.heartbeat-stable", codeNames(m.heartbeatOn(c), c.heartbeat(group, m.id, nil, g-1),
		c.heartbeat(group, m.id, nil, g+1),
		c.heartbeat(group, "nobody", nil, g), c.heartbeat(newGroup(t), m.id, nil, g), c.heartbeat("", m.id, nil, g)))
	members[0].beginJoin()
	c.awaitState(group, "PreparingRebalance", 2)
	expect(t, "group.heartbeat-preparing", codeName(m.heartbeatOn(c)))
	rejoinAll(members)
	expect(t, "group.heartbeat-completing", codeName(m.heartbeatOn(c)))
	syncAll(members)
	c.leave(group, members[0].id, members[1].id)
	expect(t, "group.heartbeat-empty", codeName(m.heartbeatOn(c)))
}

func TestGroupSync(t *testing.T) {
	c := dial(t)
	members := joinMembers(t, newGroup(t), 3, nil)
	leader, m, unnamed := members[0], members[1], members[2]
	wrong := func(change func(*kmsg.SyncGroupRequest)) int16 {
		req := m.syncRequest(nil)
		change(req)
		return do[*kmsg.SyncGroupResponse](c, req).ErrorCode
	}
	expect(t, "group.sync-wrong", codeNames(
		wrong(func(r *kmsg.SyncGroupRequest) { r.MemberID = "nobody" }),
		wrong(func(r *kmsg.SyncGroupRequest) { r.Generation-- }),
		wrong(func(r *kmsg.SyncGroupRequest) { r.Generation++ }),
		wrong(func(r *kmsg.SyncGroupRequest) { r.Group = "" }),
	))
	m.beginSync(nil)
	got := "not blocked"
	if m.staysBlocked() {
		got = "blocked"
	}
	parts := map[string]string{leader.id: "lead", m.id: "follow"}
	leader.noError("sync", leader.sync(parts).ErrorCode)
	resp := m.endSync()
	if resp.ErrorCode == 0 && string(resp.MemberAssignment) == "follow" {
		got += "; then receives its assignment"
	}
	expect(t, "group.sync-waits", got)
	expect(t, "group.sync-result", stringOrNull(resp.ProtocolType)+" "+stringOrNull(resp.Protocol))
	none := unnamed.sync(nil)
	expect(t, "group.sync-unnamed", fmt.Sprintf("%s, %d bytes", codeName(none.ErrorCode), len(none.MemberAssignment)))
	current := func(resp *kmsg.SyncGroupResponse, want string) string {
		if resp.ErrorCode == 0 && string(resp.MemberAssignment) == want {
			return "the current assignment"
		}
		return fmt.Sprintf("%s, %q", codeName(resp.ErrorCode), resp.MemberAssignment)
	}
	again := leader.sync(map[string]string{leader.id: "other", m.id: "other"})
	expect(t, "group.sync-stable", current(m.sync(nil), "follow")+"; "+current(again, "lead"))
	other := "other"
	expect(t, "group.sync-protocol", codeNames(
		wrong(func(r *kmsg.SyncGroupRequest) { r.ProtocolType = &other }),
		wrong(func(r *kmsg.SyncGroupRequest) { r.Protocol = &other }),
		wrong(func(r *kmsg.SyncGroupRequest) { r.ProtocolType, r.Protocol = nil, nil }),
	))

	leader.beginJoin()
	c.awaitState(leader.group, "PreparingRebalance", 3)
	expect(t, "group.sync-preparing", codeName(m.sync(nil).ErrorCode))
}

func TestLeaderThatNeverSyncsIsRemoved(t *testing.T) {
	c := dial(t)
	members := joinMembers(t, newGroup(t), 2, func(_ int, m *member) { m.rebalance = time.Second })
	members[1].beginSync(nil)
	code := members[1].endSync().ErrorCode
	expect(t, "group.sync-pending", fmt.Sprintf("the follower's sync: %s; the leader: %s", codeName(code),
		codeName(members[0].heartbeatOn(c))))
}

func TestGroupCommit(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	members := newStableGroup(t, 2, nil)
	m := members[1]
	commit := func(id string, generation int32) int16 {
		req := commitRequest(8, m.group, topic, map[int32]int64{0: 7})
		req.MemberID, req.Generation = id, generation
		return c.commit(req)[0]
	}
	g := m.generation
	expect(t, "group.commit", codeNames(commit(m.id, g), commit(m.id, g-1), commit(m.id, g+1), commit("nobody", g)))
	members[0].beginJoin()
	c.awaitState(m.group, "PreparingRebalance", 2)
	expect(t, "group.commit-preparing", codeName(commit(m.id, g)))
	rejoinAll(members)
	expect(t, "group.commit-completing", codeName(commit(m.id, m.generation)))
	syncAll(members)
}

func TestGroupMemberKilled(t *testing.T) {
	t.Parallel()
	c := dial(t)
	members := newStableGroup(t, 3, func(_ int, m *member) { m.session = 6 * time.Second })
	begin := time.Now()
	if err := members[2].Close(); err != nil {
		t.Fatal(err)
	}
	members[0].beginJoin()
	c.awaitState(members[0].group, "PreparingRebalance", 3)
	members[1].beginJoin()
	resp := members[0].endJoin()
	if other := members[1].endJoin(); resp.ErrorCode != 0 || other.ErrorCode != 0 || len(resp.Members) != 2 ||
		resp.Generation != other.Generation {
		t.Fatalf("%s, %s, %d members, generations %d, %d", codeName(resp.ErrorCode), codeName(other.ErrorCode),
			len(resp.Members), resp.Generation, other.Generation)
	}
	got := fmt.Sprintf("the rebalance completes after %v", time.Since(begin))
	if d := time.Since(begin); d > 5*time.Second && d < 11*time.Second {
		got = "the rebalance completes after the session timeout"
	}
	expect(t, "membership.killed", fmt.Sprintf("%s; removed member's heartbeat: %s", got,
		codeName(members[2].heartbeatOn(c))))
}

func TestMemberExpiresWithoutHeartbeats(t *testing.T) {
	t.Parallel()
	c := dial(t)
	members := newStableGroup(t, 2, func(_ int, m *member) { m.session = 6 * time.Second })
	var code int16
	took := awaitWithKeepalive(t, "the silent member's session", func() bool { return code != 0 }, func() {
		code = members[0].heartbeatOn(c)
	})
	got := fmt.Sprintf("%s after %v", codeName(code), took)
	if code == 27 && took > 5*time.Second && took < 11*time.Second {
		got = "the other member must rejoin after the session timeout"
	}
	resp := members[0].join()
	expect(t, "membership.expired", fmt.Sprintf("%s; %d member in generation %d", got, len(resp.Members),
		resp.Generation))
}

func TestActivityKeepsSessionAlive(t *testing.T) {
	t.Parallel()
	c := dial(t)
	topic := c.newTopic(1)
	short := func(_ int, m *member) { m.session = 6 * time.Second }
	// The first member keeps its long session timeout, so only the second can expire.
	second := func(i int, m *member) {
		if i == 1 {
			m.session = 6 * time.Second
		}
	}
	beating, committing := newStableGroup(t, 1, short)[0], newStableGroup(t, 1, short)[0]
	joining, syncing := newStableGroup(t, 2, second), joinMembers(t, newGroup(t), 2, second)
	joining[1].setProtocols("range", string(subscription("changed")))
	joining[1].beginJoin()
	syncing[1].beginSync(nil)
	begin := time.Now()
	awaitWithKeepalive(t, "eight seconds", func() bool { return time.Since(begin) > 8*time.Second }, func() {
		if code := beating.heartbeatOn(c); code != 0 {
			t.Fatalf("heartbeat after %v: %s", time.Since(begin), codeName(code))
		}
		req := commitRequest(8, committing.group, topic, map[int32]int64{0: 1})
		req.MemberID, req.Generation = committing.id, committing.generation
		if code := c.commit(req)[0]; code != 0 {
			t.Fatalf("commit after %v: %s", time.Since(begin), codeName(code))
		}
	})
	got := "all four still members"
	if joining[1].hasResponse() || syncing[1].hasResponse() {
		got = fmt.Sprintf("returned early: join %v, sync %v", joining[1].hasResponse(), syncing[1].hasResponse())
	}
	rejoinAll(joining)
	syncAll(joining)
	parts := map[string]string{syncing[1].id: "x"}
	syncing[0].noError("sync", syncing[0].sync(parts).ErrorCode)
	syncing[1].noError("sync", syncing[1].endSync().ErrorCode)
	expect(t, "membership.sessions", got)
}

func TestMembershipSurvivesDisconnect(t *testing.T) {
	c := dial(t)
	members := newStableGroup(t, 2, nil)
	for _, m := range members {
		if err := m.Close(); err != nil {
			t.Fatal(err)
		}
	}
	got := codeNames(members[0].heartbeatOn(c), members[1].heartbeatOn(c))
	if d := c.describeGroup(members[0].group); got == "0; 0" && d.State == "Stable" && len(d.Members) == 2 {
		got = "still a member: heartbeat from another connection 0"
	}
	expect(t, "membership.connection", got)
}

func TestGroupLeave(t *testing.T) {
	c := dial(t)
	members := newStableGroup(t, 2, nil)
	group := members[0].group
	expect(t, "membership.leave", fmt.Sprintf("%s; the other: %s", formatLeave(c.leave(group, members[0].id)),
		codeName(members[1].heartbeatOn(c))))
	resp := members[1].mustJoin()
	got := fmt.Sprintf("leader %s", resp.LeaderID)
	if members[1].leader && len(resp.Members) == 1 {
		got = fmt.Sprintf("the other leads generation %d", resp.Generation)
	}
	expect(t, "membership.leave-leader", got)
	syncAll(members[1:])
	expect(t, "membership.leave-list", formatLeave(c.leave(group, members[1].id, members[1].id, "nobody")))
	d := c.describeGroup(group)
	expect(t, "membership.empty", fmt.Sprintf("%s, %d members", d.State, len(d.Members)))
	expect(t, "membership.leave-wrong", formatLeave(c.leave("", "nobody"))+"; "+
		formatLeave(c.leave(newGroup(t), "nobody")))

	m := newStableGroup(t, 1, nil)[0]
	req := kmsg.NewPtrLeaveGroupRequest()
	req.Version, req.Group, req.MemberID = 2, m.group, m.id
	first, second := do[*kmsg.LeaveGroupResponse](c, req), do[*kmsg.LeaveGroupResponse](c, req)
	expect(t, "membership.leave-v2", codeNames(first.ErrorCode, second.ErrorCode))
}

func TestLeaveGroupDuringRebalance(t *testing.T) {
	c := dial(t)
	members := newStableGroup(t, 3, nil)
	group := members[0].group
	members[0].beginJoin()
	c.awaitState(group, "PreparingRebalance", 3)
	members[1].beginJoin()
	if !members[0].staysBlocked() || !members[1].staysBlocked() {
		t.Error("the joins did not wait for the third member")
	}
	c.leave(group, members[2].id)
	resp := members[0].endJoin()
	members[1].noError("join", members[1].endJoin().ErrorCode)
	expect(t, "rebalance.leave", fmt.Sprintf("the join completes immediately: generation %d with %d members",
		resp.Generation, len(resp.Members)))

	members[1].beginSync(nil)
	left3 := members[0]
	c.leave(group, left3.id)
	code := members[1].endSync().ErrorCode
	if code != 27 {
		t.Errorf("sync of a group whose leader left: %s", codeName(code))
	}

	members = newStableGroup(t, 1, nil)
	group = members[0].group
	pending := newMember(t, group).requestMemberID()
	members[0].beginJoin()
	c.awaitState(group, "PreparingRebalance", 1)
	if !members[0].staysBlocked() {
		t.Error("JoinGroup did not wait for the pending member")
	}
	got := formatLeave(c.leave(group, pending.id))
	expect(t, "rebalance.pending", fmt.Sprintf("%s; the join completes immediately: generation %d", got,
		members[0].endJoin().Generation))

	members = joinMembers(t, newGroup(t), 3, nil)
	members[1].beginSync(nil)
	c.leave(members[0].group, members[2].id)
	code = members[1].endSync().ErrorCode
	rejoinAll(members[:2])
	syncAll(members[:2])
	expect(t, "rebalance.leave-completing", fmt.Sprintf("the sync: %s; the others rejoin, generation %d",
		codeName(code), members[0].generation))
}
