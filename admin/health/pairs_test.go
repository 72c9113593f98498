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
