package controller

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
)

// sampleCommands returns commands of every type that together set every field.
func sampleCommands() []cluster.Command {
	full := cluster.NewTopic{
		ID: topicID(1), Tenant: "t", Namespace: "n", Name: "s",
		CreateNamespace: true, Partitions: 3, ReplicationFactor: 2,
		Assignment: [][]ids.BrokerID{{1, 2}, {2, 1}}, Durable: true, CreatedByKafka: true, Internal: true,
		Overrides: map[string]string{"retention.ms": "1", "cleanup.policy": "compact", "": ""},
	}
	ref := cluster.TopicRef{ID: topicID(2), Tenant: "t", Namespace: "n", Name: "s"}
	return append([]cluster.Command{
		cluster.Bootstrap{ClusterID: "c", Tenant: "default", Namespace: "default"},
		cluster.RegisterNode{ID: "n1", KafkaHost: "::1", KafkaPort: 9092, Rack: "r", Clean: true},
		cluster.CreateTenant{Name: "t", DisplayName: "T é"},
		cluster.CreateNamespace{Tenant: "t", Name: "n"},
		cluster.CreateTopics{
			Topics: []cluster.NewTopic{full, {ID: topicID(3), Name: "x", Partitions: -1, ReplicationFactor: -1}},
		},
		cluster.DeleteTopics{Topics: []cluster.TopicRef{ref, {Name: "x"}}},
		cluster.CreatePartitions{
			Topics: []cluster.NewPartitions{{Topic: ref, Count: 7, Assignment: [][]ids.BrokerID{{1}}}},
		},
		cluster.SetTopicConfigs{Topics: []cluster.TopicConfigChange{{
			Topic: ref, Replace: true,
			Changes: []cluster.ConfigChange{
				{Name: "a", Op: cluster.ConfigAppend, Value: "v"}, {Name: "b", Op: cluster.ConfigDelete},
			},
		}}},
		cluster.AllocateProducerIDs{Count: 1000},
		cluster.SetClientQuotas{Changes: []cluster.QuotaChange{
			{
				Entity: cluster.QuotaEntity{
					Tenant: "default", User: cluster.QuotaName{Kind: cluster.QuotaNamed, Name: "u é"},
					Client: cluster.QuotaName{Kind: cluster.QuotaDefault},
				},
				Rates: []cluster.RateChange{
					{Rate: cluster.ProducerByteRate, Value: 1 << 40}, {Rate: cluster.ConsumerByteRate, Value: 1},
				},
			},
			{
				Entity: cluster.QuotaEntity{
					Tenant: "default", Client: cluster.QuotaName{Kind: cluster.QuotaNamed, Name: "c"},
				},
				Rates: []cluster.RateChange{{Rate: cluster.ProducerByteRate}},
			},
		}},
	}, append(sampleStreamCommands(), sampleResourceCommands()...)...)
}

// One state machine executes random commands. Another applies the resulting entries and is repeatedly restored from a
// snapshot. Their snapshots must be identical.
func TestSimApplyIsDeterministic(t *testing.T) {
	rng := rand.New(rand.NewPCG(7, 7))
	one, two := newState(cluster.NewImage(nil)), newState(cluster.NewImage(nil))
	base := one.image
	one.apply(0, cluster.FinalizeMetadataVersion{Version: cluster.MetadataLatest})
	streams, keys, caches, rules := 0, 0, 0, 0
	for i := range 1200 {
		cmd := randomCommand(rng, i)
		if i > 10 && rng.IntN(4) == 0 {
			cmd = cluster.Guarded{Tenant: "default", Incarnation: uint64(rng.IntN(4) / 3), Command: cmd}
		}
		one.apply(uint64(i+1), cmd)
		if !endsBatch(cmd) && i%4 == 1 {
			continue // share an entry with the next command
		}
		if err := two.applyEntry(uint64(i+1), encodeEntry(base, one.image)); err != nil {
			t.Fatalf("step %d: %v", i, err)
		}
		base = one.image
		haveStreams, haveKeys := countRegionalStreamsAndKeys(one.image)
		streams, keys = max(streams, haveStreams), max(keys, haveKeys)
		caches, rules = max(caches, one.image.CacheCount()),
			max(rules, min(one.image.PolicyCount(), one.image.GroupingCount()))
		a := EncodeSnapshot(one.image)
		if i%20 == 0 {
			m, err := DecodeSnapshot(a, nil)
			if err != nil {
				t.Fatalf("step %d: %v", i, err)
			}
			two = newState(m)
		}
		if !bytes.Equal(a, EncodeSnapshot(two.image)) {
			t.Fatalf("step %d: the machines differ", i)
		}
	}
	if streams < 2 || keys < 3 {
		t.Errorf("weak coverage: peak of %d streams with a region and %d keys", streams, keys)
	}
	if caches < 5 || rules < 5 {
		t.Errorf("weak coverage: peak of %d caches and %d rules", caches, rules)
	}
	if one.image.TopicCount() < 5 || len(one.image.Deleted()) < 5 || one.image.QuotaCount() < 3 {
		t.Errorf("weak coverage: %d topics, %d deletions, %d quotas",
			one.image.TopicCount(), len(one.image.Deleted()), one.image.QuotaCount())
	}
}

func randomCommand(rng *rand.Rand, i int) cluster.Command {
	name := fmt.Sprint("t", rng.IntN(30))
	ns := fmt.Sprint("n", rng.IntN(3))
	ref := cluster.TopicRef{Tenant: "default", Namespace: ns, Name: name}
	switch {
	case i == 0:
		return cluster.Bootstrap{ClusterID: "c", Tenant: "default", Namespace: "default"}
	case i < 4 || rng.IntN(30) == 0:
		return cluster.RegisterNode{
			ID: ids.NodeID(fmt.Sprint("node", rng.IntN(4))), KafkaHost: "h", KafkaPort: 1, Clean: rng.IntN(2) == 0,
		}
	}
	switch rng.IntN(11) {
	case 6, 7:
		return randomStreamCommand(rng, i)
	case 8, 9, 10:
		return randomResourceCommand(rng, i)
	case 4:
		name := func() cluster.QuotaName {
			n := cluster.QuotaName{Kind: cluster.QuotaNameKind(rng.IntN(3))}
			if n.Kind == cluster.QuotaNamed {
				n.Name = fmt.Sprint("q", rng.IntN(3))
			}
			return n
		}
		return cluster.SetClientQuotas{Changes: []cluster.QuotaChange{{
			Entity: cluster.QuotaEntity{Tenant: "default", User: name(), Client: name()},
			Rates:  []cluster.RateChange{{Rate: cluster.QuotaRate(1 + rng.IntN(2)), Value: int64(rng.IntN(3))}},
		}}}
	case 0:
		return cluster.DeleteTopics{Topics: []cluster.TopicRef{ref}}
	case 1:
		return cluster.CreatePartitions{Topics: []cluster.NewPartitions{{Topic: ref, Count: int32(rng.IntN(8))}}}
	case 2:
		return cluster.SetTopicConfigs{Topics: []cluster.TopicConfigChange{{
			Topic: ref, Replace: rng.IntN(2) == 0,
			Changes: []cluster.ConfigChange{
				{Name: "retention.ms", Op: cluster.ConfigOp(rng.IntN(2)), Value: fmt.Sprint(rng.IntN(100))},
				{
					Name: "cleanup.policy", Op: cluster.ConfigOp(rng.IntN(4)),
					Value: []string{"compact", "delete"}[rng.IntN(2)],
				},
			},
		}}}
	case 3:
		return cluster.AllocateProducerIDs{Count: int32(rng.IntN(100))}
	default:
		return cluster.CreateTopics{Topics: []cluster.NewTopic{{
			ID: topicID(i), Tenant: "default",
			Namespace: ns, Name: name, CreateNamespace: true, Partitions: int32(rng.IntN(4)),
			ReplicationFactor: int16(rng.IntN(3)), CreatedByKafka: true,
			Overrides: map[string]string{"segment.ms": fmt.Sprint(1 + rng.IntN(9))},
		}}}
	}
}
