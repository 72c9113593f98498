package goclient

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// kafkaClient implements testClient with franz-go. It routes keys with the native hash, to match nativeClient.
type kafkaClient struct {
	f      *cluster
	router *nativeClient
	client *kgo.Client
	adm    *kadm.Client
}

func newKafkaClient(t *testing.T, f *cluster) *kafkaClient {
	t.Helper()
	cl := f.dialKafka(t, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	return &kafkaClient{f: f, router: newNativeClient(t, f), client: cl, adm: kadm.NewClient(cl)}
}

func (s *kafkaClient) name() string { return "kafka" }

func (s *kafkaClient) shardOf(t *testing.T, name string, key []byte) int32 {
	t.Helper()
	shard, err := s.router.c.ShardOf(timeoutContext(t), stream(name), key)
	must(t, err)
	return int32(shard)
}

func (s *kafkaClient) publish(t *testing.T, name string, key []byte, values ...string) position {
	t.Helper()
	shard := s.shardOf(t, name, key)
	records := make([]*kgo.Record, len(values))
	for i, v := range values {
		records[i] = &kgo.Record{Topic: name, Partition: shard, Key: key, Value: []byte(v)}
	}
	results := s.client.ProduceSync(timeoutContext(t), records...)
	must(t, results.FirstErr())
	return position{uint32(shard), results[0].Record.Offset}
}

type kafkaWriter struct {
	t    *testing.T
	s    *kafkaClient
	name string
}

func (s *kafkaClient) writer(t *testing.T, name string) writer {
	t.Helper()
	return &kafkaWriter{t, s, name}
}

func (w *kafkaWriter) send(key []byte, value string, done func(position)) {
	w.t.Helper()
	r := &kgo.Record{Topic: w.name, Partition: w.s.shardOf(w.t, w.name, key), Key: key, Value: []byte(value)}
	w.s.client.Produce(w.t.Context(), r, func(r *kgo.Record, err error) {
		if err != nil {
			w.t.Errorf("produce %s: %v", value, err)
		} else if done != nil {
			done(position{uint32(r.Partition), r.Offset})
		}
	})
}

func (w *kafkaWriter) flush() {
	w.t.Helper()
	must(w.t, w.s.client.Flush(timeoutContext(w.t)))
}

type kafkaReader struct {
	t      *testing.T
	client *kgo.Client
	got    []*kgo.Record
}

func (s *kafkaClient) subscribe(t *testing.T, name string, shard uint32, from int64) reader {
	t.Helper()
	// Resolve the start offset now, before the caller publishes.
	if start, end := s.bounds(t, name, shard); from == fromLatest {
		from = end
	} else if from == fromEarliest {
		from = start
	}
	cl := s.f.dialKafka(t, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{name: {int32(shard): kgo.NewOffset().At(from)}}), kgo.FetchMaxWait(time.Second))
	return &kafkaReader{t: t, client: cl}
}

func (r *kafkaReader) next() record {
	r.t.Helper()
	ctx := timeoutContext(r.t)
	for len(r.got) == 0 {
		fetches := r.client.PollFetches(ctx)
		must(r.t, ctx.Err())
		// Ignore fetch errors: the client reconnects automatically.
		fetches.EachRecord(func(rec *kgo.Record) { r.got = append(r.got, rec) })
	}
	rec := r.got[0]
	r.got = r.got[1:]
	return record{shard: uint32(rec.Partition), offset: rec.Offset, value: string(rec.Value), at: rec.Timestamp}
}

func (r *kafkaReader) close() { r.client.Close() }

func (s *kafkaClient) bounds(t *testing.T, name string, shard uint32) (start, end int64) {
	t.Helper()
	starts, err := s.adm.ListStartOffsets(timeoutContext(t), name)
	must(t, err)
	ends, err := s.adm.ListEndOffsets(timeoutContext(t), name)
	must(t, err)
	must(t, starts.Error())
	must(t, ends.Error())
	first, _ := starts.Lookup(name, int32(shard))
	last, _ := ends.Lookup(name, int32(shard))
	return first.Offset, last.Offset
}

func (s *kafkaClient) offsetAt(t *testing.T, name string, shard uint32, at time.Time) int64 {
	t.Helper()
	offsets, err := s.adm.ListOffsetsAfterMilli(timeoutContext(t), at.UnixMilli(), name)
	must(t, err)
	must(t, offsets.Error())
	found, _ := offsets.Lookup(name, int32(shard))
	if found.Timestamp < 0 {
		return -1 // kadm returns the end offset if no record matches
	}
	return found.Offset
}
