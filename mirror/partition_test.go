package mirror

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// checkedLog fails the test unless its appends are valid and contiguous.
type checkedLog struct {
	t          *testing.T
	start, end ids.Offset
	last       []byte
	appends    int
}

func (l *checkedLog) Topic() *metadata.Topic {
	return &metadata.Topic{
		Config: kafkaconfig.DefaultTopicConfig(), Mirror: &metadata.MirroredTopic{Shards: make([]metadata.MirroredShard, 1)},
	}
}

func (l *checkedLog) Bounds() broker.Bounds {
	return broker.Bounds{Start: l.start, HighWatermark: l.end, End: l.end}
}
func (l *checkedLog) LastBatch() ([]byte, error)                 { return l.last, nil }
func (l *checkedLog) OpenTransactions() []broker.ProducerState   { return nil }
func (l *checkedLog) ExcessSegments() int                        { return 0 }
func (l *checkedLog) IsDiskNearlyFull() bool                     { return false }
func (l *checkedLog) IsTiered() bool                             { return false }
func (l *checkedLog) HasAmpleDisk() bool                         { return true }
func (l *checkedLog) UncommittedBytes(int) int                   { return 0 }
func (l *checkedLog) Settle(context.Context) (ids.Offset, error) { return l.end, nil }
func (l *checkedLog) Commit(bool)                                {}

func (l *checkedLog) AppendBatch(h recordbatch.Header, data []byte) error {
	if h.IsControl() || recordbatch.CheckCRC(data) != nil {
		l.t.Fatalf("appended an invalid batch: %+v", h)
	}
	return l.store(h, data)
}

func (l *checkedLog) AppendMarker(at ids.Offset, m recordbatch.Marker, timestamp int64) error {
	data, err := m.Build(timestamp)
	if err != nil {
		return err
	}
	recordbatch.SetBaseOffset(data, int64(at))
	h, err := recordbatch.ParseHeader(data)
	return errors.Join(err, l.store(h, data))
}

func (l *checkedLog) store(h recordbatch.Header, data []byte) error {
	if ids.Offset(h.BaseOffset) != l.end || h.NextOffset() <= h.BaseOffset {
		l.t.Fatalf("appended offsets %d to %d at %d", h.BaseOffset, h.LastOffset(), l.end)
	}
	if l.appends++; l.appends > 1000 {
		return errors.New("the disk is full")
	}
	l.end, l.last = ids.Offset(h.NextOffset()), data
	return nil
}

func (l *checkedLog) AdvanceStart(to ids.Offset) error {
	if to < l.start || to > l.end {
		l.t.Fatalf("moved the start of [%d, %d) to %d", l.start, l.end, to)
	}
	l.start = to
	return nil
}

func buildBatch(o recordbatch.BuilderOptions, keys ...string) batch {
	b := recordbatch.NewBuilder(nil, o)
	for _, key := range keys {
		b.Append(1, []byte(key), nil)
	}
	data, _ := b.Build()
	h, _ := recordbatch.ParseHeader(data)
	return batch{h, data}
}

func TestBatchesMatchByTheRecordsThatBothHave(t *testing.T) {
	full := buildBatch(recordbatch.BuilderOptions{}, "a", "b", "c")
	compact := func(b batch, keep int32) batch {
		data, res, err := recordbatch.Rebuild(nil, b.data, recordbatch.RebuildOptions{
			Keep: func(r *recordbatch.Record) bool { return r.OffsetDelta == keep },
		})
		if err != nil {
			t.Fatal(err)
		}
		return batch{res.Header, data}
	}
	other := buildBatch(recordbatch.BuilderOptions{}, "a", "x", "c")
	for name, c := range map[string]struct {
		remote batch
		same   bool
	}{
		"compacted":               {compact(full, 1), true},
		"compacted and different": {compact(other, 1), false},
		"different":               {other, false},
		"shorter":                 {buildBatch(recordbatch.BuilderOptions{}, "a", "b"), false},
		"another producer":        {buildBatch(recordbatch.BuilderOptions{Producer: &recordbatch.Producer{ID: 1}}, "a", "b", "c"), false},
	} {
		if same, err := sameBatch(&full, &c.remote, 1<<20); err != nil || same != c.same {
			t.Errorf("%s: got %v, %v", name, same, err)
		}
	}
}

// FuzzFetchResponse applies two responses, each over a new connection so that the second is compared with the first.
func FuzzFetchResponse(f *testing.F) {
	encode := func(start, end int64, batches ...batch) []byte {
		p := kmsg.FetchResponseTopicPartition{LogStartOffset: start, HighWatermark: end}
		for _, b := range batches {
			p.RecordBatches = append(p.RecordBatches, b.data...)
		}
		topic := kmsg.FetchResponseTopic{Partitions: []kmsg.FetchResponseTopicPartition{p}}
		return (&kmsg.FetchResponse{Version: fetchByIDVersion, Topics: []kmsg.FetchResponseTopic{topic}}).AppendTo(nil)
	}
	producer := &recordbatch.Producer{ID: 7}
	first := buildBatch(recordbatch.BuilderOptions{BaseOffset: 5, Producer: producer, Transactional: true}, "a", "b")
	marker := buildBatch(recordbatch.BuilderOptions{BaseOffset: 9, Producer: producer, Control: true}, "\x00\x00\x00\x01")
	zipped := buildBatch(recordbatch.BuilderOptions{BaseOffset: 1 << 33, Codec: recordbatch.CodecGzip}, "c")
	f.Add(encode(6, 7, first), encode(6, 1<<34, first, marker, zipped), false)
	f.Add(encode(0, 10, first, marker), encode(1<<62, 1<<62), true)
	f.Fuzz(func(t *testing.T, one, two []byte, fixChecksums bool) {
		l := &checkedLog{t: t}
		p := newPartition(ids.ShardID{}, l)
		for _, data := range [][]byte{one, two} {
			resp := kmsg.FetchResponse{Version: fetchByIDVersion}
			if resp.ReadFrom(append([]byte(nil), data...)) != nil {
				return
			}
			results, _ := indexResults(&resp)
			r := results[resultKeyOf(p.name, p.route, resp.Version)]
			if r == nil {
				continue
			}
			for rest := r.RecordBatches; fixChecksums; {
				_, b, tail, err := recordbatch.Next(rest)
				if err != nil {
					break
				}
				recordbatch.UpdateCRC(b)
				rest = tail
			}
			p.checked = link{}
			before, now := l.end, time.Unix(0, 0)
			_, err := p.store(t.Context(), &fetched{
				offset: p.fetchOffset(nil), sent: now, received: now, maxBatchBytes: 1 << 20,
				reportMissed: func(context.Context, ids.ShardID, ids.Offset, ids.Offset) error { return nil },
			}, r)
			if p.finish(err, now); l.end > max(before, ids.Offset(r.HighWatermark)) {
				t.Fatalf("the copy ends at %d, after the source's %d", l.end, r.HighWatermark)
			}
		}
	})
}
