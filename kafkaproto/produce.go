package kafkaproto

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// Produce, versions 3 to 13 (0 to 2 are advertised and close the connection, see api.advertisedMin).
//
//	3   transactional id; v2 batches only, one per partition
//	5   log start offset in the response
//	7   zstd
//	8   record_errors and error_message
//	9   flexible
//	10  CurrentLeader and NodeEndpoints when this broker is not the leader
//	11, 12  transaction changes only; same encoding
//	13  topic id instead of name
//
// A custom decoder passes batches from the request buffer to the log without copying. Large requests are streamed; see
// streamProduce.
//
// With acks=all, the response is deferred until each partition's high watermark passes its batch, and the connection
// keeps reading meanwhile. Partitions that miss the timeout get REQUEST_TIMED_OUT. With acks=0 there is no response,
// and an error closes the connection.
//
// Differences from Kafka: transactions are not supported, so a transactional ID or batch gets
// TRANSACTIONAL_ID_AUTHORIZATION_FAILED.

// maxProduceParts limits the partitions in a Produce request, because each needs far more memory than its five bytes
// on the wire.
const maxProduceParts = 20_000

// produceOp is the state of a Produce request from decoding to response. It is pooled and reference counted.
type produceOp struct {
	refs atomic.Int32

	srv           *Server
	conn          *conn
	slot          *slot
	api           *api
	version       int16
	correlationID int32
	acks          int16
	timeout       time.Duration
	started       time.Time
	image         *cluster.Image
	failure       errcode.Kind
	throttleTime  time.Duration // longest throttle time of any append
	throttleMs    int32         // throttle_time_ms

	topics []produceTopic
	parts  []producePart // the partitions of all topics, in request order
	names  []byte        // copies of the topic names, which must outlive the request buffer

	appended, duplicates, bytes int  // new records, duplicate records and bytes appended
	needsSync                   bool // a batch must be synced before it is acknowledged

	mu      sync.Mutex
	pending int  // guarded by mu: partitions waiting to be committed
	claimed bool // guarded by mu: a goroutine has become responsible for completing the slot
	timer   *time.Timer
}

// produceTopic is one topic of a Produce request.
type produceTopic struct {
	name     []byte // points into the request buffer; valid while the handler runs
	nameFrom int    // start of the copy in produceOp.names
	nameEnd  int
	id       ids.TopicID
	parts    int
}

// producePart is one partition of a Produce request and the result of its append.
type producePart struct {
	index   int32
	records []byte // valid while the handler runs
	shard   shard  // nil unless appended
	res     broker.AppendResult
	err     error         // guarded by produceOp.mu once the partition is waiting
	waiting bool          // guarded by produceOp.mu
	waiter  broker.Waiter // calls onCommit with this partition's index
}

var producePool = sync.Pool{New: func() any { return new(produceOp) }}

var (
	errAcks          = errcode.New(errcode.InvalidRequiredAcks, "acks must be -1, 0 or 1")
	errTransactional = errcode.New(errcode.UnauthorizedTransactionalID, "transactions are not supported")
	errCommitTimeout = errcode.New(errcode.QuorumTimeout, "written, but not committed in time")
)

func handleProduce(c *call) {
	p := newProduce(c)
	transactional, ok := p.decode(c.body)
	if !ok {
		p.release()
		c.abortMalformed()
		return
	}
	p.appendAll(c, p.admit(c, transactional))
	p.finish(c)
}

// maxInlineSyncBytes is the largest batch that the connection's reader syncs itself.
const maxInlineSyncBytes = 16 << 10

// commit requests an fsync of the appended batches. A single small batch with no other request in flight is synced
// inline, which saves two goroutine handoffs and still allows group commit. Otherwise the sync is asynchronous, so
// that reading continues.
func (p *produceOp) commit() {
	now := len(p.parts) == 1 && p.bytes <= maxInlineSyncBytes && p.acks != 0 && p.conn.hasSingleRequest()
	for i := range p.parts {
		if part := &p.parts[i]; part.shard != nil && part.err == nil {
			part.shard.Commit(now)
		}
	}
}

// newProduce returns a produceOp for c with one reference, owned by the caller.
func newProduce(c *call) *produceOp {
	p := producePool.Get().(*produceOp)
	p.refs.Store(1)
	p.srv, p.conn, p.slot, p.api, p.version, p.correlationID = c.srv, c.conn, c.slot, c.api, c.version, c.correlationID
	p.image, p.needsSync = c.image(), false
	p.started = time.Now()
	return p
}

// admit validates the request and waits for its quotas. It returns the error that fails the whole request, or nil.
func (p *produceOp) admit(c *call, transactional bool) error {
	switch {
	case p.acks < -1 || p.acks > 1:
		return errAcks
	case transactional:
		return errTransactional
	default:
		return p.awaitQuota(c)
	}
}

// finish responds according to acks, either now or when the last batch is committed.
func (p *produceOp) finish(c *call) {
	if p.needsSync {
		p.commit()
	}
	switch {
	case p.acks == 0:
		failed := p.countFailures()
		p.srv.metrics.countRequest(p.api, p.failure)
		p.release()
		if failed {
			c.conn.draining.Store(true) // with acks=0, closing the connection is the only way to report an error
		}
		c.conn.complete(c.slot, nil)
	case p.acks == 1 && !p.needsSync || !p.wait():
		p.respond()
	}
}

// addPart appends an empty partition whose waiter calls onCommit with the partition's index.
func (p *produceOp) addPart() *producePart {
	i := len(p.parts)
	if i < cap(p.parts) {
		p.parts = p.parts[:i+1]
	} else {
		p.parts = append(p.parts, producePart{})
	}
	part := &p.parts[i]
	if part.waiter.Notify == nil {
		part.waiter.Notify = func(err error) { p.onCommit(i, err) }
	}
	return part
}

// appendAll appends the batch of each partition. Partitions fail independently, unless requestErr fails them all.
func (p *produceOp) appendAll(c *call, requestErr error) {
	next := 0
	for i := range p.topics {
		t := &p.topics[i]
		topic, err := p.resolve(c.caller(), t)
		for range t.parts {
			part := &p.parts[next]
			next++
			if part.err = cmp.Or(requestErr, err); part.err == nil {
				p.appendPart(t, part, topic, broker.AppendInput{Records: part.records, Owner: c.frame})
			}
			p.recordFirstBatch(t, part, part.records)
		}
	}
	p.countAppended(c)
}

// appendPart appends one partition's batch and stores the result in part.
func (p *produceOp) appendPart(t *produceTopic, part *producePart, topic *cluster.Topic, in broker.AppendInput) {
	sh, err := p.srv.backend.Shard(topic, part.index)
	if err != nil {
		part.err = err
		return
	}
	part.shard = sh
	in.ZstdAllowed, in.RequireAll, in.DeferCommit = p.version >= 7, p.acks == -1, true
	in.RequireFirstSequence = len(p.conn.failedFirst) > 0 && p.firstBatchFailed(t, part, in.Records)
	part.res, part.err = sh.Append(in)
	p.needsSync = p.needsSync || part.res.NeedsSync
	switch {
	case part.err != nil:
	case part.res.Duplicate:
		p.duplicates += int(part.res.Records)
	default:
		p.appended += int(part.res.Records)
		p.bytes += len(in.Records)
		p.throttleTime = max(p.throttleTime, part.res.ThrottleTime)
	}
}

// countAppended charges the appended bytes to the client's quota, throttles the connection if the client or its
// tenant is over quota, and updates the metrics.
func (p *produceOp) countAppended(c *call) {
	if p.bytes > 0 && p.image.Quotas(c.caller().Tenant) != nil {
		p.throttleTime = max(p.throttleTime,
			p.srv.backend.ChargeClientQuota(c.caller(), unsafeString(c.clientID), cluster.ProducerByteRate, p.bytes))
	}
	p.throttleMs = max(p.throttleMs, c.throttle(p.throttleTime))
	m := p.srv.metrics
	m.produceRecords.Add(float64(p.appended))
	m.produceBytes.Add(float64(p.bytes))
	if p.duplicates > 0 {
		m.produceDuplicates.Add(float64(p.duplicates))
	}
}

// resolve returns t's topic if the caller may write to it. For a name, it checks permission first, so that the error
// does not reveal whether the topic exists.
func (p *produceOp) resolve(caller *Caller, t *produceTopic) (*cluster.Topic, error) {
	if p.version >= 13 {
		topic := p.srv.topicByID(p.image, caller.Tenant, t.id)
		switch {
		case topic == nil:
			return nil, errNoTopicID
		case !caller.Allowed(broker.StreamPublish, topic.Namespace, topic.Name):
			return nil, errForbidden
		case topic.Internal:
			return nil, errInternalTopic
		default:
			return topic, nil
		}
	}
	namespace, stream, err := p.srv.names.split(unsafeString(t.name))
	if err != nil {
		return nil, err
	}
	if !caller.Allowed(broker.StreamPublish, namespace, stream) {
		return nil, errForbidden
	}
	topic := p.image.Topic(caller.Tenant, namespace, stream)
	switch {
	case topic != nil && topic.Internal, p.srv.names.reserved(namespace, stream):
		return nil, errInternalTopic
	case !visible(topic):
		return nil, errNoTopic
	default:
		return topic, nil
	}
}

// wait parks the request until all its batches are committed, without blocking. It returns false if the caller should
// respond now. It holds the lock throughout, so that no callback sees a partly registered request.
func (p *produceOp) wait() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.conn.park(p.slot, p)
	if p.conn.closed.Load() {
		p.claimed = true
		return false
	}
	for i := range p.parts {
		part := &p.parts[i]
		if part.shard == nil || part.err != nil {
			continue
		}
		part.waiter.Until, part.waiter.Level = part.res.Next, part.res.Level
		p.refs.Add(1)
		waiting, err := part.shard.Wait(&part.waiter)
		if !waiting {
			part.err = err
			p.refs.Add(-1)
			continue
		}
		part.waiting = true
		p.pending++
	}
	if p.pending == 0 {
		p.claimed = true
		return false
	}
	limit := min(p.timeout, p.srv.opts.CommitTimeout)
	if limit <= 0 {
		p.failPendingLocked(errCommitTimeout)
		return false
	}
	p.refs.Add(1)
	if p.timer == nil {
		p.timer = time.AfterFunc(limit, p.onTimeout)
	} else {
		p.timer.Reset(limit)
	}
	return true
}

// onCommit is called when the batch of partition i is committed, or with an error if it never will be.
func (p *produceOp) onCommit(i int, err error) {
	p.mu.Lock()
	part := &p.parts[i]
	if part.waiting {
		part.waiting = false
		part.err = err
		p.pending--
	}
	claimed := p.pending == 0 && !p.claimed
	if claimed {
		p.claimed = true
		p.stopTimerLocked()
	}
	p.mu.Unlock()
	if claimed {
		p.respond()
	}
	p.release()
}

// onTimeout fails the partitions that are still uncommitted and responds.
func (p *produceOp) onTimeout() {
	p.mu.Lock()
	claimed := !p.claimed
	if claimed {
		p.failPendingLocked(errCommitTimeout)
	}
	p.mu.Unlock()
	if claimed {
		p.respond()
	}
	p.release()
}

// failPendingLocked claims the request and fails all waiting partitions with err.
func (p *produceOp) failPendingLocked(err error) {
	p.claimed = true
	for i := range p.parts {
		part := &p.parts[i]
		if !part.waiting {
			continue
		}
		part.waiting = false
		part.err = err
		p.pending--
		if part.shard.CancelWait(&part.waiter) {
			p.refs.Add(-1)
		}
	}
}

func (p *produceOp) stopTimerLocked() {
	if p.timer != nil && p.timer.Stop() {
		p.refs.Add(-1)
	}
}

func (p *produceOp) retain() { p.refs.Add(1) }

// forceComplete does nothing: even during shutdown, a Produce request waits for its commit or timeout.
func (p *produceOp) forceComplete() {}

// abandon implements delayedRequest. The appended records stay in the log.
func (p *produceOp) abandon() {
	p.mu.Lock()
	claimed := !p.claimed
	if claimed {
		p.failPendingLocked(errCommitTimeout)
		p.stopTimerLocked()
	}
	conn, slot := p.conn, p.slot
	p.mu.Unlock()
	if claimed {
		conn.complete(slot, nil)
		p.release()
	}
}

// release drops a reference. Dropping the last one returns p to the pool.
func (p *produceOp) release() {
	if p.refs.Add(-1) > 0 {
		return
	}
	for i := range p.parts {
		part := &p.parts[i]
		notify := part.waiter.Notify
		*part = producePart{}
		part.waiter.Notify = notify
	}
	if cap(p.parts) > maxPooledProduceParts {
		return
	}
	clear(p.topics)
	p.topics, p.parts, p.names = p.topics[:0], p.parts[:0], p.names[:0]
	p.srv, p.conn, p.slot, p.image = nil, nil, nil, nil
	p.failure, p.throttleTime, p.throttleMs, p.pending, p.claimed = errcode.OK, 0, 0, 0, false
	p.appended, p.duplicates, p.bytes = 0, 0, 0
	producePool.Put(p)
}

// maxPooledProduceParts is the largest partition capacity of a produceOp that is returned to the pool.
const maxPooledProduceParts = 256

// countFailures counts the failed partitions in the metrics and reports whether there are any.
func (p *produceOp) countFailures() bool {
	failed := false
	for i := range p.parts {
		if err := p.parts[i].err; err != nil {
			failed = true
			kind := errcode.Of(err)
			p.srv.metrics.countProduceError(kind, p.parts[i].res.Next > 0)
			if p.failure == errcode.OK {
				p.failure = kind
			}
		}
	}
	return failed
}

// respond sends the response and releases the handler's reference. Only the goroutine that claimed the request calls
// it.
func (p *produceOp) respond() {
	if !p.countFailures() {
		p.srv.backend.ObservePublishLatency(time.Since(p.started))
	}
	p.srv.metrics.countRequest(p.api, p.failure)
	r := newResponse()
	r.begin(p.correlationID, p.api, p.version)
	r.head = p.encode(r.head)
	p.conn.complete(p.slot, r) // must precede release, because the slot refers to p until it is complete
	p.release()
}
