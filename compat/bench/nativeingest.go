package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

// nativeIngest measures publish throughput with large batches and no subscribers.
func (b *bench) nativeIngest(ctx context.Context) error {
	var errs []error
	for _, acked := range []bool{false, true} {
		spec := load.Spec{
			Kind: load.Ingest, RecordBytes: 4 << 10, WarmSeconds: pick(b, 0.3, 0.8), Seconds: pick(b, 0.5, 2.2),
			PubSub: &load.PubSubSpec{Acked: acked, Batch: 64, Window: 16},
		}
		name := map[bool]string{false: "fire-and-forget", true: "acked"}[acked]
		text := fmt.Sprintf("One publisher sends batches of 64 records of 4 KiB for %.1f s; %s. There are no subscribers.", spec.Seconds,
			map[bool]string{false: "only the last publish is acknowledged", true: "at most 16 are unacknowledged"}[acked])
		s := b.newScenario("native-ingest", name, text, "MB/s", "core-s/GB", "client core-s/GB", "UDP %", "crypto %",
			"quic-go %", "app %", "runtime %", "other cores")
		if s == nil {
			continue
		}
		all := []variant{relayVariant, felixVariant, durableVariant}
		errs = append(errs, b.runVariants(ctx, s, all, func(ctx context.Context, v variant) (f report.Figures, err error) {
			err = b.ingestTrial(ctx, v, spec, func(_ *server.Server, r *load.Result) error {
				f = throughput(r)
				return nil
			})
			return f, err
		}))
		if got, ok := ratio(s, "core-s/GB", felixVariant, relayVariant); ok {
			s.AtMost("core-s/GB relative to the relay", got, 1.2)
			if s.Has(durableVariant.name, "core-s/GB") {
				s.AtMost("extra core-s/GB for durability",
					s.Median(durableVariant.name, "core-s/GB")-s.Median(felixVariant.name, "core-s/GB"), 0.4)
			}
		}
		for _, v := range all {
			if b.has(v.kind) && s.Has(v.name, "MB/s") {
				errs = append(errs, b.profileIngest(ctx, s, v, spec))
			}
		}
		if s.Has(felixVariant.name, "app %") {
			s.AtMost("% of CPU in Felix code", s.Median(felixVariant.name, "app %"), 15)
		}
	}
	return errors.Join(append(errs, b.transportSettings(ctx))...)
}

// ingestTrial is like pubSubTrial, but prefaults memory for the page cache.
func (b *bench) ingestTrial(
	ctx context.Context, v variant, spec load.Spec, measured func(*server.Server, *load.Result) error,
) error {
	release, err := prefaultMemory(pick(b, 64<<20, 2<<30))
	if err != nil {
		return err
	}
	defer release()
	return b.pubSubTrialWithSetup(ctx, v, spec, func(context.Context, *server.Server) error {
		release()
		return nil
	}, measured)
}

// transportSettings measures the effect of individual socket and QUIC settings on the relay's ingest rate.
func (b *bench) transportSettings(ctx context.Context) error {
	spec := load.Spec{
		Kind: load.Ingest, RecordBytes: 4 << 10, WarmSeconds: pick(b, 0.3, 0.5), Seconds: pick(b, 0.5, 1.5),
		PubSub: &load.PubSubSpec{Batch: 64, Window: 16},
	}
	s := b.newScenario("native-ingest", "settings",
		fmt.Sprintf("The fire-and-forget load for %.1f s against the relay, varying its settings. "+
			"GSO changes on both sides, other settings only on the relay.", spec.Seconds), "MB/s", "core-s/GB",
		"client core-s/GB", "other cores")
	if s == nil {
		return nil
	}
	all := []variant{
		relayVariant,
		{name: "no UDP_GRO", kind: server.Relay, args: []string{"-plain-socket"}},
		{name: "no GSO", kind: server.Relay, env: []string{"QUIC_GO_DISABLE_GSO=true"}},
		{
			name: "no GSO or UDP_GRO", kind: server.Relay, args: []string{"-plain-socket"},
			env: []string{"QUIC_GO_DISABLE_GSO=true"},
		},
		{name: "windows 256 KiB", kind: server.Relay, args: []string{"-window-bytes", "262144"}},
		{name: "windows 1 MiB", kind: server.Relay, args: []string{"-window-bytes", "1048576"}},
		{name: "socket 208 KiB", kind: server.Relay, args: []string{"-socket-bytes", "212992"}},
		{name: "no MTU discovery", kind: server.Relay, args: []string{"-large-packets"}},
	}
	keep := b.trials
	defer func() { b.trials = keep }()
	b.trials = min(keep, 3)
	return b.runVariants(ctx, s, all, func(ctx context.Context, v variant) (f report.Figures, err error) {
		err = b.pubSubTrial(ctx, v, spec, func(_ *server.Server, r *load.Result) error {
			f = throughput(r)
			return nil
		})
		return f, err
	})
}

// profileIngest profiles one extra trial and adds its CPU breakdown to the first trial's figures.
func (b *bench) profileIngest(ctx context.Context, s *report.Scenario, v variant, spec load.Spec) error {
	spec.Seconds = max(spec.Seconds, profileSeconds+0.5)
	path := filepath.Join(b.work, safeFileName("native-ingest-"+s.Name+"-"+v.name)+".pprof")
	if b.profiles != "" {
		path = filepath.Join(b.profiles, filepath.Base(path))
	}
	ctx = context.WithValue(ctx, profileKey{}, path)
	if err := b.ingestTrial(ctx, v, spec, func(*server.Server, *load.Result) error { return nil }); err != nil {
		return err
	}
	shares, err := profileShares(path)
	if err != nil {
		return err
	}
	for class, share := range shares {
		s.Trials[v.name][0][class+" %"] = 100 * share
	}
	b.logf("native-ingest %s %s profile: %v", s.Name, v.name, shares)
	return nil
}
