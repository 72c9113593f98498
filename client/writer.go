package client

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/stall"
)

// shardWriter delivers one publisher's records to one shard. It preserves order by using one queue, one writing
// goroutine and one QUIC stream at a time.
//
// queue[:sent] has been sent on the current stream. Batches leave only from the head, once they are done, so
// completions are delivered in order too. Retries use go-back-N: after a rejection the writer waits for all responses
// in flight (or for the stream to fail), and then resends from the first batch that needs a retry.
//
// An idempotent writer has its own producer ID and gives each batch a sequence number. A batch that may have been
// written keeps its number forever. Batches known to be unwritten are renumbered when an earlier batch fails.
type shardWriter struct {
	p     *Publisher
	shard uint32
	wake  chan struct{} // signals the run goroutine to check the queue

	mu            sync.Mutex // guards the fields in this group
	closed        bool
	backing       []*batch // backing array of queue
	head          int      // number of vacated slots at the front of backing
	queue         []*batch // backing[head:]
	sent          int      // number of queued batches sent on the current stream
	rewind        bool     // stop sending; rewind when all responses have arrived
	resetProducer bool     // get a new producer ID at the next rewind
	leaderMoved   bool     // look up the leader again at the next rewind
	shardRejected bool     // a server does not know the shard, so check that it exists before the next stream opens
	probe         bool     // the last request was rejected or lost, so send one batch at a time
	reopen        bool     // the current stream must be replaced
	producerID    uint64   // 0 if not yet assigned
	nextSequence  uint64
	streamID      string        // to which the server has pinned the current stream, or empty
	retryAt       time.Time     // nothing is sent before this time
	headAckedAt   time.Time     // when the oldest batch in flight last got a response
	window        int           // maximum batches in flight
	backoff       backoff       // for consecutive rejections
	leaderHint    string        // leader address from the last redirect
	free          []*batch      // batches for reuse
	enqueued      uint64        // total promises enqueued
	completed     uint64        // total promises completed
	flushWaiters  []flushWaiter // ordered by target
	completions   *[]completion // to be delivered after mu is released; nil if none
	notifying     bool          // a goroutine is delivering completions

	// The remaining fields are owned by the run goroutine. leaderAddr is the leader that was known when the stream
	// opened.
	leaderAddr      string
	switchingLeader bool // the stream is being closed because the leader changed
	waitsForWindow  bool // it may have a place in the line of the send window

	buf *[]byte // encoded frames to write; nil if none
}

// Write buffers and completion lists are pooled so that idle writers hold no memory.
var (
	bufferPool     = sync.Pool{New: func() any { return new([]byte) }}
	completionPool = sync.Pool{New: func() any { return new([]completion) }}
)

// completion is a publish result waiting to be delivered to its promise.
type completion struct {
	p   promise
	ack Ack
	err error
}

func newShardWriter(p *Publisher, shard uint32) *shardWriter {
	return &shardWriter{
		p: p, shard: shard, wake: make(chan struct{}, 1), backoff: p.c.newBackoff(),
		window: p.opts.MaxInFlight,
	}
}

// add enqueues the records of c, in the last batch if possible. It returns false if the writer is closed.
func (sw *shardWriter) add(c *publishCall, done promise) bool {
	sw.mu.Lock()
	if sw.closed {
		sw.mu.Unlock()
		return false
	}
	var b *batch
	if n := len(sw.queue); n > sw.sent && sw.queue[n-1].canAppend(c, sw.p) {
		b = sw.queue[n-1]
	} else {
		b = sw.newBatchLocked(c)
	}
	for i := range c.records {
		b.encoded = wire.AppendRecord(b.encoded, &c.records[i])
	}
	b.count += len(c.records)
	b.cost += sw.p.budget.cost(c.size)
	b.promises = append(b.promises, done)
	sw.enqueued++
	sw.mu.Unlock()
	sw.signal()
	return true
}

func (sw *shardWriter) newBatchLocked(c *publishCall) *batch {
	b := new(batch)
	if n := len(sw.free); n > 0 {
		b = sw.free[n-1]
		sw.free = sw.free[:n-1]
		sw.p.freeBytes.Add(-b.retainedBytes())
	}
	b.keyed, b.sealed, b.enqueuedAt = c.key != nil, c.sealed, time.Now()
	sw.backing = append(sw.backing, b)
	sw.queue = sw.backing[sw.head:]
	return b
}

// maxFreeBytes limits the total memory in the batch free lists of one publisher.
const maxFreeBytes = 2 << 20

// recycleLocked adds a finished batch to the free list if the limits allow.
func (sw *shardWriter) recycleLocked(b *batch) {
	if len(sw.free) >= dedupWindow {
		return
	}
	if retained := b.retainedBytes(); sw.p.freeBytes.Add(retained) > maxFreeBytes {
		sw.p.freeBytes.Add(-retained)
		return
	}
	clear(b.promises)
	*b = batch{encoded: b.encoded[:0], promises: b.promises[:0]}
	sw.free = append(sw.free, b)
}

// signal wakes the writer's goroutine without blocking.
func (sw *shardWriter) signal() {
	select {
	case sw.wake <- struct{}{}:
	default:
	}
}

// run opens streams and sends batches on them, reconnecting with backoff, until the publisher closes.
func (sw *shardWriter) run() {
	ctx, c := sw.p.ctx, sw.p.c
	defer sw.shutdown()
	wait := c.newBackoff()
	for sw.waitForBatches(ctx) {
		// Shards are assigned to the configured connections round-robin.
		index := c.shares.acquire(int(sw.shard)%c.cfg.Connections, c.cfg.Connections)
		rs, err := sw.open(ctx, index)
		if err == nil {
			wait.failures = 0
			err = sw.runStream(ctx, rs)
		}
		c.shares.release(index)
		if err == nil || ctx.Err() != nil {
			continue
		}
		if sw.isDraining() {
			return
		}
		sw.handleStreamError(err)
		if sw.sleepAndExpire(ctx, wait.next(err)) != nil {
			return
		}
	}
}

// sleepAndExpire sleeps for d, failing any batches that reach their delivery deadline meanwhile.
func (sw *shardWriter) sleepAndExpire(ctx context.Context, d time.Duration) error {
	for end := time.Now().Add(d); d > 0; d = time.Until(end) {
		sw.mu.Lock()
		sw.expireLocked()
		left := sw.timeLeftLocked()
		sw.unlockAndNotify()
		if err := await.Sleep(ctx, min(d, left)); err != nil {
			return err
		}
	}
	return nil
}

// waitForBatches blocks until the queue is not empty. It returns false if the publisher is closing.
func (sw *shardWriter) waitForBatches(ctx context.Context) bool {
	for {
		sw.mu.Lock()
		hasBatches := len(sw.queue) > 0
		sw.mu.Unlock()
		if ctx.Err() != nil {
			return false
		}
		if hasBatches {
			return true
		}
		select {
		case <-sw.wake:
		case <-sw.p.draining:
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// isDraining reports whether an AckNone publisher has sent everything and is closing gracefully.
func (sw *shardWriter) isDraining() bool {
	select {
	case <-sw.p.draining:
		return true
	default:
		return false
	}
}

// openTimeout limits one attempt to open a QUIC stream to the shard's leader.
const openTimeout = 15 * time.Second

// minAttemptTimeout is the time an attempt gets even if the oldest batch is about to expire. After a long outage, a
// busy writer always has such a batch, and could otherwise never finish a handshake.
const minAttemptTimeout = time.Second

// attemptTimeout returns limit, shortened to the delivery deadline of the oldest batch.
func (sw *shardWriter) attemptTimeout(limit time.Duration) time.Duration {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	return min(limit, max(sw.timeLeftLocked(), minAttemptTimeout))
}

// open opens a QUIC stream to the shard's leader and obtains a producer ID if necessary. index selects the connection.
func (sw *shardWriter) open(ctx context.Context, index int) (*requestStream, error) {
	ctx, cancel := stall.WithTimeout(ctx, sw.attemptTimeout(openTimeout),
		&ConnectionError{Addr: sw.p.stream.String(), Err: errDialTimeout})
	defer cancel()
	if err := sw.p.pin.err(); err != nil {
		return nil, err
	}
	c := sw.p.c
	sw.mu.Lock()
	addr, producer, rejected := sw.leaderHint, sw.producerID, sw.shardRejected
	sw.leaderHint, sw.shardRejected = "", false
	sw.mu.Unlock()
	if rejected && c.confirmShardRemoved(ctx, sw.p.stream, sw.shard) == nil {
		return nil, errShardRemoved(sw.p.stream, sw.shard)
	}
	if addr == "" {
		r, err := c.routeOnce(ctx, sw.p.stream)
		if err != nil {
			return nil, err
		}
		sw.p.route.Store(r)
		if sw.shard < r.shards {
			addr = r.owners[sw.shard]
		}
	}
	sw.leaderAddr = addr
	cn, err := c.connectAny(ctx, addr, roleRequests, index)
	if err != nil {
		return nil, err
	}
	o := streamOptions{flags: defaultFlags, features: defaultFeatures | wire.FeaturePublishPipeline}
	o.pin = wire.Some(wire.Pin{Namespace: sw.p.stream.Namespace, Stream: sw.p.stream.Name, StreamID: sw.p.pin.id()})
	if sw.p.opts.AckOnCommit {
		o.features |= wire.FeatureAckOnCommit
	}
	rs, err := cn.openStream(ctx, o)
	if err != nil {
		return nil, err
	}
	if err := sw.initStream(ctx, rs, producer); err != nil {
		rs.abort()
		return nil, err
	}
	return rs, nil
}

// initStream obtains a producer ID if necessary and sets the send window. producer is the writer's current producer ID,
// or 0 if it has none.
func (sw *shardWriter) initStream(ctx context.Context, rs *requestStream, producer uint64) error {
	if sw.p.opts.Guarantee == Idempotent && producer == 0 {
		id, err := query[*wire.ProducerInitOK](ctx, rs.cn,
			&wire.ProducerInit{StreamScope: sw.p.c.scope(sw.p.stream), RequestID: sw.p.c.requestID()})
		if err != nil {
			return err
		}
		producer = id.ProducerID
	}
	window := int(min(cmp.Or(rs.auth.PublishWindow.Value, defaultWindow), 1<<16))
	sw.mu.Lock()
	defer sw.mu.Unlock()
	sw.producerID, sw.streamID, sw.reopen = producer, rs.auth.StreamID, false
	sw.window = min(window, sw.p.opts.MaxInFlight)
	return nil
}

// finalResponseWait limits the wait for the server's last response after a write has failed.
const finalResponseWait = 100 * time.Millisecond

// runStream sends batches and reads acknowledgements until the stream fails or the publisher closes. It returns nil
// if the writer itself chose to reopen the stream.
func (sw *shardWriter) runStream(ctx context.Context, rs *requestStream) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var ackReader sync.WaitGroup
	ackReader.Go(func() { cancel(sw.readAcks(ctx, rs)) })
	stop := rs.abortOnDone(ctx)
	if err := sw.sendLoop(ctx, rs); err != nil {
		if sw.p.opts.Ack == AckNone && !errors.Is(err, errReopen) {
			// A server that ends the stream also makes writes fail. Let the reader get its reason first.
			_ = await.Sleep(ctx, finalResponseWait)
		}
		cancel(err)
	}
	sw.p.window.leave(sw)
	sw.waitsForWindow = false
	<-ctx.Done()
	err := context.Cause(ctx)
	stop()
	rs.abort()
	ackReader.Wait()
	if sw.switchingLeader {
		sw.switchingLeader, err = false, errReopen
	}
	if isReplacedRejection(err) { // the response to a batch with AckNone
		err = sw.p.pin.noteRejected(rs.auth.StreamID)
	}
	sw.handleStreamLoss(err)
	if errors.Is(err, errReopen) {
		return nil
	}
	return err
}

var (
	// errReopen closes a stream so that it can be reopened on another server or with a new producer ID.
	errReopen     = errors.New("stream must be reopened")
	errAckTimeout = errors.New("timed out waiting for a publish acknowledgement")
)

// closeSendTimeout is how long an AckNone stream waits for a former leader to read the remaining data.
const closeSendTimeout = 5 * time.Second

// closeSend half-closes an AckNone stream. Unlike abort, it does not discard unsent data. The server closes its side
// once it has read everything.
func (rs *requestStream) closeSend(timeout time.Duration) {
	_ = rs.q.Close()
	_ = rs.q.SetReadDeadline(time.Now().Add(timeout))
}

// leaderChanged reports whether the shard's known leader has changed since the stream was opened.
func (sw *shardWriter) leaderChanged() bool {
	r := sw.p.route.Load()
	if r == nil || sw.shard >= r.shards {
		return false
	}
	now := r.owners[sw.shard]
	return now != "" && now != sw.leaderAddr
}

// sendLoop writes batches as the send window allows, until ctx is done or an error occurs.
func (sw *shardWriter) sendLoop(ctx context.Context, rs *requestStream) error {
	tick := time.NewTimer(time.Hour)
	defer tick.Stop()
	draining := sw.p.draining
	var lastRequestID uint64
	for ctx.Err() == nil {
		if sw.p.opts.Ack == AckNone && sw.leaderChanged() {
			sw.switchingLeader = true
			rs.closeSend(closeSendTimeout)
			<-ctx.Done()
			return nil
		}
		checkAfter, err := sw.encodeReady(&lastRequestID)
		if err != nil {
			return err
		}
		if sw.buf != nil {
			sw.p.maybeRefresh() // no error reveals that shards were added
			// A server that stops reading would block this write, and the ack timeout is not checked while it blocks.
			_ = rs.q.SetWriteDeadline(time.Now().Add(sw.attemptTimeout(sw.p.opts.AckTimeout)))
			if err := rs.write(ctx, *sw.buf); err != nil {
				return err
			}
			if sw.p.opts.Ack == AckNone {
				sw.completeSent()
			}
			continue
		}
		tick.Stop()
		if checkAfter > 0 {
			tick.Reset(checkAfter)
		}
		select {
		case <-sw.wake:
		case <-tick.C:
			if sw.overdue() {
				return &ConnectionError{Addr: rs.cn.addr, Err: errAckTimeout}
			}
		case <-draining:
			// The queue is empty and the publisher is closing. On a slow link, the sockets of all shards can hold many
			// seconds of data.
			draining = nil
			rs.closeSend(max(closeSendTimeout, sw.p.opts.AckTimeout))
		case <-ctx.Done():
		}
	}
	return nil
}

// maxWriteBytes is the size at which the writer stops coalescing frames into one write.
const maxWriteBytes = 256 << 10

// encodeReady expires overdue batches and encodes those that can be sent into buf. checkAfter is the time until the
// next deadline, or 0 if there is none. The only error is errReopen.
func (sw *shardWriter) encodeReady(lastRequestID *uint64) (checkAfter time.Duration, err error) {
	if sw.buf != nil && cap(*sw.buf) <= 4*maxWriteBytes {
		bufferPool.Put(sw.buf)
	}
	sw.buf = nil
	sw.mu.Lock()
	defer sw.unlockAndNotify()
	var windowWait time.Duration
	defer func() {
		waits := windowWait > 0 && sw.buf == nil
		if sw.waitsForWindow && !waits {
			sw.p.window.leave(sw)
		}
		sw.waitsForWindow = waits
	}()
	sw.expireLocked()
	if len(sw.queue) == 0 {
		return 0, nil
	}
	if sw.reopen {
		return 0, errReopen
	}
	now := time.Now()
	checkAfter = sw.timeLeftLocked()
	if wait := sw.retryAt.Sub(now); wait > 0 && !sw.rewind {
		return max(min(checkAfter, wait), time.Millisecond), nil
	}
	window := sw.window
	if sw.probe {
		// Pipelined batches would be rejected as out of sequence, and periodic rejections could then block all
		// progress.
		window = 1
	}
	writeBytes := maxWriteBytes
	if sw.p.opts.Ack == AckNone {
		writeBytes = unackedBatchBytes
	}
	for !sw.rewind && sw.sent < min(len(sw.queue), window) && (sw.buf == nil || len(*sw.buf) < writeBytes) {
		b := sw.queue[sw.sent]
		if b.state == batchDone {
			sw.sent++
			continue // it stays queued only to keep completions in order
		}
		if windowWait = sw.admitLocked(b, now); windowWait > 0 {
			checkAfter = min(checkAfter, windowWait)
			break
		}
		sw.sent++
		b.sentAt = now
		*lastRequestID++
		b.requestID = *lastRequestID
		if sw.buf == nil {
			sw.buf, _ = bufferPool.Get().(*[]byte)
			*sw.buf = (*sw.buf)[:0]
		}
		*sw.buf = sw.appendFrameLocked(*sw.buf, b)
	}
	if sw.sent > 0 {
		checkAfter = min(checkAfter, sw.ackDeadlineLocked().Sub(now))
	}
	return max(checkAfter, time.Millisecond), nil
}

// readAcks processes publish responses until the stream fails, and returns the error.
func (sw *shardWriter) readAcks(ctx context.Context, rs *requestStream) error {
	for {
		flags, payload, err := rs.readFrame(ctx)
		if err != nil {
			return err
		}
		request, offset, rejection, err := parseAck(flags, payload)
		if err != nil {
			return err
		}
		if flags.Has(wire.FlagAckOwner) {
			sw.followOwner(flags, payload)
		}
		if err := sw.handleAck(request, offset, rejection); err != nil {
			return err
		}
	}
}
