package kafkaproto

import (
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestDescribeCluster(t *testing.T) {
	h := newBrokerHarness(t, nil)
	for v := int16(0); v <= 2; v++ {
		resp := h.roundTrip(withVersion(kmsg.NewPtrDescribeClusterRequest(), v)).(*kmsg.DescribeClusterResponse)
		if resp.ErrorCode != 0 || resp.ClusterID != h.b.Image().ClusterID() || resp.ControllerID != h.self ||
			len(resp.Brokers) != 1 ||
			resp.Brokers[0].Host != "127.0.0.1" || resp.Brokers[0].Port != 9092 || resp.Brokers[0].NodeID != h.self {
			t.Errorf("version %d: %+v", v, resp)
		}
	}
	req := withVersion(kmsg.NewPtrDescribeClusterRequest(), 1)
	req.EndpointType = 2
	wantCode(t, "controllers", h.roundTrip(req).(*kmsg.DescribeClusterResponse).ErrorCode,
		errcode.MismatchedEndpointType)
	req = withVersion(kmsg.NewPtrDescribeClusterRequest(), 1)
	req.IncludeClusterAuthorizedOperations = true
	if ops := h.roundTrip(req).(*kmsg.DescribeClusterResponse).ClusterAuthorizedOperations; ops != clusterOperations(&Caller{Tenant: "default"}) {
		t.Errorf("authorized operations %b", ops)
	}
}
