package kafkaproto

import (
	"cmp"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// AlterPartitionReassignments, versions 0 and 1, flexible.
//
//	1  whether the replication factor may change (KIP-860)
//
// The leader moves the partition to its new replicas one at a time, and ListPartitionReassignments shows the progress.

func handleAlterPartitionReassignments(c *call) {
	req := c.req.(*kmsg.AlterPartitionAssignmentsRequest)
	resp := c.emptyResponse().(*kmsg.AlterPartitionAssignmentsResponse)
	resp.AllowReplicationFactorChange = req.AllowReplicationFactorChange
	resp.Topics = []kmsg.AlterPartitionAssignmentsResponseTopic{}
	if err := c.authorizeCluster(broker.ClusterAlter); err != nil {
		resp.ErrorCode, resp.ErrorMessage = c.errorFields(err)
		c.reply(resp)
		return
	}
	image := c.image()
	var changes []metadata.Reassignment
	var results []*kmsg.AlterPartitionAssignmentsResponseTopicPartition // parallel to changes
	for i := range req.Topics {
		requested := &req.Topics[i]
		out := kmsg.NewAlterPartitionAssignmentsResponseTopic()
		out.Topic = requested.Topic
		out.Partitions = make([]kmsg.AlterPartitionAssignmentsResponseTopicPartition, len(requested.Partitions))
		t, topicErr := c.authorizeTopic(image, requested.Topic, broker.ClusterAlter)
		for j := range requested.Partitions {
			p, result := &requested.Partitions[j], &out.Partitions[j]
			change, err := metadata.Reassignment{}, topicErr
			if err == nil {
				change, err = newReassignment(t, p, req.AllowReplicationFactorChange)
			}
			result.Partition = p.Partition
			if result.ErrorCode, result.ErrorMessage = c.errorFields(err); err == nil {
				changes, results = append(changes, change), append(results, result)
			}
		}
		resp.Topics = append(resp.Topics, out)
	}
	ctx, cancel := c.adminContext(req.TimeoutMillis)
	defer cancel()
	for i, res := range c.admin().ReassignPartitions(ctx, c.caller(), changes) {
		results[i].ErrorCode, results[i].ErrorMessage = c.errorFields(res.Err)
	}
	c.reply(resp)
}

// newReassignment converts one partition of the request. The controller validates the brokers.
func newReassignment(
	t *metadata.Topic, p *kmsg.AlterPartitionAssignmentsRequestTopicPartition, mayResize bool,
) (metadata.Reassignment, error) {
	change := metadata.Reassignment{Topic: t.ID, Partition: p.Partition}
	if p.Partition < 0 || int(p.Partition) >= len(t.Partitions) {
		return change, errNoPartition
	}
	current := &t.Partitions[p.Partition]
	switch size := cmp.Or(len(current.Target()), len(current.Replicas)); {
	case p.Replicas == nil:
		return change, nil
	case len(p.Replicas) == 0:
		return change, errcode.Newf(errcode.InvalidReplicaAssignment, "the list of replicas is empty")
	case !mayResize && len(p.Replicas) != size:
		return change, errcode.Newf(errcode.InvalidReplicationFactor,
			"the request does not allow the replication factor to change from %d to %d", size, len(p.Replicas))
	}
	change.Replicas = toBrokerIDs(p.Replicas)
	return change, nil
}
