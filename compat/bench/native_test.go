package main

import "testing"

func TestNativeBenchmarksAgainstRelay(t *testing.T) {
	for _, tt := range []struct {
		scenario, server string
		columns          []string
	}{
		{"native-latency/tcp/fanout-10", "relay-tcp", []string{"256 B p50 ms", "1024 B p99 ms"}},
		{"native-ingest/acked", "relay", []string{"MB/s"}},
		{"native-fanout/quic/256B/fanout-10", "relay", []string{"kdeliveries/s", "MB/s"}},
		{"native-durable/singles", "relay", []string{"krec/s"}},
		{"native-idle", "relay", []string{"KiB/connection", "KiB/stream", "KiB/subscription", "RSS MiB"}},
	} {
		t.Run(tt.scenario, func(t *testing.T) {
			b := testBench(t, tt.scenario, tt.server)
			if err := runSelected(t, b); err != nil || len(b.scenarios) != 1 {
				t.Fatalf("%d scenarios, error %v", len(b.scenarios), err)
			}
			s := b.scenarios[0]
			for _, column := range tt.columns {
				if s.Median(tt.server, column) <= 0 {
					t.Errorf("%s is missing from %v", column, s.Trials)
				}
			}
			if len(s.Checks) != 0 {
				t.Errorf("checks without Felix results: %v", s.Checks)
			}
		})
	}
}
