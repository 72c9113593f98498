package testcluster

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/testutil"
)

// StreamsJoin returns the request with which a thread of Kafka Streams joins a group. Its topology reads sources, and
// keeps its state in the topic GROUP-changelog.
func StreamsJoin(group, member string, sources ...string) *kmsg.StreamsGroupHeartbeatRequest {
	return &kmsg.StreamsGroupHeartbeatRequest{
		Version: 1, Group: group, MemberID: member, ProcessID: new("process-" + member), RebalanceTimeoutMillis: 300_000,
		UserEndpoint: &kmsg.StreamsGroupHeartbeatRequestUserEndpoint{Host: "queries", Port: 7070},
		ActiveTasks:  []kmsg.TaskIDs{}, StandbyTasks: []kmsg.TaskIDs{}, WarmupTasks: []kmsg.TaskIDs{},
		Topology: &kmsg.StreamsGroupHeartbeatRequestTopology{
			Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{{
				SubtopologyID: "0", SourceTopics: sources, StateChangelogTopics: []kmsg.TopicInfo{{Topic: group + "-changelog"}},
			}},
		},
	}
}

// AwaitStreams repeats a heartbeat at the group's coordinator until done accepts a successful response, and returns
// that.
func AwaitStreams(
	t *testing.T, c *kgo.Client, req *kmsg.StreamsGroupHeartbeatRequest,
	done func(*kmsg.StreamsGroupHeartbeatResponse) bool,
) (resp *kmsg.StreamsGroupHeartbeatResponse) {
	t.Helper()
	testutil.Eventually(t, "the Streams group responds as expected", func() bool {
		found, err := (&kmsg.FindCoordinatorRequest{CoordinatorKey: req.Group}).RequestWith(t.Context(), c)
		if err != nil || found.ErrorCode != 0 {
			return false
		}
		resp, err = req.RequestWith(t.Context(), c.Broker(int(found.NodeID)))
		return err == nil && resp.ErrorCode == 0 && done(resp)
	})
	return resp
}

// HasTasks reports whether a heartbeat's response assigns an active task.
func HasTasks(resp *kmsg.StreamsGroupHeartbeatResponse) bool { return len(resp.ActiveTasks) > 0 }
