package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/harness"
)

const (
	httpCallers = 50
	httpKeys    = 1000
	// httpBacklog exceeds the jobs that a trial can finish.
	httpBacklog = 500_000
)

var (
	httpVariant       = variant{name: "felix, HTTP", Config: felixVariant.Config, autoTransport: true, http: true}
	httpNativeVariant = variant{name: "felix, native", Config: felixVariant.Config, autoTransport: true}

	httpStream = client.Stream{Name: "records"}
	textValue  = fmt.Appendf(nil, "%256s", "")
)

// httpAPI compares the HTTP API with the native protocol, with one operation in each request.
func (b *bench) httpAPI(ctx context.Context) {
	b.compareWithNative(ctx, "cache-read", "reads a value from a cache", cacheReads)
	b.compareWithBareServer(ctx)
	b.compareWithNative(ctx, "produce", "writes a record and waits for its acknowledgement", singleRecords)
	b.compareWithNative(ctx, "job", "claims a job and acknowledges it, in two requests", singleJobs)
}

// prepareCalls returns the call of a trial. c is a native client.
type prepareCalls func(ctx context.Context, d *deployment, c *client.Client) (operation, error)

func (b *bench) compareWithNative(ctx context.Context, name, text string, prepare prepareCalls) {
	s := b.newScenario("http", name, "Each of 50 callers "+text+". Values have 256 B. HTTP has a connection for each caller, "+
		"without TLS or credentials. The native client has one connection, with TLS.",
		"call/s", "p50 ms", "p99 ms", "server µs/call", report.ClientShare)
	createStream := func(ctx context.Context, d *deployment) error {
		return createResource(ctx, &d.felix, "stream", map[string]any{"stream": httpStream.Name, "durable": true, "shards": 1})
	}
	run := func(ctx context.Context, d *deployment, window time.Duration, f report.Figures) error {
		c, err := d.dialFelix(ctx)
		if err != nil {
			return err
		}
		call, err := prepare(ctx, d, c)
		if err != nil {
			return err
		}
		return d.meter(f, "call", func() (int64, error) {
			h, err := closedLoop(ctx, httpCallers, httpKeys, call, during(window))
			quantiles(f, "", new(load.QuantilesOf(h)))
			return h.Count(), err
		})
	}
	b.compare(ctx, s, comparison{
		variants: []variant{httpNativeVariant, httpVariant}, cost: "server µs/call", setUp: b.deploymentTrials(1, createStream, run),
	})
	if s != nil {
		s.Compare(httpVariant.name, httpNativeVariant.name, report.Higher("throughput", "call/s"))
	}
}

// compareWithBareServer shows how much of the cost of a cache read is in net/http and the kernel.
func (b *bench) compareWithBareServer(ctx context.Context) {
	s := b.newScenario("http", "cache-read-floor", "Each of 50 callers reads a value of 256 B, on its own connection and "+
		"without TLS or credentials. The floor is a net/http server that returns a constant.",
		"call/s", "server µs/call", report.ClientShare)
	fill := func(ctx context.Context, d *deployment) error {
		if d.set == nil {
			return nil
		}
		return forEachKey(ctx, httpCallers, httpKeys, d.put)
	}
	run := func(ctx context.Context, d *deployment, window time.Duration, f report.Figures) error {
		return d.meter(f, "call", func() (int64, error) {
			h, err := closedLoop(ctx, httpCallers, httpKeys, d.getOverHTTP, during(window))
			return h.Count(), err
		})
	}
	b.compare(ctx, s, comparison{
		variants: []variant{floorVariant, httpVariant}, cost: "server µs/call", setUp: b.deploymentTrials(1, fill, run),
	})
	if s != nil {
		s.Compare(httpVariant.name, floorVariant.name, report.Lower("CPU per call", "server µs/call"))
	}
}

func (d *deployment) getOverHTTP(ctx context.Context, key string) error {
	return d.sendHTTP(ctx, "GET /caches/"+streamName+"/keys/"+key, nil)
}

func (d *deployment) sendHTTP(ctx context.Context, request string, body []byte) error {
	_, _, err := harness.HTTPAPI{d.felix.HTTP}.Do(ctx, request, nil, body)
	return err
}

func cacheReads(ctx context.Context, d *deployment, _ *client.Client) (operation, error) {
	if err := forEachKey(ctx, httpCallers, httpKeys, d.put); err != nil || !d.variant.http {
		return d.get, err
	}
	return d.getOverHTTP, nil
}

func singleRecords(_ context.Context, d *deployment, c *client.Client) (operation, error) {
	if d.variant.http {
		return func(ctx context.Context, _ string) error {
			return d.sendHTTP(ctx, "POST /topics/"+httpStream.Name+"/records", textValue)
		}, nil
	}
	// A shared publisher would put the records of several callers in one request.
	idle := make(chan *client.Publisher, httpCallers)
	for range httpCallers {
		p, err := c.NewPublisher(httpStream, client.PublisherOptions{})
		if err != nil {
			return nil, err
		}
		idle <- p
	}
	return func(ctx context.Context, _ string) error {
		p := <-idle
		defer func() { idle <- p }()
		return errorOf(p.Publish(ctx, client.Record{Value: textValue}))
	}, nil
}

func singleJobs(ctx context.Context, d *deployment, c *client.Client) (operation, error) {
	native, overHTTP := c.Queue(httpStream, "workers"), harness.HTTPQueue{API: []string{d.felix.HTTP}, Topic: httpStream.Name, Queue: "workers"}
	p, publisherErr := c.NewPublisher(httpStream, client.PublisherOptions{})
	_, createErr := native.Create(ctx, 0, client.Earliest())
	info, err := native.Describe(ctx, 0)
	if err := cmp.Or(publisherErr, createErr, err); err != nil {
		return nil, err
	}
	err = forEachKey(ctx, 1000, httpBacklog-int(info.Lag), func(ctx context.Context, _ string) error {
		return errorOf(p.Publish(ctx, client.Record{Value: textValue}))
	})
	errEmpty := errors.New("the queue is empty")
	return func(ctx context.Context, _ string) error {
		if d.variant.http {
			jobs, err := overHTTP.Claim(ctx, 1)
			if len(jobs) == 0 {
				return cmp.Or(err, errEmpty)
			}
			return overHTTP.Finish(ctx, "ack", jobs[0])
		}
		jobs, err := native.Poll(ctx, 0, client.PollOptions{MaxJobs: 1})
		if len(jobs) == 0 {
			return cmp.Or(err, errEmpty)
		}
		return native.Ack(ctx, jobs[0])
	}, err
}
