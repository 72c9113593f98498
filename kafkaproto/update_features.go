package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
)

// UpdateFeatures, versions 0 to 2, flexible.
//
//	1  kinds of downgrade, validate_only (KIP-778)
//	2  no per-feature results
//
// Feature levels are fixed, so every update gets INVALID_UPDATE_VERSION.
// Updates are atomic, so the error is at the top level in every version.

func handleUpdateFeatures(c *call) {
	req := c.req.(*kmsg.UpdateFeaturesRequest)
	resp := c.emptyResponse().(*kmsg.UpdateFeaturesResponse)
	resp.Results = []kmsg.UpdateFeaturesResponseResult{}
	if err := c.authorizeCluster(broker.ClusterAlter); err != nil {
		resp.ErrorCode, resp.ErrorMessage = c.errorFields(err)
		c.reply(resp)
		return
	}
	if len(req.FeatureUpdates) > 0 {
		resp.ErrorCode, resp.ErrorMessage = c.errorFields(
			errcode.Newf(errcode.InvalidUpdateVersion, "cannot change feature %.64q", req.FeatureUpdates[0].Feature),
		)
	}
	c.reply(resp)
}
