package health

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func TestQuorumPairGetsANotice(t *testing.T) {
	got := quorumPairs(imageWithOrders(t, metadata.Partition{Leader: 1, Replicas: []ids.BrokerID{1, 2}}))
	if len(got) != 1 || !strings.Contains(got[0], "felixctl topic set orders with --replicas 3") {
		t.Errorf("two replicas: got %q", got)
	}
	got = quorumPairs(imageWithOrders(t, metadata.Partition{Leader: 1, Replicas: []ids.BrokerID{1, 2, 3}}))
	if got != nil {
		t.Errorf("three replicas: got %q", got)
	}
}

func TestTwoBrokersGetANotice(t *testing.T) {
	for _, tc := range []struct{ brokers, removed, notices int }{{1, 0, 0}, {2, 0, 1}, {3, 0, 0}, {3, 1, 1}} {
		b := metadata.NewBuilder(metadata.NewImage(nil))
		for i, id := range []ids.NodeID{"a", "b", "c"}[:tc.brokers] {
			b.PutNode(metadata.Node{ID: id, Broker: ids.BrokerID(i + 1), Live: i > 0, Removed: i < tc.removed})
		}
		if got := brokerPair(b.Build(1)); len(got) != tc.notices {
			t.Errorf("%+v: got %q", tc, got)
		}
	}
}
