package server_test

import (
	"path/filepath"
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/server/servertest"
	"github.com/felixlog/felix/server/testcluster"
)

func TestStreamsMemberKeepsItsTasksThroughARestore(t *testing.T) {
	f, dir := &backupFixture{t: t, node: servertest.Start(t), location: t.TempDir()}, filepath.Join(t.TempDir(), "data")
	f.node.CreateStream("orders", 2)
	req := testcluster.StreamsJoin("totals", "a", "orders")
	joined := testcluster.AwaitStreams(t, f.kafkaClient(), req, testcluster.HasTasks)
	f.backUp()
	f.restore(dir, 0, "Restored")
	f.node = servertest.Start(t, servertest.WithDataDir(dir))

	req.Topology, req.MemberEpoch, req.ActiveTasks = nil, joined.MemberEpoch, joined.ActiveTasks
	got := testcluster.AwaitStreams(t, f.kafkaClient(), req, func(*kmsg.StreamsGroupHeartbeatResponse) bool { return true })
	if got.HeartbeatIntervalMillis = joined.HeartbeatIntervalMillis; !reflect.DeepEqual(got, joined) {
		t.Errorf("got %+v, want %+v", got, joined)
	}
}
