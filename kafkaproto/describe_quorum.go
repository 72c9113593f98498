package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
)

// DescribeQuorum, versions 0 to 2, flexible.
//
//	1  last fetch and last caught-up timestamps (KIP-836)
//	2  error messages, directory ids, endpoints of the controllers (KIP-853)
//
// The only valid partition is __cluster_metadata-0, which represents the controller's command log. Its leader is the
// active controller, and its epoch is the number of times that node has registered. Its high watermark is this node's
// metadata version. All live nodes are reported as voters at that version.
//
// Differences from Kafka: timestamps are -1, and controllers have no listeners.

const metadataTopic = "__cluster_metadata"

func handleDescribeQuorum(c *call) {
	req := c.req.(*kmsg.DescribeQuorumRequest)
	resp := c.emptyResponse().(*kmsg.DescribeQuorumResponse)
	resp.Topics = []kmsg.DescribeQuorumResponseTopic{}
	resp.Nodes = []kmsg.DescribeQuorumResponseNode{}
	if !c.caller().Authenticated() {
		resp.ErrorCode, resp.ErrorMessage = c.errorFields(errUnauthenticated)
		c.reply(resp)
		return
	}
	image := c.image()
	// As in Kafka, every partition fails unless the request is for exactly the metadata partition.
	valid := len(req.Topics) == 1 && req.Topics[0].Topic == metadataTopic && len(req.Topics[0].Partitions) == 1 &&
		req.Topics[0].Partitions[0].Partition == 0
	for i := range req.Topics {
		out := kmsg.NewDescribeQuorumResponseTopic()
		out.Topic = req.Topics[i].Topic
		for j := range req.Topics[i].Partitions {
			p := kmsg.NewDescribeQuorumResponseTopicPartition()
			p.Partition = req.Topics[i].Partitions[j].Partition
			p.CurrentVoters = []kmsg.DescribeQuorumResponseTopicPartitionReplicaState{}
			p.Observers = []kmsg.DescribeQuorumResponseTopicPartitionReplicaState{}
			if valid {
				describeQuorum(image, &p)
			} else {
				p.ErrorCode, p.ErrorMessage = c.errorFields(errNoTopic)
				p.LeaderID, p.LeaderEpoch, p.HighWatermark = -1, -1, -1
			}
			out.Partitions = append(out.Partitions, p)
		}
		resp.Topics = append(resp.Topics, out)
	}
	if valid && c.version >= 2 {
		for i := range image.Nodes() {
			if n := &image.Nodes()[i]; n.Live {
				node := kmsg.NewDescribeQuorumResponseNode()
				node.NodeID, node.Listeners = int32(n.Broker), []kmsg.DescribeQuorumResponseNodeListener{}
				resp.Nodes = append(resp.Nodes, node)
			}
		}
	}
	c.reply(resp)
}

func describeQuorum(image *cluster.Image, p *kmsg.DescribeQuorumResponseTopicPartition) {
	p.LeaderID, p.LeaderEpoch, p.HighWatermark = int32(image.Controller()), -1, int64(image.Version())
	for i := range image.Nodes() {
		n := &image.Nodes()[i]
		if !n.Live {
			continue
		}
		if n.Broker == image.Controller() {
			p.LeaderEpoch = int32(n.Incarnation)
		}
		v := kmsg.NewDescribeQuorumResponseTopicPartitionReplicaState()
		v.ReplicaID, v.LogEndOffset = int32(n.Broker), int64(image.Version())
		v.LastFetchTimestamp, v.LastCaughtUpTimestamp = -1, -1
		p.CurrentVoters = append(p.CurrentVoters, v)
	}
	if len(p.CurrentVoters) == 0 {
		p.ErrorCode = errcode.NoLeader.Kafka()
	}
}
