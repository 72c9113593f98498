package main

import (
	"testing"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
)

func TestIdleFiguresReportMemoryPerObject(t *testing.T) {
	r := &load.Result{Seconds: 10, ServerCPU: 0.05, Memory: []load.MemorySample{
		{RSS: 1 << 20, Live: 1 << 20},
		{RSS: 3 << 20, Live: 2 << 20}, // 16 connections
		{RSS: 3 << 20, Live: 3 << 20}, // 64 streams
		{RSS: 5 << 20, Live: 4 << 20}, // 32 subscriptions
	}}
	got := idleFigures(r, &load.PubSubSpec{Connections: 16, Streams: 4, Subscriptions: 2})
	want := report.Figures{
		"KiB/connection": 64, "KiB/stream": 16, "KiB/subscription": 32, "RSS KiB/connection": 128, "RSS KiB/stream": 0,
		"RSS KiB/subscription": 64,
		"RSS MiB":              5, "idle %": 0.5,
	}
	for name, want := range want {
		if got[name] != want {
			t.Errorf("%s is %v, want %v", name, got[name], want)
		}
	}
}
