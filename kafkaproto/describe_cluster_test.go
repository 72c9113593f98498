package kafkaproto

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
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
}

func TestClusterOperationsFollowPermissions(t *testing.T) {
	req := kmsg.NewPtrDescribeClusterRequest()
	req.IncludeClusterAuthorizedOperations = true
	for permission, want := range map[string]int32{
		"stream.manage */*": 0,
		"tenant.manage /":   opCreate | opDescribe | opDescribeConfigs | opIdempotentWrite | opAlter | opAlterConfigs,
	} {
		resp := newBrokerHarness(t, withPermissions(permission)).roundTrip(req).(*kmsg.DescribeClusterResponse)
		if got := resp.ClusterAuthorizedOperations; got != want {
			t.Errorf("%s: got %b, want %b", permission, got, want)
		}
	}
}
