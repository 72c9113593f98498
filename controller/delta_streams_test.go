package controller

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"

	"github.com/felixlog/felix/metadata"
)

// keySeed returns a deterministic signing key seed for n.
func keySeed(n int) []byte {
	b := make([]byte, 32)
	binary.BigEndian.PutUint64(b[24:], uint64(n+1))
	return b
}

// sampleStreamCommands returns stream and signing key commands that together set every field.
func sampleStreamCommands() []metadata.Command {
	delivery, durable, ephemeral := metadata.AtMostOnce, true, false
	ref := metadata.TopicRef{Tenant: "t", Namespace: "n", Name: "s"}
	return []metadata.Command{
		metadata.CreateTenant{Name: "t", DisplayName: "T", Key: metadata.KeyFromSeed(keySeed(0))},
		metadata.CreateNamespace{Tenant: "t", Name: "n", DisplayName: "N é"},
		metadata.CreateStreams{Streams: []metadata.NewStream{
			{
				TopicRef: metadata.TopicRef{ID: topicID(50), Tenant: "t", Namespace: "n", Name: "s"}, Shards: 3,
				ReplicationFactor: 1, AnyRouting: true,
			},
			{
				TopicRef: metadata.TopicRef{ID: topicID(51), Tenant: "t", Namespace: "n", Name: "full"},
				Kind:     metadata.KindQueue, Shards: 2, ReplicationFactor: 1,
				Durable: true, Consistency: metadata.ConsistencyQuorum, Delivery: metadata.AtMostOnce,
				Retention: metadata.Retention{Ms: 60000, Bytes: 1 << 30}, Routing: metadata.RoutingJumpHash,
			},
		}},
		metadata.UpdateStream{
			Stream: ref, RetentionMs: new(int64(1000)), Consistency: metadata.ConsistencyQuorum,
			Delivery: &delivery, Durable: &ephemeral,
		},
		metadata.UpdateStream{Stream: ref, Durable: &durable},
		metadata.UpdateStream{Stream: ref},
		metadata.PutSigningKey{Tenant: "t", Key: metadata.KeyFromSeed(keySeed(1))},
		metadata.PutSigningKey{Tenant: "t", Key: metadata.KeyFromSeed(keySeed(2))},
		metadata.ActivateSigningKey{Tenant: "t", ID: metadata.KeyFromSeed(keySeed(1)).ID},
		metadata.RetireSigningKey{Tenant: "t", ID: metadata.KeyFromSeed(keySeed(2)).ID},
		metadata.DeleteNamespace{Tenant: "default", Name: "n1"},
		metadata.DeleteTenant{Name: "gone"},
		metadata.Guarded{Tenant: "t", Incarnation: 300, Command: metadata.DeleteNamespace{Tenant: "t", Name: "n"}},
		metadata.Guarded{
			Tenant: "t", Command: metadata.CreateTopics{
				Topics: []metadata.NewTopic{{
					ID: topicID(9), Tenant: "t", Namespace: "n", Name: "guarded", Partitions: 1, ReplicationFactor: 1,
				}},
			},
		},
	}
}

func randomStreamCommand(rng *rand.Rand, i int) metadata.Command {
	tenant := fmt.Sprint("tenant", rng.IntN(2))
	ns := fmt.Sprint("n", rng.IntN(3))
	key := metadata.KeyFromSeed(keySeed(rng.IntN(5)))
	stream := func(i int) metadata.NewStream {
		tenant := []string{tenant, "default"}[rng.IntN(2)]
		return metadata.NewStream{
			TopicRef: metadata.TopicRef{
				ID: topicID(i), Tenant: tenant, Namespace: ns, Name: fmt.Sprint("s", rng.IntN(10)),
			},
			Kind: metadata.StreamKind(rng.IntN(2)), Shards: int32(rng.IntN(4)),
			ReplicationFactor: int16(1 + rng.IntN(2)), Durable: rng.IntN(2) == 0,
			Consistency: metadata.Consistency(rng.IntN(3)), Delivery: metadata.Delivery(rng.IntN(2)),
			Routing:   metadata.Routing(rng.IntN(2)),
			Retention: metadata.Retention{Ms: int64(rng.IntN(3)) * 1000},
		}
	}
	switch rng.IntN(24) {
	case 0:
		return metadata.DeleteTenant{Name: tenant}
	case 1:
		return metadata.DeleteNamespace{Tenant: tenant, Name: ns}
	case 2, 3:
		return metadata.CreateTenant{Name: tenant, Key: key}
	case 4, 5:
		return metadata.PutSigningKey{Tenant: tenant, Key: key}
	case 6, 7:
		return metadata.ActivateSigningKey{Tenant: tenant, ID: key.ID}
	case 8:
		return metadata.RetireSigningKey{Tenant: tenant, ID: key.ID}
	case 9, 10, 11:
		return metadata.CreateNamespace{Tenant: tenant, Name: ns, DisplayName: fmt.Sprint("N", rng.IntN(2))}
	case 12:
		return metadata.DeleteTopics{
			Topics: []metadata.TopicRef{{Tenant: tenant, Namespace: ns, Name: fmt.Sprint("s", rng.IntN(10))}},
		}
	case 13, 14:
		return metadata.UpdateStream{
			Stream:         metadata.TopicRef{Tenant: tenant, Namespace: ns, Name: fmt.Sprint("s", rng.IntN(10))},
			RetentionBytes: new(int64(rng.IntN(3))), Consistency: metadata.Consistency(rng.IntN(3)),
		}
	case 15:
		return metadata.CreateStreams{Streams: []metadata.NewStream{stream(10_000 + 2*i), stream(10_001 + 2*i)}}
	default:
		return metadata.CreateStreams{Streams: []metadata.NewStream{stream(10_000 + 2*i)}}
	}
}

func countJumpHashStreamsAndKeys(m *metadata.Image) (streams, keys int) {
	m.EachTopic(func(t *metadata.Topic) bool {
		if t.Routing == metadata.RoutingJumpHash {
			streams++
		}
		return true
	})
	for _, t := range m.Tenants() {
		keys += len(t.Keys)
	}
	return streams, keys
}
