package raw_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func probeFindCoordinator(t *testing.T, version int16) string {
	group := newGroup(t)
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.Version, req.CoordinatorKey, req.CoordinatorKeys = version, group, []string{group}
	resp := do[*kmsg.FindCoordinatorResponse](dial(t), req)
	if version < 4 {
		return problemUnless(resp.ErrorCode == 0 && resp.Port > 0 && resp.NodeID >= 0 && len(resp.Coordinators) == 0,
			"%+v", resp)
	}
	return problemUnless(len(resp.Coordinators) == 1 && resp.Coordinators[0].ErrorCode == 0 &&
		resp.Coordinators[0].Key == group &&
		resp.Coordinators[0].Port > 0, "%+v", resp)
}

func probeJoinGroup(t *testing.T, version int16) string {
	m := newMember(t, newGroup(t))
	m.version = version
	resp := m.join()
	kind := version < 7 && resp.ProtocolType == nil || stringOrNull(resp.ProtocolType) == "consumer"
	return problemUnless(resp.ErrorCode == 0 && resp.Generation == 1 && stringOrNull(resp.Protocol) == "range" &&
		kind && resp.MemberID != "" &&
		resp.LeaderID == resp.MemberID && len(resp.Members) == 1 && !resp.SkipAssignment && resp.ThrottleMillis == 0,
		"%+v", resp)
}

func probeSyncGroup(t *testing.T, version int16) string {
	m := newMember(t, newGroup(t))
	m.mustJoin()
	req := m.syncRequest(map[string]string{m.id: "part"})
	req.Version = version
	resp := do[*kmsg.SyncGroupResponse](m.client, req)
	kind := version < 5 && resp.Protocol == nil || stringOrNull(resp.ProtocolType)+" "+
		stringOrNull(resp.Protocol) == "consumer range"
	return problemUnless(resp.ErrorCode == 0 && string(resp.MemberAssignment) == "part" && kind, "%+v", resp)
}

func probeHeartbeat(t *testing.T, version int16) string {
	m := newStableGroup(t, 1, nil)[0]
	req := kmsg.NewPtrHeartbeatRequest()
	req.Version, req.Group, req.MemberID, req.Generation = version, m.group, m.id, m.generation
	resp := do[*kmsg.HeartbeatResponse](m.client, req)
	return problemUnless(resp.ErrorCode == 0 && resp.ThrottleMillis == 0, "%+v", resp)
}

func probeLeaveGroup(t *testing.T, version int16) string {
	m := newStableGroup(t, 1, nil)[0]
	req := kmsg.NewPtrLeaveGroupRequest()
	req.Version, req.Group, req.MemberID = version, m.group, m.id
	rm := kmsg.NewLeaveGroupRequestMember()
	rm.MemberID = m.id
	req.Members = append(req.Members, rm)
	resp := do[*kmsg.LeaveGroupResponse](m.client, req)
	listed := version < 3 && len(resp.Members) == 0 ||
		len(resp.Members) == 1 && resp.Members[0].ErrorCode == 0 && resp.Members[0].MemberID == m.id &&
			resp.Members[0].InstanceID == nil
	return problemUnless(resp.ErrorCode == 0 && listed && m.describeGroup(m.group).State == "Empty", "%+v", resp)
}

func probeOffsetCommit(t *testing.T, version int16) string {
	c := dial(t)
	group, topic := newGroup(t), c.newTopic(1)
	codes := c.commit(commitRequest(version, group, topic, map[int32]int64{0: 7}))
	return problemUnless(len(codes) == 1 && codes[0] == 0 && c.mustFetchOffset(group, topic, 0) == 7, "%v", codes)
}

func probeOffsetFetch(t *testing.T, version int16) string {
	c := dial(t)
	group, topic := newGroup(t), c.newTopic(1)
	c.mustCommit(group, topic, map[int32]int64{0: 7})
	code, all := c.offsetFetch(c.offsetFetchRequest(version, group, topic, 0))
	return problemUnless(code == 0 && len(all) == 1 && all[0].code == 0 && all[0].offset == 7 && all[0].metadata == "",
		"%s", formatOffsets(code, all))
}

func probeListGroups(t *testing.T, version int16) string {
	m := newStableGroup(t, 1, nil)[0]
	g, ok := m.listGroups(version, nil, nil)[m.group]
	return problemUnless(ok && g.ProtocolType == "consumer" && (version < 4 || g.GroupState == "Stable") &&
		(version < 5 || g.GroupType == "classic"), "%+v", g)
}

func probeDescribeGroups(t *testing.T, version int16) string {
	m := newStableGroup(t, 1, nil)[0]
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Version, req.Groups = version, []string{m.group}
	g := do[*kmsg.DescribeGroupsResponse](m.client, req).Groups[0]
	return problemUnless(g.ErrorCode == 0 && g.State == "Stable" && g.Protocol == "range" && len(g.Members) == 1 &&
		g.Members[0].MemberID == m.id &&
		string(g.Members[0].MemberAssignment) == "part 0" && g.ErrorMessage == nil, "%+v", g)
}

func probeDeleteGroups(t *testing.T, version int16) string {
	c := dial(t)
	group := newGroup(t)
	c.mustCommit(group, c.newTopic(1), map[int32]int64{0: 7})
	req := kmsg.NewPtrDeleteGroupsRequest()
	req.Version, req.Groups = version, []string{group}
	resp := do[*kmsg.DeleteGroupsResponse](c, req)
	return problemUnless(len(resp.Groups) == 1 && resp.Groups[0].ErrorCode == 0 && resp.Groups[0].Group == group,
		"%+v", resp)
}

func probeOffsetDelete(t *testing.T, _ int16) string {
	c := dial(t)
	group, topic := newGroup(t), c.newTopic(1)
	c.mustCommit(group, topic, map[int32]int64{0: 7})
	code, codes := c.offsetDelete(group, topic)
	return problemUnless(code == 0 && len(codes) == 1 && codes[0] == 0 && c.mustFetchOffset(group, topic, 0) == -1,
		"%s, %v", codeName(code), codes)
}
