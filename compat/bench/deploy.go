package main

import (
	"context"
	"errors"
	"io"
	"path/filepath"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/bench/internal/native"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

// deployment is a running server or cluster with a connected client. Operations that it does not support are nil.
type deployment struct {
	pids     []int
	get, put operation
	putEmpty operation
	// watch opens a connection with n watchers, each of which calls changed after every put.
	watch func(ctx context.Context, n int, changed func()) error
	// enqueue publishes n jobs, and work consumes and acknowledges them.
	enqueue, work func(ctx context.Context, n int) error

	felix   server.Server // the first Felix node
	cluster *cluster      // nil unless Felix is replicated
}

// operation reads or writes the value of one key.
type operation func(ctx context.Context, key string) error

// deploymentTrial measures a deployment and adds the results to f.
type deploymentTrial func(ctx context.Context, d *deployment, f report.Figures) error

// payload is the value of every cache entry and job.
var payload = make([]byte, 256)

// compareDeployments runs each trial of s on a new deployment. Clients are closed when the trial's context ends.
func (b *bench) compareDeployments(
	ctx context.Context, s *report.Scenario, all []variant, nodes int, trial deploymentTrial,
) error {
	return b.runVariants(ctx, s, all, func(ctx context.Context, v variant) (report.Figures, error) {
		ctx, cancel := context.WithTimeout(ctx, pick(b, 30*time.Second, 2*time.Minute))
		defer cancel()
		d, f := &deployment{}, report.Figures{}
		run := func(connectErr error) error {
			if connectErr != nil {
				return connectErr
			}
			profiled := b.startProfile(ctx, d.felix.Metrics)
			return errors.Join(trial(ctx, d, f), profiled())
		}
		switch {
		case v.kind == server.NATSTLS:
			return f, b.withJetStream(ctx, d, nodes, run)
		case nodes > 1:
			return f, b.withFelixCluster(ctx, d, run)
		}
		return f, b.withServer(ctx, server.Config{Kind: v.kind, Args: v.args, Env: v.env}, func(srv *server.Server) error {
			d.pids = []int{srv.PID()}
			switch v.kind {
			case server.Felix:
				d.felix = *srv
				return run(d.setUpFelix(ctx, "Leader"))
			case server.Relay:
				return run(d.connectRelay(ctx, native.Target{Addr: srv.Native, CAFile: b.in.TLS.CA()}))
			default:
				return run(d.connectRedis(ctx, srv, b.in.TLS.CA(), v.pipeline))
			}
		})
	})
}

func (b *bench) withFelixCluster(ctx context.Context, d *deployment, run func(error) error) (err error) {
	if d.cluster, err = b.startCluster(ctx, server.Felix, clusterNodes); err != nil {
		return err
	}
	for _, n := range d.cluster.Nodes {
		d.pids = append(d.pids, n.PID())
	}
	addr := d.cluster.Nodes[0].ListenerAddr
	d.felix = server.Server{
		DataDir: d.cluster.DataDir(), Native: addr("native"), API: addr("api"), Metrics: addr("metrics"),
	}
	return errors.Join(run(d.setUpFelix(ctx, "Quorum")), d.cluster.stop())
}

// setUpFelix creates a cache and a stream, each with one shard and a replica on every node.
func (d *deployment) setUpFelix(ctx context.Context, consistency string) error {
	for _, kind := range []string{"cache", "stream"} {
		err := createResource(ctx, &d.felix, kind, map[string]any{
			kind: streamName, "durable": true, "shards": 1, "replication_factor": len(d.pids), "consistency": consistency,
		})
		if err != nil {
			return err
		}
	}
	return d.connectFelix(ctx)
}

func (d *deployment) dialFelix(ctx context.Context) (*client.Client, error) {
	dev := filepath.Join(d.felix.DataDir, "dev")
	c, err := client.Connect(ctx, client.Config{
		Addrs: []string{d.felix.Native}, Tenant: native.Tenant, Connections: 1,
		CAFile: filepath.Join(dev, "ca.pem"), Token: client.TokenFile(filepath.Join(dev, "token")),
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
	kv, q := c.Cache(streamName), &felixQueue{c: c}
	d.get = func(ctx context.Context, key string) error { return errorOf(kv.Get(ctx, key)) }
	d.put = func(ctx context.Context, key string) error { return kv.Put(ctx, key, payload, 0) }
	d.putEmpty = func(ctx context.Context, key string) error { return kv.Put(ctx, key, nil, 0) }
	d.watch, d.enqueue, d.work = d.watchFelix, q.enqueue, q.work
	return nil
}

func (d *deployment) watchFelix(ctx context.Context, n int, changed func()) error {
	c, err := d.dialFelix(ctx)
	for i := 0; i < n && err == nil; i++ {
		ready := make(chan error, 2) // the ready event and the final error
		go func() {
			for e, err := range c.Cache(streamName).Watch(ctx, cacheKey(0), client.WatchOptions{}) {
				if err != nil || e.Kind == client.CacheReady {
					ready <- err
				} else {
					changed()
				}
			}
		}()
		err = <-ready
	}
	return err
}

func closeAfter(ctx context.Context, c io.Closer) { context.AfterFunc(ctx, func() { _ = c.Close() }) }

func errorOf[T any](_ T, err error) error { return err }

// retry calls f until it succeeds or ctx ends. Each attempt has one second.
func retry(ctx context.Context, f func(context.Context) error) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, time.Second)
		err := f(attempt)
		cancel()
		if err == nil || harness.Sleep(ctx, 10*time.Millisecond) != nil {
			return err
		}
	}
}

// meter adds the rate and server CPU cost of run, which returns its number of operations, to f.
func (d *deployment) meter(f report.Figures, name string, run func() (int64, error)) error {
	before, beforeErr := harness.CPUTime(d.pids...)
	start := time.Now()
	n, err := run()
	f[name+"/s"] = float64(n) / time.Since(start).Seconds()
	after, afterErr := harness.CPUTime(d.pids...)
	f["server µs/"+name] = float64((after - before).Microseconds()) / float64(max(n, 1))
	return errors.Join(beforeErr, err, afterErr)
}
