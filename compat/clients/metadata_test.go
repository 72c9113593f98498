package clients

import (
	"net"
	"slices"
	"strconv"
	"testing"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
)

func TestMetadataListsBrokersAndLeaders(t *testing.T) {
	topic := newTopic(t, 3, nil)
	host, port, err := net.SplitHostPort(suite.addr)
	if err != nil {
		t.Fatal(err)
	}
	forEachClient(t, "metadata", func(t *testing.T, c *driver.Client) {
		m := call(t, c, agent.Request{Op: agent.OpMetadata, Topic: topic}).Metadata
		if len(m.Brokers) != 1 || m.Brokers[0].Host != host || strconv.Itoa(m.Brokers[0].Port) != port {
			t.Errorf("brokers %+v, want one at %s", m.Brokers, suite.addr)
		}
		if len(m.Topics) != 1 || m.Topics[0].Name != topic || m.Topics[0].Error != "" || len(m.Topics[0].Partitions) != 3 {
			t.Fatalf("topics %+v, want %s with 3 partitions", m.Topics, topic)
		}
		for _, p := range m.Topics[0].Partitions {
			id := m.Brokers[0].ID
			if p.Leader != id || !slices.Equal(p.Replicas, []int32{id}) || !slices.Equal(p.ISR, []int32{id}) {
				t.Errorf("partition %+v, want leader, replicas and ISR %d", p, id)
			}
		}
	})
}

func TestListTopicsWithDefaultSettings(t *testing.T) {
	topic := newTopic(t, 1, nil)
	forEachClient(t, "topics", func(t *testing.T, c *driver.Client) {
		m := call(t, c, agent.Request{Op: agent.OpMetadata}).Metadata
		if !slices.ContainsFunc(m.Topics, func(listed agent.Topic) bool { return listed.Name == topic && listed.Error == "" }) {
			t.Errorf("%s is not among %d topics", topic, len(m.Topics))
		}
	})
}
