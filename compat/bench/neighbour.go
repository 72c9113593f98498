package main

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

const (
	noisyTenant = "noisy"
	// noisyMargin is how much longer the noisy load runs than the window, to cover the start of the quiet client.
	noisyMargin = 2 * time.Second
)

// noisyNeighbour measures the produce latency of a quiet tenant, alone and beside a tenant that saturates the node. As a
// control, the neighbour also runs against a second server, which shows the delay that the machine itself adds.
func (b *bench) noisyNeighbour(ctx context.Context) {
	alone, beside := felixVariant.named("felix, alone"), felixVariant.named("felix, with neighbour")
	control := felixVariant.named("felix, neighbour on another server")
	s := b.newScenario("neighbour", "many-connections", "franz-go, 256 B records at 1000/s, open loop, no linger, "+
		"idempotent acks=all, 1 partition, plaintext. The neighbour is another tenant without a quota. It has 4 "+
		"partitions, and produces batches of 16 KiB, 5 at a time, on each of 100 connections.",
		"ack p99 ms", "ack p50 ms", "ack p99.9 ms", "neighbour MB/s")
	if s == nil {
		return
	}
	noisy := rawProduceSpec(16 << 10)
	noisy.Producers, noisy.User, noisy.Password = 100, noisyTenant, server.Password
	setUp := func(ctx context.Context, v variant) (trial, error) {
		srv, err := b.startWithTenants(ctx, v)
		if err != nil {
			return nil, err
		}
		quiet, err := b.quietTrials(ctx, srv)
		if err != nil || v.name == alone.name || v.name == baselineName(alone.name) {
			return quiet, err
		}
		if v.name == control.name || v.name == baselineName(control.name) {
			if srv, err = b.startWithTenants(ctx, v); err != nil {
				return nil, err
			}
		}
		spec := noisy
		spec.Broker, spec.ServerPID, spec.Topic = srv.Addr, srv.PID(), b.newTopicName()
		return b.besideLoad(spec, quiet), createTopicAs(ctx, spec)
	}
	b.compare(ctx, s, comparison{variants: []variant{alone, control, beside}, setUp: setUp})
	s.Compare(beside.name, alone.name, report.Lower("p99", "ack p99 ms"))
	s.Compare(beside.name, control.name, report.Lower("p99", "ack p99 ms"))
}

// startWithTenants starts a server that has noisyTenant, and another tenant for anonymous clients.
func (b *bench) startWithTenants(ctx context.Context, v variant) (*server.Server, error) {
	v.Env = []string{
		retentionEverySecond, "FELIX_KAFKA_TLS=false",
		"FELIX_KAFKA_ANONYMOUS_TENANT=" + server.User, "FELIX_KAFKA_SASL_PLAIN_USERS=" + noisyTenant + ":" + server.Password,
	}
	return b.start(ctx, v.Config)
}

// quietTrials returns a trial that measures the latency of an anonymous client.
func (b *bench) quietTrials(ctx context.Context, srv *server.Server) (trial, error) {
	spec := load.Spec{Kind: load.Latency, Partitions: 1, RecordBytes: 256, Rate: 1000}
	err := b.newTopics(ctx, srv, &spec, nil)
	return func(ctx context.Context, window time.Duration) (report.Figures, error) {
		res, err := b.load(ctx, srv, timed(spec, window))
		f := report.Figures{}
		quantiles(f, "ack ", res.Ack)
		return f, err
	}, err
}

// besideLoad returns a trial that runs quiet while another client process runs spec.
func (b *bench) besideLoad(spec load.Spec, quiet trial) trial {
	return func(ctx context.Context, window time.Duration) (report.Figures, error) {
		var f report.Figures
		var quietErr error
		var quietEnd, noisyEnd time.Time
		// The client keeps running while runClient waits for this callback.
		res, err := b.runClient(ctx, "", timed(spec, window+noisyMargin), func() {
			noisyEnd = time.Now().Add(window + noisyMargin)
			f, quietErr = quiet(ctx, window)
			quietEnd = time.Now()
		})
		if err := errors.Join(err, quietErr); err != nil {
			return nil, err
		}
		if quietEnd.After(noisyEnd) {
			return nil, errors.New("the quiet client outlasted its neighbour")
		}
		f["neighbour MB/s"] = throughput(res)["MB/s"]
		return f, nil
	}
}

// createTopicAs creates the topic of spec with its credentials. Retention limits its size.
func createTopicAs(ctx context.Context, spec load.Spec) error {
	cl, err := kgo.NewClient(kgo.SeedBrokers(spec.Broker),
		kgo.SASL(plain.Auth{User: spec.User, Pass: spec.Password}.AsMechanism()))
	if err != nil {
		return err
	}
	defer cl.Close()
	size := new(strconv.Itoa(segmentBytes))
	_, err = kadm.NewClient(cl).CreateTopic(ctx, int32(spec.Partitions), 1,
		map[string]*string{"segment.bytes": size, "retention.bytes": size}, spec.Topic)
	return err
}
