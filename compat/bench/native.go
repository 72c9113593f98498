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
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/native"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

var (
	natsVariant      = variant{name: "nats", Config: server.Config{Kind: server.NATS}, optional: true}
	natsTLSVariant   = variant{name: "nats-tls", Config: server.Config{Kind: server.NATSTLS}}
	jetStreamVariant = variant{name: "jetstream", Config: server.Config{Kind: server.NATSTLS, JetStreamName: "0"}}
	tcpVariant       = variant{name: "felix-tcp", Config: felixVariant.Config, tcp: true}
)

// streamName is the stream used by all native benchmarks.
const streamName = "bench"

// startNative starts a server for the rest of the current scope. Felix gets its native and API listeners.
func (b *bench) startNative(ctx context.Context, cfg server.Config) (*server.Server, error) {
	if cfg.Kind == server.Felix {
		cfg.Args = []string{"--native-listen", "127.0.0.1:0", "--api-listen", "127.0.0.1:0"}
	}
	return b.start(ctx, cfg)
}

// pubSubLoad runs a native or NATS load for a window.
type pubSubLoad func(ctx context.Context, window time.Duration) (*load.Result, error)

// pubSubTrials returns a setUp function whose trials run spec on one server and stream.
func (b *bench) pubSubTrials(spec load.Spec, figures func(*load.Result) report.Figures) setUpFunc {
	return func(ctx context.Context, v variant) (trial, error) {
		run, err := b.startPubSub(ctx, v, spec)
		return func(ctx context.Context, window time.Duration) (report.Figures, error) {
			res, err := run(ctx, window)
			if err != nil {
				return nil, err
			}
			return figures(res), nil
		}, err
	}
}

func (b *bench) startPubSub(ctx context.Context, v variant, spec load.Spec) (pubSubLoad, error) {
	v.Env = append([]string{"FELIX_DURABLE_RETENTION_BYTES=1GiB"}, v.Env...)
	srv, err := b.startNative(ctx, v.Config)
	if err != nil {
		return nil, err
	}
	bus := *spec.PubSub
	bus.Stream, bus.JetStream = streamName, v.JetStreamName != ""
	spec.PubSub, spec.Client, spec.Env = &bus, "pubsub", v.Env
	switch v.Kind {
	case server.Felix:
		dev := filepath.Join(srv.DataDir, "dev")
		bus.Native = &native.Target{
			Addr: srv.Native, CAFile: filepath.Join(dev, "ca.pem"), TokenFile: filepath.Join(dev, "token"), TCP: v.tcp,
		}
		err = createResource(ctx, srv, "stream", map[string]any{"stream": streamName, "durable": v.durable})
	case server.NATSTLS:
		bus.NATS, bus.CAFile = "tls://"+srv.Addr, b.in.TLS.CA()
	default:
		bus.NATS = "nats://" + srv.Addr
	}
	return func(ctx context.Context, window time.Duration) (*load.Result, error) {
		res, err := b.load(ctx, srv, timed(spec, window))
		if err == nil && v.Kind == server.Felix {
			err = checkNoDrops(ctx, srv)
		}
		return res, err
	}, err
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

// metric returns the sum of a metric over the series that have all the given labels, each written as key="value".
func metric(ctx context.Context, srv *server.Server, name string, labels ...string) (float64, error) {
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
		if slices.ContainsFunc(labels, func(label string) bool { return !strings.Contains(rest, label) }) {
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
