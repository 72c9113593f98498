package kafkaproto

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/ids"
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
	replica.ReplicaID = 5
	if p := c.roundTrip(replica).(*kmsg.FetchResponse).Topics[0].Partitions[0]; p.ErrorCode != 29 {
		t.Errorf("replica: %d, want 29", p.ErrorCode)
	}
}

func TestFetchDivergingEpoch(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("default", "a", 1)
	appendValues(t, h.backend.shard(topic, 0), "a", "b")
	req := newFetchRequest("a", 0)
	req.Topics[0].Partitions[0].FetchOffset, req.Topics[0].Partitions[0].LastFetchedEpoch = 1, 5
	p := h.dial().roundTrip(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]
	if p.ErrorCode != 0 || p.DivergingEpoch.Epoch != 2 || p.DivergingEpoch.EndOffset != 0 || len(p.RecordBatches) != 0 {
		t.Errorf("got %+v, want a diverging epoch and no records", p)
	}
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
