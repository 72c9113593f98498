package clients

import (
	"cmp"
	"net"
	"slices"
	"strconv"
	"testing"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
)

func TestMetadataListsBrokersAndLeaders(t *testing.T) {
	topic := newTopic(t, 3, nil)
	forEachClient(t, "metadata", func(t *testing.T, c *driver.Client) {
		m := call(t, c, agent.Request{Op: agent.OpMetadata, Topic: topic}).Metadata
		var addrs []string
		var brokers []int32
		for _, b := range m.Brokers {
			addrs, brokers = append(addrs, net.JoinHostPort(b.Host, strconv.Itoa(b.Port))), append(brokers, b.ID)
		}
		if !sameElements(addrs, suite.brokers) {
			t.Errorf("brokers %+v, want %v", m.Brokers, suite.brokers)
		}
		if len(m.Topics) != 1 || m.Topics[0].Name != topic || m.Topics[0].Error != "" || len(m.Topics[0].Partitions) != 3 {
			t.Fatalf("topics %+v, want %s with 3 partitions", m.Topics, topic)
		}
		for _, p := range m.Topics[0].Partitions {
			if !slices.Contains(brokers, p.Leader) || !sameElements(p.Replicas, brokers) || !sameElements(p.ISR, brokers) {
				t.Errorf("partition %+v, want leader, replicas and ISR on %v", p, brokers)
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

func sameElements[T cmp.Ordered](a, b []T) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}
