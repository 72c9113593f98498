package kafkaproto

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
)

// JoinGroup, versions 0 to 9.
//
//	1  rebalance timeout; version 0 uses the session timeout
//	2  throttle_time_ms
//	4  MEMBER_ID_REQUIRED: a new dynamic member is assigned an id and must rejoin with it
//	5  group instance id: static members
//	6  flexible
//	7  protocol type in the response; null protocol name on error
//	8  reason
//	9  skip_assignment
//
// The response is deferred until the rebalance completes, and the connection keeps reading meanwhile. A disconnected
// member stays in the group until its session expires. On shutdown, waiting members get NOT_COORDINATOR.
//
// Differences from Kafka: requests pipelined after a waiting JoinGroup are handled, in order, before its response is
// sent. If a protocol is listed twice, the first entry is used.

func handleJoinGroup(c *call) {
	req := c.req.(*kmsg.JoinGroupRequest)
	resp := c.emptyResponse().(*kmsg.JoinGroupResponse)
	key, err := c.authorizeGroup(req.Group, broker.GroupConsume)
	if err != nil {
		c.replyJoinGroup(resp, &groups.JoinResult{Err: err})
		return
	}
	join := &groups.JoinRequest{
		User: c.caller().Owner().User,
		Key:  key, MemberID: req.MemberID, InstanceID: orEmpty(req.InstanceID),
		ClientID: string(c.clientID), ClientHost: c.clientHost(),
		SessionTimeout:    time.Duration(req.SessionTimeoutMillis) * time.Millisecond,
		RebalanceTimeout:  time.Duration(req.RebalanceTimeoutMillis) * time.Millisecond,
		ProtocolType:      req.ProtocolType,
		Protocols:         uniqueProtocols(req.Protocols),
		RequireMemberID:   c.version >= 4,
		CanSkipAssignment: c.version >= 9,
		Reason:            orEmpty(req.Reason),
		MayDescribe:       c.mayDescribeName,
	}
	if c.version < 1 {
		join.RebalanceTimeout = join.SessionTimeout
	}
	closing := &groups.JoinResult{Err: groups.ErrNotCoordinator, MemberID: req.MemberID}
	done := deferResponse(c, closing, func(c *call, res *groups.JoinResult) { c.replyJoinGroup(resp, res) })
	c.srv.opts.Groups.Join(join, done)
}

// clientHost returns the client's address in the format that Kafka's tools display.
func (c *call) clientHost() string { return "/" + c.conn.addr.String() }

// uniqueProtocols converts a member's protocols, keeping the first occurrence of each name.
func uniqueProtocols(list []kmsg.JoinGroupRequestProtocol) []groups.Protocol {
	out := make([]groups.Protocol, 0, len(list))
	seen := make(map[string]struct{}, len(list))
	for i := range list {
		if _, duplicate := seen[list[i].Name]; duplicate {
			continue
		}
		seen[list[i].Name] = struct{}{}
		out = append(out, groups.Protocol{Name: list[i].Name, Metadata: list[i].Metadata})
	}
	return out
}

func (c *call) replyJoinGroup(resp *kmsg.JoinGroupResponse, res *groups.JoinResult) {
	resp.MemberID = res.MemberID
	resp.Members = []kmsg.JoinGroupResponseMember{}
	if res.Err != nil {
		resp.ErrorCode = c.errorCode(res.Err)
		resp.Generation = -1
		c.reply(resp)
		return
	}
	resp.Generation, resp.LeaderID, resp.SkipAssignment = res.Generation, res.Leader, res.SkipAssignment
	resp.ProtocolType, resp.Protocol = &res.ProtocolType, &res.Protocol
	for i := range res.Members {
		m := kmsg.NewJoinGroupResponseMember()
		m.MemberID, m.InstanceID = res.Members[i].MemberID, nullable(res.Members[i].InstanceID)
		m.ProtocolMetadata = res.Members[i].Metadata
		resp.Members = append(resp.Members, m)
	}
	c.reply(resp)
}
