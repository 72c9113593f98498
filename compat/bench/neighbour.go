package main

import (
	"context"
	"errors"
	"fmt"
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

// noisyNeighbour measures the produce latency of a quiet tenant, alone and beside a tenant that saturates the node.
func (b *bench) noisyNeighbour(ctx context.Context) {
	alone, beside := felixVariant.named("felix, alone"), felixVariant.named("felix, with neighbour")
	for _, n := range []struct {
		name                    string
		connections, batchBytes int
	}{{"large-batches", 4, 1_000_000}, {"many-connections", 100, 16 << 10}} {
		s := b.newScenario("neighbour", n.name, fmt.Sprintf("franz-go, 256 B records at 1000/s, open loop, no linger, "+
			"idempotent acks=all, 1 partition, plaintext. The neighbour is another tenant without a quota. It produces "+
			"pre-encoded batches of %d bytes to 4 partitions, with 5 requests in flight on each of %d connections.",
			n.batchBytes, n.connections), "ack p99 ms", "ack p50 ms", "ack p99.9 ms", "neighbour MB/s")
		if s == nil {
			continue
		}
		noisy := rawProduceSpec(n.batchBytes)
		noisy.Producers = n.connections
		b.compare(ctx, s, comparison{
			variants: []variant{alone, beside},
			setUp: func(ctx context.Context, v variant) (trial, error) {
				if v.name == alone.name || v.name == baselineName(alone.name) {
					return b.quietTrials(ctx, v, nil)
				}
				return b.quietTrials(ctx, v, &noisy)
			},
		})
		s.Compare(beside.name, alone.name, report.Lower("p99", "ack p99 ms", 2))
	}
}

// quietTrials starts a server whose trials measure the default tenant. If noisy is set, another tenant runs that load.
func (b *bench) quietTrials(ctx context.Context, v variant, noisy *load.Spec) (trial, error) {
	v.Env = []string{
		retentionEverySecond, "FELIX_KAFKA_TLS=false", "FELIX_KAFKA_DEFAULT_NAMESPACE=default",
		"FELIX_KAFKA_ANONYMOUS_TENANT=" + server.User, "FELIX_KAFKA_SASL_PLAIN_USERS=" + noisyTenant + ":" + server.Password,
	}
	srv, err := b.start(ctx, v.Config)
	if err != nil {
		return nil, err
	}
	spec := load.Spec{Kind: load.Latency, Partitions: 1, RecordBytes: 256, Acks: -1, Idempotent: true, Rate: 1000}
	quiet := func(ctx context.Context, window time.Duration) (report.Figures, error) {
		res, err := b.load(ctx, srv, timed(spec, window))
		f := report.Figures{}
		quantiles(f, "ack ", res.Ack)
		return f, err
	}
	if err := b.newTopics(ctx, srv, &spec, nil); err != nil || noisy == nil {
		return quiet, err
	}
	other := *noisy
	other.Broker, other.ServerPID, other.Topic = srv.Addr, srv.PID(), b.newTopicName()
	other.User, other.Password = noisyTenant, server.Password
	return b.besideLoad(other, quiet), createTopicAs(ctx, other)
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
