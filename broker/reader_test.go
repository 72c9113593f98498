package broker

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestReaderHidesGenerationStarts(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		topic := tb.meta.addTopic(t, "orders", 1, nil)
		v := Reader{Shard: tb.shard(t, topic, 0)}
		tb.mustPublish(t, v.Shard, "a", "b")
		for range 2 {
			tb.setLeader(t, topic, topic.Partitions[0].Leader, v.Bounds().Epoch+1)
			synctest.Wait()
			v = Reader{Shard: tb.shard(t, tb.meta.Image().TopicByID(topic.ID), 0)}
			b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{Control: true})
			b.Append(recordbatch.NoTimestamp, []byte{0, 0, 0, 1}, make([]byte, 6))
			batch, _ := b.Build()
			h, _ := recordbatch.ParseHeader(batch)
			if _, err := v.term.Append(log.AppendInput{Batch: batch, Header: h, Origin: log.OriginCoordinator}); err != nil {
				t.Fatal(err)
			}
			if hw, n := v.Bounds().HighWatermark, v.Available(2, 1000); hw != 2 || n != 0 {
				t.Fatalf("high watermark %d with %d bytes available, want 2 and none", hw, n)
			}
		}
		woken := make(chan error, 1)
		if waiting, err := v.Wait(&Waiter{Until: 3, Notify: func(err error) { woken <- err }}); !waiting {
			t.Fatalf("a reader at the end does not wait: %v", err)
		}
		tb.mustPublish(t, v.Shard, "c")
		if err := <-woken; err != nil || v.Bounds().HighWatermark != 5 {
			t.Fatalf("after a record: %v, bounds %+v", err, v.Bounds())
		}
		for from, want := range []int64{0, 0, 4, 4, 4} {
			chunks, n, err := v.Read(context.Background(), ids.Offset(from), 1<<20, true, nil)
			if err != nil || len(chunks) != 1 {
				t.Fatalf("read from %d: %d chunks, %v", from, len(chunks), err)
			}
			if h, batch, _, _ := recordbatch.Next(chunks[0].Data); h.BaseOffset != want || n != len(batch) {
				t.Errorf("read from %d: %d bytes at offset %d, want only the batch at %d", from, n, h.BaseOffset, want)
			}
			releaseChunks(chunks)
		}
	})
}
