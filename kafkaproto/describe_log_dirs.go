package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// DescribeLogDirs, versions 0 to 5.
//
//	2  flexible
//	3  top-level error
//	4  total and usable bytes of the volume (KIP-827)
//	5  cordoned directories (KIP-1066); none here
//
// A node has one log directory. Callers see only the topics of their own tenant. As in Kafka, partitions that are
// unknown or on another node are omitted. Shards are opened lazily and this API does not open them; a shard that was
// never written has size 0.

func handleDescribeLogDirs(c *call) {
	req := c.req.(*kmsg.DescribeLogDirsRequest)
	resp := c.emptyResponse().(*kmsg.DescribeLogDirsResponse)
	resp.Dirs = []kmsg.DescribeLogDirsResponseDir{}
	if err := c.authorizeCluster(broker.ClusterDescribe); err != nil {
		resp.ErrorCode = c.errorCode(err)
		c.reply(resp)
		return
	}
	dir := kmsg.NewDescribeLogDirsResponseDir()
	dir.Dir = c.logDir()
	dir.TotalBytes, dir.UsableBytes = c.admin().DiskSpace()
	image := c.image()
	sizes := map[ids.ShardID]int64{}
	for _, r := range c.admin().Replicas() {
		sizes[r.Shard] = r.SizeBytes
	}
	dir.Topics = []kmsg.DescribeLogDirsResponseDirTopic{}
	if req.Topics == nil {
		image.TopicsOf(c.caller().Tenant, func(t *metadata.Topic) bool {
			name := topicNameOf(t)
			if name != "" && visible(t) {
				c.addPartitionSizes(&dir, sizes, name, t, nil)
			}
			return true
		})
	}
	for i := range req.Topics {
		t, err := c.authorizeTopic(image, req.Topics[i].Topic, broker.ClusterDescribe)
		if err == nil && len(req.Topics[i].Partitions) > 0 {
			c.addPartitionSizes(&dir, sizes, req.Topics[i].Topic, t, req.Topics[i].Partitions)
		}
	}
	resp.Dirs = append(resp.Dirs, dir)
	c.reply(resp)
}

// addPartitionSizes adds to dir the sizes of the requested partitions that this node stores. A nil list means all
// partitions.
func (c *call) addPartitionSizes(
	dir *kmsg.DescribeLogDirsResponseDir, sizes map[ids.ShardID]int64, name string, t *metadata.Topic, requested []int32,
) {
	if requested == nil {
		requested = make([]int32, len(t.Partitions))
		for i := range requested {
			requested[i] = int32(i)
		}
	}
	out := kmsg.NewDescribeLogDirsResponseDirTopic()
	out.Topic = name
	for _, p := range requested {
		if p < 0 || int(p) >= len(t.Partitions) || !t.Partitions[p].HasCopy(c.admin().Self()) {
			continue
		}
		part := kmsg.NewDescribeLogDirsResponseDirTopicPartition()
		part.Partition, part.Size = p, sizes[t.Shard(p)]
		out.Partitions = append(out.Partitions, part)
	}
	if len(out.Partitions) > 0 {
		dir.Topics = append(dir.Topics, out)
	}
}
