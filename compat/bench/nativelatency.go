package main

import (
	"context"
	"fmt"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
)

// nativeLatency measures publish-to-subscriber latency with 1, 10 and 100 subscribers. The rate falls at high fan-out,
// so that the CPUs are not saturated.
func (b *bench) nativeLatency(ctx context.Context) {
	variants := []variant{natsTLSVariant, tcpVariant, natsVariant}
	for _, fanout := range []int{1, 10, 100} {
		rate := min(2000, 20_000/fanout)
		s := b.newScenario("native-latency", fmt.Sprintf("tcp/fanout-%d", fanout),
			fmt.Sprintf("Time from scheduled send to delivery at fan-out %d. Single records at %d/s alternate between "+
				"256 B and 1 KiB. Streams are in memory, and publishes are not acknowledged.", fanout, rate),
			"256 B p50 ms", "256 B p99 ms", "1024 B p50 ms", "1024 B p99 ms", deliveryCost, "other cores")
		if s == nil {
			continue
		}
		b.compare(ctx, s, comparison{variants: variants, cost: deliveryCost, setUp: b.pubSubTrials(load.Spec{
			Kind: load.Deliver, RecordBytes: 256, Rate: float64(rate),
			PubSub: &load.PubSubSpec{Fanout: fanout, Batch: 1, OtherRecordBytes: 1024},
		}, deliveryFigures)})
		for _, size := range []string{"256 B", "1024 B"} {
			p50, p99 := size+" p50 ms", size+" p99 ms"
			s.Compare(tcpVariant.name, natsTLSVariant.name, report.Lower("p50", p50), report.Lower("p99", p99))
		}
	}
}
