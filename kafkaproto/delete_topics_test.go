package kafkaproto

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

func TestDeleteTopicsByNameAndID(t *testing.T) {
	h := newBrokerHarness(t, nil)
	h.createTopics(1, "n.a", "b", "c", "d", "e")
	h.appendRecords("b", 0, nil, 1, 2)
	oldB, c := h.findTopic("b").ID, h.findTopic("c").ID
	unknown := ids.TopicID{1, 2, 3}
	req := withVersion(kmsg.NewPtrDeleteTopicsRequest(), 6)
	for _, d := range []deleteTarget{
		{name: new("n.a")},
		{name: new("b")},
		{id: c},
		{name: new("none")},
		{id: unknown},
		{name: new("a b")},
		{name: new("d"), id: h.findTopic("d").ID},
		{},
		{name: new("e")},
		{name: new("e")},
	} {
		rt := kmsg.NewDeleteTopicsRequestTopic()
		rt.Topic, rt.TopicID = d.name, d.id
		req.Topics = append(req.Topics, rt)
	}
	got := h.roundTrip(req).(*kmsg.DeleteTopicsResponse).Topics
	want := []struct {
		name string
		kind errcode.Kind
	}{
		{"n.a", errcode.OK},
		{"b", errcode.OK},
		{"c", errcode.OK},
		{"none", errcode.UnknownShard},
		{"", errcode.UnknownTopicID},
		{"a b", errcode.UnknownShard},
		{"d", errcode.InvalidRequest},
		{"", errcode.InvalidRequest},
		{"e", errcode.InvalidRequest},
	}
	if len(got) != len(want) {
		t.Fatalf("got %d results, want %d: %+v", len(got), len(want), got)
	}
	for i, w := range want {
		wantCode(t, fmt.Sprintf("result %d, %s", i, w.name), got[i].ErrorCode, w.kind)
		if orEmpty(got[i].Topic) != w.name || (got[i].ErrorMessage == nil) != (w.kind == errcode.OK) {
			t.Errorf("result %d: name %q, message %q, want name %q",
				i, orEmpty(got[i].Topic), orEmpty(got[i].ErrorMessage), w.name)
		}
	}
	if ids.TopicID(got[1].TopicID) != oldB || ids.TopicID(got[4].TopicID) != unknown {
		t.Errorf("ids %x and %x", got[1].TopicID, got[4].TopicID)
	}
	if h.findTopic("d") == nil || h.findTopic("e") == nil || h.findTopic("c") != nil {
		t.Error("the wrong topics were deleted")
	}
	h.createTopics(1, "b")
	if id := h.findTopic("b").ID; id == oldB {
		t.Error("the recreated topic has the old ID")
	}
	s, err := h.b.Shard(h.findTopic("b"), 0)
	if err != nil {
		t.Fatal(err)
	}
	if b := s.Bounds(); b.End != 0 || b.Start != 0 {
		t.Errorf("the recreated topic has offsets %+v, want an empty log", b)
	}
	for v := int16(0); v <= 5; v++ {
		name := fmt.Sprint("v", v)
		h.createTopics(1, name)
		old := withVersion(kmsg.NewPtrDeleteTopicsRequest(), v)
		old.TopicNames = []string{name, "none"}
		result := h.roundTrip(old).(*kmsg.DeleteTopicsResponse).Topics
		if len(result) != 2 || result[0].ErrorCode != 0 || result[1].ErrorCode != 3 || h.findTopic(name) != nil {
			t.Errorf("version %d: %+v", v, result)
		}
	}
}
