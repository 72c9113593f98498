package kafkaproto

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/ids"
)

// The custom decoder must read every version that kmsg encodes.
func TestFetchDecodesLikeKmsg(t *testing.T) {
	for version := int16(4); version <= 18; version++ {
		req := kmsg.NewPtrFetchRequest()
		req.SetVersion(version)
		req.MaxWaitMillis, req.MinBytes, req.MaxBytes, req.IsolationLevel = 1, 2, 3, 1
		req.SessionID, req.SessionEpoch, req.ReplicaID, req.ReplicaState.ID = 4, 5, 6, 6
		req.Rack = "rack"
		for i := range 3 {
			tp := kmsg.NewFetchRequestTopic()
			tp.Topic, tp.TopicID = string(rune('a'+i)), [16]byte{byte(i + 1)}
			for j := range i + 1 {
				p := kmsg.NewFetchRequestTopicPartition()
				p.Partition, p.CurrentLeaderEpoch, p.FetchOffset = int32(j), int32(10+j), int64(20+j)
				p.LastFetchedEpoch, p.LogStartOffset, p.PartitionMaxBytes = int32(30+j), int64(40+j), int32(50+j)
				p.ReplicaDirectoryID = [16]byte{1}
				tp.Partitions = append(tp.Partitions, p)
			}
			req.Topics = append(req.Topics, tp)
			gone := kmsg.NewFetchRequestForgottenTopic()
			gone.Topic, gone.TopicID, gone.Partitions = tp.Topic, tp.TopicID, []int32{7, 8}
			req.ForgottenTopics = append(req.ForgottenTopics, gone)
		}
		f := &fetchOp{api: &dataAPIs()[1], version: version}
		got, ok := f.decode(req.AppendTo(nil))
		if !ok {
			t.Fatalf("v%d: decode failed", version)
		}
		if got.maxWait != time.Millisecond || got.minBytes != 2 || got.maxBytes != 3 || !got.readCommitted ||
			got.replica != 6 {
			t.Errorf("v%d: %+v", version, got)
		}
		if version >= 7 && (got.session != 4 || got.epoch != 5 || len(got.forgotten) != 6) ||
			version < 7 && got.epoch != -1 {
			t.Errorf("v%d: session %d epoch %d forgotten %v", version, got.session, got.epoch, got.forgotten)
		}
		p := f.parts[5]
		want := fetchPart{name: "c", index: 2, offset: 22, maxBytes: 52, epoch: ids.NoEpoch, lastEpoch: ids.NoEpoch}
		if version >= 9 {
			want.epoch = 12
		}
		if version >= 12 {
			want.lastEpoch = 32
		}
		if version >= 13 {
			want.name, want.id = "", ids.TopicID{3}
		}
		if len(f.parts) != 6 || p.name != want.name || p.id != want.id || p.index != want.index ||
			p.offset != want.offset ||
			p.maxBytes != want.maxBytes || p.epoch != want.epoch || p.lastEpoch != want.lastEpoch {
			t.Errorf("v%d: %d parts, last %+v, want %+v", version, len(f.parts), p, want)
		}
	}
}
