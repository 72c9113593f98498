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
	for _, t := range []struct {
		name    string
		felix   variant
		size    int
		fanouts []int
	}{
		{"tcp", tcpVariant, 256, []int{1, 10, 100}},
		{"tcp", tcpVariant, 1024, []int{1, 10, 100}},
		{"quic", felixVariant, 1024, []int{10}},
	} {
		variants := []variant{natsTLSVariant, t.felix, natsVariant}
		for _, fanout := range t.fanouts {
			s := b.newScenario("native-fanout", fmt.Sprintf("%s/%dB/fanout-%d", t.name, t.size, fanout),
				fmt.Sprintf("Batches of 64 records of %d B at fan-out %d, with 128 batches in flight. Streams are in "+
					"memory and lose nothing. NATS has no batches, so its client buffers 64 messages.", t.size, fanout),
				deliveryColumns...)
			if s == nil {
				continue
			}
			b.compare(ctx, s, comparison{variants: variants, cost: deliveryCost, setUp: b.pubSubTrials(load.Spec{
				Kind: load.Fanout, RecordBytes: t.size, PubSub: &load.PubSubSpec{Fanout: fanout, Batch: 64, Window: 128},
			}, deliveryFigures)})
			s.Compare(t.felix.name, natsTLSVariant.name, report.Higher("throughput", "MB/s"))
			s.Compare(t.felix.name, natsVariant.name, report.Higher("throughput", "MB/s"))
		}
	}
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
