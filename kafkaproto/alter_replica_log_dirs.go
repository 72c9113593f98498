package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
)

// AlterReplicaLogDirs, versions 1 and 2.
//
//	2  flexible
//
// A node has one log directory. Moving a partition there is a no-op, and any other directory gets LOG_DIR_NOT_FOUND.

var errNoLogDir = errcode.New(errcode.LogDirNotFound, "the node has no such directory")

func handleAlterReplicaLogDirs(c *call) {
	req := c.req.(*kmsg.AlterReplicaLogDirsRequest)
	resp := c.emptyResponse().(*kmsg.AlterReplicaLogDirsResponse)
	image := c.image()
	resp.Topics = []kmsg.AlterReplicaLogDirsResponseTopic{}
	indexes := map[string]int{} // index in resp.Topics; a topic may be listed under several directories
	for i := range req.Dirs {
		dir := &req.Dirs[i]
		for j := range dir.Topics {
			requested := &dir.Topics[j]
			k, known := indexes[requested.Topic]
			if !known {
				k = len(resp.Topics)
				indexes[requested.Topic] = k
				out := kmsg.NewAlterReplicaLogDirsResponseTopic()
				out.Topic = requested.Topic
				resp.Topics = append(resp.Topics, out)
			}
			t, err := c.authorizeTopic(image, requested.Topic, broker.ClusterAlter)
			for _, p := range requested.Partitions {
				out := kmsg.NewAlterReplicaLogDirsResponseTopicPartition()
				out.Partition = p
				partitionErr := err
				switch {
				case err != nil:
				case p < 0 || int(p) >= len(t.Partitions):
					partitionErr = errNoPartition
				case dir.Dir != c.logDir():
					partitionErr = errNoLogDir
				}
				out.ErrorCode = c.errorCode(partitionErr)
				resp.Topics[k].Partitions = append(resp.Topics[k].Partitions, out)
			}
		}
	}
	c.reply(resp)
}
