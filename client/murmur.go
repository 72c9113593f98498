package client

import "github.com/felixlog/felix/internal/routing"

// KafkaShardOf returns the partition that Kafka's default partitioner, and the Murmur2 partitioner, choose for key.
// shards must be positive. For the shard in a given stream, see Client.ShardOf.
func KafkaShardOf(key []byte, shards int) uint32 { return routing.Kafka(key, uint32(shards)) }
