package kafkaproto

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

func TestDescribeTopicPartitionsPaginates(t *testing.T) {
	h := newBrokerHarness(t, nil)
	h.createTopics(3, "b", "a.x", "c")
	type part struct {
		topic string
		p     int32
	}
	var got []part
	req := kmsg.NewPtrDescribeTopicPartitionsRequest()
	req.ResponsePartitionLimit = 2
	pages := 0
	for {
		resp := h.roundTrip(req).(*kmsg.DescribeTopicPartitionsResponse)
		pages++
		n := 0
		for _, topic := range resp.Topics {
			wantCode(t, orEmpty(topic.Topic), topic.ErrorCode, errcode.OK)
			if ids.TopicID(topic.TopicID) != h.findTopic(*topic.Topic).ID || topic.AuthorizedOperations == 0 {
				t.Errorf("topic %+v", topic)
			}
			for _, p := range topic.Partitions {
				n++
				got = append(got, part{*topic.Topic, p.Partition})
				if p.LeaderID != h.self || len(p.Replicas) != 1 || len(p.ISR) != 1 || p.EligibleLeaderReplicas == nil {
					t.Errorf("partition %+v", p)
				}
			}
		}
		if n > 2 {
			t.Errorf("a page has %d partitions", n)
		}
		if resp.NextCursor == nil || pages > 20 {
			break
		}
		cur := kmsg.NewDescribeTopicPartitionsRequestCursor()
		cur.Topic, cur.Partition = resp.NextCursor.Topic, resp.NextCursor.Partition
		req.Cursor = &cur
	}
	want := []part{{"a.x", 0}, {"a.x", 1}, {"a.x", 2}, {"b", 0}, {"b", 1}, {"b", 2}, {"c", 0}, {"c", 1}, {"c", 2}}
	if fmt.Sprint(got) != fmt.Sprint(want) || pages != 5 {
		t.Errorf("%d pages with %v, want 5 with %v", pages, got, want)
	}
	req = kmsg.NewPtrDescribeTopicPartitionsRequest()
	for _, name := range []string{"none", "b", "a b", "b"} {
		rt := kmsg.NewDescribeTopicPartitionsRequestTopic()
		rt.Topic = name
		req.Topics = append(req.Topics, rt)
	}
	req.ResponsePartitionLimit = 100
	named := h.roundTrip(req).(*kmsg.DescribeTopicPartitionsResponse).Topics
	if len(named) != 3 {
		t.Fatalf("got %d topics, want 3: %+v", len(named), named)
	}
	for i, want := range []struct {
		name string
		kind errcode.Kind
	}{{"a b", errcode.InvalidTopic}, {"b", errcode.OK}, {"none", errcode.UnknownShard}} {
		if orEmpty(named[i].Topic) != want.name {
			t.Errorf("topic %d is %s, want %s", i, orEmpty(named[i].Topic), want.name)
		}
		wantCode(t, want.name, named[i].ErrorCode, want.kind)
	}
	cur := kmsg.NewDescribeTopicPartitionsRequestCursor()
	cur.Topic, cur.Partition = "b", -1
	req.Cursor = &cur
	wantCode(t, "negative cursor", h.roundTrip(req).(*kmsg.DescribeTopicPartitionsResponse).Topics[0].ErrorCode,
		errcode.InvalidRequest)
	cur.Topic, cur.Partition = "a.x", 0
	wantCode(t, "cursor on another topic", h.roundTrip(req).(*kmsg.DescribeTopicPartitionsResponse).Topics[0].ErrorCode,
		errcode.InvalidRequest)
}
