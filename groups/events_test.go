package groups

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	dto "github.com/prometheus/client_model/go"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
)

func TestEvictionsAndRebalancesAreLoggedWithTheirGroupAndReason(t *testing.T) {
	for protocol, join := range map[string]func(*harness){
		"classic":  func(h *harness) { h.newStableGroup(testKey) },
		"consumer": func(h *harness) { h.wantKind(h.heartbeat(&testConsumer{id: "m"}), errcode.OK) },
		"share":    func(h *harness) { h.shareHeartbeat("m", 0, errcode.OK) },
	} {
		synctest.Test(t, func(t *testing.T) {
			core, logs := observer.New(zap.InfoLevel)
			h := newHarness(t, func(o *Options) { o.Logger = zap.New(core) })
			join(h)
			time.Sleep(h.session + time.Second)
			var got []string
			for _, e := range logs.FilterField(zap.String("group", testKey.Group)).All() {
				got = append(got, fmt.Sprint(e.Message, ": ", e.ContextMap()["reason"]))
			}
			want := []string{
				"rebalancing a group: " + roster.MemberJoined,
				"removed a member from its group: " + roster.SessionTimedOut,
				"rebalancing a group: " + roster.MemberTimedOut,
			}
			var counted dto.Metric
			testutil.Must(t, h.c.metrics.memberTimeouts.Write(&counted))
			if timeouts := counted.GetCounter().GetValue(); !slices.Equal(got, want) || timeouts != 1 {
				t.Errorf("%s: counted %.0f timeouts and logged %q", protocol, timeouts, got)
			}
		})
	}
}

func TestRebalancesAreLoggedAtABoundedRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		core, logs := observer.New(zap.InfoLevel)
		h := newHarness(t, func(o *Options) { o.Logger = zap.New(core) })
		for i := range 200 {
			h.shareHeartbeat(fmt.Sprint(i), 0, errcode.OK)
		}
		if n := logs.FilterMessage("rebalancing a group").Len(); n == 0 || n > 20 {
			t.Errorf("got %d lines in one second", n)
		}
	})
}
