package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

// nativeFanout measures delivery throughput with 1, 10 and 100 subscribers.
func (b *bench) nativeFanout(ctx context.Context) error {
	var errs []error
	for _, size := range []int{256, 1024} {
		for _, fanout := range []int{1, 10, 100} {
			spec := load.Spec{
				Kind: load.Fanout, RecordBytes: size, WarmSeconds: pick(b, 0.3, 0.5), Seconds: pick(b, 0.5, 1.4),
				PubSub: &load.PubSubSpec{Fanout: fanout, Batch: 64, Window: 128},
			}
			text := fmt.Sprintf("Batches of 64 records of %d B (single messages on NATS) at fan-out %d for %.1f s. "+
				"In memory and lossless, with 128 batches in flight.", size, fanout, spec.Seconds)
			s := b.newScenario("native-fanout", fmt.Sprintf("%dB/fanout-%d", size, fanout), text, "kdeliveries/s",
				"MB/s", "core-s/GB", "server µs/delivery",
				"client µs/delivery", "encodes/batch", "other cores")
			if s == nil {
				continue
			}
			errs = append(errs, b.runFanout(ctx, s, spec))
		}
	}
	return errors.Join(errs...)
}

func (b *bench) runFanout(ctx context.Context, s *report.Scenario, spec load.Spec) error {
	all := []variant{relayVariant, felixVariant, natsVariant, natsTLSVariant}
	err := b.runVariants(ctx, s, all, func(ctx context.Context, v variant) (f report.Figures, err error) {
		err = b.pubSubTrial(ctx, v, spec, func(srv *server.Server, r *load.Result) error {
			n := float64(r.Deliveries)
			f = report.Figures{
				"kdeliveries/s": n / 1e3 / r.Seconds, "MB/s": float64(r.Bytes) / 1e6 / r.Seconds,
				"core-s/GB":          r.ServerCPU / float64(r.Bytes) * 1e9,
				"server µs/delivery": 1e6 * r.ServerCPU / n, "client µs/delivery": 1e6 * r.ClientCPU / n,
				"other cores": r.OtherCPU / r.Seconds,
			}
			if v.kind != server.Felix {
				return nil
			}
			encodes, err := metric(ctx, srv, "felix_sub_frames_encoded_total")
			f["encodes/batch"] = encodes / (float64(r.AllRecords) / float64(spec.PubSub.Batch))
			return err
		})
		return f, err
	})
	type bound struct {
		bytes, fanout int
		baseline      variant
		minRatio      float64
	}
	for _, c := range []bound{
		{256, 1, natsVariant, 0.95},
		{256, 10, natsVariant, 1.5},
		{256, 100, natsVariant, 1.1},
		{256, 10, natsTLSVariant, 2},
		{256, 100, natsTLSVariant, 2},
		{1024, 10, natsTLSVariant, 0.9},
	} {
		if got, ok := ratio(s, "kdeliveries/s", felixVariant, c.baseline); ok && c.bytes == spec.RecordBytes &&
			c.fanout == spec.PubSub.Fanout {
			s.AtLeast("deliveries/s relative to "+c.baseline.name, got, c.minRatio)
		}
	}
	if s.Has(felixVariant.name, "encodes/batch") {
		s.AtMost("encodes per batch", s.Median(felixVariant.name, "encodes/batch"), 1)
	}
	return err
}
