package kafkaproto

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// Produce, versions 3 to 13 (0 to 2 are advertised and close the connection, see api.advertisedMin).
//
//	3   transactional id; v2 batches only, one per partition
//	5   log start offset in the response
//	7   zstd
//	8   record_errors and error_message
//	9   flexible
//	10  CurrentLeader and NodeEndpoints when this broker is not the leader
//	11  TRANSACTION_ABORTABLE
//	12  partitions are added to the transaction implicitly (KIP-890)
//	13  topic id instead of name
//
// A custom decoder passes batches from the request buffer to the log without copying. Nothing is appended before the
// whole request has been decoded, so a malformed one stores nothing.
//
// With acks=all, the response is deferred until each partition's high watermark passes its batch, and the connection
// keeps reading meanwhile. Partitions that miss the timeout get REQUEST_TIMED_OUT. With acks=0 there is no response,
// and an error closes the connection.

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
	image         *metadata.Image
	failure       errcode.Kind
	throttleTime  time.Duration // longest throttle time of any append
	throttleMs    int32         // throttle_time_ms

	topics []produceTopic
	parts  []producePart // the partitions of all topics, in request order
	names  []byte        // copies of the topic names, which must outlive the request buffer

	appended, duplicates, bytes int  // new records, duplicate records and bytes appended
	needsSync                   bool // a batch must be synced before it is acknowledged
	needsWait                   bool // a batch must be synced or replicated first, even with acks=1

	mu      sync.Mutex
	pending int  // guarded by mu: partitions waiting to be committed
	claimed bool // guarded by mu: a goroutine has become responsible for completing the slot
	timer   *time.Timer

	namespace    string // of the latest batch
	namespaceErr error  // result of waiting for its quota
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
	topic   *metadata.Topic
	shard   shard // nil unless appended
	res     broker.AppendResult
	err     error         // guarded by produceOp.mu once the partition is waiting
	waiting bool          // guarded by produceOp.mu
	waiter  broker.Waiter // calls onCommit with this partition's index
}

var (
	errAcks          = errcode.New(errcode.InvalidRequiredAcks, "acks must be -1, 0 or 1")
	errCommitTimeout = errcode.New(errcode.QuorumTimeout, "written, but not committed in time")
)

func handleProduce(c *call) {
	p := newProduce(c)
	hasID, ok := p.decode(c.body, func() bool { return p.reserve(c) })
	if !ok {
		p.release()
		c.abortMalformed()
		return
	}
	switch err := p.admit(c); {
	case err == nil && hasID:
		p.appendTransactional(c)
	case err == nil && p.hasTransactionalBatch():
		p.appendAll(c, broker.ErrTransactional) // as in Kafka, this fails all partitions and precedes their errors
	default:
		p.appendAll(c, err)
	}
	p.finish(c)
}

// producePartBytes estimates the memory of a topic or partition in a Produce request, including its response.
const producePartBytes = 512

// reserve charges the topics and partitions that have been decoded so far. It returns false if they are over the limit.
func (p *produceOp) reserve(c *call) bool {
	bytes := workingSetFactor*len(p.names) + producePartBytes*(len(p.topics)+len(p.parts))
	// Small requests use pooled memory and are not charged.
	return bytes <= maxPooledProduceParts*producePartBytes || c.reserve(int64(bytes)-c.needed) == nil
}

// maxInlineSyncBytes is the largest batch that the connection's reader syncs itself.
const maxInlineSyncBytes = 16 << 10

// commit requests an fsync of the appended batches. A single small batch with no other request in flight is synced
// inline, which saves two goroutine handoffs and still allows group commit. Otherwise the sync is asynchronous, so
// that reading continues.
func (p *produceOp) commit() {
	now := len(p.parts) == 1 && p.bytes <= maxInlineSyncBytes && p.acks != 0 && p.conn.hasSingleRequest()
	for i := range p.parts {
		// retryAppend calls this in the middle of a request, when the later partitions have no shard and no error.
		if part := &p.parts[i]; part.shard != nil && part.err == nil {
			part.shard.Commit(now)
		}
	}
}

// newProduce returns a produceOp for c with one reference, owned by the caller.
func newProduce(c *call) *produceOp {
	p := c.srv.produceOps.Get().(*produceOp)
	p.refs.Store(1)
	p.srv, p.conn, p.slot, p.api, p.version, p.correlationID = c.srv, c.conn, c.slot, c.api, c.version, c.correlationID
	p.image, p.needsSync, p.needsWait = c.image(), false, false
	p.started, p.namespace, p.namespaceErr = time.Now(), "", nil
	return p
}

// admit validates the request and waits for its quotas. It returns the error that fails the whole request, or nil.
func (p *produceOp) admit(c *call) error {
	if p.acks < -1 || p.acks > 1 {
		return errAcks
	}
	return p.awaitQuota(c)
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
	case p.acks == 1 && !p.needsWait || !p.wait():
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
		topic, err := p.resolve(c, t)
		for range t.parts {
			part := &p.parts[next]
			next++
			part.topic = topic
			if part.err = cmp.Or(requestErr, err); part.err == nil {
				mayDefer, _ := p.checkDeferral(t, part, broker.TransactionTag{})
				p.appendPart(c, t, part, broker.AppendInput{Records: part.records, Owner: c.frame, DeferOutOfOrder: mayDefer})
			}
			p.recordFirstBatch(t, part, part.records)
			p.recordDeferral(t, part, broker.TransactionTag{})
		}
	}
	p.countAppended(c)
}

// appendPart appends one partition's batch and stores the result in part.
func (p *produceOp) appendPart(c *call, t *produceTopic, part *producePart, in broker.AppendInput) {
	if part.err = p.awaitNamespaceQuota(c, part.topic); part.err != nil {
		return
	}
	in.ZstdAllowed, in.RequireAll, in.DeferCommit = p.version >= 7, p.acks == -1, true
	in.User = c.caller().Owner().User
	if len(p.conn.failedFirst) > 0 && p.firstBatchFailed(t, part, in.Records) {
		in.RequireFirstSequence = true
	}
	if part.shard, part.err = p.srv.backend.Shard(part.topic, part.index); part.err == nil {
		part.res, part.err = part.shard.Append(in)
	}
	if part.err != nil {
		p.retryAppend(c, part, in)
	}
	p.needsWait = p.needsWait || part.err == nil && part.res.NeedsWait()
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

// maxAppendRetries allows for a handover that starts between the wait for a shard and the append.
const maxAppendRetries = 2

// retryAppend repeats an append that wrote nothing because the leadership or the metadata was changing.
func (p *produceOp) retryAppend(c *call, part *producePart, in broker.AppendInput) {
	for range maxAppendRetries {
		if !broker.Holdable(part.err) && !mayBeStale(part.err) {
			return
		}
		if p.needsSync { // a handover waits for the batches that this request has already appended
			p.commit()
			p.needsSync = false
		}
		if part.shard, part.err = c.awaitShard(part.topic.Shard(part.index), part.err); part.err != nil {
			return
		}
		part.res, part.err = part.shard.Append(in)
	}
}

// countAppended charges the appended bytes to the client's quota, throttles the connection if the client or its
// tenant is over quota, and updates the metrics.
func (p *produceOp) countAppended(c *call) {
	if p.bytes > 0 && p.image.Quotas(c.caller().Tenant) != nil {
		p.throttleTime = max(p.throttleTime,
			p.srv.backend.ChargeClientQuota(c.caller(), unsafeString(c.clientID), metadata.ProducerByteRate, p.bytes))
	}
	p.throttleMs = max(p.throttleMs, c.throttle(p.throttleTime))
	if p.bytes > 0 && p.conn.library() == rskafka {
		// rskafka takes a throttle time for a rejection, and would send the stored batch again. The connection is still
		// muted, which enforces the quota.
		p.throttleMs = 0
	}
	m := p.srv.metrics
	m.produceRecords.Add(float64(p.appended))
	m.produceBytes.Add(float64(p.bytes))
	if p.duplicates > 0 {
		m.produceDuplicates.Add(float64(p.duplicates))
	}
}

// resolve calls lookupProduceTopic, with newer metadata if the topic is unknown.
func (p *produceOp) resolve(c *call, t *produceTopic) (*metadata.Topic, error) {
	topic, err := p.conn.lookupProduceTopic(p.image, c.caller(), p.version, t)
	if err != nil && mayBeStale(err) && c.syncMetadata() {
		p.image = c.image()
		topic, err = p.conn.lookupProduceTopic(p.image, c.caller(), p.version, t)
	}
	if err != nil {
		c.auditTopicDenial(err, unsafeString(t.name), t.id)
	}
	return topic, err
}

// lookupProduceTopic returns t's topic if the caller may write to it. For a name, it checks permission first, so that
// the error does not reveal whether the topic exists.
func (c *conn) lookupProduceTopic(
	image *metadata.Image, caller *Caller, version int16, t *produceTopic,
) (*metadata.Topic, error) {
	if version >= 13 {
		topic := c.srv.topicByID(image, caller.Tenant, t.id)
		switch {
		case topic == nil:
			return nil, errNoTopicID
		case !c.lastAllowed.allowed(caller, broker.StreamPublish, topic.Namespace, topic.Name):
			return nil, errForbidden
		case topic.Internal:
			return nil, errInternalTopic
		default:
			return topic, nil
		}
	}
	namespace, stream, err := splitTopicName(unsafeString(t.name))
	if err != nil {
		return nil, err
	}
	if !c.lastAllowed.allowed(caller, broker.StreamPublish, namespace, stream) {
		return nil, errForbidden
	}
	topic := image.Topic(caller.Tenant, namespace, stream)
	switch {
	case topic != nil && topic.Internal, metadata.IsReservedTopic(namespace, stream):
		return nil, errInternalTopic
	case !visible(topic):
		return nil, errNoTopic
	default:
		return topic, nil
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
	if max(cap(p.parts), cap(p.topics)) > maxPooledProduceParts || cap(p.names) > maxPooledResponseBytes {
		return
	}
	clear(p.topics)
	p.topics, p.parts, p.names = p.topics[:0], p.parts[:0], p.names[:0]
	pool := &p.srv.produceOps
	p.srv, p.conn, p.slot, p.image = nil, nil, nil, nil
	p.failure, p.throttleTime, p.throttleMs, p.pending, p.claimed = errcode.OK, 0, 0, 0, false
	p.appended, p.duplicates, p.bytes = 0, 0, 0
	pool.Put(p)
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
	p.conn.completeEncoded(p.api, p.slot, r) // must precede release, because the slot refers to p until then
	p.release()
}
