package kafkaproto

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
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
// broker ID, so they are numbered from firstControllerID in the order of their names.

// Quorum describes the controllers of a cluster.
type Quorum struct {
	Leader ids.NodeID
	Term   uint64
	Voters []ids.NodeID
	// Versions has the metadata version of each node that responded.
	Versions map[ids.NodeID]uint64
}

const (
	metadataTopic = "__cluster_metadata"
	// firstControllerID is far above the broker IDs, which are consecutive.
	firstControllerID = 1_000_000
)

var errNoControllerLeader = errcode.New(errcode.NoLeader,
	"the controllers have no leader: make sure that a majority of them is running")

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
	describe := func(node ids.NodeID, id int32) kmsg.DescribeQuorumResponseTopicPartitionReplicaState {
		v := kmsg.NewDescribeQuorumResponseTopicPartitionReplicaState()
		v.ReplicaID, v.LogEndOffset, v.LastFetchTimestamp, v.LastCaughtUpTimestamp = id, -1, -1, -1
		version, known := q.Versions[node]
		if node == q.Leader || node == self.ID {
			version, known = image.Version(), true
		}
		if known {
			// A node may have applied later changes meanwhile, which tools would show as a negative lag.
			v.LogEndOffset, v.LastFetchTimestamp = min(int64(version), p.HighWatermark), now
		}
		if v.LogEndOffset == p.HighWatermark {
			v.LastCaughtUpTimestamp = now
		}
		return v
	}
	// kafka-metadata-quorum crashes unless the leader is among the voters.
	voters := slices.Clone(q.Voters)
	if q.Leader != "" {
		voters = append(voters, q.Leader)
	} else if p.ErrorCode == 0 {
		p.ErrorCode, p.ErrorMessage = c.errorFields(errNoControllerLeader)
	}
	slices.Sort(voters)
	voters = slices.Compact(voters)
	for i, node := range voters {
		id := int32(firstControllerID + i)
		if n, isBroker := image.NodeByID(node); isBroker {
			id = int32(n.Broker)
		}
		if node == q.Leader {
			p.LeaderID = id
		}
		p.CurrentVoters = append(p.CurrentVoters, describe(node, id))
	}
	for i := range image.Nodes() {
		if n := &image.Nodes()[i]; n.Live && !slices.Contains(voters, n.ID) {
			p.Observers = append(p.Observers, describe(n.ID, int32(n.Broker)))
		}
	}
}
