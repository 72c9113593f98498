package integration

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/mirror/internal/mirrortest"
)

func TestDryRunNamesOtherTopicsThatDelayAPromotionAndSkippingThemWorks(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "orders", "history", "open", "retired")
		source.Write("orders", "a", "b")
		source.Write("history", "a")
		source.Edit("history", func(s *mirrortest.Topic) { s.Stalled = true })
		source.Edit("open", func(s *mirrortest.Topic) { s.AppendInTransaction(1, "a") })
		source.Commit("g", "orders", 1)
		source.Commit("g", "history", 1)
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		m.awaitEnd("retired", 0)
		source.Edit("retired", func(s *mirrortest.Topic) { s.Unreadable, s.Hidden = true, true })

		all := func(apitypes.MirrorFinding) bool { return true }
		var wave apitypes.MirrorPromoteRequest
		wave.Topics = []string{"orders"}
		m.awaitFindings("promote", wave, all,
			"mirror failover m --topics retired", "history is in its first copy", "open has an open transaction")

		skipping := apitypes.MirrorPromoteRequest{SkipTopics: []string{"history", "open", "retired"}}
		const warning = "passed input whose output it lacks"
		m.awaitFindings("promote", skipping, all, warning, warning, warning)
		m.call(http.MethodPost, mirrorPath+"/promote", skipping)
		m.awaitState("orders", apitypes.MirrorStopped)
		m.expectOffset("g", "orders", 1)
		m.expectOffset("g", "history", -1)

		source.Edit("history", func(s *mirrortest.Topic) { s.Stalled = false })
		source.Edit("open", func(s *mirrortest.Topic) { s.AppendControl(1, mirrortest.CommitMarker) })
		m.failOver("retired")
		m.awaitOffset("g", "history", 1)
		m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, all)
		m.promote(20 * time.Second)
		m.awaitState("history", apitypes.MirrorStopped)
	})
}

func TestDryRunForgetsASolvedProblemWhileOffsetsAreDelayed(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "orders")
		source.Change(func() { source.DenyGroups = true })
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{IncludeGroups: &[]string{"billing"}})
		match := func(f apitypes.MirrorFinding) bool {
			return strings.Contains(f.Text, "billing") || strings.Contains(f.Text, "the promotion waits")
		}
		m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, match, "billing")
		source.Edit("orders", func(s *mirrortest.Topic) { s.Unreadable, s.Hidden = true, true })
		m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, match, "no longer lists", "billing")
		source.Change(func() { source.DenyGroups = false })
		m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, match, "no longer lists")
	})
}
