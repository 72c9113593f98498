package kafkaproto

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestAlterReplicaLogDirs(t *testing.T) {
	h := newBrokerHarness(t, nil)
	h.createTopics(1, "a")
	req := kmsg.NewPtrAlterReplicaLogDirsRequest()
	req.Version = 2
	for _, dir := range []string{"/felix", "/elsewhere"} {
		req.Dirs = append(req.Dirs, kmsg.AlterReplicaLogDirsRequestDir{Dir: dir, Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{
			{Topic: "a", Partitions: []int32{0, 1}}, {Topic: "none", Partitions: []int32{0}},
		}})
	}
	got := ""
	for _, m := range h.roundTrip(req).(*kmsg.AlterReplicaLogDirsResponse).Topics {
		got += m.Topic
		for _, p := range m.Partitions {
			got += fmt.Sprintf(" %d:%d", p.Partition, p.ErrorCode)
		}
		got += ";"
	}
	if got != "a 0:0 1:3 0:57 1:3;none 0:3 0:3;" {
		t.Errorf("got %s", got)
	}
}
