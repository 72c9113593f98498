package kafkaproto

import (
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// ListConfigResources, versions 0 and 1, flexible. Version 0 was ListClientMetricsResources.
//
//	1  resource types (KIP-1142); none given means all
//
// The response lists the live brokers, and the topics and configured groups of the caller's tenant. There are no
// logger or client metrics resources. An unknown type gets UNSUPPORTED_VERSION.

// configResourceTypes lists the config resource types that Kafka defines.
var configResourceTypes = []kmsg.ConfigResourceType{
	kmsg.ConfigResourceTypeTopic, kmsg.ConfigResourceTypeBroker, kmsg.ConfigResourceTypeBrokerLogger,
	kmsg.ConfigResourceTypeClientMetrics, kmsg.ConfigResourceTypeGroupConfig,
}

func handleListConfigResources(c *call) {
	req := c.req.(*kmsg.ListConfigResourcesRequest)
	resp := c.emptyResponse().(*kmsg.ListConfigResourcesResponse)
	resp.ConfigResources = []kmsg.ListConfigResourcesResponseConfigResource{}
	if err := c.checkListConfigResources(req); err != nil {
		resp.ErrorCode = c.errorCode(err)
		c.reply(resp)
		return
	}
	wanted := func(t kmsg.ConfigResourceType) bool {
		return c.version >= 1 && (len(req.ResourceTypes) == 0 || slices.Contains(req.ResourceTypes, int8(t)))
	}
	add := func(t kmsg.ConfigResourceType, name string) {
		r := kmsg.NewListConfigResourcesResponseConfigResource()
		r.Type, r.Name = int8(t), name
		resp.ConfigResources = append(resp.ConfigResources, r)
	}
	image := c.image()
	if wanted(kmsg.ConfigResourceTypeTopic) {
		image.TopicsOf(c.caller().Tenant, func(t *metadata.Topic) bool {
			if name := topicNameOf(t); name != "" && visible(t) {
				add(kmsg.ConfigResourceTypeTopic, name)
			}
			return true
		})
	}
	if wanted(kmsg.ConfigResourceTypeGroupConfig) {
		for g := range image.GroupConfigs(c.caller().Tenant) {
			if g.Topic.IsZero() {
				add(kmsg.ConfigResourceTypeGroupConfig, g.Group)
			}
		}
	}
	if wanted(kmsg.ConfigResourceTypeBroker) {
		for i := range image.Nodes() {
			if n := &image.Nodes()[i]; n.Live {
				add(kmsg.ConfigResourceTypeBroker, strconv.Itoa(int(n.Broker)))
			}
		}
	}
	c.reply(resp)
}

func (c *call) checkListConfigResources(req *kmsg.ListConfigResourcesRequest) error {
	if err := c.authorizeCluster(broker.ClusterDescribeConfigs); err != nil {
		return err
	}
	for _, t := range req.ResourceTypes {
		if !slices.Contains(configResourceTypes, kmsg.ConfigResourceType(t)) {
			return errcode.Newf(errcode.UnsupportedVersion, "unknown resource type %d", t)
		}
	}
	return nil
}
