package integration

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror/internal/mirrortest"
	"github.com/felixlog/felix/server/servertest"
)

const unlistedGroups = "groups that the source cannot list"

// startSourceWithGroup returns a source on which the group "g" is at offset 1 of "orders".
func startSourceWithGroup(t *testing.T) *mirrortest.Source {
	s := startLastingSource(t, "orders", metadata.GroupsKafkaName)
	s.Write("orders", "a", "b", "c")
	s.Commit("g", "orders", 1)
	return s
}

func (m *mirrorTarget) awaitOffsetsError(text string) {
	m.t.Helper()
	testutil.Within(m.t, time.Minute, func() error {
		if got := fmt.Sprint(m.describe().Offsets.Errors); !strings.Contains(got, text) {
			return errors.New("the errors are " + got)
		}
		return nil
	})
}

func TestOfflineCoordinatorDelaysThePromotionAndOnlyItsOwnGroups(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := startSourceWithGroup(t)
		source.SetCoordinatorOffline(true)
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		m.promote(5 * time.Minute)
		m.expectPromotionWaits(unlistedGroups)
		m.expectNext("g", "orders", 20*time.Second, "")
		m.expectNext("new", "orders", 20*time.Second, "0=a")
		source.Commit("other", "orders", 2)
		m.expectNext("other", "orders", 20*time.Second, "2=c")

		source.SetCoordinatorOffline(false)
		m.awaitState("orders", apitypes.MirrorStopped)
		m.expectOffset("g", "orders", 1)
	})
}

func TestFailoverWarnsOfAnOfflineCoordinatorWithoutTheSource(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := startSourceWithGroup(t)
		source.SetCoordinatorOffline(true)
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		m.awaitOffsetsError(unlistedGroups)
		source.Stop()
		testutil.Eventually(t, "the source is unreachable", func() bool { return m.describe().Error != "" })
		m.awaitFindings("failover", apitypes.MirrorFailoverRequest{}, func(f apitypes.MirrorFinding) bool {
			return strings.Contains(f.Text, unlistedGroups)
		}, "has no leader")
		m.failOver()
		m.awaitState("orders", apitypes.MirrorStopped)
	})
}

func TestPromotionWaitsForACopiedGroupThatIsNoLongerListed(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := startSourceWithGroup(t)
		source.Edit(metadata.GroupsKafkaName, func(t *mirrortest.Topic) { t.Hidden = true })
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		m.awaitOffset("g", "orders", 1)
		source.SetCoordinatorOffline(true)
		m.promote(time.Minute)
		m.expectPromotionWaits(`group "g"`)
		m.expectOffset("g", "orders", 1)
	})
}

func TestPromotionIgnoresACoordinatorThatNoSelectedGroupNeeds(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := startSourceWithGroup(t)
		source.SetCoordinatorOffline(true)
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{IncludeGroups: &[]string{"other"}})
		m.promote(time.Minute)
		m.awaitState("orders", apitypes.MirrorStopped)
	})
}

func TestDeadSourceBrokerDoesNotDelayTheGroupsOfOthers(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := startSourceWithGroup(t)
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		m.awaitOffset("g", "orders", 1)
		source.Change(func() { source.DeadBroker = true })
		m.awaitOffsetsError(unlistedGroups)
		source.Commit("g", "orders", 2)
		m.awaitOffset("g", "orders", 2)
		m.expectNext("new", "orders", 30*time.Second, "0=a")
		m.promote(time.Minute)
		m.expectPromotionWaits(unlistedGroups)
	})
}

func TestPromotedPartitionThatCannotBeWatchedIsReported(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := startSourceWithGroup(t)
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		m.promote(time.Minute)
		m.awaitState("orders", apitypes.MirrorStopped)
		source.Edit("orders", func(t *mirrortest.Topic) { t.Leaderless = true })
		m.awaitOffsetsError("partition 0 of orders")
	})
}

func TestOffsetsAreCopiedAfterTheCoordinatorOfAFelixSourceDies(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		source := startTarget(t, 3)
		admin := kadm.NewClient(source.kafka())
		_, err := admin.CreateTopic(t.Context(), 1, 3, nil, "orders")
		testutil.Must(t, err)
		source.produce("orders", "a")
		m := startTarget(t, 1).create(source.nodes[0].Addrs().Kafka, apitypes.MirrorSettings{})
		expectCopied := func(offset int64) {
			var offsets kadm.Offsets
			offsets.AddOffset("orders", 0, offset, -1)
			testutil.Within(t, time.Minute, func() error { return admin.CommitAllOffsets(t.Context(), "g", offsets) })
			m.awaitOffset("g", "orders", offset)
		}
		expectCopied(0)
		coordinator := admin.FindGroupCoordinators(t.Context(), "g")["g"]
		source.nodes[slices.IndexFunc(source.nodes, func(n *servertest.Server) bool {
			return n.Addrs().Kafka == fmt.Sprint(coordinator.Host, ":", coordinator.Port)
		})].Kill()
		expectCopied(1)
		m.promote(time.Minute)
		m.awaitState("orders", apitypes.MirrorStopped)
	})
}
