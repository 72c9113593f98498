package main

import (
	"context"

	"github.com/felixlog/felix/compat/bench/internal/report"
)

// startupTime measures start-up on an empty directory.
func (b *bench) startupTime(ctx context.Context) {
	variants := []variant{kafkaVariant, felixVariant}
	if s := b.newScenario("startup", "empty",
		"Time from launch to the first Metadata response, with no data. Kafka's directory is preformatted.",
		"ms"); s != nil {
		b.compare(ctx, s, comparison{variants: variants, setUp: b.coldTrials(b.emptyStart)})
		s.Compare("felix", "kafka", report.Lower("time", "ms"))
	}
}

// emptyStart measures start-up time on an empty data directory.
func (b *bench) emptyStart(ctx context.Context, v variant) (report.Figures, error) {
	srv, err := b.start(ctx, v.Config)
	if err != nil {
		return nil, err
	}
	return report.Figures{"ms": float64(srv.StartupTime) / 1e6}, nil
}
