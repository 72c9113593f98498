package main

import (
	"context"
	"fmt"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

// nativeDurablePublish measures the throughput of single acknowledged records on a durable stream.
func (b *bench) nativeDurablePublish(ctx context.Context) error {
	spec := load.Spec{
		Kind: load.Singles, RecordBytes: 256, WarmSeconds: pick(b, 0.3, 1.0), Seconds: pick(b, 0.5, 3.0),
		PubSub: &load.PubSubSpec{Acked: true, Batch: 1, Window: 64},
	}
	text := fmt.Sprintf("Single acknowledged 256 B records for %.1f s, with 64 in flight. The relay is a baseline QUIC server without storage.",
		spec.Seconds)
	s := b.newScenario("native-durable", "singles", text, "krec/s", "server µs/record", "client µs/record",
		"appends/sync", "other cores")
	if s == nil {
		return nil
	}
	all := []variant{relayVariant, durableVariant, onCommitVariant}
	all[1].name = felixVariant.name // periodic fsync is the default
	err := b.runVariants(ctx, s, all, func(ctx context.Context, v variant) (f report.Figures, err error) {
		err = b.pubSubTrial(ctx, v, spec, func(srv *server.Server, r *load.Result) error {
			n := float64(r.Records)
			f = report.Figures{
				"krec/s": n / 1e3 / r.Seconds, "server µs/record": 1e6 * r.ServerCPU / n,
				"client µs/record": 1e6 * r.ClientCPU / n,
				"other cores":      r.OtherCPU / r.Seconds,
			}
			if v.fsync == "" {
				return nil
			}
			appends, err := metric(ctx, srv, "felix_storage_sync_batch_appends_sum")
			if err != nil {
				return err
			}
			syncs, err := metric(ctx, srv, "felix_storage_sync_batch_appends_count")
			f["appends/sync"] = appends / max(syncs, 1)
			return err
		})
		return f, err
	})
	for _, v := range all[1:] {
		if s.Has(v.name, "server µs/record") {
			s.AtMost(v.name+": server µs per record", s.Median(v.name, "server µs/record"), 20)
		}
	}
	if s.Has(onCommitVariant.name, "appends/sync") {
		s.AtLeast("publishes per fsync", s.Median(onCommitVariant.name, "appends/sync"), 2)
	}
	return err
}
