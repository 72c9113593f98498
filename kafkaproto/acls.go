package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
)

// DescribeAcls, CreateAcls and DeleteAcls, versions 1 to 3.
//
//	1  pattern types
//	2  flexible
//	3  the resource type of users (delegation tokens)
//
// Permissions come from credentials, not from ACLs. Like Kafka without an authorizer, these APIs return
// SECURITY_DISABLED for each creation or filter.

var errNoAuthorizer = errcode.New(errcode.SecurityDisabled,
	"no authorizer is configured: permissions come from the credential and cannot be changed over the Kafka protocol")

func handleDescribeACLs(c *call) {
	resp := c.emptyResponse().(*kmsg.DescribeACLsResponse)
	resp.Resources = []kmsg.DescribeACLsResponseResource{}
	resp.ErrorCode, resp.ErrorMessage = c.errorFields(errNoAuthorizer)
	c.reply(resp)
}

func handleCreateACLs(c *call) {
	resp := c.emptyResponse().(*kmsg.CreateACLsResponse)
	resp.Results = make([]kmsg.CreateACLsResponseResult, len(c.req.(*kmsg.CreateACLsRequest).Creations))
	for i := range resp.Results {
		resp.Results[i].Default()
		resp.Results[i].ErrorCode, resp.Results[i].ErrorMessage = c.errorFields(errNoAuthorizer)
	}
	c.reply(resp)
}

func handleDeleteACLs(c *call) {
	resp := c.emptyResponse().(*kmsg.DeleteACLsResponse)
	resp.Results = make([]kmsg.DeleteACLsResponseResult, len(c.req.(*kmsg.DeleteACLsRequest).Filters))
	for i := range resp.Results {
		r := &resp.Results[i]
		r.Default()
		r.MatchingACLs = []kmsg.DeleteACLsResponseResultMatchingACL{}
		r.ErrorCode, r.ErrorMessage = c.errorFields(errNoAuthorizer)
	}
	c.reply(resp)
}
