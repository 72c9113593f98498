package kafka

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// CheckTopic returns the cluster's ID, which may be empty, and whether the topic t is now missing or has another ID. It
// sends no request if the client's metadata is at most maxAge old, which must be positive.
func (c *Client) CheckTopic(
	ctx context.Context, t *kadm.TopicDetail, maxAge time.Duration,
) (clusterID string, replaced bool, _ error) {
	req := &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &t.Topic}}}
	resp, err := c.RequestCachedMetadata(ctx, req, maxAge)
	if err != nil {
		return "", false, err
	}
	if resp.ClusterID != nil {
		clusterID = *resp.ClusterID
	}
	for _, now := range resp.Topics {
		// An old Kafka has no topic IDs, and a response with an error may omit the ID.
		haveIDs := now.TopicID != [16]byte{} && t.ID != [16]byte{}
		replaced = now.ErrorCode == kerr.UnknownTopicOrPartition.Code || haveIDs && now.TopicID != t.ID
	}
	return clusterID, replaced, nil
}
