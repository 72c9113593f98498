package kafkaproto

import "github.com/twmb/franz-go/pkg/kmsg"

// ListPartitionReassignments, version 0.
//
// The list is always empty, because AlterPartitionReassignments never starts a reassignment.

func handleListPartitionReassignments(c *call) {
	resp := c.emptyResponse().(*kmsg.ListPartitionReassignmentsResponse)
	resp.Topics = []kmsg.ListPartitionReassignmentsResponseTopic{}
	if !c.caller().Authenticated() {
		resp.ErrorCode, resp.ErrorMessage = c.errorFields(errUnauthenticated)
	}
	c.reply(resp)
}
