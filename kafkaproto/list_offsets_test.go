package kafkaproto

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
)

func TestListOffsets(t *testing.T) {
	h := newBrokerHarness(t, nil)
	h.createTopics(3, "t")
	now := time.Now().UnixMilli()
	h.appendRecords("t", 0, nil, now-50, now-10, now-30) // offsets 0 to 2
	h.appendRecords("t", 0, nil, now-20, now-10)         // 3, 4
	s, err := h.b.Shard(h.findTopic("t"), 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.DeleteRecords(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	send := func(version int16, topic string, partition, epoch int32, ts int64) kmsg.ListOffsetsResponseTopicPartition {
		t.Helper()
		req := withVersion(kmsg.NewPtrListOffsetsRequest(), version)
		rt := kmsg.NewListOffsetsRequestTopic()
		rt.Topic = topic
		rp := kmsg.NewListOffsetsRequestTopicPartition()
		rp.Partition, rp.Timestamp, rp.CurrentLeaderEpoch = partition, ts, epoch
		rt.Partitions = append(rt.Partitions, rp)
		req.Topics = append(req.Topics, rt)
		resp := h.roundTrip(req).(*kmsg.ListOffsetsResponse)
		if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 ||
			resp.Topics[0].Partitions[0].Partition != partition {
			t.Fatalf("unexpected response %+v", resp)
		}
		return resp.Topics[0].Partitions[0]
	}
	for _, c := range []struct {
		name      string
		version   int16
		partition int32
		epoch     int32
		ts        int64
		offset    int64
		timestamp int64
		leader    int32
		kind      errcode.Kind
	}{
		{"latest", 11, 0, -1, -1, 5, -1, 0, errcode.OK},
		{"earliest", 11, 0, -1, -2, 1, -1, 0, errcode.OK},
		{"old_version", 1, 0, -1, -1, 5, -1, -1, errcode.OK},
		{"max", 7, 0, -1, -3, 1, now - 10, 0, errcode.OK},
		{"local", 8, 0, -1, -4, 1, -1, 0, errcode.OK},
		{"tiered", 9, 0, -1, -5, -1, -1, -1, errcode.OK},
		{"pending", 11, 0, -1, -6, -1, -1, -1, errcode.OK},
		{"by_time", 11, 0, -1, now - 25, 1, now - 10, 0, errcode.OK},
		{"by_time_past_all", 11, 0, -1, now, -1, -1, -1, errcode.OK},
		{"empty_latest", 11, 1, -1, -1, 0, -1, 0, errcode.OK},
		{"empty_earliest", 11, 1, -1, -2, 0, -1, 0, errcode.OK},
		{"empty_max", 11, 1, -1, -3, -1, -1, -1, errcode.OK},
		{"empty_by_time", 11, 1, -1, 0, -1, -1, -1, errcode.OK},
		{"max_unsupported_version", 6, 0, -1, -3, -1, -1, -1, errcode.UnsupportedVersion},
		{"local_unsupported_version", 7, 0, -1, -4, -1, -1, -1, errcode.UnsupportedVersion},
		{"tiered_unsupported_version", 8, 0, -1, -5, -1, -1, -1, errcode.UnsupportedVersion},
		{"pending_unsupported_version", 10, 0, -1, -6, -1, -1, -1, errcode.UnsupportedVersion},
		{"undefined", 11, 0, -1, -7, -1, -1, -1, errcode.UnsupportedVersion},
		{"epoch_current", 11, 0, 0, -1, 5, -1, 0, errcode.OK},
		{"epoch_newer", 11, 0, 1, -1, -1, -1, -1, errcode.UnknownEpoch},
		{"no_partition", 11, 3, -1, -1, -1, -1, -1, errcode.UnknownShard},
		{"negative_partition", 11, -1, -1, -1, -1, -1, -1, errcode.UnknownShard},
	} {
		p := send(c.version, "t", c.partition, c.epoch, c.ts)
		wantCode(t, c.name, p.ErrorCode, c.kind)
		if p.Offset != c.offset || p.Timestamp != c.timestamp || p.LeaderEpoch != c.leader {
			t.Errorf("%s: offset %d, timestamp %d, epoch %d, want %d, %d, %d",
				c.name, p.Offset, p.Timestamp, p.LeaderEpoch, c.offset, c.timestamp, c.leader)
		}
	}
	wantCode(t, "unknown topic", send(11, "none", 0, -1, -1).ErrorCode, errcode.UnknownShard)
	wantCode(t, "illegal name", send(11, "a b", 0, -1, -1).ErrorCode, errcode.UnknownShard)

	req := withVersion(kmsg.NewPtrListOffsetsRequest(), 5)
	rt := kmsg.NewListOffsetsRequestTopic()
	rt.Topic = "t"
	for _, p := range []int32{0, 1, 0} {
		rp := kmsg.NewListOffsetsRequestTopicPartition()
		rp.Partition, rp.Timestamp = p, -1
		rt.Partitions = append(rt.Partitions, rp)
	}
	req.Topics = append(req.Topics, rt)
	parts := h.roundTrip(req).(*kmsg.ListOffsetsResponse).Topics[0].Partitions
	for i, want := range []errcode.Kind{errcode.InvalidRequest, errcode.OK, errcode.InvalidRequest} {
		wantCode(t, fmt.Sprint("duplicate, entry ", i), parts[i].ErrorCode, want)
	}
}
