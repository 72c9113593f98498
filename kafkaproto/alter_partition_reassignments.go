package kafkaproto

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
)

// AlterPartitionReassignments, versions 0 and 1, flexible.
//
//	1  whether the replication factor may change (KIP-860)
//
// Assigning a partition its current replicas succeeds immediately. A cancellation (null replicas) always gets
// NO_REASSIGNMENT_IN_PROGRESS.
//
// Differences from Kafka: the controller places replicas, so any other assignment gets INVALID_REPLICA_ASSIGNMENT. The
// request requires stream.manage on each topic instead of a cluster permission.

var (
	errNothingToCancel = errcode.New(errcode.NoReassignmentInProgress,
		"no reassignment is in progress for the partition")
	errReassignmentUnsupported = errcode.New(errcode.InvalidReplicaAssignment,
		"the controller places replicas; reassignment over the Kafka protocol is not supported")
)

func handleAlterPartitionReassignments(c *call) {
	req := c.req.(*kmsg.AlterPartitionAssignmentsRequest)
	resp := c.emptyResponse().(*kmsg.AlterPartitionAssignmentsResponse)
	resp.AllowReplicationFactorChange = req.AllowReplicationFactorChange
	resp.Topics = []kmsg.AlterPartitionAssignmentsResponseTopic{}
	if !c.caller().Authenticated() {
		resp.ErrorCode, resp.ErrorMessage = c.errorFields(errUnauthenticated)
		c.reply(resp)
		return
	}
	image := c.image()
	for i := range req.Topics {
		requested := &req.Topics[i]
		out := kmsg.NewAlterPartitionAssignmentsResponseTopic()
		out.Topic = requested.Topic
		t, err := c.authorizeTopic(image, requested.Topic, broker.StreamManage)
		for j := range requested.Partitions {
			p := kmsg.NewAlterPartitionAssignmentsResponseTopicPartition()
			p.Partition = requested.Partitions[j].Partition
			outcome := err
			if err == nil {
				outcome = checkReassignment(image, t, p.Partition, requested.Partitions[j].Replicas)
			}
			p.ErrorCode, p.ErrorMessage = c.errorFields(outcome)
			out.Partitions = append(out.Partitions, p)
		}
		resp.Topics = append(resp.Topics, out)
	}
	c.reply(resp)
}

// checkReassignment returns nil if the partition already has exactly these replicas, and otherwise the error to
// report.
func checkReassignment(image *cluster.Image, t *cluster.Topic, partition int32, replicas []int32) error {
	if partition < 0 || int(partition) >= len(t.Partitions) {
		return errNoPartition
	}
	if replicas == nil {
		return errNothingToCancel
	}
	if len(replicas) == 0 {
		return errcode.Newf(errcode.InvalidReplicaAssignment, "the list of replicas is empty")
	}
	want := toBrokerIDs(replicas)
	for i, b := range want {
		if _, known := image.Node(b); !known {
			return errcode.Newf(errcode.InvalidReplicaAssignment, "there is no broker %d", b)
		}
		if slices.Contains(want[:i], b) {
			return errcode.Newf(errcode.InvalidReplicaAssignment, "duplicate broker %d", b)
		}
	}
	if !slices.Equal(want, t.Partitions[partition].Replicas) {
		return errReassignmentUnsupported
	}
	return nil
}
