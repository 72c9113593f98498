package kafkaproto

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/metadata"
)

// ListPartitionReassignments, version 0.
//
// The response includes the changes that the controller started, such as a new replication factor. A null topic list
// means all topics. Unknown topics are omitted.

func handleListPartitionReassignments(c *call) {
	req := c.req.(*kmsg.ListPartitionReassignmentsRequest)
	resp := c.emptyResponse().(*kmsg.ListPartitionReassignmentsResponse)
	resp.Topics = []kmsg.ListPartitionReassignmentsResponseTopic{}
	if err := c.authorizeCluster(broker.ClusterDescribe); err != nil {
		resp.ErrorCode, resp.ErrorMessage = c.errorFields(err)
		c.reply(resp)
		return
	}
	requested := map[string][]int32{}
	for _, t := range req.Topics {
		requested[t.Topic] = append(requested[t.Topic], t.Partitions...)
	}
	c.srv.eachTopic(c.image(), c.caller().Tenant, func(name string, t *metadata.Topic) {
		out := kmsg.ListPartitionReassignmentsResponseTopic{Topic: name}
		for i := range int32(len(t.Partitions)) {
			if p := &t.Partitions[i]; len(p.Target()) > 0 && (req.Topics == nil || slices.Contains(requested[name], i)) {
				out.Partitions = append(out.Partitions, kmsg.ListPartitionReassignmentsResponseTopicPartition{
					Partition: i, Replicas: wireBrokers(allReplicas(p)),
					AddingReplicas:   wireBrokers(subtract(p.Target(), p.Replicas)),
					RemovingReplicas: wireBrokers(subtract(p.Replicas, p.Target())),
				})
			}
		}
		if len(out.Partitions) > 0 {
			resp.Topics = append(resp.Topics, out)
		}
	})
	c.reply(resp)
}
