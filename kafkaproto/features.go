package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"
)

// features lists the finalized feature levels (KIP-584).
var features = []struct {
	name  string
	level int16
}{
	{"group.version", 1},
	{"share.version", 2},
	{"transaction.version", 2},
}

// addFeatures adds the supported and finalized features to an ApiVersions response.
func (c *call) addFeatures(resp *kmsg.ApiVersionsResponse) {
	if c.srv.opts.Groups == nil {
		return
	}
	version := c.srv.backend.Image().MetadataVersion()
	resp.FinalizedFeaturesEpoch = int64(version)
	for _, f := range features {
		if c.version >= 4 { // older clients reject a minimum of 0
			resp.SupportedFeatures = append(resp.SupportedFeatures,
				kmsg.ApiVersionsResponseSupportedFeature{Name: f.name, MaxVersion: f.level})
		}
		resp.FinalizedFeatures = append(resp.FinalizedFeatures,
			kmsg.ApiVersionsResponseFinalizedFeature{Name: f.name, MinVersionLevel: f.level, MaxVersionLevel: f.level})
	}
}
