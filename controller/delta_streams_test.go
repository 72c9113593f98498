package controller

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"

	"github.com/felixlog/felix/internal/cluster"
)

// keySeed returns a deterministic signing key seed for n.
func keySeed(n int) []byte {
	b := make([]byte, 32)
	binary.BigEndian.PutUint64(b[24:], uint64(n+1))
	return b
}

// sampleStreamCommands returns stream and signing key commands that together set every field.
func sampleStreamCommands() []cluster.Command {
	delivery, durable, ephemeral := cluster.AtMostOnce, true, false
	ref := cluster.TopicRef{Tenant: "t", Namespace: "n", Name: "s"}
	return []cluster.Command{
		cluster.CreateTenant{Name: "t", DisplayName: "T", Key: cluster.KeyFromSeed(keySeed(0))},
		cluster.CreateNamespace{Tenant: "t", Name: "n", DisplayName: "N é"},
		cluster.CreateStreams{Streams: []cluster.NewStream{
			{
				TopicRef: cluster.TopicRef{ID: topicID(50), Tenant: "t", Namespace: "n", Name: "s"}, Shards: 3,
				ReplicationFactor: 1, AnyRouting: true,
			},
			{
				TopicRef: cluster.TopicRef{ID: topicID(51), Tenant: "t", Namespace: "n", Name: "full"},
				Kind:     cluster.KindQueue, Shards: 2, ReplicationFactor: 1,
				Durable: true, Consistency: cluster.ConsistencyQuorum, Delivery: cluster.AtMostOnce,
				Retention: cluster.Retention{Ms: 60000, Bytes: 1 << 30}, Region: "eu", Routing: cluster.RoutingJumpHash,
			},
		}},
		cluster.UpdateStream{
			Stream: ref, Retention: &cluster.Retention{Ms: 1000}, Consistency: cluster.ConsistencyQuorum,
			Delivery: &delivery, Durable: &ephemeral,
		},
		cluster.UpdateStream{Stream: ref, Durable: &durable},
		cluster.UpdateStream{Stream: ref},
		cluster.PutSigningKey{Tenant: "t", Key: cluster.KeyFromSeed(keySeed(1))},
		cluster.PutSigningKey{Tenant: "t", Key: cluster.KeyFromSeed(keySeed(2))},
		cluster.ActivateSigningKey{Tenant: "t", ID: cluster.KeyFromSeed(keySeed(1)).ID},
		cluster.RetireSigningKey{Tenant: "t", ID: cluster.KeyFromSeed(keySeed(2)).ID},
		cluster.DeleteNamespace{Tenant: "default", Name: "n1"},
		cluster.DeleteTenant{Name: "gone"},
		cluster.Guarded{Tenant: "t", Incarnation: 300, Command: cluster.DeleteNamespace{Tenant: "t", Name: "n"}},
		cluster.Guarded{
			Tenant: "t", Command: cluster.CreateTopics{
				Topics: []cluster.NewTopic{{
					ID: topicID(9), Tenant: "t", Namespace: "n", Name: "guarded", Partitions: 1, ReplicationFactor: 1,
				}},
			},
		},
	}
}

func randomStreamCommand(rng *rand.Rand, i int) cluster.Command {
	tenant := fmt.Sprint("tenant", rng.IntN(2))
	ns := fmt.Sprint("n", rng.IntN(3))
	key := cluster.KeyFromSeed(keySeed(rng.IntN(5)))
	stream := func(i int) cluster.NewStream {
		tenant := []string{tenant, "default"}[rng.IntN(2)]
		n := cluster.NewStream{
			TopicRef: cluster.TopicRef{
				ID: topicID(i), Tenant: tenant, Namespace: ns, Name: fmt.Sprint("s", rng.IntN(10)),
			},
			Kind: cluster.StreamKind(rng.IntN(2)), Shards: int32(rng.IntN(4)),
			ReplicationFactor: int16(1 + rng.IntN(2)), Durable: rng.IntN(2) == 0,
			Consistency: cluster.Consistency(rng.IntN(3)), Delivery: cluster.Delivery(rng.IntN(2)),
			Routing:   cluster.Routing(rng.IntN(2)),
			Retention: cluster.Retention{Ms: int64(rng.IntN(3)) * 1000},
		}
		if rng.IntN(2) == 0 {
			n.Region = "eu"
		}
		return n
	}
	switch rng.IntN(24) {
	case 0:
		return cluster.DeleteTenant{Name: tenant}
	case 1:
		return cluster.DeleteNamespace{Tenant: tenant, Name: ns}
	case 2, 3:
		return cluster.CreateTenant{Name: tenant, Key: key}
	case 4, 5:
		return cluster.PutSigningKey{Tenant: tenant, Key: key}
	case 6, 7:
		return cluster.ActivateSigningKey{Tenant: tenant, ID: key.ID}
	case 8:
		return cluster.RetireSigningKey{Tenant: tenant, ID: key.ID}
	case 9, 10, 11:
		return cluster.CreateNamespace{Tenant: tenant, Name: ns, DisplayName: fmt.Sprint("N", rng.IntN(2))}
	case 12:
		return cluster.DeleteTopics{
			Topics: []cluster.TopicRef{{Tenant: tenant, Namespace: ns, Name: fmt.Sprint("s", rng.IntN(10))}},
		}
	case 13, 14:
		return cluster.UpdateStream{
			Stream:    cluster.TopicRef{Tenant: tenant, Namespace: ns, Name: fmt.Sprint("s", rng.IntN(10))},
			Retention: &cluster.Retention{Bytes: int64(rng.IntN(3))}, Consistency: cluster.Consistency(rng.IntN(3)),
		}
	case 15:
		return cluster.CreateStreams{Streams: []cluster.NewStream{stream(10_000 + 2*i), stream(10_001 + 2*i)}}
	default:
		return cluster.CreateStreams{Streams: []cluster.NewStream{stream(10_000 + 2*i)}}
	}
}

func countRegionalStreamsAndKeys(m *cluster.Image) (streams, keys int) {
	m.EachTopic(func(t *cluster.Topic) bool {
		if t.Region != "" {
			streams++
		}
		return true
	})
	for _, t := range m.Tenants() {
		keys += len(t.Keys)
	}
	return streams, keys
}
