package main

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/bench/internal/native"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

// deployment is a running server or cluster with a connected client. Operations that it does not support are nil.
type deployment struct {
	variant variant
	pids    []int
	get     operation
	set     func(ctx context.Context, key string, value []byte, ttl time.Duration) error

	felix   server.Server // the first Felix node
	cluster *cluster      // nil unless Felix is replicated
}

// operation reads or writes the value of one key.
type operation func(ctx context.Context, key string) error

// payload is the value of every cache entry and job.
var payload = make([]byte, 256)

func (d *deployment) put(ctx context.Context, key string) error { return d.set(ctx, key, payload, 0) }

func (d *deployment) putEmpty(ctx context.Context, key string) error { return d.set(ctx, key, nil, 0) }

// deploymentTrials returns a setUp function whose trials each call run on the same deployment. prepare may be nil.
func (b *bench) deploymentTrials(
	nodes int, prepare func(context.Context, *deployment) error,
	run func(context.Context, *deployment, time.Duration, report.Figures) error,
) setUpFunc {
	return func(ctx context.Context, v variant) (trial, error) {
		d, err := b.deploy(ctx, v, nodes)
		if err == nil && prepare != nil {
			err = prepare(ctx, d)
		}
		return func(ctx context.Context, window time.Duration) (report.Figures, error) {
			ctx, cancel := context.WithTimeout(ctx, window+loadTimeout)
			defer cancel()
			f, profiled := report.Figures{}, b.startProfile(ctx, d.felix.Metrics)
			return f, errors.Join(run(ctx, d, window, f), profiled())
		}, err
	}
}

// deploy starts servers for the rest of the current scope. Their clients are closed when ctx ends.
func (b *bench) deploy(ctx context.Context, v variant, nodes int) (*deployment, error) {
	d := &deployment{variant: v}
	if nodes > 1 {
		return d, b.deployFelixCluster(ctx, d)
	}
	if v.Kind == server.Floor {
		srv, err := b.start(ctx, v.Config)
		if err == nil {
			d.pids, d.felix = []int{srv.PID()}, server.Server{HTTP: srv.Metrics, Metrics: srv.Metrics}
		}
		return d, err
	}
	if v.http {
		v.Env = append(slices.Clone(v.Env), "FELIX_HTTP_LISTEN=127.0.0.1:0")
	}
	srv, err := b.startNative(ctx, v.Config)
	if err != nil {
		return nil, err
	}
	d.pids = []int{srv.PID()}
	if v.Kind != server.Felix {
		return d, d.connectRedis(ctx, srv, b.in.TLS.CA(), v.pipeline)
	}
	d.felix = *srv
	return d, d.setUpFelix(ctx, "Leader")
}

func (b *bench) deployFelixCluster(ctx context.Context, d *deployment) (err error) {
	if d.cluster, err = b.startCluster(ctx, d.variant, clusterNodes); err != nil {
		return err
	}
	b.cleanup(d.cluster.stop)
	for _, n := range d.cluster.Nodes {
		d.pids = append(d.pids, n.PID())
	}
	addr := d.cluster.Nodes[0].ListenerAddr
	d.felix = server.Server{
		DataDir: d.cluster.DataDir(), Native: addr("native"), API: addr("api"), Metrics: addr("metrics"), HTTP: addr("http"),
	}
	return d.setUpFelix(ctx, "Quorum")
}

// setUpFelix creates a cache with one shard and a replica on every node.
func (d *deployment) setUpFelix(ctx context.Context, consistency string) error {
	err := createResource(ctx, &d.felix, "cache", map[string]any{
		"cache": streamName, "durable": true, "shards": 1, "replication_factor": len(d.pids), "consistency": consistency,
	})
	if err != nil {
		return err
	}
	return d.connectFelix(ctx)
}

func (d *deployment) dialFelix(ctx context.Context) (*client.Client, error) {
	dev := filepath.Join(d.felix.DataDir, "dev")
	transport := client.TransportQUIC
	if d.variant.tcp {
		transport = client.TransportTCP
	} else if d.variant.autoTransport {
		transport = client.TransportAuto
	}
	c, err := client.Connect(ctx, client.Config{
		Addrs: []string{d.felix.Native}, Tenant: native.Tenant, Connections: 1, Transport: transport,
		CAFile: filepath.Join(dev, "ca.pem"), Token: client.TokenFile(filepath.Join(dev, "token")),
		BackoffMin: d.variant.backoff, BackoffMax: d.variant.backoff,
	})
	if err == nil {
		closeAfter(ctx, c)
	}
	return c, err
}

func (d *deployment) connectFelix(ctx context.Context) error {
	c, err := d.dialFelix(ctx)
	if err != nil {
		return err
	}
	kv := c.Cache(streamName)
	d.get = func(ctx context.Context, key string) error { return errorOf(kv.Get(ctx, key)) }
	d.set = kv.Put
	return nil
}

func closeAfter(ctx context.Context, c io.Closer) { context.AfterFunc(ctx, func() { _ = c.Close() }) }

func errorOf[T any](_ T, err error) error { return err }

// meter adds the rate and CPU cost of run, which returns its number of operations, to f.
func (d *deployment) meter(f report.Figures, name string, run func() (int64, error)) error {
	var errs []error
	micros := func(pids ...int) float64 {
		used, err := harness.CPUTime(pids...)
		errs = append(errs, err)
		return float64(used.Microseconds())
	}
	serverCPU, clientCPU, start := micros(d.pids...), micros(os.Getpid()), time.Now()
	n, err := run()
	f[name+"/s"] = float64(n) / time.Since(start).Seconds()
	serverCPU, clientCPU = micros(d.pids...)-serverCPU, micros(os.Getpid())-clientCPU
	f["server µs/"+name], f["client µs/"+name] = serverCPU/float64(n), clientCPU/float64(n)
	f[report.ClientShare] = 100 * clientCPU / (clientCPU + serverCPU)
	return errors.Join(append(errs, err)...)
}
