package felixproto

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestSubscriptionQuotaSpansConnections(t *testing.T) {
	quota := metadata.Quota{Subscriptions: 1}
	for name, limit := range map[string]func(*metadata.Builder){
		"tenant t1": func(b *metadata.Builder) { b.PutTenant(metadata.Tenant{Name: "t1", Quota: quota}) },
		"namespace t1/default": func(b *metadata.Builder) {
			b.PutNamespace(metadata.Namespace{Tenant: "t1", Name: "default", Quota: quota})
		},
	} {
		r := newTestServer(t, testOptions{})
		r.meta.change(limit)
		r.createStream("demo", 1, true)
		first, second, m := r.connect(), r.connect(), &wire.Subscribe{StreamScope: scope("demo")}
		first.subscribe("admin", m)
		s := second.open("admin")
		s.send(m)
		if e := expect[*wire.Error](s); e.Code != "limit_exceeded" || !strings.Contains(e.Message, name) {
			t.Errorf("over the quota of %s: %+v", name, e)
		}
		_ = first.q.CloseWithError(0, "")
		testutil.Eventually(t, "the subscription is released", func() bool {
			report := metadata.UsageReport{"t1": {}}
			r.server.opts.Broker.MeasureUsage(report)
			return report["t1"][""].Subscriptions == 0
		})
		second.subscribe("admin", m)
	}
}
