package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/rawkafka"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

// idleFootprint measures idle memory, memory per connection and binary size.
func (b *bench) idleFootprint(ctx context.Context) {
	n := pick(b, 1000, 5000)
	s := b.newScenario("footprint", "idle",
		fmt.Sprintf("RSS shortly after start-up, extra RSS for each of %d idle connections, "+
			"and the size of the stripped binary.", n), "idle RSS MiB", "file-backed MiB", "KiB/connection", "binary MiB")
	if s == nil {
		return
	}
	setUp := b.coldTrials(func(ctx context.Context, v variant) (report.Figures, error) {
		srv, err := b.start(ctx, v.Config)
		if err != nil {
			return nil, err
		}
		f, err := b.footprintTrial(ctx, srv, n)
		if err != nil || v.Kind == server.Kafka {
			return f, err
		}
		info, err := os.Stat(cmp.Or(v.Binary, b.in.FelixBinary))
		if err == nil {
			f["binary MiB"] = float64(info.Size()) / (1 << 20)
		}
		return f, err
	})
	b.compare(ctx, s, comparison{variants: []variant{kafkaVariant, felixVariant}, setUp: setUp, maxTrials: 3})
	s.Compare("felix", "kafka", report.Lower("RSS", "idle RSS MiB"),
		report.Lower("memory per idle connection", "KiB/connection"))
}

func (b *bench) footprintTrial(ctx context.Context, srv *server.Server, connections int) (report.Figures, error) {
	if err := harness.Sleep(ctx, 3*time.Second); err != nil {
		return nil, err
	}
	before, err := harness.ReadMemory(srv.PID())
	if err != nil {
		return nil, err
	}
	var conns []*rawkafka.Conn
	defer func() {
		for _, c := range conns {
			_ = c.Close()
		}
	}()
	for range connections {
		c, err := rawkafka.Dial(srv.Addr, 5*time.Second)
		if err != nil {
			return nil, fmt.Errorf("connection %d: %w", len(conns), err)
		}
		conns = append(conns, c)
		if err := c.ApiVersions(5 * time.Second); err != nil {
			return nil, fmt.Errorf("connection %d: %w", len(conns), err)
		}
	}
	if err := harness.Sleep(ctx, 2*time.Second); err != nil {
		return nil, err
	}
	after, err := harness.ReadMemory(srv.PID())
	if err != nil {
		return nil, err
	}
	return report.Figures{
		"idle RSS MiB": float64(before.RSS) / (1 << 20), "file-backed MiB": float64(before.File) / (1 << 20),
		"KiB/connection": float64(after.RSS-before.RSS) / 1024 / float64(connections),
	}, nil
}
