package console

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

// readDecodedBytes is the decompressed total after which a read stops early. One batch may always be this large.
const readDecodedBytes = 64 << 20

// smallDecodedBytes is the decompressed size above which a node decodes only one batch at a time.
const smallDecodedBytes = 2 << 20

// Special timestamps of ListOffsets.
const (
	latestOffset   = -1
	earliestOffset = -2
)

// Isolation levels. readCommitted hides open and aborted transactions.
const readUncommitted, readCommitted = 0, 1

var (
	errNoLeader = unavailable("The partition's leader is unavailable.")
	errDeleted  = notFound("The records were deleted before the console could read them.")
)

// kafkaSource reads committed records with single Fetch requests. A kgo consumer would prefetch without regard to the
// console's limits, and would keep retrying a shard that is offline.
type kafkaSource struct {
	client          *kgo.Client
	topic           string
	nodeName        func(broker int32) string
	large           chan struct{} // Console.largeBatch
	maxDecodedBytes int           // Options.MaxDecodedBytes

	// These fields are set by describe.
	id     kadm.TopicID
	shards []shardState
}

func (k *kafkaSource) describe(ctx context.Context) ([]shardState, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &k.topic}}
	resp, err := req.RequestWith(ctx, k.client.SeedBrokers()[0]) // normally this node
	if err != nil {
		return nil, err
	}
	if len(resp.Topics) != 1 {
		return nil, kerr.UnknownTopicOrPartition
	}
	topic := &resp.Topics[0]
	if err := kerr.ErrorForCode(topic.ErrorCode); err != nil {
		return nil, err
	}
	k.id, k.shards = topic.TopicID, nil
	for _, p := range topic.Partitions {
		s := shardState{Shard: p.Partition, Leader: k.nodeName(p.Leader), Epoch: int64(p.LeaderEpoch), broker: p.Leader}
		s.topicID = ids.TopicID(k.id).String()
		for _, replica := range p.Replicas {
			if s.Replicas = append(s.Replicas, k.nodeName(replica)); !slices.Contains(p.ISR, replica) {
				s.Lagging = append(s.Lagging, k.nodeName(replica))
			}
		}
		k.shards = append(k.shards, s)
	}
	slices.SortFunc(k.shards, func(a, b shardState) int { return cmp.Compare(a.Shard, b.Shard) })
	k.listOffsets(ctx, earliestOffset, readCommitted, func(s *shardState, n int64, err error) { s.Start, s.Err = n, err })
	// This end is read first, so that it exceeds the committed one only if a transaction is open.
	k.listOffsets(ctx, latestOffset, readUncommitted, func(s *shardState, at int64, err error) { s.Held, s.Err = at, err })
	k.listOffsets(ctx, latestOffset, readCommitted, func(s *shardState, at int64, err error) {
		s.End, s.Held, s.Err = at, max(s.Held-at, 0), err
	})
	return k.shards, nil
}

// listOffsets asks the leaders for the offsets at a timestamp. It skips shards that have already failed.
func (k *kafkaSource) listOffsets(
	ctx context.Context, timestamp int64, isolation int8, set func(*shardState, int64, error),
) {
	byBroker := map[int32][]kmsg.ListOffsetsRequestTopicPartition{}
	var brokers []int32
	for _, s := range k.shards {
		if s.Err == nil {
			if byBroker[s.broker] == nil {
				brokers = append(brokers, s.broker)
			}
			p := kmsg.NewListOffsetsRequestTopicPartition()
			p.Partition, p.Timestamp = s.Shard, timestamp
			byBroker[s.broker] = append(byBroker[s.broker], p)
		}
	}
	timeout := readTimeout
	if timestamp >= 0 { // a lookup by time may need the object store
		timeout = retryTimeout
	}
	inParallel(brokers, func(_ int, broker int32) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		req := kmsg.NewPtrListOffsetsRequest()
		req.IsolationLevel = isolation
		req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: k.topic, Partitions: byBroker[broker]}}
		resp, err := req.RequestWith(ctx, k.client.Broker(int(broker)))
		for i, asked := range byBroker[broker] {
			if s := &k.shards[asked.Partition]; err != nil || len(resp.Topics) != 1 || i >= len(resp.Topics[0].Partitions) {
				set(s, 0, errNoLeader)
			} else {
				p := resp.Topics[0].Partitions[i]
				set(&k.shards[p.Partition], p.Offset, shardError(p.ErrorCode))
			}
		}
	})
}

func shardError(code int16) error {
	err := kerr.ErrorForCode(code)
	if errors.Is(err, kerr.NotLeaderForPartition) || errors.Is(err, kerr.LeaderNotAvailable) {
		return errNoLeader
	}
	if errors.Is(err, kerr.OffsetOutOfRange) {
		return errDeleted
	}
	return err
}

func (k *kafkaSource) offsetsAt(ctx context.Context, t time.Time) []*int64 {
	found := make([]*int64, len(k.shards))
	k.listOffsets(ctx, max(t.UnixMilli(), 0), readCommitted, func(s *shardState, offset int64, err error) {
		if err == nil {
			found[s.Shard] = &offset
		}
	})
	return found
}

func (k *kafkaSource) read(
	ctx context.Context, s *shardState, from int64, maxBytes int32, visit func(*record) bool,
) (next int64, size int, err error) {
	fetched, throttled, err := kafka.New(k.client).FetchOnce(ctx, kafka.PartitionFetch{
		Topic: k.topic, TopicID: k.id, Partition: s.Shard, Leader: s.broker, Offset: from, MaxBytes: maxBytes,
		MaxWait: kafka.DownloadWait, ReadCommitted: true,
	})
	switch {
	case fetched == nil:
		return from, 0, errNoLeader
	case err != nil:
		return from, 0, shardError(fetched.ErrorCode)
	case len(fetched.RecordBatches) == 0 && throttled:
		return from, 0, errThrottled
	case len(fetched.RecordBatches) == 0:
		return from, 0, errNotReady
	}
	next, err = k.visitBatches(ctx, fetched, from, visit)
	return next, len(fetched.RecordBatches), err
}

// visitBatches calls visit for the committed records at or after from, and returns the offset at which to continue.
func (k *kafkaSource) visitBatches(
	ctx context.Context, p *kmsg.FetchResponseTopicPartition, from int64, visit func(*record) bool,
) (next int64, err error) {
	next = from
	decoder := batchDecoder{large: k.large, maxBytes: max(k.maxDecodedBytes, readDecodedBytes)}
	defer decoder.close()
	aborted := slices.Clone(p.AbortedTransactions)
	rec := record{shard: p.Partition}
	for rest, decoded := p.RecordBatches, 0; decoded < readDecodedBytes; {
		h, batch, more, err := recordbatch.Next(rest)
		if errors.Is(err, recordbatch.ErrShort) {
			break
		} else if err != nil {
			return next, err
		}
		isAborted := func(t kmsg.FetchResponseTopicPartitionAbortedTransaction) bool {
			return h.IsTransactional() && t.ProducerID == h.ProducerID && t.FirstOffset <= h.LastOffset()
		}
		if h.IsControl() {
			aborted = slices.DeleteFunc(aborted, isAborted)
		} else if !slices.ContainsFunc(aborted, isAborted) {
			data, err := decoder.decompress(ctx, h, batch)
			if err != nil {
				return next, err
			}
			decoded += len(data)
			it := recordbatch.Records(h, data)
			for it.Next() {
				if it.Record.Offset >= from && !visit(rec.set(&it.Record)) {
					return it.Record.Offset + 1, nil
				}
			}
			if it.Err() != nil {
				return next, it.Err()
			}
		}
		rest, next = more, max(next, h.NextOffset())
	}
	return next, nil
}

// batchDecoder decompresses the batches of one read.
type batchDecoder struct {
	large      chan struct{} // semaphore for batches above smallDecodedBytes
	holdsLarge bool
	maxBytes   int
}

func (d *batchDecoder) decompress(ctx context.Context, h recordbatch.Header, batch []byte) ([]byte, error) {
	if !d.holdsLarge {
		data, err := recordbatch.DecompressRecords(nil, h, batch, smallDecodedBytes)
		if !errors.Is(err, recordbatch.ErrDecodedTooLarge) {
			return data, err
		}
		select {
		case d.large <- struct{}{}:
			d.holdsLarge = true
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return recordbatch.DecompressRecords(nil, h, batch, d.maxBytes)
}

func (d *batchDecoder) close() {
	if d.holdsLarge {
		<-d.large
	}
}

// maxHeaders is the number of headers per record that the console shows and searches.
const maxHeaders = 100

func (r *record) set(from *recordbatch.Record) *record {
	r.offset, r.key, r.value, r.headers, r.time = from.Offset, from.Key, from.Value, r.headers[:0], time.Time{}
	if from.Timestamp >= 0 {
		r.time = time.UnixMilli(from.Timestamp)
	}
	headers := from.Headers()
	for h, ok := headers.Next(); ok && len(r.headers) < maxHeaders; h, ok = headers.Next() {
		r.headers = append(r.headers, header{h.Key, h.Value})
	}
	return r
}
