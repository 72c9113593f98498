package main

import (
	"context"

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
			s.Compare(v.name, jetStreamVariant.name, report.Higher("throughput", "MB/s"))
		}
	}
}
