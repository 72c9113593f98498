package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

// nativeLatency measures publish-to-subscriber latency with 1, 10 and 100 subscribers.
func (b *bench) nativeLatency(ctx context.Context) error {
	var errs []error
	for _, fanout := range []int{1, 10, 100} {
		spec := load.Spec{
			Kind: load.Deliver, RecordBytes: 256, Rate: 2000, WarmSeconds: pick(b, 0.3, 0.5), Seconds: pick(b, 0.5, 2.0),
			PubSub: &load.PubSubSpec{Acked: true, Fanout: fanout, Batch: 1},
		}
		text := fmt.Sprintf("Single 256 B records at 2,000/s for %.1f s, acknowledged except on NATS. "+
			"Latency from scheduled send to delivery, at fan-out %d.", spec.Seconds, fanout)
		s := b.newScenario("native-latency", fmt.Sprintf("fanout-%d", fanout), text, "p50 ms", "p99 ms", "p99.9 ms",
			"max ms", "server µs/publish", "client µs/publish", "other cores")
		if s == nil {
			continue
		}
		all := []variant{relayVariant, felixVariant, durableVariant, natsVariant, natsTLSVariant}
		errs = append(errs, b.runVariants(ctx, s, all, func(ctx context.Context, v variant) (f report.Figures, err error) {
			err = b.pubSubTrial(ctx, v, spec, func(_ *server.Server, r *load.Result) error {
				n := float64(r.Records)
				f = report.Figures{
					"server µs/publish": 1e6 * r.ServerCPU / n,
					"client µs/publish": 1e6 * r.ClientCPU / n, "other cores": r.OtherCPU / r.Seconds,
				}
				quantiles(f, "", r.EndToEnd)
				return nil
			})
			return f, err
		}))
		for _, v := range []variant{felixVariant, durableVariant} {
			for _, c := range []struct {
				column string
				limit  float64
			}{{"p50 ms", 1.15}, {"p99 ms", 1.25}} {
				if got, ok := ratio(s, c.column, v, relayVariant); ok {
					s.AtMost(v.name+": "+c.column+" relative to the relay", got, c.limit)
				}
			}
		}
		b.noteNATS(s, "p50 ms", "p99 ms")
	}
	return errors.Join(errs...)
}

// noteNATS adds a note with the ratios of Felix to NATS for columns that have no target.
func (b *bench) noteNATS(s *report.Scenario, columns ...string) {
	var parts []string
	for _, v := range []variant{felixVariant, durableVariant} {
		for _, baseline := range []variant{natsVariant, natsTLSVariant} {
			for _, c := range columns {
				if got, ok := ratio(s, c, v, baseline); ok {
					parts = append(parts, fmt.Sprintf("%s %.2f x %s (%s)", c, got, baseline.name, v.name))
				}
			}
		}
	}
	if len(parts) > 0 {
		s.Notes = append(s.Notes, "Relative to NATS: "+strings.Join(parts, ", ")+".")
	}
}
