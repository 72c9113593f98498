package kafkaproto

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// newFetchRequest returns a version 12 request that reads the partitions from offset 0, without a session or waiting.
func newFetchRequest(topic string, partitions ...int32) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.SetVersion(12)
	req.MinBytes, req.MaxBytes = 1, 50<<20
	req.SessionEpoch = -1
	tp := kmsg.NewFetchRequestTopic()
	tp.Topic = topic
	for _, index := range partitions {
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition, p.PartitionMaxBytes = index, 1<<20
		tp.Partitions = append(tp.Partitions, p)
	}
	req.Topics = append(req.Topics, tp)
	return req
}

// appendValues appends a single-record batch for each value and returns the stored bytes.
func appendValues(t testing.TB, sh *fakeShard, values ...string) []byte {
	t.Helper()
	var all []byte
	for _, v := range values {
		ref := buf.Wrap(makeBatch(t, 1, []byte(v)))
		if _, err := sh.Append(appendInput(ref)); err != nil {
			t.Fatal(err)
		}
		all = append(all, ref.Bytes()...)
	}
	return all
}

func TestFetchVersions(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("ns", "a", 2)
	stored := appendValues(t, h.backend.shard(topic, 1), "one", "two", "three")
	c := h.dial()
	for version := int16(4); version <= 18; version++ {
		for _, committed := range []int8{0, 1} {
			req := newFetchRequest("ns.a", 1, 0)
			req.SetVersion(version)
			req.IsolationLevel = committed
			if version >= 13 {
				req.Topics[0].Topic, req.Topics[0].TopicID = "", topic.ID
			}
			resp := c.roundTrip(req).(*kmsg.FetchResponse)
			if resp.ErrorCode != 0 || resp.SessionID != 0 || len(resp.Topics) != 1 ||
				len(resp.Topics[0].Partitions) != 2 {
				t.Fatalf("v%d: %+v", version, resp)
			}
			if version < 13 && resp.Topics[0].Topic != "ns.a" || version >= 13 && resp.Topics[0].TopicID != topic.ID {
				t.Errorf("v%d: topic %q %x", version, resp.Topics[0].Topic, resp.Topics[0].TopicID)
			}
			got := resp.Topics[0].Partitions[0]
			want := kmsg.NewFetchResponseTopicPartition()
			want.Partition, want.HighWatermark, want.LastStableOffset, want.RecordBatches = 1, 3, 3, stored
			want.LogStartOffset, want.PreferredReadReplica = got.LogStartOffset, -1
			if version >= 5 {
				want.LogStartOffset = 0
			}
			if committed == 1 {
				want.AbortedTransactions = []kmsg.FetchResponseTopicPartitionAbortedTransaction{}
			}
			if diff := cmp.Diff(want, got, cmp.AllowUnexported(kmsg.Tags{})); diff != "" {
				t.Errorf("v%d isolation %d: %s", version, committed, diff)
			}
			empty := resp.Topics[0].Partitions[1]
			if empty.RecordBatches == nil || len(empty.RecordBatches) != 0 || empty.HighWatermark != 0 {
				t.Errorf("v%d: empty partition %+v", version, empty)
			}
		}
	}
}

func TestFetchErrors(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("default", "a", 1)
	sh := h.backend.shard(topic, 0)
	appendValues(t, sh, "a", "b", "c", "d")
	sh.mu.Lock()
	sh.start, sh.hw = 1, 3
	sh.mu.Unlock()
	moved := h.backend.addRemoteTopic("moved")
	c := h.dial()
	cases := []struct {
		name   string
		topic  string
		change func(*kmsg.FetchRequestTopicPartition)
		want   int16
	}{
		{"below the log start", "a", func(p *kmsg.FetchRequestTopicPartition) { p.FetchOffset = 0 }, 1},
		{"above the log end", "a", func(p *kmsg.FetchRequestTopicPartition) { p.FetchOffset = 5 }, 1},
		{"negative", "a", func(p *kmsg.FetchRequestTopicPartition) { p.FetchOffset = -1 }, 1},
		{"between high watermark and log end", "a", func(p *kmsg.FetchRequestTopicPartition) { p.FetchOffset = 4 }, 0},
		{"older leader epoch", "a", func(p *kmsg.FetchRequestTopicPartition) {
			p.FetchOffset, p.CurrentLeaderEpoch = 1, 2
		}, 74},
		{"newer leader epoch", "a", func(p *kmsg.FetchRequestTopicPartition) {
			p.FetchOffset, p.CurrentLeaderEpoch = 1, 4
		}, 75},
		{"current leader epoch", "a", func(p *kmsg.FetchRequestTopicPartition) {
			p.FetchOffset, p.CurrentLeaderEpoch = 1, 3
		}, 0},
		{"unknown topic", "nope", func(*kmsg.FetchRequestTopicPartition) {}, 3},
		{"unknown partition", "a", func(p *kmsg.FetchRequestTopicPartition) { p.Partition = 9 }, 3},
		{"illegal name", "a/b", func(*kmsg.FetchRequestTopicPartition) {}, 3},
		{"not the leader", "moved", func(*kmsg.FetchRequestTopicPartition) {}, 6},
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			req := newFetchRequest(tc.topic, 0)
			tc.change(&req.Topics[0].Partitions[0])
			p := c.roundTrip(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]
			if p.ErrorCode != tc.want {
				t.Errorf("error %d, want %d", p.ErrorCode, tc.want)
			}
			if tc.want != 0 && (p.HighWatermark != -1 || p.LastStableOffset != -1 || p.LogStartOffset != -1 ||
				len(p.RecordBatches) != 0) {
				t.Errorf("got %+v, want offsets of -1 and no records", p)
			}
			if tc.want == 0 && (p.HighWatermark != 3 || p.LogStartOffset != 1) {
				t.Errorf("fields: %+v", p)
			}
		})
	}
	byID := newFetchRequest("", 0)
	byID.SetVersion(16)
	byID.Topics[0].TopicID = [16]byte{9}
	if p := c.roundTrip(byID).(*kmsg.FetchResponse).Topics[0].Partitions[0]; p.ErrorCode != 100 {
		t.Errorf("unknown topic ID: %d, want 100", p.ErrorCode)
	}
	byID.Topics[0].TopicID = moved.ID
	resp := c.roundTrip(byID).(*kmsg.FetchResponse)
	if p := resp.Topics[0].Partitions[0]; p.ErrorCode != 6 || p.CurrentLeader.LeaderID != 2 || len(resp.Brokers) != 1 {
		t.Errorf("not the leader in v16: %+v %+v", p, resp.Brokers)
	}
	replica := newFetchRequest("a", 0)
	replica.ReplicaID = 0 // the lowest ID of a broker
	if p := c.roundTrip(replica).(*kmsg.FetchResponse).Topics[0].Partitions[0]; p.ErrorCode != 29 {
		t.Errorf("replica: %d, want 29", p.ErrorCode)
	}
}

// A consumer truncates its position to the diverging epoch's end, so it must get no records with it (KIP-320).
func TestFetchDivergingEpoch(t *testing.T) {
	runFake(t, 2, nil, func(t *testing.T, _ *harness, c *client, shards []*fakeShard) {
		appendValues(t, shards[0], "a", "b", "c", "d")
		appendValues(t, shards[1], "a", "b", "c", "d")
		shards[0].set(func() { shards[0].firstEpochEnd = 2 })
		for _, tc := range []struct {
			name              string
			lastEpoch, epoch  int32
			offset, endOffset int64
			kind              errcode.Kind
		}{
			{name: "at the end of an earlier epoch", lastEpoch: 1, offset: 2, epoch: -1, endOffset: -1},
			{name: "past the end of an earlier epoch", lastEpoch: 1, offset: 3, epoch: 1, endOffset: 2},
			{name: "in an epoch that the log lacks", lastEpoch: 2, offset: 2, epoch: 1, endOffset: 2},
			{name: "in the current epoch", lastEpoch: 3, offset: 3, epoch: -1, endOffset: -1},
			{name: "past the end of the log", lastEpoch: 3, offset: 5, epoch: 3, endOffset: 4},
			{name: "future epoch", lastEpoch: 4, offset: 3, epoch: -1, endOffset: -1, kind: errcode.OffsetOutOfRange},
		} {
			req := newFetchRequest("a", 0, 1)
			asked := &req.Topics[0].Partitions[0]
			asked.FetchOffset, asked.LastFetchedEpoch = tc.offset, tc.lastEpoch
			p := onlyPartition(c.roundTrip(req))
			wantCode(t, tc.name, p.ErrorCode, tc.kind)
			wantRecords := tc.epoch == -1 && tc.kind == errcode.OK
			if got := p.DivergingEpoch; got.Epoch != tc.epoch || got.EndOffset != tc.endOffset ||
				wantRecords != (len(p.RecordBatches) > 0) {
				t.Errorf("%s: epoch %d ends at %d, with %d bytes; want %d at %d, with records = %v",
					tc.name, got.Epoch, got.EndOffset, len(p.RecordBatches), tc.epoch, tc.endOffset, wantRecords)
			}
		}
	})
}

func TestFetchLimits(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("default", "a", 3)
	large := string(make([]byte, 100_000))
	for i := range int32(3) {
		appendValues(t, h.backend.shard(topic, i), large, "small")
	}
	c := h.dial()
	sizes := func(req *kmsg.FetchRequest) (out []int) {
		t.Helper()
		for _, p := range c.roundTrip(req).(*kmsg.FetchResponse).Topics[0].Partitions {
			out = append(out, len(p.RecordBatches))
		}
		return out
	}
	one, both := len(makeBatch(t, 1, []byte(large))), len(makeBatch(t, 1, []byte(large)))+len(makeBatch(t, 1,
		[]byte("small")))
	req := newFetchRequest("a", 0, 1, 2)
	req.MaxBytes = 1
	if diff := cmp.Diff([]int{one, 0, 0}, sizes(req)); diff != "" {
		t.Errorf("max_bytes 1: %s", diff)
	}
	req = newFetchRequest("a", 0, 1, 2)
	req.MaxBytes = int32(both) + 1000
	if diff := cmp.Diff([]int{both, 0, 0}, sizes(req)); diff != "" {
		t.Errorf("max_bytes for one partition: %s", diff)
	}
	req = newFetchRequest("a", 0, 1, 2)
	for i := range req.Topics[0].Partitions {
		req.Topics[0].Partitions[i].PartitionMaxBytes = 1
	}
	if diff := cmp.Diff([]int{one, 0, 0}, sizes(req)); diff != "" {
		t.Errorf("partition_max_bytes 1: %s", diff)
	}
	// Felix applies only its own limit here, where Kafka would return one batch.
	req = newFetchRequest("a", 0, 1, 2)
	req.MaxBytes = 0
	if diff := cmp.Diff([]int{both, both, both}, sizes(req)); diff != "" {
		t.Errorf("max_bytes 0: %s", diff)
	}
}

func appendInput(ref *buf.Ref) broker.AppendInput {
	return broker.AppendInput{Records: ref.Bytes(), Owner: ref}
}

// repeatedPartitionFetch returns a request that lists one partition n times. The server treats them as n partitions.
func repeatedPartitionFetch(n int) *kmsg.FetchRequest {
	req := newFetchRequest("a", 0)
	p := req.Topics[0].Partitions[0]
	req.Topics[0].Partitions = nil
	for range n {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	return req
}

func TestFetchStopsReadingWhenResponseIsFull(t *testing.T) {
	h := newHarness(t, nil)
	sh := h.backend.shard(h.backend.addTopic("default", "a", 1), 0)
	size := len(appendValues(t, sh, string(make([]byte, 100_000))))
	c := h.dial()
	req := repeatedPartitionFetch(1000)
	req.MaxBytes = int32(2*size + size/2)
	filled := 0
	for _, p := range c.roundTrip(req).(*kmsg.FetchResponse).Topics[0].Partitions {
		if len(p.RecordBatches) > 0 {
			filled++
		}
	}
	if n := sh.reads.Load(); filled != 2 || n > 2+maxEmptyReads {
		t.Errorf("%d partitions with records after %d reads, want 2 after at most %d", filled, n, 2+maxEmptyReads)
	}
}

func TestFetchAdvancesOverGapAtLogEnd(t *testing.T) {
	h := newHarness(t, nil)
	s := h.backend.shard(h.backend.addTopic("default", "a", 1), 0)
	s.mu.Lock()
	s.hw, s.end = 7, 7
	s.mu.Unlock()
	for _, req := range []*kmsg.FetchRequest{newFetchRequest("a", 0), newBrodFetch()} {
		req.Topics[0].Partitions[0].FetchOffset = 2
		got := h.dial().roundTrip(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]
		if records, next := scanBatchHeaders(got.RecordBatches); records != 0 || next != 7 {
			t.Errorf("got %d records up to offset %d, want an empty batch up to 7", records, next)
		}
	}
}

func TestFetchStopsAtHighWatermark(t *testing.T) {
	h := newHarness(t, nil)
	s := h.backend.shard(h.backend.addTopic("default", "a", 1), 0)
	appendValues(t, s, "a")
	appendValues(t, s, "b")
	c := h.dial()
	for _, committed := range []ids.Offset{1, 2} {
		s.commitTo(committed)
		got := c.roundTrip(newFetchRequest("a", 0)).(*kmsg.FetchResponse).Topics[0].Partitions[0]
		if _, next := scanBatchHeaders(got.RecordBatches); next != committed || got.HighWatermark != int64(committed) {
			t.Errorf("got records up to %d and high watermark %d, want %d", next, got.HighWatermark, committed)
		}
	}
}

func allPartitions(resp kmsg.Response) []kmsg.FetchResponseTopicPartition {
	return resp.(*kmsg.FetchResponse).Topics[0].Partitions
}

// sequence returns the numbers from 0 to n-1.
func sequence(n int) []int32 {
	out := make([]int32, n)
	for i := range out {
		out[i] = int32(i)
	}
	return out
}

var errDiskFailure = errcode.New(errcode.StorageFailed, "disk failure")

// A client without a session lists its partitions in the same order every time, so the last one could starve.
func TestPartitionsWithoutRecordsDoNotStarveALaterOne(t *testing.T) {
	for name, tc := range map[string]struct {
		unserved int
		readErr  error
		limit    int32 // of the unserved partitions
	}{
		"unreadable":                        {unserved: maxEmptyReads, readErr: errDiskFailure, limit: 1 << 20},
		"over their own limit":              {unserved: maxEmptyReads, limit: 10},
		"one is over the rest of max_bytes": {unserved: 1, limit: 1 << 20},
	} {
		last := tc.unserved + 1
		runFake(t, last+1, nil, func(t *testing.T, _ *harness, c *client, shards []*fakeShard) {
			req := newFetchRequest("a", sequence(last+1)...)
			req.MaxBytes = 1000
			appendValues(t, shards[0], "first")
			for i := 1; i < last; i++ {
				appendValues(t, shards[i], string(make([]byte, 2000)))
				shards[i].set(func() { shards[i].readErr = tc.readErr })
				req.Topics[0].Partitions[i].PartitionMaxBytes = tc.limit
			}
			want := len(appendValues(t, shards[last], "last"))
			if got := len(allPartitions(c.roundTrip(req))[last].RecordBatches); got != want {
				t.Errorf("%s: the last partition has %d bytes, want %d", name, got, want)
			}
		})
	}
}

// librdkafka takes a batch of a later epoch than it asked for as a truncation.
func TestWaitingFetchIsFencedWhenTheEpochRises(t *testing.T) {
	for _, tc := range []struct {
		name         string
		known, epoch int32
		waitErr      error
		want         errcode.Kind
	}{
		{name: "same epoch", known: 3, epoch: 3},
		{name: "later epoch", known: 3, epoch: 4, want: errcode.FencedEpoch},
		{name: "no epoch in the request", known: -1, epoch: 4},
		{name: "earlier error", known: 3, epoch: 4, waitErr: broker.ErrUnknownShard, want: errcode.UnknownShard},
	} {
		runFake(t, 1, nil, func(t *testing.T, _ *harness, c *client, shards []*fakeShard) {
			sh, req := shards[0], newFetchRequest("a", 0)
			req.MaxWaitMillis, req.Topics[0].Partitions[0].CurrentLeaderEpoch = 10_000, tc.known
			id := c.send(req)
			synctest.Wait()
			sh.set(func() { sh.epoch = ids.LeaderEpoch(tc.epoch) })
			if tc.waitErr != nil {
				sh.failWaiters(tc.waitErr)
			}
			appendValues(t, sh, "x")
			p := onlyPartition(c.receive(req, id))
			wantCode(t, tc.name, p.ErrorCode, tc.want)
			if want := tc.want == errcode.OK; want != (len(p.RecordBatches) > 0) {
				t.Errorf("%s: got %d bytes, want records = %v", tc.name, len(p.RecordBatches), want)
			}
		})
	}
}

// For the case without an error, see TestWaitingFetchIsEmptyUntilTheSuccessorIsKnown.
func TestWaitingFetchFailsIfTheMetadataShowsThatItsTermHasEnded(t *testing.T) {
	for name, change := range map[string]func(*fakeBackend, *metadata.Topic){
		"successor": func(n *fakeBackend, a *metadata.Topic) { n.assign(a, ledBy(2, 4)) },
		"deletion": func(n *fakeBackend, a *metadata.Topic) {
			n.update(func(b *metadata.Builder) { b.DeleteTopic(a) })
		},
	} {
		runFake(t, 1, nil, func(t *testing.T, h *harness, c *client, shards []*fakeShard) {
			req := newFetchRequest("a", 0)
			req.MaxWaitMillis = 10_000
			id := c.send(req)
			synctest.Wait()
			change(h.backend, h.backend.topicA())
			shards[0].failWaiters(&errcode.NotLeaderError{Leader: -1, Epoch: -1})
			wantCode(t, name, onlyPartition(c.receive(req, id)).ErrorCode, errcode.NotLeader)
		})
	}
}

// An empty response would report a high watermark of 0.
func TestFetchFailsWhileTheLeaderIsNotReady(t *testing.T) {
	runFake(t, 1, nil, func(t *testing.T, _ *harness, c *client, shards []*fakeShard) {
		shards[0].set(func() { shards[0].openErr = broker.ErrNotReady })
		wantCode(t, "not ready", c.fetchFromA(0).ErrorCode, errcode.NotLeader)
		shards[0].set(func() { shards[0].openErr = nil })
		wantCode(t, "ready", c.fetchFromA(0).ErrorCode, errcode.OK)
	})
}

func TestMalformedFetchReleasesItsMemory(t *testing.T) {
	runFake(t, 1, nil, func(t *testing.T, h *harness, c *client, _ []*fakeShard) {
		frame := encode(repeatedPartitionFetch(1000), 1)
		frame[len(frame)-1] = 1 // a tagged field that is missing
		c.write(frame)
		c.wantClosed()
		synctest.Wait()
		if used := h.srv.requestMemory.Used(); used != 0 {
			t.Errorf("%d bytes of request memory are in use, want 0", used)
		}
	})
}

// The fetch would otherwise go on to spend the quota for a client that has left.
func TestDisconnectEndsAThrottledFetchOfBrod(t *testing.T) {
	runFake(t, 1, nil, func(t *testing.T, h *harness, c *client, shards []*fakeShard) {
		appendValues(t, shards[0], "x")
		unthrottle := throttleConsumers(h, 4*time.Second)
		c.send(newBrodFetch())
		synctest.Wait()
		c.nc.Close()
		unthrottle()
		time.Sleep(5 * time.Second)
		if n := shards[0].reads.Load(); n != 0 {
			t.Errorf("%d reads after the disconnect, want 0", n)
		}
	})
}

func TestFetchMetrics(t *testing.T) {
	runFake(t, 2, nil, func(t *testing.T, h *harness, c *client, shards []*fakeShard) {
		size := len(appendValues(t, shards[0], "a", "b"))
		c.fetchFromA(0)

		waiting := newFetchRequest("a", 1)
		waiting.MaxWaitMillis = 1000
		c.roundTrip(waiting)
		c.roundTrip(waiting)
		id := c.send(waiting)
		synctest.Wait()
		total := size + len(appendValues(t, shards[1], "c"))
		c.receive(waiting, id)

		failing := newFetchRequest("a", 9, 0)
		failing.Topics[0].Partitions[1].FetchOffset = 99
		c.roundTrip(failing)
		h.wantMetrics(map[string]float64{
			"felix_kafka_fetch_records_total":                                   3,
			"felix_kafka_fetch_bytes_total":                                     float64(total),
			"felix_kafka_follower_fetch_bytes_total":                            0,
			"felix_kafka_fetch_waits_total data":                                1,
			"felix_kafka_fetch_waits_total timeout":                             2,
			"felix_kafka_fetch_wait_seconds":                                    3,
			"felix_kafka_requests_total Fetch none":                             4,
			"felix_kafka_requests_total Fetch " + errcode.UnknownShard.String(): 1,
		})
		if got := shards[0].delivered.Load(); got != int64(size) {
			t.Errorf("the partition has counted %d delivered bytes, want %d", got, size)
		}
	})
}

// A region keeps its file open until it is sent, and only a plain socket can send it.
func TestSendfileIsUsedOnlyForTheOnlyRequestOfAPlainSocket(t *testing.T) {
	h, sends := newSendfileHarness(t)
	batch := makeBatch(t, 1, make([]byte, 50_000))
	appendUnchecked(t, h.leaderOf(0), 6, batch)
	req := newFetchRequest("a", 0)
	check := func(name string, resp kmsg.Response, wantSendfile bool) {
		t.Helper()
		got, used := len(onlyPartition(resp).RecordBatches), sends.Swap(0) > 0
		if got != 6*len(batch) || used != wantSendfile {
			t.Errorf("%s: got %d bytes with sendfile = %v, want %d and %v", name, got, used, 6*len(batch), wantSendfile)
		}
	}
	check("only request", h.roundTrip(req), true)
	check("no raw socket, as with TLS", h.pipe().roundTrip(req), false)

	c, waiting := h.dial(), newFetchRequest("a", 1)
	waiting.MaxWaitMillis = 30_000
	before := counterValue(t, h.srv.metrics.fetchBytes)
	waitingID, id := c.send(waiting), c.send(req)
	testutil.Eventually(t, "the second fetch has read", func() bool {
		return counterValue(t, h.srv.metrics.fetchBytes) > before
	})
	appendUnchecked(t, h.leaderOf(1), 1, batch)
	c.receive(waiting, waitingID)
	check("after a waiting fetch", c.receive(req, id), false)
}
