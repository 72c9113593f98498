package groups

import (
	"reflect"
	"testing"
	"time"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/groups/streams"
)

func fullStreamsMember() *streams.Member {
	m := &streams.Member{
		ID: "member", InstanceID: "instance", RackID: "rack", ClientID: "client", ClientHost: "host", ProcessID: "process",
		RebalanceTimeout: 15 * time.Second, Endpoint: &streams.Endpoint{Host: "queries", Port: 60000},
		Tags: []streams.KeyValue{{Key: "zone", Value: "a"}}, Epoch: 16, PreviousEpoch: 17,
		Target:   streams.Tasks{{Subtopology: 1, Partition: 18}},
		Assigned: streams.Tasks{{Partition: 19, Standby: true}}, Revoking: streams.Tasks{{Partition: 19}},
	}
	m.Acquired = map[streams.Task]int32{m.Assigned[0]: 20, m.Revoking[0]: 21}
	return m
}

func fullTopology(tb testing.TB) *streams.Topology {
	tb.Helper()
	t, err := streams.NewTopology(11, []streams.Subtopology{
		{ID: "0", Sources: []string{"in"}, RepartitionSinks: []string{"by-key"}},
		{
			ID: "1", Sources: []string{"other", "table"},
			RepartitionSources: []streams.InternalTopic{{Name: "by-key", Partitions: 12, ReplicationFactor: -1}},
			Changelogs: []streams.InternalTopic{
				{Name: "state", ReplicationFactor: 3, Configs: []streams.KeyValue{{Key: "cleanup.policy", Value: "compact"}}},
			},
			Copartitions: []streams.Copartition{{Sources: []int16{1}, RepartitionSources: []int16{0}}},
		},
	})
	if err != nil {
		tb.Fatal(err)
	}
	return t
}

// FuzzStreamsRecords also joins a group with each valid topology.
func FuzzStreamsRecords(f *testing.F) {
	f.Add(encodeStreamsHeader(streams.Header{Epoch: 2}), encodeTopology(fullTopology(f)),
		encodeStreamsMember(fullStreamsMember()))
	env := &streams.Env{
		Standbys: 1, Fits: func(int, int) bool { return true },
		Topic: func(name string) (roster.Topic, bool) { return roster.Topic{Partitions: 12}, len(name) > 1 },
	}
	f.Fuzz(func(t *testing.T, header, topology, member []byte) {
		g, err := restoreStreams(env, replayedRecords{kindStreams: {"": header, "m": member}, kindTopology: {"": topology}})
		if err != nil {
			return
		}
		d := g.Describe(&env.Env)
		if again, err := parseTopology(encodeTopology(d.Topology)); err != nil ||
			!reflect.DeepEqual(encodeTopology(again), encodeTopology(d.Topology)) {
			t.Fatalf("the topology changes when it is stored: %v", err)
		}
		_, _ = g.Heartbeat(env, &streams.Heartbeat{ID: "new", Topology: d.Topology, Owned: new(streams.Assignment)})
	})
}
