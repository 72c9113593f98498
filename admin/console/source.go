package console

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
)

const (
	// maxReads limits a node's concurrent reads. Each holds at most one response and one decompressed batch.
	maxReads = 8
	// maxParallelShards is the number of shards that one request reads concurrently.
	maxParallelShards = 4
	// readTimeout limits one read, so that a shard whose leader is unresponsive does not block the others.
	readTimeout = 4 * time.Second
	// retryTimeout is how long a read is repeated while the leader responds without records. It leaves a part of
	// requestTimeout for the rest of the page.
	retryTimeout = 8 * time.Second
	// retryPause prevents a busy loop if the leader responds at once.
	retryPause = 20 * time.Millisecond
)

// A read that has failed with one of these is worth repeating.
var (
	errThrottled = unavailable("Your quota consumer_byte_rate is used up. Try again later.")
	errNotReady  = unavailable("The records did not arrive in time, because the object store is slow or the node is " +
		"busy. Try again.")
)

// record is a record that a source has read. Its slices are valid only during the callback that receives it.
type record struct {
	shard      int32
	offset     int64
	time       time.Time // zero if unknown
	key, value []byte
	headers    []header
	err        error // why only the position is known

	encodedKey, encodedValue *encoded // set by schemaCache; nil without a schema ID
}

var errRecordTooLarge = invalid("This record is too large for the native protocol. Use a Kafka client.")

type header struct{ name, value []byte }

// shardState describes one shard of a stream.
type shardState struct {
	Shard      int32
	Start, End int64 // the readable offsets, unless Err is set
	Held       int64 // the offsets from End on that an open transaction holds back
	Err        error

	Leader            string
	Epoch             int64
	Replicas, Lagging []string // empty if the source does not know them

	broker  int32 // the leader's Kafka ID
	topicID string
}

// recordSource reads a stream through one of the front ends.
type recordSource interface {
	// describe returns the state of every shard, by shard number.
	describe(ctx context.Context) ([]shardState, error)
	// offsetsAt returns each shard's first offset at or after t. It is negative if the shard has no such record, and
	// nil if the shard is unavailable.
	offsetsAt(ctx context.Context, t time.Time) []*int64
	// read calls visit for the records in about maxBytes of a shard, starting at from, until visit returns false. It
	// returns the offset at which to continue, and the number of bytes that it transferred.
	read(ctx context.Context, s *shardState, from int64, maxBytes int32, visit func(*record) bool) (int64, int, error)
}

// hasTopic reports whether s is available through the Kafka protocol.
func (r *request) hasTopic(s apitypes.Stream) bool {
	return s.Durable && ids.TopicName(s.Namespace, s.Stream) != "" && r.console.opts.HasKafka()
}

// source returns a reader for s. It prefers the Kafka protocol, which also describes replicas and reads any record.
func (r *request) source(s apitypes.Stream) (recordSource, error) {
	if r.hasTopic(s) {
		kafka, err := r.kafka()
		return &kafkaSource{
			client: kafka, topic: ids.TopicName(s.Namespace, s.Stream), nodeName: r.console.opts.NodeName,
			large: r.console.largeBatch, maxDecodedBytes: r.console.opts.MaxDecodedBytes,
		}, err
	}
	native, err := r.nativeFor(auth.KafkaRead, nativeName(s))
	return &nativeSource{request: r, client: native, stream: s}, err
}

// read is recordSource.read within the node's limits, for records with their schemas attached.
//
// A read holds a slot, and possibly the node's only large batch, so it must not wait for the registry. It ends at the
// first record whose schema is missing. Before that, it collects the IDs of the next records to save further reads.
func (r *request) read(
	ctx context.Context, src recordSource, s *shardState, from int64, maxBytes int32, visit func(*record) bool,
) (next int64, size int, err error) {
	r.schemas.expire(schemaCacheTTL)
	for {
		var missing []string
		var skipped []int64
		next, size, err = readWithRetries(ctx, r, src, s, from, maxBytes, func(rec *record) bool {
			missing = r.schemas.attach(rec, missing)
			if len(missing) == 0 {
				return visit(rec)
			}
			skipped = append(skipped, rec.offset)
			return len(skipped) < pageSize
		})
		if len(missing) == 0 {
			return next, size, err
		}
		r.schemas.load(ctx, missing)
		if skipped[0] > from {
			return skipped[0], size, nil
		}
	}
}

// readWithRetries repeats readOnce until it returns records or fails for another reason. Callers read only below the
// end of a shard, so a response without records never means that there are none.
func readWithRetries(
	ctx context.Context, r *request, src recordSource, s *shardState, from int64, maxBytes int32,
	visit func(*record) bool,
) (next int64, size int, err error) {
	var delay error
	for deadline := time.Now().Add(retryTimeout); time.Now().Before(deadline); {
		next, size, err = readOnce(ctx, r, src, s, from, maxBytes, visit)
		switch {
		case errors.Is(err, errThrottled), errors.Is(err, errNotReady):
			delay = err
		case errors.Is(err, errNoLeader) && errors.Is(delay, errThrottled):
			// The server delays the request that follows a throttled one, possibly beyond readTimeout.
		case errors.Is(err, errNoLeader) && ctx.Err() != nil:
			return from, 0, cmp.Or(delay, errNotReady) // the page has run out of time, which is not this leader's fault
		default:
			return next, size, err
		}
		if await.Sleep(ctx, retryPause) != nil {
			break
		}
	}
	return from, 0, delay
}

func readOnce(
	ctx context.Context, r *request, src recordSource, s *shardState, from int64, maxBytes int32,
	visit func(*record) bool,
) (next int64, size int, err error) {
	release, err := r.acquireRead(ctx)
	if err != nil {
		return from, 0, err
	}
	defer release()
	ctx, cancel := r.session.clients.clock.WithTimeout(ctx, readTimeout)
	defer cancel()
	// The timeout also limits decoding, which can expand a few bytes to megabytes.
	next, size, err = src.read(ctx, s, from, maxBytes, func(rec *record) bool { return visit(rec) && ctx.Err() == nil })
	r.console.metrics.readBytes.Add(float64(size))
	return next, size, err
}

// inParallel calls f for each item, a few at a time.
func inParallel[T any](items []T, f func(int, T)) {
	var group errgroup.Group
	group.SetLimit(maxParallelShards)
	for i, item := range items {
		group.Go(func() error { f(i, item); return nil })
	}
	_ = group.Wait() // f cannot fail
}

// nativeSource reads through the native protocol.
type nativeSource struct {
	request   *request
	client    *client.Client
	stream    apitypes.Stream
	described bool
}

// checkDenials repeats the check of request.source. A tail or a search can outlast a change of the ACLs.
func (n *nativeSource) checkDenials() error {
	return n.request.checkDenials(auth.KafkaRead, nativeName(n.stream))
}

func nativeName(s apitypes.Stream) client.Stream {
	return client.Stream{Namespace: s.Namespace, Name: s.Stream}
}

func (n *nativeSource) describe(ctx context.Context) ([]shardState, error) {
	if err := n.checkDenials(); err != nil {
		return nil, err
	}
	owners, err := n.client.Owners(ctx, nativeName(n.stream))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	shards := make([]shardState, len(owners))
	inParallel(owners, func(i int, o client.Owner) {
		s := &shards[i]
		s.Shard, s.Leader, s.Epoch = int32(i), o.NodeID, int64(o.Generation) //nolint:gosec // both are small
		if o.Unavailable != "" {
			s.Err = unavailable("The partition is offline (%s).", o.Unavailable)
		} else if n.stream.Durable {
			var b client.Bounds
			b, s.Err = n.client.Bounds(ctx, nativeName(n.stream), o.Shard)
			s.Start, s.End = b.Start, b.End
		}
	})
	// The protocol names no topic ID, and the stream may have been created again since the previous call.
	if n.described {
		_ = n.request.get(n.request.namespacePath("streams", n.stream.Stream)+"?visible=true", &n.stream)
	}
	for i := range shards {
		shards[i].topicID, n.described = n.stream.TopicID, true
	}
	return shards, nil
}

func (n *nativeSource) offsetsAt(ctx context.Context, t time.Time) []*int64 {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	found := make([]*int64, n.stream.Shards)
	inParallel(make([]struct{}, len(found)), func(shard int, _ struct{}) {
		offset, err := n.client.OffsetForTime(ctx, nativeName(n.stream), uint32(shard), t) //nolint:gosec // small
		if err == nil {
			found[shard] = &offset
		}
	})
	return found
}

func (n *nativeSource) read(
	ctx context.Context, s *shardState, from int64, maxBytes int32, visit func(*record) bool,
) (next int64, size int, err error) {
	if err := n.checkDenials(); err != nil {
		return from, 0, err
	}
	page, err := n.client.Read(ctx, nativeName(n.stream), uint32(s.Shard), //nolint:gosec // not negative
		client.ReadOptions{From: from, MaxBytes: int(maxBytes)})
	if errors.Is(err, context.DeadlineExceeded) && n.stream.Tiered { // this protocol waits for the download
		return from, 0, errNotReady
	}
	if err != nil {
		return from, 0, err
	}
	for _, stored := range page.Records {
		size += len(stored.Key) + len(stored.Value)
	}
	for rec := range recordsOf(s.Shard, page) {
		if !visit(rec) {
			return rec.offset + 1, size, nil
		}
	}
	return page.Next, size, nil
}

// recordsOf returns the records of a page in offset order, including placeholders for those that were too large.
func recordsOf(shard int32, page client.Page) iter.Seq[*record] {
	return func(yield func(*record) bool) {
		for stored, omitted := page.Records, page.TooLarge; len(stored)+len(omitted) > 0; {
			rec := &record{shard: shard}
			if len(omitted) > 0 && (len(stored) == 0 || omitted[0] < stored[0].Offset) {
				rec.offset, rec.err, omitted = omitted[0], errRecordTooLarge, omitted[1:]
			} else {
				s := &stored[0]
				rec.offset, rec.time, rec.key, rec.value = s.Offset, s.Time, s.Key, s.Value
				rec.headers, stored = headersOf(s.Headers), stored[1:]
			}
			if !yield(rec) {
				return
			}
		}
	}
}

func headersOf(native []client.Header) (headers []header) {
	for _, h := range native[:min(len(native), maxHeaders)] {
		headers = append(headers, header{name: []byte(h.Key), value: h.Value})
	}
	return headers
}
