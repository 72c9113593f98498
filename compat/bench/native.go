package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/native"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

// nativeBenchmarks lists the benchmarks that need NATS and the relay instead of Kafka.
var nativeBenchmarks = []string{
	"native-latency", "native-ingest", "native-fanout", "native-durable", "native-idle", "cache", "queue",
}

// variant is a server configuration compared in a native benchmark.
type variant struct {
	name     string // in the tables
	kind     server.Kind
	durable  bool   // Felix only: store the stream on disk
	fsync    string // Felix only: the default is periodic
	args     []string
	env      []string // for both server and client
	pipeline bool     // Redis only: combine concurrent commands
}

var (
	relayVariant     = variant{name: "relay", kind: server.Relay}
	natsVariant      = variant{name: "nats", kind: server.NATS}
	natsTLSVariant   = variant{name: "nats-tls", kind: server.NATSTLS}
	felixVariant     = variant{name: "felix", kind: server.Felix}
	durableVariant   = variant{name: "felix durable", kind: server.Felix, durable: true}
	onCommitVariant  = variant{name: "felix on_commit", kind: server.Felix, durable: true, fsync: "on_commit"}
	nativeListenArgs = []string{"--native-listen", "127.0.0.1:0", "--api-listen", "127.0.0.1:0"}
)

// streamName is the stream used by all native benchmarks.
const streamName = "bench"

// runVariants calls runTrials for the variants whose server is enabled.
func (b *bench) runVariants(
	ctx context.Context, s *report.Scenario, all []variant, trial func(context.Context, variant) (report.Figures, error),
) error {
	byName := map[server.Kind]variant{}
	names := make([]server.Kind, 0, len(all))
	for _, v := range all {
		if b.has(v.kind) {
			byName[server.Kind(v.name)] = v
			names = append(names, server.Kind(v.name))
		}
	}
	return b.runTrials(ctx, s, names,
		func(ctx context.Context, k server.Kind) (report.Figures, error) { return trial(ctx, byName[k]) })
}

// pubSubTrial runs a native or NATS load against a new server and passes the result to measured.
func (b *bench) pubSubTrial(
	ctx context.Context, v variant, spec load.Spec, measured func(*server.Server, *load.Result) error,
) error {
	return b.pubSubTrialWithSetup(ctx, v, spec, func(context.Context, *server.Server) error { return nil }, measured)
}

// pubSubTrialWithSetup is like pubSubTrial, but calls first before starting the load.
func (b *bench) pubSubTrialWithSetup(ctx context.Context, v variant, spec load.Spec, first func(context.Context, *server.Server) error,
	measured func(*server.Server, *load.Result) error,
) error {
	cfg := server.Config{Kind: v.kind, Fsync: v.fsync, Args: v.args, Env: v.env}
	if v.kind == server.Felix {
		cfg.Args = append(cfg.Args, nativeListenArgs...)
	}
	spec.Env = v.env
	return b.withServer(ctx, cfg, func(srv *server.Server) error {
		bus := *spec.PubSub
		bus.Stream = streamName
		spec.PubSub, spec.Client, spec.Metrics = &bus, "pubsub", srv.Metrics
		switch v.kind {
		case server.Felix:
			dev := filepath.Join(srv.DataDir, "dev")
			bus.Native = &native.Target{
				Addr: srv.Native, CAFile: filepath.Join(dev, "ca.pem"),
				TokenFile: filepath.Join(dev, "token"),
			}
			if err := createStream(ctx, srv, streamName, v.durable); err != nil {
				return err
			}
		case server.Relay:
			bus.Native = &native.Target{Addr: srv.Native, CAFile: b.in.TLS.CA()}
		case server.NATSTLS:
			bus.NATS, bus.CAFile = "tls://"+srv.Addr, b.in.TLS.CA()
		default:
			bus.NATS = "nats://" + srv.Addr
		}
		if err := first(ctx, srv); err != nil {
			return err
		}
		res, err := b.load(ctx, srv, spec)
		if err != nil {
			return err
		}
		if v.kind == server.Felix {
			if err := checkNoDrops(ctx, srv); err != nil {
				return err
			}
		}
		return measured(srv, res)
	})
}

// createStream creates a single-shard stream through the REST API.
func createStream(ctx context.Context, srv *server.Server, name string, durable bool) error {
	return createResource(ctx, srv, "stream", map[string]any{"stream": name, "durable": durable})
}

// createResource creates a "stream" or "cache" through the REST API.
func createResource(ctx context.Context, srv *server.Server, kind string, fields map[string]any) error {
	token, err := os.ReadFile(filepath.Join(srv.DataDir, "dev", "api-token"))
	if err != nil {
		return err
	}
	body, err := json.Marshal(fields)
	if err != nil {
		return err
	}
	url := fmt.Sprintf("http://%s/v1/tenants/%s/namespaces/%s/%ss", srv.API, native.Tenant, native.Namespace, kind)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusCreated {
		return fmt.Errorf("create the %s: %s", kind, resp.Status)
	}
	return nil
}

// metric returns the sum of a metric over its labels.
func metric(ctx context.Context, srv *server.Server, name string) (float64, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+srv.Metrics+"/metrics", nil)
	if err != nil {
		return 0, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	sum, found := 0.0, false
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		rest, ok := strings.CutPrefix(lines.Text(), name)
		if !ok || rest == "" || rest[0] != ' ' && rest[0] != '{' {
			continue
		}
		v, err := strconv.ParseFloat(rest[strings.LastIndexByte(rest, ' ')+1:], 64)
		if err != nil {
			return 0, err
		}
		sum, found = sum+v, true
	}
	if !found {
		return 0, fmt.Errorf("no metric %s", name)
	}
	return sum, nil
}

// checkNoDrops returns an error if Felix's metrics show dropped records.
func checkNoDrops(ctx context.Context, srv *server.Server) error {
	for _, name := range []string{
		"felix_broker_ingress_dropped_total", "felix_sub_queue_dropped_total",
		"felix_sub_overrun_total",
	} {
		n, err := metric(ctx, srv, name)
		if err != nil && !strings.HasPrefix(err.Error(), "no metric") { // unused labelled counters are absent
			return err
		}
		if n > 0 {
			return fmt.Errorf("%s is %.0f", name, n)
		}
	}
	return nil
}

// ratio returns v's median for column divided by the baseline's, and reports whether both exist.
func ratio(s *report.Scenario, column string, v, baseline variant) (float64, bool) {
	below := s.Median(baseline.name, column)
	if !s.Has(v.name, column) || below == 0 {
		return 0, false
	}
	return s.Median(v.name, column) / below, true
}
