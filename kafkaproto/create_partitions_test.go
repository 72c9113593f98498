package kafkaproto

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
)

func TestCreatePartitions(t *testing.T) {
	h := newBrokerHarness(t, nil)
	h.createTopics(3, "t", "u")
	send := func(validate bool, names []string, count int32,
		assignment [][]int32,
	) []kmsg.CreatePartitionsResponseTopic {
		req := withVersion(kmsg.NewPtrCreatePartitionsRequest(), 3)
		req.ValidateOnly, req.TimeoutMillis = validate, 60_000
		for _, name := range names {
			rt := kmsg.NewCreatePartitionsRequestTopic()
			rt.Topic, rt.Count = name, count
			if assignment != nil {
				rt.Assignment = []kmsg.CreatePartitionsRequestTopicAssignment{}
			}
			for _, a := range assignment {
				ra := kmsg.NewCreatePartitionsRequestTopicAssignment()
				ra.Replicas = a
				rt.Assignment = append(rt.Assignment, ra)
			}
			req.Topics = append(req.Topics, rt)
		}
		return h.roundTrip(req).(*kmsg.CreatePartitionsResponse).Topics
	}
	for _, c := range []struct {
		name       string
		topics     []string
		count      int32
		assignment [][]int32
		kinds      []errcode.Kind
	}{
		{"grow", []string{"t", "none"}, 6, nil, []errcode.Kind{errcode.OK, errcode.UnknownShard}},
		{"shrink", []string{"t"}, 3, nil, []errcode.Kind{errcode.InvalidPartitions}},
		{"same", []string{"t"}, 6, nil, []errcode.Kind{errcode.InvalidPartitions}},
		{"duplicate", []string{"u", "u"}, 6, nil, []errcode.Kind{errcode.InvalidRequest}},
		{"assigned", []string{"u"}, 4, [][]int32{{h.self}}, []errcode.Kind{errcode.OK}},
		{"empty_assignment", []string{"u"}, 6, [][]int32{}, []errcode.Kind{errcode.InvalidReplicaAssignment}},
		{"invalid_assignment", []string{"u"}, 6, [][]int32{{h.self}}, []errcode.Kind{errcode.InvalidReplicaAssignment}},
	} {
		got := send(false, c.topics, c.count, c.assignment)
		if len(got) != len(c.kinds) {
			t.Fatalf("%s: got %d results", c.name, len(got))
		}
		for i, k := range c.kinds {
			wantCode(t, c.name, got[i].ErrorCode, k)
		}
	}
	wantCode(t, "validate", send(true, []string{"t"}, 9, nil)[0].ErrorCode, errcode.OK)
	if n := len(h.findTopic("t").Partitions); n != 6 {
		t.Errorf("%d partitions, want 6", n)
	}
}
