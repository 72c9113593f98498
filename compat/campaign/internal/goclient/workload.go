package goclient

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/client"
)

// publisher publishes numbered records to one stream at a fixed rate.
type publisher struct {
	c      *runner
	p      *client.Publisher
	id     int
	stream string
	kind   guarantee
	async  bool
	batch  int // records per call
	rate   int // calls per second
	keys   int // number of distinct keys; 0 for unkeyed records

	sent int64 // owned by run until it returns
	acks atomic.Int64
}

// run publishes until stop is done, then waits for the publishes in flight.
func (p *publisher) run(ctx, stop context.Context, random *rand.Rand) {
	tick := time.NewTicker(time.Second / time.Duration(p.rate))
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-stop.Done():
			closing, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			if err := p.p.Close(closing); err != nil && ctx.Err() == nil {
				p.c.check.Failf("publisher %d: close: %v", p.id, err)
			}
			return
		}
		var key []byte
		if p.keys > 0 {
			key = fmt.Appendf(nil, "key %d", random.IntN(p.keys))
		}
		first := p.sent
		values := make([][]byte, p.batch)
		for i := range values {
			values[i] = encodeValue(recordID{p.id, first + int64(i)}, p.c.o.Size)
		}
		p.sent += int64(p.batch)
		calling, cancel := context.WithTimeout(ctx, callTimeout)
		p.publish(calling, first, key, values)
		cancel()
	}
}

func (p *publisher) publish(ctx context.Context, first int64, key []byte, values [][]byte) {
	switch {
	case p.async:
		err := p.p.PublishAsync(ctx, client.Record{Key: key, Value: values[0]},
			func(ack client.Ack, err error) { p.recordOutcome(first, 1, ack, err) })
		if err != nil {
			p.recordOutcome(first, 1, client.Ack{}, err)
		}
	case p.batch == 1:
		ack, err := p.p.Publish(ctx, client.Record{Key: key, Value: values[0]})
		p.recordOutcome(first, 1, ack, err)
	default:
		ack, err := p.p.PublishBatch(ctx, key, values...)
		p.recordOutcome(first, p.batch, ack, err)
	}
}

// recordOutcome passes the outcome of a publish to the checker.
func (p *publisher) recordOutcome(first int64, count int, ack client.Ack, err error) {
	at := shardID{p.stream, ack.Shard}
	for i := range int64(count) {
		r := recordID{p.id, first + i}
		if err != nil {
			p.c.check.fail(r, errors.Is(err, client.ErrOutcomeUnknown), err)
		} else {
			p.c.check.acknowledge(r, at, ack.Offset+i)
		}
	}
	if err == nil {
		p.acks.Add(1)
	}
}

// subscriber reads all shards of one stream.
type subscriber struct {
	c            *runner
	stream       string
	resubscribes bool // periodically closes its subscription and resumes from its positions
	fromLatest   bool // starts at the log end instead of the earliest offset

	events atomic.Int64
	mu     sync.Mutex
	at     map[uint32]int64 // guarded by mu: the next offset by shard
}

// next returns the next offset that the subscriber expects from shard.
func (f *subscriber) next(shard uint32) int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.at[shard]
}

// run receives and checks events until ctx is done.
func (f *subscriber) run(ctx context.Context) {
	f.at = map[uint32]int64{}
	var cursor offsetTracker
	options := client.SubscribeOptions{Start: client.Earliest()}
	if f.fromLatest {
		options.Start = client.Latest()
	}
	for ctx.Err() == nil {
		sub, err := f.c.readers.Subscribe(ctx, client.Stream{Name: f.stream}, options)
		if err != nil {
			if ctx.Err() == nil {
				f.c.check.Failf("subscribe to %s: %v", f.stream, err)
			}
			return
		}
		f.mu.Lock()
		for shard, next := range sub.Positions() {
			f.at[shard] = next
		}
		f.mu.Unlock()
		f.read(ctx, sub, &cursor)
		options.Offsets = sub.Positions()
		if err := sub.Close(); err != nil {
			f.c.check.Failf("close subscription: %v", err)
		}
		f.c.resumed.Add(1)
	}
}

// resubscribeAfter is the number of events after which a resubscribing subscriber opens a new subscription.
const resubscribeAfter = 3000

func (f *subscriber) read(ctx context.Context, sub *client.Subscription, cursor *offsetTracker) {
	n := 0
	for e, err := range sub.Events(ctx) {
		var lagged *client.LaggedError
		switch {
		case errors.As(err, &lagged):
			f.c.lags.Add(1)
			continue
		case err != nil:
			if ctx.Err() == nil {
				f.c.check.Failf("subscription of %s: %v", f.stream, err)
			}
			return
		}
		at := shardID{f.stream, e.Shard}
		if err := cursor.step(at, e.Offset, e.SkippedBefore); err != nil {
			f.c.check.Failf("%v", err)
			return
		}
		if !f.fromLatest {
			f.c.check.observe(at, e.Offset, e.Value)
		}
		f.mu.Lock()
		f.at[e.Shard] = e.Offset + 1
		f.mu.Unlock()
		f.events.Add(1)
		if n++; f.resubscribes && n >= resubscribeAfter {
			return
		}
	}
}
