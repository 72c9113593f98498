package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
)

// Ack reports where a record was stored.
type Ack struct {
	Shard uint32
	// Offset is the offset of the record, or of the first record of a batch. It is NoOffset on an ephemeral stream,
	// with AckNone, and if the server acknowledges before writing (FELIX_ACK_ON_COMMIT=0).
	Offset int64
}

const (
	// defaultWindow is the number of batches allowed in flight if the server does not announce a window.
	defaultWindow = 256
	// dedupWindow is how many recent batches the server can deduplicate per producer and shard.
	dedupWindow = 64
	// frameOverhead is an upper bound on the size of a binary publish, excluding names and payloads.
	frameOverhead = 64
	// maxNameBytes is the maximum length of a record key, stream name or namespace.
	maxNameBytes = 65_535
)

// Publisher writes to one stream. It is safe for concurrent use. Records that one goroutine publishes to one shard
// are stored in call order.
//
// If the stream is deleted and created again after the first record, all further records fail with ErrReplaced. With
// AckNone, those that were sent before the server's notice arrived are dropped.
type Publisher struct {
	c      *Client
	stream Stream
	names  [3][]byte // tenant, namespace, stream
	opts   PublisherOptions
	budget budget
	window sendWindow
	pin    streamPin

	ctx    context.Context //nolint:containedctx // lifetime of the shard writers
	cancel context.CancelCauseFunc
	wg     sync.WaitGroup

	closing  atomic.Bool   // new records are rejected
	draining chan struct{} // AckNone only: closed by Close once all records are sent
	drain    sync.Once     // closes draining

	route      atomic.Pointer[route]
	routeTTL   time.Duration
	refreshing atomic.Bool    // a route refresh is running
	lookups    sync.WaitGroup // route refreshes; separate from wg so that they cannot delay a graceful Close
	sticky     stickyPartitioner
	freeBytes  atomic.Int64 // total size of the writers' free lists

	mu          sync.Mutex
	closed      bool                    // guarded by mu: no new writers
	writers     map[uint32]*shardWriter // guarded by mu; by shard
	writerTable atomic.Pointer[[]*shardWriter]
}

// NewPublisher returns a publisher for a stream. It contacts the server only when the first record is published. It
// fails if the options are invalid or the client is closed.
func (c *Client) NewPublisher(s Stream, o PublisherOptions) (*Publisher, error) {
	o = o.withDefaults()
	if err := o.validate(); err != nil {
		return nil, err
	}
	if s.Name == "" || len(s.Name) > maxNameBytes || len(s.Namespace) > maxNameBytes {
		return nil, errors.New("felix: a stream needs a name of at most 65,535 bytes")
	}
	p := &Publisher{
		c: c, stream: s.withDefaults(), opts: o, routeTTL: routeTTL, writers: map[uint32]*shardWriter{},
	}
	if o.Ack == AckNone {
		p.routeTTL = ackNoneRouteTTL
		p.draining = make(chan struct{})
	}
	p.names = [3][]byte{[]byte(c.cfg.Tenant), []byte(p.stream.Namespace), []byte(p.stream.Name)}
	p.budget = newBudget(o.MaxBufferedBytes)
	p.ctx, p.cancel = context.WithCancelCause(c.ctx)
	if err := c.register(p); err != nil {
		p.cancel(err)
		return nil, err
	}
	return p, nil
}

// Publish writes one record and waits for its acknowledgement.
//
// Errors include *Error, ErrOutcomeUnknown, ErrDeliveryTimeout, ErrTooLarge, ErrReplaced and ErrClosed. An explicit
// shard can cause ErrInvalidRequest. If ctx ends after the record was enqueued, the record may still be sent,
// and the error also matches ErrOutcomeUnknown.
func (p *Publisher) Publish(ctx context.Context, r Record) (Ack, error) {
	w := p.c.newWaiter()
	if err := p.enqueue(ctx, &r, false, promise{w: w}); err != nil {
		w.recycle()
		return Ack{}, err
	}
	return w.wait(ctx)
}

// PublishBatch writes values with one key, which may be nil, at consecutive offsets. It waits for the acknowledgement
// and returns the first offset. A batch is not a transaction: after a failover only a prefix may remain. An empty
// batch succeeds and stores nothing. Errors are as for Publish.
func (p *Publisher) PublishBatch(ctx context.Context, key []byte, values ...[]byte) (Ack, error) {
	return p.publishBatch(ctx, nil, key, values)
}

// PublishBatchTo is like PublishBatch but writes to the given shard regardless of the key.
func (p *Publisher) PublishBatchTo(ctx context.Context, shard uint32, key []byte, values ...[]byte) (Ack, error) {
	return p.publishBatch(ctx, &shard, key, values)
}

func (p *Publisher) publishBatch(ctx context.Context, shard *uint32, key []byte, values [][]byte) (Ack, error) {
	w := p.c.newWaiter()
	records := make([]wire.Record, len(values))
	for i, v := range values {
		records[i] = wire.Record{Key: key, Value: v}
	}
	c := publishCall{key: key, shard: shard, records: records, sealed: true}
	if err := p.enqueueCall(ctx, &c, false, promise{w: w}); err != nil {
		w.recycle()
		return Ack{}, err
	}
	return w.wait(ctx)
}

// PublishAsync enqueues a record. It blocks while the buffer is full, until ctx is done. Unless it returns an error,
// it later calls done, if not nil, exactly once with the result. Callbacks for one shard run in enqueue order.
//
// done runs on a publisher goroutine and must not block. It may call TryPublish; any other Publisher method can
// deadlock.
//
// Errors include ErrTooLarge, ErrClosed, ErrNotFound, and ErrInvalidRequest for an unknown shard.
func (p *Publisher) PublishAsync(ctx context.Context, r Record, done func(Ack, error)) error {
	return p.enqueue(ctx, &r, false, promise{done: done})
}

// TryPublish is like PublishAsync but returns ErrBufferFull if the buffer is full or other calls are waiting for
// space. It can still block to look up the stream's shards, as a publisher's first call does.
func (p *Publisher) TryPublish(ctx context.Context, r Record, done func(Ack, error)) error {
	return p.enqueue(ctx, &r, true, promise{done: done})
}

// Flush waits until all records enqueued before the call have completed and their callbacks have returned, or until
// ctx is done. It must not be called from a callback.
func (p *Publisher) Flush(ctx context.Context) error {
	p.mu.Lock()
	var pending []chan struct{}
	for _, sw := range p.writers {
		if ch := sw.flushed(); ch != nil {
			pending = append(pending, ch)
		}
	}
	p.mu.Unlock()
	for _, ch := range pending {
		select {
		case <-ch:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// Close stops accepting records, waits for pending ones until ctx is done, and stops the publisher's goroutines.
// Records still pending then fail with ErrClosed, which also matches ErrOutcomeUnknown if they were sent. Close may
// be called more than once, and every call waits.
func (p *Publisher) Close(ctx context.Context) error {
	p.closing.Store(true)
	err := p.budget.waitEmpty(ctx)
	if err == nil {
		err = p.Flush(ctx) // wait for the callbacks too
	}
	if err == nil && p.draining != nil {
		p.drain.Do(func() {
			p.mu.Lock()
			p.closed = true
			p.mu.Unlock()
			close(p.draining)
		})
		// The writers exit once the servers have read everything. Aborting earlier would discard unsent data.
		stop := context.AfterFunc(ctx, func() { p.cancel(ErrClosed) })
		p.wg.Wait()
		if !stop() {
			err = context.Cause(ctx)
		}
		err = cmp.Or(p.pin.err(), err) // no record's result could report it
	}
	p.abort()
	return err
}

// abort stops the shard writers without flushing and waits for them to exit.
func (p *Publisher) abort() {
	p.closing.Store(true)
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.cancel(ErrClosed)
	p.wg.Wait()
	p.lookups.Wait()
	p.c.unregister(p)
}

// maxPayloadBytes returns the space for length-prefixed payloads in a binary frame.
func (p *Publisher) maxPayloadBytes() int {
	return wire.DefaultMaxFrameBytes - frameOverhead - len(p.c.cfg.Tenant) - len(p.stream.Namespace) - len(p.stream.Name)
}

// lengthPrefixBytes is the size of the length that precedes each payload.
const lengthPrefixBytes = 4

// callOverhead estimates the bookkeeping memory of one publish call, in bytes.
const callOverhead = 64

// fits reports whether count payloads with a total length-prefixed size of size fit in one frame.
func (p *Publisher) fits(size, count int) bool {
	return size <= p.maxPayloadBytes() && count <= wire.MaxPayloads
}

// publishCall holds the records of one call, which have the same key and get one result.
type publishCall struct {
	key     []byte
	shard   *uint32
	records []wire.Record
	sealed  bool // the records need a batch of their own
	size    int  // of the encoded records, with length prefixes; enqueueCall sets it
}

func (p *Publisher) enqueue(ctx context.Context, r *Record, try bool, done promise) error {
	if slices.ContainsFunc(r.Headers, isCommitHeader) {
		r.Headers = slices.DeleteFunc(slices.Clone(r.Headers), isCommitHeader)
	}
	if !r.DeliverAt.IsZero() {
		r.Headers = withDeliveryTime(r.Headers, r.DeliverAt)
	}
	c := publishCall{key: r.Key, shard: r.Shard, records: []wire.Record{{Key: r.Key, Value: r.Value, Headers: r.Headers}}}
	return p.enqueueCall(ctx, &c, try, done)
}

// enqueueCall adds records to their shard's queue. If try is set, it fails instead of waiting for buffer space.
func (p *Publisher) enqueueCall(ctx context.Context, c *publishCall, try bool, done promise) error {
	if ctx.Err() != nil {
		return context.Cause(ctx) // the fast path below does not check ctx
	}
	for i := range c.records {
		// The server would reject the whole batch, with the records of other calls.
		if fault := c.records[i].CheckLimits(); fault != wire.FaultNone {
			return fmt.Errorf("%w: %s", ErrTooLarge, fault.Text())
		}
		c.size += lengthPrefixBytes + c.records[i].Size()
	}
	if len(c.key) > maxNameBytes || !p.fits(c.size, len(c.records)) {
		return fmt.Errorf("%w: batch of %d bytes with a %d-byte key", ErrTooLarge, c.size, len(c.key))
	}
	sw, err := p.writerFor(ctx, c)
	if err != nil {
		return err
	}
	cost := p.budget.cost(c.size)
	if err := p.budget.acquire(ctx, p.ctx, cost, try); err != nil {
		return err
	}
	if !sw.add(c, done) {
		p.budget.release(cost)
		return ErrClosed
	}
	return nil
}

// writerFor chooses the shard for a publish call, and returns the shard's writer.
func (p *Publisher) writerFor(ctx context.Context, c *publishCall) (*shardWriter, error) {
	if p.closing.Load() {
		return nil, ErrClosed
	}
	if err := p.pin.err(); err != nil {
		return nil, err
	}
	r := p.route.Load()
	if r == nil {
		var err error
		if r, err = p.loadRoute(ctx); err != nil {
			return nil, err
		}
	}
	shard, err := p.chooseShard(ctx, r, c)
	if err != nil {
		return nil, err
	}
	if fast := p.writerTable.Load(); fast != nil && int(shard) < len(*fast) && (*fast)[shard] != nil {
		return (*fast)[shard], nil
	}
	return p.writer(shard)
}

// chooseShard validates an explicit shard, or applies the partitioner if there is none.
func (p *Publisher) chooseShard(ctx context.Context, r *route, c *publishCall) (uint32, error) {
	switch {
	case c.shard != nil:
		if *c.shard >= r.shards {
			p.c.invalidateRoute(p.stream) // shards may have been added
			var err error
			if r, err = p.loadRoute(ctx); err != nil {
				return 0, err
			}
			if *c.shard >= r.shards {
				return *c.shard, p.checkMissingShard(ctx, *c.shard)
			}
		}
		return *c.shard, nil
	case c.key != nil || r.shards == 1:
		return r.partition(p.opts.Partitioner, c.key), nil
	}
	return p.sticky.choose(r, c.size, len(c.records), &p.opts), nil
}

// checkMissingShard returns an error for a shard that the latest route lacks, unless that route may be out of date.
func (p *Publisher) checkMissingShard(ctx context.Context, shard uint32) error {
	ctx, cancel := p.c.requestContext(ctx)
	defer cancel()
	err := p.c.confirmShardRemoved(ctx, p.stream, shard)
	// A server with newer metadata than that of the route may know a shard that has just been added.
	if !p.c.hasSeenShard(p.stream, shard) {
		return errNoShard(p.stream)
	}
	if err == nil {
		return errShardRemoved(p.stream, shard)
	}
	return nil // the shard's writer retries, or reports the cause
}

// maybeRefresh refreshes the route if it is older than its TTL.
func (p *Publisher) maybeRefresh() {
	if r := p.route.Load(); r != nil && time.Since(r.fetchedAt) > p.routeTTL {
		p.refresh(r)
	}
}

// refresh fetches the route in the background. The old route stays in use meanwhile, and for another TTL if the fetch
// fails.
func (p *Publisher) refresh(old *route) {
	if p.refreshing.Swap(true) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return
	}
	p.lookups.Go(func() {
		defer p.refreshing.Store(false)
		ctx, cancel := p.c.requestContext(p.ctx)
		defer cancel()
		fresh, err := p.c.refreshRoute(ctx, p.stream)
		if err != nil {
			extended := *old
			extended.fetchedAt = time.Now()
			fresh = &extended
		}
		p.route.CompareAndSwap(old, fresh)
	})
}

// loadRoute looks up the stream's shards and leaders and stores them as the publisher's current route.
func (p *Publisher) loadRoute(ctx context.Context) (*route, error) {
	ctx, cancel := p.c.requestContext(ctx)
	defer cancel()
	r, err := p.c.route(ctx, p.stream)
	if err != nil {
		return nil, p.c.streamAccess(permissionPublish, p.stream).explain(err)
	}
	p.route.Store(r)
	return r, nil
}

// maxWriterTable limits the size of the lock-free, copy-on-write table of shard writers.
const maxWriterTable = 4096

// writer returns the writer for a shard, starting it if necessary.
func (p *Publisher) writer(shard uint32) (*shardWriter, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, ErrClosed
	}
	sw := p.writers[shard]
	if sw == nil {
		sw = newShardWriter(p, shard)
		p.writers[shard] = sw
		p.wg.Go(sw.run)
		if shard < maxWriterTable {
			table := make([]*shardWriter, shard+1)
			if old := p.writerTable.Load(); old != nil {
				table = make([]*shardWriter, max(int(shard)+1, len(*old)))
				copy(table, *old)
			}
			table[shard] = sw
			p.writerTable.Store(&table)
		}
	}
	return sw, nil
}

// promise delivers a publish result to a blocked caller or a callback. The zero value discards the result.
type promise struct {
	w    *waiter
	done func(Ack, error)
}

func (p *promise) complete(a Ack, err error) {
	switch {
	case p.w != nil:
		p.w.ch <- publishResult{a, err}
	case p.done != nil:
		p.done(a, err)
	}
}

type publishResult struct {
	ack Ack
	err error
}

// waiter is a pooled channel on which a synchronous publish receives its result.
type waiter struct {
	ch   chan publishResult
	pool *sync.Pool
}

func (c *Client) newWaiter() *waiter {
	if w, ok := c.publishWaiters.Get().(*waiter); ok {
		return w
	}
	return &waiter{ch: make(chan publishResult, 1), pool: &c.publishWaiters}
}

func (w *waiter) recycle() { w.pool.Put(w) }

func (w *waiter) wait(ctx context.Context) (Ack, error) {
	select {
	case o := <-w.ch:
		w.recycle()
		return o.ack, o.err
	case <-ctx.Done():
		// Do not recycle the waiter, because its result may still arrive.
		return Ack{}, &outcomeUnknownError{context.Cause(ctx)}
	}
}
