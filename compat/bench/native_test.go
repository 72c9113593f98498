package main

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/server"
)

// relayBench returns a bench with only the relay enabled.
func relayBench(t *testing.T) *bench {
	t.Helper()
	b := testBench(t)
	b.servers, b.trials = []server.Kind{server.Relay}, 1
	var err error
	if b.in.TLS, err = server.NewTLSDir(filepath.Join(b.work, "tls")); err != nil {
		t.Fatal(err)
	}
	return b
}

func TestNativeBenchmarksAgainstRelay(t *testing.T) {
	tests := []struct {
		run       func(*bench, context.Context) error
		name      string
		only      string
		scenarios int
		columns   []string
	}{
		{(*bench).nativeLatency, "native-latency", "fanout-10", 2, []string{"p50 ms", "p99 ms", "max ms"}},
		{(*bench).nativeIngest, "native-ingest", "acked", 1, []string{"MB/s"}},
		{(*bench).nativeFanout, "native-fanout", "256B/fanout-10", 2, []string{"kdeliveries/s", "MB/s"}},
		{(*bench).nativeDurablePublish, "native-durable", "", 1, []string{"krec/s"}},
		{
			(*bench).nativeIdle, "native-idle", "", 1,
			[]string{"KiB/connection", "KiB/stream", "KiB/subscription", "RSS MiB"},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			b := relayBench(t)
			b.only = tt.only
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			if err := tt.run(b, ctx); err != nil {
				t.Fatal(err)
			}
			if len(b.run.Scenarios) != tt.scenarios {
				t.Fatalf("%d scenarios, want %d", len(b.run.Scenarios), tt.scenarios)
			}
			for _, s := range b.run.Scenarios {
				for _, column := range tt.columns {
					if s.Median("relay", column) <= 0 {
						t.Errorf("%s: %s is %v", s.Name, column, s.Trials["relay"])
					}
				}
				if len(s.Checks) != 0 {
					t.Errorf("%s has checks without Felix results: %v", s.Name, s.Checks)
				}
			}
		})
	}
}
