package kafkaproto

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// DescribeQuorum, versions 0 to 2, flexible.
//
//	1  last fetch and last caught-up timestamps (KIP-836)
//	2  error messages, directory ids, endpoints of the controllers (KIP-853)
//
// The only valid partition is __cluster_metadata-0, which represents the controller's command log. Its leader is the
// active controller, and its epoch is the Raft term. Its high watermark is this node's metadata version. Brokers that
// are not controllers are observers.
//
// Differences from Kafka: each node is asked for its version, so the timestamps are the time of the request, and a
// node that does not respond has offset -1. Controllers have no listeners, and those without the broker role have no
// ID and are omitted.

// Quorum describes the controllers of a cluster.
type Quorum struct {
	Leader ids.NodeID
	Term   uint64
	Voters []ids.NodeID
	// Versions has the metadata version of each node that responded.
	Versions map[ids.NodeID]uint64
}

const metadataTopic = "__cluster_metadata"

func handleDescribeQuorum(c *call) {
	req := c.req.(*kmsg.DescribeQuorumRequest)
	resp := c.emptyResponse().(*kmsg.DescribeQuorumResponse)
	resp.Topics = []kmsg.DescribeQuorumResponseTopic{}
	resp.Nodes = []kmsg.DescribeQuorumResponseNode{}
	if err := c.authorizeCluster(broker.ClusterDescribe); err != nil {
		resp.ErrorCode, resp.ErrorMessage = c.errorFields(err)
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
				c.describeQuorum(image, &p)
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

func (c *call) describeQuorum(image *metadata.Image, p *kmsg.DescribeQuorumResponseTopicPartition) {
	self, _ := image.Node(c.srv.backend.Self())
	q := Quorum{Leader: self.ID, Term: self.Incarnation, Voters: []ids.NodeID{self.ID}}
	if c.srv.opts.Quorum != nil {
		ctx, cancel := c.adminContext(0)
		defer cancel()
		var err error
		q, err = c.srv.opts.Quorum(ctx)
		p.ErrorCode, p.ErrorMessage = c.errorFields(err)
	}
	p.LeaderID, p.LeaderEpoch, p.HighWatermark = int32(ids.NoBroker), int32(q.Term), int64(image.Version())
	now := c.srv.opts.Now().UnixMilli()
	for i := range image.Nodes() {
		n := &image.Nodes()[i]
		v := kmsg.NewDescribeQuorumResponseTopicPartitionReplicaState()
		v.ReplicaID, v.LogEndOffset, v.LastFetchTimestamp, v.LastCaughtUpTimestamp = int32(n.Broker), -1, -1, -1
		if n.ID == q.Leader {
			p.LeaderID = v.ReplicaID
		}
		version, known := q.Versions[n.ID]
		if n.ID == q.Leader || n.ID == self.ID {
			version, known = image.Version(), true
		}
		if known {
			// A node may have applied later changes meanwhile, which tools would show as a negative lag.
			v.LogEndOffset, v.LastFetchTimestamp = min(int64(version), p.HighWatermark), now
		}
		if v.LogEndOffset == p.HighWatermark {
			v.LastCaughtUpTimestamp = now
		}
		if slices.Contains(q.Voters, n.ID) {
			p.CurrentVoters = append(p.CurrentVoters, v)
		} else if n.Live {
			p.Observers = append(p.Observers, v)
		}
	}
}
