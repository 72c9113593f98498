package servertest_test

import (
	"encoding/json"
	"maps"
	"net/http"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/network/memnet"
)

const streamsPath = "/v1/tenants/default/namespaces/default/streams"

func TestCopyFollowsLocalDefaultsUnlessTheSourceHasSetAConfig(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := startTarget(t, 1)
		_, err := kadm.NewClient(source.kafka()).CreateTopic(t.Context(), 1, 1,
			map[string]*string{"segment.ms": new("604800000")}, "orders") // set, although it equals the default
		must(t, err)
		source.setDefault("message.max.bytes", "2000000")
		m := startTarget(t, 1).create(source.nodes[0].Addrs().Kafka, apitypes.MirrorSettings{})
		m.awaitEnd("orders", 0)
		m.setDefault("log.flush.interval.messages", "1")
		m.setDefault("log.retention.ms", "5")

		var configs apitypes.TopicConfigs
		must(t, json.Unmarshal(m.call(http.MethodGet, streamsPath+"/orders/configs", nil), &configs))
		want := map[string]string{
			"segment.ms": "604800000", "max.message.bytes": "2000000", "cleanup.policy": "delete",
			"retention.ms": "604800000", "retention.bytes": "-1", "delete.retention.ms": "86400000",
		}
		if !maps.Equal(configs.Overrides, want) || configs.Effective["flush.messages"] != "1" {
			t.Errorf("got %+v, want the overrides %v", configs, want)
		}
	})
}

// setDefault sets a cluster-wide default of a topic config.
func (m *mirrorTarget) setDefault(name, value string) {
	m.t.Helper()
	changes := []kadm.AlterConfig{{Name: name, Value: &value}}
	res, err := kadm.NewClient(m.kafka()).AlterBrokerConfigs(m.t.Context(), changes)
	must(m.t, err)
	must(m.t, res[0].Err)
}

func TestCopyKeepsThePartitionerOfAFelixSource(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source, partitioners := startTarget(t, 1), []string{"modulo", "jump_hash", "murmur2"}
		for _, name := range partitioners {
			source.call(http.MethodPost, streamsPath,
				apitypes.StreamRequest{Stream: name, Durable: true, Shards: new(int64(4)), Routing: &name})
		}
		m := startTarget(t, 1).create(source.nodes[0].Addrs().Kafka, apitypes.MirrorSettings{})
		for _, name := range partitioners {
			m.awaitEnd(name, 0)
		}
		m.failOver()
		m.nodes[0].Restart()
		for _, name := range partitioners {
			m.awaitState(name, apitypes.MirrorStopped)
			var stream apitypes.Stream
			must(t, json.Unmarshal(m.call(http.MethodGet, streamsPath+"/"+name, nil), &stream))
			if stream.Partitioner != name {
				t.Errorf("the copy of a topic with the partitioner %s has %s", name, stream.Partitioner)
			}
		}
	})
}
