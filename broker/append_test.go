package broker

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestAppendAndReadAcrossReopening(t *testing.T) {
	f := newFixture(t, log.SyncPeriodic)
	topic := f.meta.addTopic(t, "orders", 2, nil)
	s := f.shard(t, topic, 1)
	if res := f.append(t, s, "a", "b"); res.Base != 0 || res.Next != 2 || res.AppendTime != -1 || res.Records != 2 {
		t.Errorf("first append = %+v", res)
	}
	if res := f.append(t, s, "c"); res.Base != 2 {
		t.Errorf("second append at %d, want 2", res.Base)
	}
	if got := readValues(t, s, 1); len(got) != 2 || got[0] != "b" {
		t.Errorf("read %q", got)
	}
	image := f.fs.ProcessKillImage()
	g := &fixture{meta: f.meta, now: f.now}
	g.open(t, image, log.SyncPeriodic)
	if got := readValues(t, g.shard(t, topic, 1), 0); len(got) != 3 {
		t.Errorf("after a kill read %q, want three records", got)
	}
}

func TestOnCommitWaitsForTheSync(t *testing.T) {
	f := newFixture(t, log.SyncOnCommit)
	s := f.shard(t, f.meta.addTopic(t, "orders", 1, nil), 0)
	res := f.append(t, s, "a")
	done := make(chan error, 1)
	w := &Waiter{Until: res.Next, Notify: func(err error) { done <- err }}
	waiting, err := s.Wait(w)
	if err != nil {
		t.Fatal(err)
	}
	if waiting {
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}
	if b := s.Bounds(); b.HighWatermark != 1 {
		t.Errorf("high watermark %d, want 1", b.HighWatermark)
	}
}

func TestTopicSettingsAreHonoured(t *testing.T) {
	f := newFixture(t, log.SyncPeriodic)
	s := f.shard(t, f.meta.addTopic(t, "stamped", 1, map[string]string{
		"message.timestamp.type": "LogAppendTime", "compression.type": "zstd",
	}), 0)
	f.now = f.now.Add(time.Hour)
	res, err := s.Append(AppendInput{Records: f.batch(t, recordbatch.CodecGzip, "x")})
	if err != nil {
		t.Fatal(err)
	}
	if res.AppendTime != f.now.UnixMilli() {
		t.Errorf("append time %d, want %d", res.AppendTime, f.now.UnixMilli())
	}
	chunks, _, err := s.Read(context.Background(), 0, 1<<20, true, nil)
	if err != nil || len(chunks) != 1 {
		t.Fatalf("read: %d chunks, %v", len(chunks), err)
	}
	h, err := recordbatch.ParseHeader(chunks[0].Data)
	if err != nil || h.Codec() != recordbatch.CodecZstd || !h.LogAppendTime() || h.MaxTimestamp != f.now.UnixMilli() {
		t.Errorf("stored header %+v, %v: want zstd, LogAppendTime, the broker's time", h, err)
	}
	if err := recordbatch.CheckCRC(chunks[0].Data); err != nil {
		t.Error(err)
	}
	chunks[0].Ref.Release()

	tests := []struct {
		name      string
		overrides map[string]string
		in        AppendInput
		want      errcode.Kind
	}{
		{
			"too large",
			map[string]string{"max.message.bytes": "100"},
			AppendInput{Records: f.batch(t, recordbatch.CodecNone, string(make([]byte, 200)))},
			errcode.BatchTooLarge,
		},
		{"too new", nil, AppendInput{Records: func() []byte {
			late := *f
			late.now = f.now.Add(2 * time.Hour)
			return late.batch(t, recordbatch.CodecNone, "x")
		}()}, errcode.InvalidTimestamp},
		{"zstd not allowed", nil, AppendInput{Records: f.batch(t, recordbatch.CodecZstd, "x")}, errcode.UnsupportedCodec},
		{"no key", map[string]string{"cleanup.policy": "compact"}, AppendInput{Records: func() []byte {
			b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{Codec: recordbatch.CodecLZ4})
			b.Append(f.now.UnixMilli(), nil, []byte("v"))
			out, err := b.Build()
			if err != nil {
				t.Fatal(err)
			}
			return out
		}()}, errcode.InvalidRecord},
	}
	for i, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			s := f.shard(t, f.meta.addTopic(t, string(rune('a'+i))+"topic", 1, tc.overrides), 0)
			if _, err := s.Append(tc.in); errcode.Of(err) != tc.want {
				t.Errorf("append: %v (%v), want %v", err, errcode.Of(err), tc.want)
			}
			if b := s.Bounds(); b.End != 0 {
				t.Errorf("log end offset = %d after a rejected append, want 0", b.End)
			}
		})
	}
}

// BenchmarkAppend measures the Kafka produce path with one writer and with concurrent writers.
func BenchmarkAppend(b *testing.B) {
	for _, tc := range []struct {
		name     string
		shards   int
		parallel bool
	}{{"alone", 1, false}, {"one_shard", 1, true}, {"eight_shards", 8, true}} {
		b.Run(tc.name, func(b *testing.B) {
			tb := newDiskBroker(b)
			topic := tb.meta.addStream(b, "t", "s", true, tc.shards)
			builder := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{LeaderEpoch: -1})
			builder.Append(tb.b.opts.Now().UnixMilli(), nil, []byte(strings.Repeat("x", 1000)))
			raw, err := builder.Build()
			if err != nil {
				b.Fatal(err)
			}
			var next atomic.Int32
			run := func(more func() bool) {
				s := tb.shard(b, topic, next.Add(1)%int32(tc.shards))
				batch := make([]byte, len(raw))
				for more() {
					copy(batch, raw)
					if _, err := s.Append(AppendInput{Records: batch}); err != nil {
						b.Error(err)
						return
					}
				}
			}
			b.ReportAllocs()
			b.SetBytes(1000)
			if !tc.parallel {
				run(b.Loop)
				return
			}
			b.SetParallelism(8)
			b.RunParallel(func(pb *testing.PB) { run(pb.Next) })
		})
	}
}
