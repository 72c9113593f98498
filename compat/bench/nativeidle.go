package main

import (
	"context"
	"fmt"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

// nativeIdle measures the memory and CPU cost of idle connections, streams and subscriptions.
func (b *bench) nativeIdle(ctx context.Context) {
	spec := load.Spec{
		Kind:   load.Idle,
		PubSub: &load.PubSubSpec{Connections: pick(b, 20, 100), Streams: 40, Subscriptions: 10},
	}
	registered := pick(b, 100, 10_000)
	text := fmt.Sprintf("%d connections, each with %d extra QUIC streams and %d subscriptions. "+
		"Felix has %d streams registered. Targets apply to heap and stacks after a GC.", spec.PubSub.Connections,
		spec.PubSub.Streams,
		spec.PubSub.Subscriptions, registered)
	s := b.newScenario("native-idle", "idle", text, "KiB/connection", "KiB/stream", "KiB/subscription",
		"RSS KiB/connection", "RSS KiB/stream", "RSS KiB/subscription",
		"RSS MiB", "idle %", "other cores")
	if s == nil {
		return
	}
	setUp := b.coldTrials(func(ctx context.Context, v variant) (report.Figures, error) {
		srv, run, err := b.startPubSub(ctx, v, spec)
		if err == nil && v.Kind == server.Felix {
			err = createTopics(ctx, srv, (&load.Spec{Topic: "registered", Topics: registered}).TopicNames(), 1, nil)
		}
		if err != nil {
			return nil, err
		}
		res, err := run(ctx, b.window)
		if err != nil {
			return nil, err
		}
		return idleFigures(res, spec.PubSub), nil
	})
	b.compare(ctx, s, comparison{variants: []variant{relayVariant, felixVariant}, setUp: setUp, maxTrials: 3})
	for _, c := range []struct {
		column string
		limit  float64
	}{{"KiB/connection", 16}, {"KiB/stream", 6}, {"KiB/subscription", 4}} {
		if s.Has(felixVariant.name, c.column) && s.Has(relayVariant.name, c.column) {
			s.AtMost(c.column+" above the relay",
				s.Median(felixVariant.name, c.column)-s.Median(relayVariant.name, c.column), c.limit)
		}
	}
	if s.Has(felixVariant.name, "idle %") {
		s.AtMost("idle % of a core", s.Median(felixVariant.name, "idle %"), 2)
	}
}

// idleFigures converts the Idle load's samples to memory per connection, stream and subscription.
func idleFigures(r *load.Result, bus *load.PubSubSpec) report.Figures {
	f := report.Figures{
		"RSS MiB": float64(r.Memory[len(r.Memory)-1].RSS) / (1 << 20), "idle %": 100 * r.ServerCPU / r.Seconds,
		"other cores": r.OtherCPU / r.Seconds,
	}
	opened := []int{bus.Connections, bus.Connections * bus.Streams, bus.Connections * bus.Subscriptions}
	for i, name := range []string{"connection", "stream", "subscription"} {
		n := 1024 * float64(opened[i])
		f["KiB/"+name] = float64(r.Memory[i+1].Live-r.Memory[i].Live) / n
		f["RSS KiB/"+name] = float64(r.Memory[i+1].RSS-r.Memory[i].RSS) / n
	}
	return f
}
