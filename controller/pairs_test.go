package controller

import (
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func (f testFleet) asClient(cmd metadata.Command) metadata.Command {
	return metadata.Guarded{Tenant: "default", Incarnation: f.image.Tenant("default").Incarnation, Command: cmd}
}

func TestClientsCannotCreateQuorumPairs(t *testing.T) {
	const quorum = metadata.ConsistencyQuorum
	ref, pair, three := metadata.TopicRef{ID: topicID(1)}, brokerSet{1, 2}, brokerSet{1, 2, 3}
	reassign := func(to ...ids.BrokerID) metadata.Command {
		return metadata.ReassignPartitions{Changes: []metadata.Reassignment{{Topic: ref.ID, Replicas: to}}}
	}
	topic := newTestTopic(2, "new")
	topic.Durable, topic.ReplicationFactor = true, 2
	topic.Overrides = map[string]string{metadata.ConfigConsistency: "quorum"}
	stream := newTestStream(2, "new")
	stream.Durable, stream.ReplicationFactor, stream.Consistency = true, 2, quorum
	cache := newTestCache(2, "new")
	cache.ReplicationFactor, cache.Consistency = 2, quorum
	raise := metadata.UpdateStream{Stream: ref, Consistency: quorum, ReplicationFactor: 3}
	const rejected, badTarget = errcode.InvalidConfig, errcode.InvalidReplicaAssignment
	for name, tc := range map[string]struct {
		level string
		set   brokerSet
		cmd   metadata.Command
		want  errcode.Kind
	}{
		"topic":   {"", three, metadata.CreateTopics{Topics: []metadata.NewTopic{topic}}, rejected},
		"stream":  {"", three, metadata.CreateStreams{Streams: []metadata.NewStream{stream}}, rejected},
		"cache":   {"", three, metadata.CreateResources{Caches: []metadata.NewCache{cache}}, rejected},
		"config":  {"", pair, setConfigs("felix.consistency=quorum"), rejected},
		"level":   {"", pair, metadata.UpdateStream{Stream: ref, Consistency: quorum}, rejected},
		"raised":  {"quorum", brokerSet{1}, metadata.UpdateStream{Stream: ref, ReplicationFactor: 2}, rejected},
		"lowered": {"quorum", three, reassign(1, 2), badTarget},

		"default_level_lowered": {"", three, reassign(1, 2), errcode.OK},
		"level_and_factor":      {"", pair, raise, errcode.OK},
		"existing_configured":   {"quorum", pair, setConfigs("retention.ms=1000"), errcode.OK},
		"existing_moved":        {"quorum", pair, reassign(1, 3), errcode.OK},
	} {
		t.Run(name, func(t *testing.T) {
			f := newTestFleet(t, 3, tc.level, tc.set)
			f.run(tc.want, f.asClient(tc.cmd))
		})
	}
	t.Run("growth_cancelled", func(t *testing.T) {
		f := newTestFleet(t, 3, "leader", pair)
		f.run(errcode.OK, f.asClient(reassign(three...)))
		f.run(errcode.OK, f.asClient(metadata.UpdateStream{Stream: ref, Consistency: quorum}))
		f.run(badTarget, f.asClient(reassign()))
	})
}
