package main

import (
	"context"
	"fmt"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
)

const deliveryCost = "server µs/delivery"

var deliveryColumns = []string{"kdeliveries/s", "MB/s", "core-s/GB", deliveryCost, report.ClientShare, "other cores"}

// nativeFanout measures delivery throughput with 1, 10 and 100 subscribers.
func (b *bench) nativeFanout(ctx context.Context) {
	for _, t := range transports {
		for _, fanout := range []int{1, 10, 100} {
			for _, size := range []int{256, 1024} {
				s := b.newScenario("native-fanout", fmt.Sprintf("%s/%dB/fanout-%d", t.name, size, fanout),
					fmt.Sprintf("Batches of 64 records of %d B at fan-out %d, with 128 batches in flight. Streams are in "+
						"memory and lose nothing. NATS has no batches, so its client buffers 64 messages.", size, fanout),
					deliveryColumns...)
				if s == nil {
					continue
				}
				b.compare(ctx, s, comparison{variants: t.variants, cost: deliveryCost, setUp: b.pubSubTrials(load.Spec{
					Kind: load.Fanout, RecordBytes: size, PubSub: &load.PubSubSpec{Fanout: fanout, Batch: 64, Window: 128},
				}, deliveryFigures)})
				s.Compare(tcpVariant.name, natsTLSVariant.name, report.Higher("throughput", "MB/s", 1.5))
				s.Compare(tcpVariant.name, natsVariant.name, report.Higher("throughput", "MB/s", 0))
				s.Compare("felix", natsTLSVariant.name, report.Higher("throughput", "MB/s", 0))
				s.Compare("felix", relayVariant.name, report.Lower("CPU", deliveryCost, 1.15))
			}
		}
	}
	b.unbatchedFanout(ctx)
}

// unbatchedFanout shows how much of the difference from NATS is due to batches.
func (b *bench) unbatchedFanout(ctx context.Context) {
	s := b.newScenario("native-fanout", "unbatched", "Single records of 256 B over TCP at fan-out 10, with about 2,000 "+
		"in flight. Both clients buffer 32 records.", deliveryColumns...)
	if s == nil {
		return
	}
	b.compare(ctx, s, comparison{variants: transports[0].variants, cost: deliveryCost, setUp: b.pubSubTrials(load.Spec{
		Kind: load.Fanout, RecordBytes: 256, PubSub: &load.PubSubSpec{Singles: true, Fanout: 10, Batch: 32, Window: 64},
	}, deliveryFigures)})
	s.Compare(tcpVariant.name, natsTLSVariant.name, report.Higher("throughput", "MB/s", 0))
}

func deliveryFigures(r *load.Result) report.Figures {
	f := loadFigures(r)
	n := float64(r.Deliveries)
	f["kdeliveries/s"], f[deliveryCost] = n/1e3/r.Seconds, 1e6*r.ServerCPU/n
	for size, q := range r.BySize {
		quantiles(f, fmt.Sprintf("%d B ", size), &q)
	}
	return f
}
