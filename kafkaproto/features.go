package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/metadata"
)

// features lists the supported range of each feature (KIP-584). The highest level is the finalized one, from the
// metadata version that the feature needs.
var features = []struct {
	name        string
	min, max    int16
	needsGroups bool
	since       metadata.MetadataVersion
}{
	{name: "group.version", max: 1, needsGroups: true},
	// Tools display this level as the Kafka release, so it is Kafka 4.4's range: 3.3-IV3 to 4.4-IV2. It is unrelated
	// to metadata.MetadataVersion.
	{name: "metadata.version", min: 7, max: 33},
	{name: "share.version", max: 2, needsGroups: true},
	{name: "streams.version", max: 1, needsGroups: true, since: metadata.MetadataV4},
	{name: "transaction.version", max: 2, needsGroups: true},
}

// addFeatures adds the supported and finalized features to an ApiVersions response.
func (c *call) addFeatures(resp *kmsg.ApiVersionsResponse) {
	version := c.srv.backend.Image().MetadataVersion()
	resp.FinalizedFeaturesEpoch = int64(version)
	for _, f := range features {
		if f.needsGroups && c.srv.opts.Groups == nil {
			continue
		}
		if f.min > 0 || c.version >= 4 { // older clients reject a minimum of 0
			resp.SupportedFeatures = append(resp.SupportedFeatures,
				kmsg.ApiVersionsResponseSupportedFeature{Name: f.name, MinVersion: f.min, MaxVersion: f.max})
		}
		if version < f.since {
			continue
		}
		resp.FinalizedFeatures = append(resp.FinalizedFeatures,
			kmsg.ApiVersionsResponseFinalizedFeature{Name: f.name, MinVersionLevel: f.max, MaxVersionLevel: f.max})
	}
}
