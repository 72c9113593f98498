package integration

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

func TestDryRunNamesOtherTopicsThatDelayAPromotionAndSkippingThemWorks(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "orders", "history", "open", "retired")
		source.write("orders", "a", "b")
		source.write("history", "a")
		source.edit("history", func(s *fakeTopic) { s.stalled = true })
		source.edit("open", func(s *fakeTopic) { s.appendInTransaction(1, "a") })
		source.commit("g", "orders", 1)
		source.commit("g", "history", 1)
		m := startTarget(t, 1).create(source.addr, apitypes.MirrorSettings{})
		m.awaitEnd("retired", 0)
		source.edit("retired", func(s *fakeTopic) { s.unreadable, s.hidden = true, true })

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

		source.edit("history", func(s *fakeTopic) { s.stalled = false })
		source.edit("open", func(s *fakeTopic) { s.appendControl(1, commitMarker) })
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
		source.change(func() { source.denyGroups = true })
		m := startTarget(t, 1).create(source.addr, apitypes.MirrorSettings{IncludeGroups: &[]string{"billing"}})
		match := func(f apitypes.MirrorFinding) bool {
			return strings.Contains(f.Text, "billing") || strings.Contains(f.Text, "the promotion waits")
		}
		m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, match, "billing")
		source.edit("orders", func(s *fakeTopic) { s.unreadable, s.hidden = true, true })
		m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, match, "no longer lists", "billing")
		source.change(func() { source.denyGroups = false })
		m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, match, "no longer lists")
	})
}
