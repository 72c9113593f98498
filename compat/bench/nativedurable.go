package main

import (
	"context"
	"errors"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
)

// nativeDurablePublish measures single acknowledged records on a durable stream.
func (b *bench) nativeDurablePublish(ctx context.Context) {
	s := b.newScenario("native-durable", "delivery", "Single acknowledged 256 B records, stored in files and delivered "+
		"to one subscriber, with about 2,000 in flight. All connections use TLS, and the subscriber sends no "+
		"acknowledgements. Felix does not sync, and JetStream syncs every two minutes.", deliveryColumns...)
	if s != nil {
		quic, tcp := noSyncVariant, tcpVariant.withFsync("none")
		quic.durable, tcp.durable = true, true
		b.compare(ctx, s, comparison{
			variants: []variant{jetStreamVariant, quic, tcp}, cost: deliveryCost,
			setUp: b.pubSubTrials(load.Spec{
				Kind: load.Fanout, RecordBytes: 256,
				PubSub: &load.PubSubSpec{Acked: true, Singles: true, Fanout: 1, Batch: 32, Window: 64},
			}, deliveryFigures),
		})
		for _, v := range []variant{quic, tcp} {
			s.Compare(v.name, jetStreamVariant.name, report.Higher("throughput", "MB/s", 2))
		}
	}
	b.durableSingles(ctx)
}

func (b *bench) durableSingles(ctx context.Context) {
	const cost = "server µs/record"
	s := b.newScenario("native-durable", "singles", "Single acknowledged 256 B records over QUIC, with 64 in flight and "+
		"no subscribers. The relay has no storage.", "krec/s", cost, "appends/sync", report.ClientShare, "other cores")
	if s == nil {
		return
	}
	onCommit := durableVariant.named("felix, on_commit").withFsync("on_commit")
	setUp := func(ctx context.Context, v variant) (trial, error) {
		srv, run, err := b.startPubSub(ctx, v, load.Spec{
			Kind: load.Singles, RecordBytes: 256, PubSub: &load.PubSubSpec{Acked: true, Batch: 1, Window: 64},
		})
		return func(ctx context.Context, window time.Duration) (report.Figures, error) {
			res, err := run(ctx, window)
			if err != nil {
				return nil, err
			}
			f := throughput(res)
			if f[cost] = f["core-s/Mrec"]; v.Fsync == "" {
				return f, nil
			}
			appends, appendsErr := metric(ctx, srv, "felix_storage_sync_batch_appends_sum")
			syncs, syncsErr := metric(ctx, srv, "felix_storage_sync_batch_appends_count")
			f["appends/sync"] = appends / syncs
			return f, errors.Join(appendsErr, syncsErr)
		}, err
	}
	b.compare(ctx, s, comparison{variants: []variant{relayVariant, durableVariant, onCommit}, cost: cost, setUp: setUp})
	for _, v := range []variant{durableVariant, onCommit} {
		if s.Has(v.name, cost) {
			s.AtMost(v.name+": server µs per record", s.Median(v.name, cost), 20)
		}
	}
	if s.Has(onCommit.name, "appends/sync") {
		s.AtLeast("publishes per fsync", s.Median(onCommit.name, "appends/sync"), 2)
	}
}
