package kafkaproto

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func newOffsetCommitRequest(
	version int16, group string, topics ...kmsg.OffsetCommitRequestTopic,
) *kmsg.OffsetCommitRequest {
	req := withVersion(kmsg.NewPtrOffsetCommitRequest(), version)
	req.Group, req.Topics = group, topics
	return req
}

// offsetCommitTopic returns a request topic that commits offset 100+p for each partition p.
func offsetCommitTopic(name string, id ids.TopicID, partitions ...int32) kmsg.OffsetCommitRequestTopic {
	t := kmsg.NewOffsetCommitRequestTopic()
	t.Topic, t.TopicID = name, id
	for _, n := range partitions {
		p := kmsg.NewOffsetCommitRequestTopicPartition()
		p.Partition, p.Offset, p.LeaderEpoch, p.Metadata = n, 100+int64(n), 7, new("note")
		p.Timestamp = 1 // only version 1 has it, and it must not affect the retention
		t.Partitions = append(t.Partitions, p)
	}
	return t
}

func TestOffsetCommit(t *testing.T) {
	h, fake := newGroupHarness(t, func(o *Options) {
		o.Anonymous = &Caller{Tenant: testTenant, Permissions: permissionSet{
			"kafka.read /a": true, "stream.subscribe default/t": true, "stream.subscribe default/gone": true,
			"stream.publish default/denied": true,
		}}
	})
	topic, denied := h.backend.addTopic("default", "t", 2), h.backend.addTopic("default", "denied", 1)
	foreign := &metadata.Topic{Tenant: "t2", Namespace: "default", Name: "t", Durable: true}
	h.backend.putTopic(foreign, 1)
	c := h.dial()
	for v := int16(1); v <= 10; v++ {
		t.Run(fmt.Sprint(v), func(t *testing.T) {
			fake.set(func() {
				fake.commits, fake.itemErrs, fake.err = nil, []error{nil, groups.ErrOffsetMetadataTooLarge}, nil
			})
			req := newOffsetCommitRequest(v, "a",
				offsetCommitTopic("t", topic.ID, 0, 5, 1, -1), offsetCommitTopic("gone", ids.TopicID{1: 9},
					0), offsetCommitTopic("denied", denied.ID, 0), offsetCommitTopic(".", foreign.ID, 0))
			req.MemberID, req.Generation, req.InstanceID, req.RetentionTimeMillis = "m", 3, new("i"), 1000
			resp := c.roundTrip(req).(*kmsg.OffsetCommitResponse)
			var got [][]int16
			for i := range resp.Topics {
				got = append(got, nil)
				for j := range resp.Topics[i].Partitions {
					got[i] = append(got[i], resp.Topics[i].Partitions[j].ErrorCode)
				}
			}
			missing := int16(3)
			if v >= 10 {
				missing = 100
			}
			want := [][]int16{{0, 3, 12, 3}, {missing}, {29}, {missing}}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("-want +got\n%s", diff)
			}
			epoch, retention, instance := int32(-1), int64(-1), ""
			if v >= 6 {
				epoch = 7
			}
			if v >= 2 && v <= 4 {
				retention = 1000
			}
			if v >= 7 {
				instance = "i"
			}
			commit := groups.CommitRequest{
				Key: groupKey("a"), MemberID: "m", InstanceID: instance, Generation: 3, RetentionMs: retention,
				ClassicOnly: v < 9,
				Offsets: []groups.OffsetCommit{
					{Topic: topic.ID, Partition: 0, Offset: 100, LeaderEpoch: epoch, Metadata: "note"},
					{Topic: topic.ID, Partition: 1, Offset: 101, LeaderEpoch: epoch, Metadata: "note"},
				},
			}
			if diff := cmp.Diff([]groups.CommitRequest{commit}, loadField(fake, &fake.commits)); diff != "" {
				t.Errorf("-want +got\n%s", diff)
			}
			if v < 10 && resp.Topics[0].Topic != "t" || v >= 10 && ids.TopicID(resp.Topics[0].TopicID) != topic.ID {
				t.Errorf("topic %+v", resp.Topics[0])
			}
			fake.set(func() { fake.err = groups.ErrIllegalGeneration })
			resp = c.roundTrip(req).(*kmsg.OffsetCommitResponse)
			wantCode(t, "group-level error", resp.Topics[0].Partitions[0].ErrorCode, errcode.IllegalGeneration)
			wantCode(t, "unknown partition keeps its own error", resp.Topics[0].Partitions[1].ErrorCode,
				errcode.UnknownShard)
		})
	}
}
