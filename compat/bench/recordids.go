package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

const (
	// maxIDs is the limit of a partition. A trial ends before it reaches that.
	maxIDs = 1_000_000
	// storedIDs is the size of a nearly full table.
	storedIDs   = 900_000
	idsPerBatch = 1000
	// idMemory leaves the limit of a partition as the only one.
	idMemory = "FELIX_MEMORY_BUDGET_BYTES=2GiB"
)

var errRepeated = errors.New("a new ID was taken for a repeat")

// recordIDs measures writes that each have a new ID.
func (b *bench) recordIDs(ctx context.Context) {
	b.idsOverHTTP(ctx, "http", 0)
	b.idsOverHTTP(ctx, "http-nearly-full", storedIDs)

	felix := variant{name: "felix", Config: noSyncVariant.Config, autoTransport: true}
	s := b.newIDScenario("jetstream", "Felix's Go client calls PublishOnce, and the NATS client sets Nats-Msg-Id. Each has "+
		"one connection with TLS, and both windows are an hour. Felix does not sync, and JetStream syncs every two minutes.")
	b.compare(ctx, s, comparison{
		variants: []variant{jetStreamVariant, felix},
		setUp: b.idTrials(0, func(ctx context.Context, d *deployment) (operation, error) {
			c, err := d.dialFelix(ctx)
			return func(ctx context.Context, id string) error {
				ack, err := c.PublishOnce(ctx, httpStream, id, client.Record{Value: textValue})
				if ack.Duplicate {
					return errRepeated
				}
				return err
			}, err
		}),
	})
	if s != nil {
		s.Compare(felix.name, jetStreamVariant.name, report.Higher("throughput", "call/s"))
	}
}

func (b *bench) newIDScenario(name, text string) *report.Scenario {
	return b.newScenario("ids", name, "Each of 50 callers writes a record of 256 B to one partition, and waits for its "+
		"acknowledgement. Each trial starts a new server. "+text,
		"call/s", "p50 ms", "p99 ms", "server µs/call", report.ClientShare)
}

// idsOverHTTP compares writes with and without Idempotency-Key.
func (b *bench) idsOverHTTP(ctx context.Context, name string, stored int) {
	with := httpVariant.named("felix, with IDs")
	without := httpVariant.named("felix, without IDs")
	s := b.newIDScenario(name, fmt.Sprintf("The callers use HTTP. The partition starts with %d IDs, and a trial ends "+
		"early after %d writes.", stored, maxIDs-stored))
	b.compare(ctx, s, comparison{
		variants: []variant{without, with},
		setUp: b.idTrials(stored, func(_ context.Context, d *deployment) (operation, error) {
			return func(ctx context.Context, id string) error {
				if strings.HasSuffix(d.variant.name, "without IDs") {
					return d.sendHTTP(ctx, "POST /topics/"+httpStream.Name+"/records", textValue)
				}
				return d.sendWithID(ctx, "records", id, textValue)
			}, nil
		}),
	})
	if s != nil {
		s.Compare(with.name, without.name, report.Higher("throughput", "call/s"))
	}
}

func (d *deployment) sendWithID(ctx context.Context, path, id string, body []byte) error {
	response, _, err := harness.HTTPAPI{d.felix.HTTP}.Do(ctx, "POST /topics/"+httpStream.Name+"/"+path,
		http.Header{"Idempotency-Key": {id}}, body)
	if err == nil && !strings.Contains(string(response), `"duplicate":false`) {
		return fmt.Errorf("the ID was not stored: %.200s", response)
	}
	return err
}

// prepareIDCalls returns Felix's call of a trial. Its key is a new ID.
type prepareIDCalls func(context.Context, *deployment) (operation, error)

// idTrials returns a setUp function whose trials each start a server with the given number of IDs, because a shared one
// would fill its table.
func (b *bench) idTrials(stored int, prepare prepareIDCalls) setUpFunc {
	return func(_ context.Context, v variant) (trial, error) {
		return func(ctx context.Context, window time.Duration) (f report.Figures, err error) {
			b.scoped(ctx, func(ctx context.Context) { f, err = b.idTrial(ctx, v, stored, prepare, window) })
			return f, err
		}, nil
	}
}

func (b *bench) idTrial(
	ctx context.Context, v variant, stored int, prepare prepareIDCalls, window time.Duration,
) (report.Figures, error) {
	ctx, cancel := context.WithTimeout(ctx, window+loadTimeout)
	defer cancel()
	d, call, err := b.deployForIDs(ctx, v, stored, prepare)
	if err != nil {
		return nil, err
	}
	f, profiled := report.Figures{}, b.startProfile(ctx, d.felix.Metrics)
	err = d.meter(f, "call", func() (int64, error) {
		inWindow := during(window)
		h, err := closedLoop(ctx, httpCallers, maxIDs, call, func(i int) bool { return stored+i < maxIDs && inWindow(i) })
		quantiles(f, "", new(load.QuantilesOf(h)))
		return h.Count(), err
	})
	return f, errors.Join(err, profiled())
}

func (b *bench) deployForIDs(
	ctx context.Context, v variant, stored int, prepare prepareIDCalls,
) (*deployment, operation, error) {
	if v.Kind != server.Felix {
		return b.deployJetStream(ctx, v)
	}
	v.Env = []string{idMemory}
	d, err := b.deploy(ctx, v, 1)
	if err == nil {
		err = createResource(ctx, &d.felix, "stream", map[string]any{"stream": httpStream.Name, "durable": true, "shards": 1})
	}
	batch := []byte(`{"records":[` + strings.Repeat(`{"value":null},`, idsPerBatch-1) + `{"value":null}]}`)
	for i := 0; i < stored/idsPerBatch && err == nil; i++ {
		err = d.sendWithID(ctx, "batch", strconv.Itoa(i), batch)
	}
	if err != nil {
		return nil, nil, err
	}
	call, err := prepare(ctx, d)
	return d, call, err
}

func (b *bench) deployJetStream(ctx context.Context, v variant) (*deployment, operation, error) {
	srv, err := b.start(ctx, v.Config)
	if err != nil {
		return nil, nil, err
	}
	conn, err := nats.Connect("tls://"+srv.Addr, nats.NoReconnect(), nats.RootCAs(b.in.TLS.CA()))
	if err != nil {
		return nil, nil, err
	}
	context.AfterFunc(ctx, conn.Close)
	js, err := jetstream.New(conn)
	if err == nil {
		_, err = js.CreateStream(ctx, jetstream.StreamConfig{Name: httpStream.Name, Duplicates: time.Hour})
	}
	return &deployment{variant: v, pids: []int{srv.PID()}}, func(ctx context.Context, id string) error {
		ack, err := js.Publish(ctx, httpStream.Name, textValue, jetstream.WithMsgID(id))
		if err == nil && ack.Duplicate {
			err = errRepeated
		}
		return err
	}, err
}
