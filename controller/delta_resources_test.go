package controller

import (
	"fmt"
	"math/rand/v2"

	"github.com/felixlog/felix/metadata"
)

// sampleResourceCommands returns cache, access rule and placement commands that together set every field.
func sampleResourceCommands() []metadata.Command {
	title := "C é"
	policy := metadata.Policy{Tenant: "t", Subject: "role:r é", Object: "stream:t/n/*", Action: "stream.publish"}
	grouping := metadata.Grouping{Tenant: "t", User: "p:u", Role: "role:r é"}
	return []metadata.Command{
		metadata.CreateResources{
			Streams: []metadata.NewStream{{
				TopicRef: metadata.TopicRef{ID: topicID(60), Tenant: "t", Namespace: "n", Name: "with"}, Shards: 1,
				ReplicationFactor: 1,
			}},
			Caches: []metadata.NewCache{
				{
					TopicRef: metadata.TopicRef{ID: topicID(61), Tenant: "t", Namespace: "n", Name: "c"}, Shards: 1,
					ReplicationFactor: 1,
				},
				{
					TopicRef:    metadata.TopicRef{ID: topicID(62), Tenant: "t", Namespace: "n", Name: "full"},
					DisplayName: title, Shards: 7, ReplicationFactor: 1, Routing: metadata.RoutingHashTag,
					Consistency: metadata.ConsistencyQuorum,
				},
			},
		},
		metadata.CreateResources{},
		metadata.UpdateCache{Tenant: "t", Namespace: "n", Name: "c", DisplayName: &title},
		metadata.UpdateCache{Tenant: "t", Namespace: "n", Name: "c"},
		metadata.DeleteCache{Tenant: "t", Namespace: "n", Name: "none", ID: topicID(61)},
		metadata.PutPolicy{Policy: policy},
		metadata.PutPolicy{
			Policy: metadata.Policy{Tenant: "t", Subject: "p:o", Object: "cluster:*", Action: "node.view"},
		},
		metadata.DeletePolicy{
			Policy: metadata.Policy{Tenant: "t", Subject: "none", Object: "tenant:t", Action: "rbac.view"},
		},
		metadata.PutGrouping{Grouping: grouping},
		metadata.DeleteGrouping{Grouping: metadata.Grouping{Tenant: "t", User: "none", Role: "role:r"}},
		metadata.PausePlacement{Paused: true},
		metadata.InitializeTenant{
			Name: "t", DisplayName: "T é", Key: metadata.KeyFromSeed(keySeed(7)), Policies: []metadata.Policy{policy},
			Groupings: []metadata.Grouping{grouping},
		},
		metadata.InitializeTenant{Name: "t9", Key: metadata.KeyFromSeed(keySeed(8))},
	}
}

func randomResourceCommand(rng *rand.Rand, i int) metadata.Command {
	tenant := []string{"tenant0", "tenant1", "default"}[rng.IntN(3)]
	ns, name := fmt.Sprint("n", rng.IntN(3)), fmt.Sprint("c", rng.IntN(6))
	policy := metadata.Policy{
		Tenant: tenant, Subject: fmt.Sprint("role:", rng.IntN(4)),
		Object: fmt.Sprintf("stream:%s/n%d/*", tenant, rng.IntN(3)),
		Action: []string{"stream.publish", "stream.subscribe", "no.such"}[rng.IntN(3)],
	}
	grouping := metadata.Grouping{
		Tenant: tenant, User: fmt.Sprint("p:", rng.IntN(4)), Role: fmt.Sprint("role:", rng.IntN(4)),
	}
	switch rng.IntN(8) {
	case 0, 1:
		return metadata.CreateResources{Caches: []metadata.NewCache{{
			TopicRef:    metadata.TopicRef{ID: topicID(30_000 + i), Tenant: tenant, Namespace: ns, Name: name},
			DisplayName: fmt.Sprint(rng.IntN(2)),
			Shards:      int32(rng.IntN(3)), ReplicationFactor: 1, Consistency: metadata.Consistency(rng.IntN(3)),
		}}}
	case 2:
		title := fmt.Sprint(rng.IntN(3))
		return metadata.UpdateCache{Tenant: tenant, Namespace: ns, Name: name, DisplayName: &title}
	case 3:
		return metadata.DeleteCache{Tenant: tenant, Namespace: ns, Name: name, ID: topicID(30_000 + i - rng.IntN(40))}
	case 4:
		return metadata.DeletePolicy{Policy: policy}
	case 5:
		return metadata.PutPolicy{Policy: policy}
	case 6:
		return metadata.PutGrouping{Grouping: grouping}
	default:
		if rng.IntN(4) == 0 {
			return metadata.PausePlacement{Paused: rng.IntN(2) == 0}
		}
		return metadata.DeleteGrouping{Grouping: grouping}
	}
}
