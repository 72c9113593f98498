package raw_test

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var _ = register(
	Case{
		ID:   "coordinator.find",
		What: "FindCoordinator v0 to v6 for a group",
		Want: "the ID and address of a broker listed in Metadata",
	},
	Case{
		ID:   "coordinator.find-many",
		What: "FindCoordinator v4 with two group IDs and an empty ID",
		Want: "one result per key: 0; 0; 0",
	},
	Case{ID: "coordinator.find-type", What: "FindCoordinator v4 with key type 9", Want: "INVALID_REQUEST (42)"},
	Case{
		ID:   "coordinator.errors",
		What: "error codes while a killed coordinator recovers",
		Want: "only retriable coordinator errors (14, 15, 16)",
	},
	Case{
		ID:   "coordinator.offsets",
		What: "committed offsets, leader epochs and metadata after the coordinator is killed",
		Want: "unchanged",
	},
	Case{
		ID:   "coordinator.generation",
		What: "Stable group after the coordinator is killed: state; both heartbeats; SyncGroup; OffsetCommit",
		Want: "Stable with 2 members; 0; 0; the same assignment; 0",
	},
	Case{
		ID:   "coordinator.static",
		What: "a static member restarts after the coordinator is killed",
		Want: "generation 2 immediately; SyncGroup returns its assignment; old id: FENCED_INSTANCE_ID (82)",
	},
	Case{
		ID:   "coordinator.next",
		What: "the leader rejoins after the coordinator is killed",
		Want: "generation 3 with 2 members",
	},
	Case{
		ID: "coordinator.midway",
		What: "coordinator killed between JoinGroup and SyncGroup: an old member syncs; the new member syncs; " +
			"all rejoin",
		Want: "ILLEGAL_GENERATION (22); UNKNOWN_MEMBER_ID (25); one generation with 3 members",
	},
	Case{ID: "coordinator.clean", What: "a clean restart: heartbeat of a member, committed offset", Want: "0; 5"},
	Case{
		ID:   "coordinator.deleted",
		What: "a deleted group and a deleted offset after the coordinator is killed",
		Want: "still gone: GROUP_ID_NOT_FOUND (69); -1",
	},
)

func TestGroupFindCoordinator(t *testing.T) {
	c := dial(t)
	group := newGroup(t)
	brokers := c.metadata(9).Brokers
	got := map[int16]string{}
	for version := range int16(7) {
		req := kmsg.NewPtrFindCoordinatorRequest()
		req.Version, req.CoordinatorKey, req.CoordinatorKeys = version, group, []string{group}
		resp := do[*kmsg.FindCoordinatorResponse](c, req)
		node, host, port, code := resp.NodeID, resp.Host, resp.Port, resp.ErrorCode
		if version >= 4 {
			f := resp.Coordinators[0]
			node, host, port, code = f.NodeID, f.Host, f.Port, f.ErrorCode
		}
		got[version] = fmt.Sprintf("%s: %d at %s:%d", codeName(code), node, host, port)
		for _, b := range brokers {
			if code == 0 && b.NodeID == node && b.Host == host && b.Port == port {
				got[version] = "the ID and address of a broker listed in Metadata"
			}
		}
	}
	expect(t, "coordinator.find", mergeVersionResults(got))

	req := kmsg.NewPtrFindCoordinatorRequest()
	req.Version, req.CoordinatorKeys = 4, []string{group, group + "-2", ""}
	results := map[string]int16{}
	for _, f := range do[*kmsg.FindCoordinatorResponse](c, req).Coordinators {
		results[f.Key] = f.ErrorCode
	}
	expect(t, "coordinator.find-many", "one result per key: "+codeNames(results[group], results[group+"-2"], results[""]))
	if len(results) != 3 {
		t.Errorf("got results %v, want 3", results)
	}
	req.CoordinatorKeys, req.CoordinatorType = []string{group}, 9
	expect(t, "coordinator.find-type", codeName(do[*kmsg.FindCoordinatorResponse](c, req).Coordinators[0].ErrorCode))
}

// TestGroupsSurviveRestart checks group state and offsets after a SIGKILL and then after a clean restart.
func TestGroupsSurviveRestart(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(2)
	steady := newStableGroup(t, 2, func(i int, m *member) {
		if i == 1 {
			m.withInstanceID("x")
		}
	})
	group := steady[0].group
	commit := commitRequest(8, group, topic, map[int32]int64{0: 5, 1: 6})
	text := "kept"
	commit.MemberID, commit.Generation, commit.Topics[0].Partitions[0].Metadata = steady[0].id, steady[0].generation,
		&text
	if codes := c.commit(commit); codeNames(codes...) != "0; 0" {
		t.Fatal(codeNames(codes...))
	}
	offsets := formatOffsets(c.offsetFetch(c.offsetFetchRequest(8, group, topic, 0, 1)))

	gone, partly := newGroup(t), newGroup(t)
	c.mustCommit(gone, topic, map[int32]int64{0: 1})
	c.mustCommit(partly, topic, map[int32]int64{0: 1, 1: 1})
	if codes := c.deleteGroups(gone); codes[0] != 0 {
		t.Fatal(codeName(codes[0]))
	}
	if code, codes := c.offsetDelete(partly, topic); code != 0 || codes[0] != 0 {
		t.Fatal(codeName(code), codeNames(codes...))
	}
	midway := newStableGroup(t, 2, nil)
	midway = append(midway, newMember(t, midway[0].group))
	midway[2].beginJoin()
	c.awaitState(midway[0].group, "PreparingRebalance", 3)
	rejoinAll(midway)

	restart(t, true)
	c = dial(t)
	got := "only retriable coordinator errors (14, 15, 16)"
	for _, g := range []string{group, gone, partly, midway[0].group} {
		for _, code := range c.awaitCoordinator(g) {
			if code != coordinatorLoading && code != coordinatorNotAvailable && code != notCoordinator {
				got = codeName(code)
			}
		}
	}
	expect(t, "coordinator.errors", got)
	got = formatOffsets(c.offsetFetch(c.offsetFetchRequest(8, group, topic, 0, 1)))
	if got == offsets {
		got = "unchanged"
	}
	expect(t, "coordinator.offsets", got)
	checkGroupAfterKill(t, c, steady, commit)
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Version, req.Groups = 6, []string{gone}
	expect(t, "coordinator.deleted", fmt.Sprintf("still gone: %s; %d",
		codeName(do[*kmsg.DescribeGroupsResponse](c, req).Groups[0].ErrorCode), c.mustFetchOffset(partly, topic, 0)))

	for _, m := range midway {
		m.client = dial(t)
	}
	got = codeNames(midway[0].sync(nil).ErrorCode, midway[2].sync(nil).ErrorCode)
	midway[2].id = ""
	midway[2].beginJoin()
	c.awaitState(midway[0].group, "PreparingRebalance", 3)
	rejoinAll(midway)
	syncAll(midway)
	expect(t, "coordinator.midway", fmt.Sprintf("%s; one generation with %d members", got,
		len(c.describeGroup(midway[0].group).Members)))

	restart(t, false)
	c = dial(t)
	c.awaitCoordinator(group)
	expect(t, "coordinator.clean", fmt.Sprintf("%s; %d", codeName(steady[0].heartbeatOn(c)),
		c.mustFetchOffset(group, topic, 0)))
}

// checkGroupAfterKill checks that a Stable group with a dynamic leader and a static follower still works after its
// coordinator was killed and restarted.
func checkGroupAfterKill(t *testing.T, c *client, members []*member, commit *kmsg.OffsetCommitRequest) {
	t.Helper()
	for _, m := range members {
		m.client = dial(t)
	}
	d := c.describeGroup(commit.Group)
	codes := []int16{members[0].heartbeatOn(c), members[1].heartbeatOn(c)}
	same := "the same assignment"
	for i, m := range members {
		if s := m.sync(nil); s.ErrorCode != 0 || string(s.MemberAssignment) != fmt.Sprintf("part %d", i) {
			same = fmt.Sprintf("sync: %s, %q", codeName(s.ErrorCode), s.MemberAssignment)
		}
	}
	expect(t, "coordinator.generation", fmt.Sprintf("%s with %d members; %s; %s; %s", d.State, len(d.Members),
		codeNames(codes...), same, codeName(c.commit(commit)[0])))

	old := members[1]
	members[1] = old.restarted()
	resp := members[1].join()
	got := fmt.Sprintf("generation %d immediately", resp.Generation)
	if s := members[1].sync(nil); s.ErrorCode == 0 && string(s.MemberAssignment) == "part 1" {
		got += "; SyncGroup returns its assignment"
	}
	expect(t, "coordinator.static", fmt.Sprintf("%s; old id: %s", got, codeName(old.heartbeatOn(c))))

	members[0].beginJoin()
	c.awaitState(commit.Group, "PreparingRebalance", 2)
	rejoinAll(members)
	syncAll(members)
	expect(t, "coordinator.next", fmt.Sprintf("generation %d with %d members", members[0].generation,
		len(c.describeGroup(commit.Group).Members)))
}
