package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
)

// DescribeCluster, versions 0 to 2.
//
//	1  endpoint type: 1 brokers, 2 controllers (KIP-919)
//	2  fenced brokers if requested
//
// Controllers have no Kafka listener, so endpoint type 2 gets MISMATCHED_ENDPOINT_TYPE. So does an unknown type, for
// which Kafka returns UNSUPPORTED_ENDPOINT_TYPE.

const brokerEndpoints int8 = 1

var errEndpoint = errcode.New(errcode.MismatchedEndpointType, "this listener describes only broker endpoints")

func handleDescribeCluster(c *call) {
	req := c.req.(*kmsg.DescribeClusterRequest)
	resp := c.emptyResponse().(*kmsg.DescribeClusterResponse)
	resp.EndpointType = brokerEndpoints
	resp.Brokers = []kmsg.DescribeClusterResponseBroker{}
	if req.EndpointType != brokerEndpoints {
		resp.ErrorCode, resp.ErrorMessage = c.errorFields(errEndpoint)
		resp.ControllerID = -1
		c.reply(resp)
		return
	}
	image := c.image()
	nodes := c.conn.listener.nodes(image)
	resp.ClusterID, resp.ControllerID = image.ClusterID(), int32(c.srv.controllerID(image, nodes))
	for i := range nodes {
		n := &nodes[i]
		fenced := !online(image, n) && int32(n.Broker) != resp.ControllerID
		if fenced && !req.IncludeFencedBrokers {
			continue
		}
		b := kmsg.NewDescribeClusterResponseBroker()
		b.NodeID, b.Host, b.Port, b.Rack, b.IsFenced = int32(n.Broker), n.KafkaHost, n.KafkaPort, nullable(n.Rack), fenced
		resp.Brokers = append(resp.Brokers, b)
	}
	if req.IncludeClusterAuthorizedOperations {
		resp.ClusterAuthorizedOperations = clusterOperations(c.caller())
	}
	c.reply(resp)
}
