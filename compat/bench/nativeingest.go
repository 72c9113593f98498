package main

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
)

func ingestSpec(acked bool) load.Spec {
	return load.Spec{
		Kind: load.Ingest, RecordBytes: 4 << 10, PubSub: &load.PubSubSpec{Acked: acked, Batch: 64, Window: 16},
	}
}

// nativeIngest measures publish throughput over QUIC with large batches and no subscribers.
func (b *bench) nativeIngest(ctx context.Context) {
	for _, mode := range [][2]string{
		{"fire-and-forget", "Only the last publish is acknowledged."}, {"acked", "At most 16 are unacknowledged."},
	} {
		s := b.newScenario("native-ingest", mode[0], "One publisher sends batches of 64 records of 4 KiB. "+mode[1]+
			" There are no subscribers.", "MB/s", "core-s/GB", report.ClientShare, "UDP %", "crypto %", "quic-go %",
			"app %", "runtime %", "other cores")
		if s == nil {
			continue
		}
		b.compare(ctx, s, comparison{
			variants: []variant{relayVariant, felixVariant, durableVariant}, cost: "core-s/GB",
			setUp: b.withProfileShares(b.pubSubTrials(ingestSpec(mode[0] == "acked"), throughput)),
		})
		s.Compare("felix", relayVariant.name, report.Lower("CPU per GB", "core-s/GB", 1.2))
		if s.Has("felix", "core-s/GB") && s.Has(durableVariant.name, "core-s/GB") {
			s.AtMost("extra core-s/GB for durability",
				s.Median(durableVariant.name, "core-s/GB")-s.Median("felix", "core-s/GB"), 0.4)
			s.AtMost("% of CPU in Felix code", s.Median("felix", "app %"), 15)
		}
	}
	b.transportSettings(ctx)
}

// withProfileShares adds the CPU breakdown of an extra, profiled run to the first full trial of each server.
func (b *bench) withProfileShares(setUp setUpFunc) setUpFunc {
	return func(ctx context.Context, v variant) (trial, error) {
		run, err := setUp(ctx, v)
		profiled := false
		return func(ctx context.Context, window time.Duration) (report.Figures, error) {
			f, err := run(ctx, window)
			if err != nil || profiled || window != b.window {
				return f, err
			}
			profiled = true
			path := filepath.Join(b.work, "shares.pprof")
			_, runErr := run(context.WithValue(ctx, profileKey{}, path), (profileSeconds+1)*time.Second)
			shares, err := profileShares(path)
			for class, share := range shares {
				f[class+" %"] = 100 * share
			}
			return f, errors.Join(runErr, err)
		}, err
	}
}

// transportSettings measures the effect of individual socket and QUIC settings on the relay's ingest rate.
func (b *bench) transportSettings(ctx context.Context) {
	s := b.newScenario("native-ingest", "settings", "The fire-and-forget load against the relay, varying its settings. "+
		"GSO changes on both sides, other settings only on the relay.",
		"MB/s", "core-s/GB", report.ClientShare, "other cores")
	relay := func(name string, env []string, args ...string) variant {
		v := relayVariant.named("relay, " + name)
		v.Env, v.Args = env, args
		return v
	}
	noGSO := []string{"QUIC_GO_DISABLE_GSO=true"}
	b.compare(ctx, s, comparison{
		cost: "core-s/GB", maxTrials: 3, setUp: b.pubSubTrials(ingestSpec(false), throughput),
		variants: []variant{
			relayVariant,
			relay("no UDP_GRO", nil, "-plain-socket"),
			relay("no GSO", noGSO),
			relay("no GSO or UDP_GRO", noGSO, "-plain-socket"),
			relay("windows 256 KiB", nil, "-window-bytes", "262144"),
			relay("windows 1 MiB", nil, "-window-bytes", "1048576"),
			relay("socket 208 KiB", nil, "-socket-bytes", "212992"),
			relay("no MTU discovery", nil, "-large-packets"),
		},
	})
}
