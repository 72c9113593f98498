package kafkaproto

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestDescribeLogDirs(t *testing.T) {
	h := newBrokerHarness(t, nil)
	h.createTopics(2, "t", "n.u")
	h.appendRecords("t", 1, nil, 100, 200)
	for v := int16(1); v <= 5; v++ {
		resp := h.roundTrip(withVersion(kmsg.NewPtrDescribeLogDirsRequest(), v)).(*kmsg.DescribeLogDirsResponse)
		if len(resp.Dirs) != 1 || len(resp.Dirs[0].Topics) != 2 || resp.Dirs[0].Dir == "" {
			t.Fatalf("version %d: %+v", v, resp)
		}
		for _, topic := range resp.Dirs[0].Topics {
			if len(topic.Partitions) != 2 {
				t.Errorf("version %d: %+v, want two partitions", v, topic)
			}
			for _, p := range topic.Partitions {
				if written := topic.Topic == "t" && p.Partition == 1; (p.Size > 0) != written {
					t.Errorf("size of %s/%d is %d", topic.Topic, p.Partition, p.Size)
				}
			}
		}
	}
	some := withVersion(kmsg.NewPtrDescribeLogDirsRequest(), 4)
	st := kmsg.NewDescribeLogDirsRequestTopic()
	st.Topic, st.Partitions = "t", []int32{1, 9}
	none := kmsg.NewDescribeLogDirsRequestTopic()
	none.Topic, none.Partitions = "none", []int32{0}
	some.Topics = append(some.Topics, st, none)
	dirs := h.roundTrip(some).(*kmsg.DescribeLogDirsResponse).Dirs
	if len(dirs[0].Topics) != 1 || len(dirs[0].Topics[0].Partitions) != 1 ||
		dirs[0].Topics[0].Partitions[0].Partition != 1 {
		t.Errorf("topics = %+v, want only partition t/1", dirs[0].Topics)
	}
}
