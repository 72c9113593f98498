package integration

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/mirror/internal/mirrortest"
	"github.com/felixlog/felix/server/testcluster"
)

func isAboutGroups(f apitypes.MirrorFinding) bool { return f.Kind == "group" }

func TestGroupSkipsNothingInAPartitionWithoutAnOffset(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "busy", "empty", "expired", "quiet", "unrelated")
		for _, topic := range []string{"busy", "expired", "quiet"} {
			source.Write(topic, "a", "b")
		}
		source.Commit("g", "busy", 1)
		source.Change(func() { source.Members = map[string][]string{"g": {"busy", "empty", "expired", "quiet"}} })
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		m.awaitEnd("expired", 2)
		source.Edit("expired", func(s *mirrortest.Topic) { s.Start = 2 })
		m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, isAboutGroups, `"g" has no offset in partition 0 of quiet`)
		source.Change(func() { source.Members = nil }) // applications are often stopped first
		time.Sleep(10 * time.Second)
		m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, isAboutGroups, "partition 0 of quiet")
		source.Write("empty", "during the move")
		m.promote(time.Minute)
		m.awaitState("empty", apitypes.MirrorStopped)
		time.Sleep(10 * time.Second)
		for topic, want := range map[string]int64{"busy": 1, "empty": 0, "expired": 2, "quiet": 0, "unrelated": -1} {
			m.expectOffset("g", topic, want)
		}
	})
}

func TestStreamsGroupContinuesOnItsCopiedTopics(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source, m := startTarget(t, 1), startTarget(t, 3)
		source.nodes[0].CreateStream("orders", 1)
		addr, join := source.nodes[0].Addrs().Kafka, testcluster.StreamsJoin("g", "a", "orders")
		conn := testcluster.DialKafka(t, []string{addr})
		testcluster.AwaitStreams(t, conn, join, testcluster.HasTasks)
		for _, topic := range []string{"orders", "g-changelog"} {
			testutil.Must(t, conn.ProduceSync(t.Context(), &kgo.Record{Topic: topic}).FirstErr())
		}
		m.create(addr, apitypes.MirrorSettings{})
		m.awaitEnd("g-changelog", 1)
		m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, isAboutGroups, `"g" has no offset in partition 0 of orders`)
		join.MemberEpoch, join.Topology = -1, nil
		testcluster.AwaitStreams(t, conn, join, func(*kmsg.StreamsGroupHeartbeatResponse) bool { return true })
		m.promote(time.Minute)
		m.awaitState("orders", apitypes.MirrorStopped)
		standby := testcluster.DialKafka(t, []string{m.nodes[0].Addrs().Kafka})
		testcluster.AwaitStreams(t, standby, testcluster.StreamsJoin("g", "b", "orders"), testcluster.HasTasks)
		m.expectOffset("g", "orders", 0)
		m.expectOffset("g", "g-changelog", -1)
	})
}

func TestPromotionWarnsIfNewGroupsWouldWait(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "orders")
		source.Change(func() { source.DenyGroups = true })
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, isAboutGroups, "--groups")
		m.call(http.MethodPatch, mirrorPath, apitypes.MirrorSettings{IncludeGroups: &[]string{"billing"}})
		m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, isAboutGroups)
		m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, func(f apitypes.MirrorFinding) bool {
			return strings.Contains(f.Text, "billing")
		}, "needs the permission Describe")
	})
}
