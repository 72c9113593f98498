package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
)

// Heartbeat, versions 0 to 4.
//
//	1  throttle_time_ms
//	3  group instance id
//	4  flexible

func handleHeartbeat(c *call) {
	req := c.req.(*kmsg.HeartbeatRequest)
	resp := c.emptyResponse().(*kmsg.HeartbeatResponse)
	key, err := c.authorizeGroup(req.Group, broker.GroupConsume)
	if err == nil {
		err = c.srv.opts.Groups.Heartbeat(key, req.MemberID, orEmpty(req.InstanceID), req.Generation)
	}
	resp.ErrorCode = c.errorCode(err)
	c.reply(resp)
}
