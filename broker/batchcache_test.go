package broker

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

// jobBatch returns 100 records of 1 KB. Each has its index as the key, and the label and the index as the value.
func jobBatch(t *testing.T, label string, options recordbatch.BuilderOptions) []byte {
	t.Helper()
	b := recordbatch.NewBuilder(nil, options)
	for i := range 100 {
		b.Append(time.Now().UnixMilli(), fmt.Append(nil, i), fmt.Appendf(nil, "%-1000s", fmt.Sprint(label, i)))
	}
	batch, err := b.Build()
	testutil.Must(t, err)
	return batch
}

func appendJobBatch(t *testing.T, s *Shard, label string, codec recordbatch.Codec) {
	t.Helper()
	_, err := s.Append(AppendInput{Records: jobBatch(t, label, recordbatch.BuilderOptions{Codec: codec}), ZstdAllowed: true})
	testutil.Must(t, err)
	synctest.Wait()
}

// readJob returns the first value from an offset on in one batch, followed by " cached" if that was decoded already.
func readJob(t *testing.T, v Reader, from ids.Offset) (value string) {
	t.Helper()
	chunks, decoded, err := v.ReadRecords(t.Context(), from, 1)
	defer releaseChunks(chunks)
	if testutil.Must(t, err); len(chunks) == 0 {
		return ""
	}
	r, err := recordbatch.NewRecordReaderAt(chunks[0].Data, decoded, int64(from), 1<<20)
	testutil.Must(t, err)
	defer r.Close()
	for value == "" && r.Next() {
		if r.Record.Offset >= int64(from) {
			value = strings.TrimSpace(string(r.Record.Value))
		}
	}
	if decoded != nil {
		value += " cached"
	}
	return value
}

// wantJobReads reads an offset once for each element of want.
func wantJobReads(t *testing.T, v Reader, from ids.Offset, want ...string) {
	t.Helper()
	for i, want := range want {
		if got := readJob(t, v, from); got != want {
			t.Fatalf("read %d at offset %d: got %q, want %q", i+1, from, got, want)
		}
	}
}

// cachedShard returns a new shard whose only batch is cached.
func (tb *testBroker) cachedShard(t *testing.T, topic *metadata.Topic, label string) *Shard {
	t.Helper()
	s := tb.shard(t, topic, 0)
	appendJobBatch(t, s, label, recordbatch.CodecGzip)
	wantJobReads(t, s.Committed(), 50, label+"50", label+"50 cached")
	return s
}

func TestBatchCacheDecodesABatchOnce(t *testing.T) {
	for codec := recordbatch.CodecNone; codec.Known(); codec++ {
		runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
			v := tb.shard(t, tb.meta.addTopic(t, "t", 1, nil), 0).Committed()
			appendJobBatch(t, v.Shard, "a", codec)
			appendJobBatch(t, v.Shard, "b", codec)
			tb.mustPublish(t, v.Shard, "small0", "small1")
			wantJobReads(t, v, 0, "a0", "a0", "a0")
			wantJobReads(t, v, 201, "small1", "small1", "small1")
			wantJobReads(t, v, 202, "")
			wantJobReads(t, v, 1, "a1")
			_, first, _ := v.ReadRecords(t.Context(), 1, 1<<20)
			for offset := range ids.Offset(100) {
				if chunks, decoded, _ := v.ReadRecords(t.Context(), offset, 1<<20); decoded != first || len(chunks) != 1 {
					t.Fatalf("%v: the batch was decoded again at offset %d", codec, offset)
				}
				wantJobReads(t, v, offset, fmt.Sprint("a", offset, " cached"))
			}
			wantJobReads(t, v, 100, "b0")
			if used, want := tb.b.batches.memory.Used(), int64(first.Bytes()+batchEntryBytes); used != want {
				t.Errorf("%v: %d bytes are charged, want %d", codec, used, want)
			}
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			if _, _, err := v.ReadRecords(ctx, 1, 1); !errors.Is(err, context.Canceled) {
				t.Errorf("got %v after the context has ended", err)
			}
		})
	}
}

func TestBatchCacheIgnoresInMemoryStreams(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addStream(t, "t", "s", false, 1), 0)
		tb.mustPublish(t, s, strings.Repeat("a", minCachedBatchBytes), "b")
		wantJobReads(t, s.Committed(), 1, "b", "b", "b")
	})
}

func TestBatchCacheSeparatesTenantsAndRecreatedTopics(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		topic := tb.meta.addStream(t, "first", "jobs", true, 1)
		old := tb.cachedShard(t, topic, "old")
		tb.cachedShard(t, tb.meta.addStream(t, "other", "jobs", true, 1), "other")
		wantJobReads(t, old.Committed(), 50, "old50 cached")

		tb.meta.update(func(b *metadata.Builder) { b.DeleteTopic(topic) })
		synctest.Wait()
		if _, decoded, err := old.Committed().ReadRecords(t.Context(), 50, 1); err == nil || decoded != nil {
			t.Error("read a deleted topic")
		}
		again := *topic
		again.ID[15]++
		tb.meta.update(func(b *metadata.Builder) { testutil.Must(t, b.PutTopic(&again)) })
		tb.cachedShard(t, tb.meta.Image().TopicByID(again.ID), "new")
	})
}

func TestBatchCacheDoesNotOutliveATerm(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		old := tb.cachedShard(t, tb.meta.addTopic(t, "t", 1, nil), "a")
		lead := func(leader ids.BrokerID) *metadata.Topic {
			defer synctest.Wait()
			return tb.meta.changeTopic(t, old.id.Topic, func(topic *metadata.Topic) {
				topic.Partitions[0].Leader = leader
				topic.Partitions[0].Epoch++
			})
		}
		lead(ids.NoBroker)
		if _, _, err := old.Committed().ReadRecords(t.Context(), 50, 1); err == nil || !errors.Is(err, old.term.Ended()) {
			t.Errorf("got %v in an ended term", err)
		}
		// A truncation between two terms keeps the segment, so only the term tells the batches at an offset apart.
		wantJobReads(t, tb.shard(t, lead(self), 0).Committed(), 50, "a50", "a50 cached")
	})
}

func TestBatchCacheHidesDeletedRecords(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		s := tb.cachedShard(t, tb.meta.addTopic(t, "t", 1, nil), "a")
		_, err := s.DeleteRecords(t.Context(), 50)
		testutil.Must(t, err)
		_, _, err = s.Committed().ReadRecords(t.Context(), 49, 1)
		wantKind(t, "below the start", err, errcode.OffsetOutOfRange)
		wantJobReads(t, s.Committed(), 50, "a50 cached")
	})
}

func TestBatchCacheHidesRecordsAfterAFailedSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFault(vfstest.NewMem())
		tb := newTestBroker(t, newStubMetadata(), disk, log.SyncPeriodic)
		s := tb.cachedShard(t, tb.meta.addTopic(t, "t", 1, nil), "a")
		disk.Add(vfstest.Rule{Err: syscall.EIO, Match: func(op vfstest.Op) bool {
			return isSync(op) && strings.HasSuffix(op.Path, ".log")
		}})
		_ = s.log.Sync()
		synctest.Wait()
		_, _, want := s.Committed().Read(t.Context(), 50, 1, true, nil)
		if _, _, err := s.Committed().ReadRecords(t.Context(), 50, 1); want == nil || !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	})
}

func TestBatchCacheFollowsCompaction(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		configs := map[string]string{"cleanup.policy": "compact", "segment.ms": "1000", "min.cleanable.dirty.ratio": "0"}
		s := tb.cachedShard(t, tb.meta.addTopic(t, "t", 1, configs), "a")
		for _, key := range []string{"50", "last"} {
			time.Sleep(2 * time.Second) // the append starts a segment
			b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
			b.Append(time.Now().UnixMilli(), []byte(key), []byte("new"))
			batch, _ := b.Build() // Append rejects an invalid batch
			_, err := s.Append(AppendInput{Records: batch})
			testutil.Must(t, err)
		}
		// Frequent reads keep the entry from expiring.
		for start := time.Now(); readJob(t, s.Committed(), 50) == "a50 cached"; time.Sleep(time.Second) {
			if time.Since(start) > 10*time.Minute {
				t.Fatal("the replaced record is still read")
			}
		}
		wantJobReads(t, s.Committed(), 50, "a51 cached", "a51 cached")
		wantEmptyBatchCache(t, tb)
	})
}

func TestBatchCacheHoldsOnlyCommittedTransactions(t *testing.T) {
	for commit, want := range map[bool][]string{true: {"a50", "a50 cached"}, false: {"", "", ""}} {
		runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
			s := tb.shard(t, tb.meta.addTopic(t, "t", 1, nil), 0)
			in := AppendInput{RequireAll: true, Records: jobBatch(t, "a", recordbatch.BuilderOptions{
				Producer: &recordbatch.Producer{ID: 7}, Transactional: true,
			})}
			in.Verification, _ = s.BeginVerification(7, 0)
			_, err := s.Append(in)
			testutil.Must(t, err)
			synctest.Wait()
			wantJobReads(t, Reader{Shard: s}, 50, "a50", "a50", "a50")
			wantJobReads(t, s.Committed(), 50, "", "")
			wait, err := tb.b.WriteMarker(t.Context(), s.id, ids.NoEpoch, replica.EndTransaction{ProducerID: 7, Commit: commit})
			testutil.Must(t, err)
			testutil.Must(t, wait())
			wantJobReads(t, Reader{Shard: s, Isolation: ReadStable}, 50, "a50", "a50", "a50")
			wantJobReads(t, s.Committed(), 50, want...)
		})
	}
}

// wantEmptyBatchCache lets the entries expire.
func wantEmptyBatchCache(t *testing.T, tb *testBroker) {
	t.Helper()
	time.Sleep(2 * batchExpiryInterval)
	synctest.Wait()
	if c := tb.b.batches; c.memory.Used() != 0 || len(c.shards) != 0 {
		t.Errorf("%d bytes and %d shards remain", c.memory.Used(), len(c.shards))
	}
}

func TestBatchCacheExpiresOnlyIdleEntries(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		s := tb.cachedShard(t, tb.meta.addTopic(t, "t", 1, nil), "a")
		for range 4 {
			time.Sleep(batchExpiryInterval - time.Second)
			wantJobReads(t, s.Committed(), 50, "a50 cached")
		}
		wantEmptyBatchCache(t, tb)
	})
}

func TestBatchCacheKeepsItsEntriesWhenMoreBatchesAreActiveThanFit(t *testing.T) {
	node := budget.NewNode(2_500_000) // the cache holds two batches
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		v := tb.shard(t, tb.meta.addTopic(t, "t", 1, nil), 0).Committed()
		for range 3 {
			appendJobBatch(t, v.Shard, "a", recordbatch.CodecGzip)
		}
		wantJobReads(t, v, 1, "a1", "a1 cached")
		wantJobReads(t, v, 101, "a1", "a1 cached")
		for range 3 {
			wantJobReads(t, v, 201, "a1")
			wantJobReads(t, v, 1, "a1 cached")
			wantJobReads(t, v, 101, "a1 cached")
		}
		// The first batch is finished, so it is replaced.
		wantJobReads(t, v, 201, "a1", "a1 cached")
		wantJobReads(t, v, 101, "a1 cached")
		wantJobReads(t, v, 1, "a1")

		// A batch that exceeds the whole cache evicts nothing.
		tb.mustPublish(t, v.Shard, strings.Repeat("v", 300_000), "large")
		wantJobReads(t, v, 301, "large", "large", "large")
		wantJobReads(t, v, 201, "a1 cached")
		wantEmptyBatchCache(t, tb)
	}, func(o *Options) { o.Memory = node })
}

func TestBatchCacheYieldsItsMemory(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		node := tb.b.opts.Memory
		go node.Reclaim(t.Context())
		s := tb.cachedShard(t, tb.meta.addTopic(t, "t", 1, nil), "a")
		chunks, decoded, err := s.Committed().ReadRecords(t.Context(), 50, 1)
		testutil.Must(t, err)
		for _, c := range []budget.Component{budget.Queues, budget.KafkaRequests, budget.KafkaResponses} {
			node.Share(c).Charge(2_500_000)
			defer node.Share(c).Release(2_500_000)
		}
		time.Sleep(time.Second)
		if used := node.Share(budget.DecodedBatches).Used(); used != 0 {
			t.Errorf("%d bytes remain under pressure", used)
		}
		if decoded == nil || recordbatch.CheckCRC(chunks[0].Data) != nil {
			t.Error("the eviction has changed a batch that is in use")
		}
		wantJobReads(t, s.Committed(), 50, "a50", "a50", "a50")
	}, func(o *Options) { o.Memory = budget.NewNode(1_500_000) })
}

func TestBatchCacheDecodesOnlyLiveCandidates(t *testing.T) {
	c, s := newBatchCache(nil), new(Shard)
	batch := jobBatch(t, "a", recordbatch.BuilderOptions{Codec: recordbatch.CodecGzip})
	h, _ := recordbatch.ParseHeader(batch)
	candidate := func() *batchEntry {
		c.addCandidate(s, &h)
		e, _ := c.lookUp(s, 1)
		return e
	}
	replaced, e := candidate(), candidate()
	if c.decode(replaced, &h, batch, log.Version{}) != nil {
		t.Error("decoded an evicted entry")
	}
	damaged := append([]byte{}, batch...)
	damaged[len(damaged)/2]++
	if c.decode(e, &h, damaged, log.Version{}) != nil || c.decode(e, &h, batch, log.Version{}) != nil {
		t.Error("a damaged batch was decoded, or tried again")
	}
	if e = candidate(); !c.startDecoding(e, 1000) || c.startDecoding(e, 1000) {
		t.Error("want exactly one reader to decode a batch")
	}
	c.expire()
	c.expire()
	c.finishDecoding(e, 1000, cachedBatch{decoded: new(recordbatch.Decoded)})
	if c.memory.Used() != 0 {
		t.Errorf("%d bytes remain after an eviction during decoding", c.memory.Used())
	}
	c.memory.Charge(c.memory.Limit())
	if candidate() != nil {
		t.Error("added a candidate without memory")
	}
}

func TestBatchCacheReplacesACandidateWithOtherOffsets(t *testing.T) {
	for _, h := range []recordbatch.Header{{BaseOffset: 10, LastOffsetDelta: 89}, {LastOffsetDelta: 150}} {
		runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
			s := tb.shard(t, tb.meta.addTopic(t, "t", 1, nil), 0)
			appendJobBatch(t, s, "a", recordbatch.CodecGzip)
			tb.b.batches.addCandidate(s, &h)
			wantJobReads(t, s.Committed(), 50, "a50", "a50 cached")
		})
	}
}

func TestBatchCacheReturnsOnlyTheBatchThatItHasDecoded(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		v := tb.shard(t, tb.meta.addTopic(t, "t", 1, nil), 0).Committed()
		appendJobBatch(t, v.Shard, "a", recordbatch.CodecGzip)
		appendJobBatch(t, v.Shard, "b", recordbatch.CodecGzip)
		wantJobReads(t, v, 50, "a50")
		defer tb.expectBuffersBack(t)()
		chunks, decoded, err := v.ReadRecords(t.Context(), 50, 1<<20)
		if err != nil || decoded == nil || len(chunks) != 1 || len(chunks[0].Data) != len(decoded.Batch()) {
			t.Errorf("got %d chunks, %v; want the first batch", len(chunks), err)
		}
	}, func(o *Options) { o.Shared.Tail = log.NewTailCache(nil, -1, o.Shared.Pool, nil) }) // a cache would keep the buffers
}
