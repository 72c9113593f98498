package kafkaproto

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/errcode"
)

func TestOffsetDelete(t *testing.T) {
	h, fake := newGroupHarness(t, func(o *Options) {
		o.Anonymous = &Caller{
			Tenant: testTenant, Permissions: permissionSet{"kafka.delete /a": true, "stream.subscribe default/t": true},
		}
	})
	h.backend.addTopic("default", "t", 2)
	c := h.dial()
	req := kmsg.NewPtrOffsetDeleteRequest()
	req.Group = "a"
	for _, name := range []string{"t", "denied"} {
		req.Topics = append(req.Topics, kmsg.OffsetDeleteRequestTopic{
			Topic: name, Partitions: []kmsg.OffsetDeleteRequestTopicPartition{
				{Partition: 0}, {Partition: 7}, {Partition: 1},
			},
		})
	}
	fake.set(func() { fake.itemErrs = []error{nil, groups.ErrSubscribedToTopic} })
	resp := c.roundTrip(req).(*kmsg.OffsetDeleteResponse)
	var got []int16
	for _, rt := range resp.Topics {
		for _, p := range rt.Partitions {
			got = append(got, p.ErrorCode)
		}
	}
	if diff := cmp.Diff([]int16{0, 3, 86, 29, 29, 29}, got); diff != "" || resp.ErrorCode != 0 {
		t.Errorf("code %d, -want +got\n%s", resp.ErrorCode, diff)
	}
	fake.set(func() { fake.err = groups.ErrNonEmptyGroup })
	resp = c.roundTrip(req).(*kmsg.OffsetDeleteResponse)
	if wantCode(t, "the group's error", resp.ErrorCode, errcode.NonEmptyGroup); len(resp.Topics) != 0 {
		t.Errorf("got %+v", resp)
	}
	req.Topics = nil
	wantCode(t, "no topics", c.roundTrip(req).(*kmsg.OffsetDeleteResponse).ErrorCode, errcode.NonEmptyGroup)
}

func TestOffsetDeleteRejectsEmptyGroupID(t *testing.T) {
	h, _ := newGroupHarness(t, nil)
	resp := h.dial().roundTrip(kmsg.NewPtrOffsetDeleteRequest()).(*kmsg.OffsetDeleteResponse)
	wantCode(t, "empty group ID", resp.ErrorCode, errcode.InvalidGroupID)
}
