package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
)

// LeaveGroup, versions 0 to 5.
//
//	1  throttle_time_ms
//	3  multiple members, by member id or instance id, each with its own error
//	4  flexible
//	5  reason

func handleLeaveGroup(c *call) {
	req := c.req.(*kmsg.LeaveGroupRequest)
	resp := c.emptyResponse().(*kmsg.LeaveGroupResponse)
	key, err := c.authorizeGroup(req.Group, broker.GroupConsume)
	if err != nil {
		resp.ErrorCode = c.errorCode(err)
		c.reply(resp)
		return
	}
	members := []groups.LeavingMember{{MemberID: req.MemberID}}
	if c.version >= 3 {
		members = make([]groups.LeavingMember, 0, len(req.Members))
		for i := range req.Members {
			m := &req.Members[i]
			members = append(members, groups.LeavingMember{
				MemberID: m.MemberID, InstanceID: orEmpty(m.InstanceID), Reason: orEmpty(m.Reason),
			})
		}
	}
	done := deferResponse(c, batchResult{err: groups.ErrNotCoordinator}, func(c *call, res batchResult) {
		c.replyLeaveGroup(resp, members, res)
	})
	c.srv.opts.Groups.Leave(key, members, func(err error, itemErrs []error) { done(batchResult{err, itemErrs}) })
}

func (c *call) replyLeaveGroup(resp *kmsg.LeaveGroupResponse, members []groups.LeavingMember, res batchResult) {
	switch {
	case res.err != nil:
		resp.ErrorCode = c.errorCode(res.err)
	case c.version < 3:
		resp.ErrorCode = c.errorCode(res.errAt(0))
	default:
		resp.Members = make([]kmsg.LeaveGroupResponseMember, 0, len(members))
		for i := range members {
			m := kmsg.NewLeaveGroupResponseMember()
			m.MemberID, m.InstanceID = members[i].MemberID, nullable(members[i].InstanceID)
			m.ErrorCode = c.errorCode(res.errAt(i))
			resp.Members = append(resp.Members, m)
		}
	}
	c.reply(resp)
}
