package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
)

// UpdateFeatures, versions 0 to 2, flexible.
//
//	1  kinds of downgrade, validate_only (KIP-778)
//	2  no per-feature results; the first failure is the top-level error
//
// ApiVersions advertises no features, so every update gets INVALID_UPDATE_VERSION, like an unknown feature in Kafka.

func handleUpdateFeatures(c *call) {
	req := c.req.(*kmsg.UpdateFeaturesRequest)
	resp := c.emptyResponse().(*kmsg.UpdateFeaturesResponse)
	resp.Results = []kmsg.UpdateFeaturesResponseResult{}
	if !c.caller().Authenticated() {
		resp.ErrorCode, resp.ErrorMessage = c.errorFields(errUnauthenticated)
		c.reply(resp)
		return
	}
	for i := range req.FeatureUpdates {
		err := errcode.Newf(errcode.InvalidUpdateVersion, "unknown feature %.64q", req.FeatureUpdates[i].Feature)
		if c.version >= 2 {
			resp.ErrorCode, resp.ErrorMessage = c.errorFields(err)
			break
		}
		r := kmsg.NewUpdateFeaturesResponseResult()
		r.Feature = req.FeatureUpdates[i].Feature
		r.ErrorCode, r.ErrorMessage = c.errorFields(err)
		resp.Results = append(resp.Results, r)
	}
	c.reply(resp)
}
