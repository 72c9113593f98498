package kafkaproto

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func TestMetadataReflectsNodeHealth(t *testing.T) {
	for _, tc := range []struct {
		name   string
		node   metadata.Node // broker 0
		leader ids.BrokerID
		want   string // brokers, controller, error, leader, ISR, offline replicas
	}{
		{"healthy", metadata.Node{Live: true, KafkaHost: "h"}, 0, "3 0 0 0 [0 1] []"},
		{"failed over", metadata.Node{Live: true, Unreachable: true, KafkaHost: "h"}, 1, "2 1 0 1 [1] [0]"},
		{"handing over", metadata.Node{Live: true, Unreachable: true, KafkaHost: "h"}, 0, "3 1 0 0 [0 1] []"},
		{"dead leader", metadata.Node{KafkaHost: "h"}, 0, "2 1 5 -1 [0 1] [0]"},
		{"no listener", metadata.Node{Live: true}, 0, "2 1 72 -1 [0 1] []"},
	} {
		runAsClusterNode(t, upToDate, func(t *testing.T, n *fakeBackend, c *client) {
			n.update(func(b *metadata.Builder) { b.PutNode(tc.node) })
			n.assign(n.addRemoteTopic("a"), metadata.Partition{
				Leader: tc.leader, Replicas: []ids.BrokerID{0, 1, 2},
				Transient: &metadata.Transient{Lagging: []ids.BrokerID{2}},
			})
			m := c.roundTrip(newMetadataRequest(9, "a")).(*kmsg.MetadataResponse)
			p := m.Topics[0].Partitions[0]
			got := fmt.Sprint(len(m.Brokers), m.ControllerID, p.ErrorCode, p.Leader, p.ISR, p.OfflineReplicas)
			if got != tc.want {
				t.Errorf("%s: got %s, want %s", tc.name, got, tc.want)
			}
		})
	}
}

func TestFailedBrokerIsBrieflyListedForLibrdkafka(t *testing.T) {
	for _, tc := range []struct {
		software string
		lostFor  time.Duration
		brokers  int
	}{{"librdkafka", 0, 3}, {"confluent-kafka-python", 0, 3}, {"librdkafka", failedBrokerTime, 2}, {"kgo", 0, 2}} {
		runAsClusterNode(t, upToDate, func(t *testing.T, n *fakeBackend, c *client) {
			n.update(func(b *metadata.Builder) { b.PutNode(metadata.Node{KafkaHost: "h"}) })
			n.peersLostFor.Store(int64(tc.lostFor))
			hello := kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: tc.software, ClientSoftwareVersion: "1"}
			c.roundTrip(&hello)
			if m := c.roundTrip(newMetadataRequest(9)).(*kmsg.MetadataResponse); len(m.Brokers) != tc.brokers {
				t.Errorf("%+v: got %d brokers", tc, len(m.Brokers))
			}
		})
	}
}

func TestStrandedNodeSendsClientsToOtherBrokers(t *testing.T) {
	runAsClusterNode(t, upToDate, func(t *testing.T, n *fakeBackend, c *client) {
		n.stranded.Store(true)
		c.send(newMetadataRequest(9, "a"))
		c.wantClosed()
	})
}

func TestReassignmentInProgressIsListed(t *testing.T) {
	runAsClusterNode(t, upToDate, func(t *testing.T, n *fakeBackend, c *client) {
		moving := ledBy(1, 3)
		moving.SetTarget([]ids.BrokerID{3, 2})
		n.assign(n.addRemoteTopic("a"), ledBy(1, 3), moving)
		resp := c.roundTrip(new(kmsg.ListPartitionReassignmentsRequest)).(*kmsg.ListPartitionReassignmentsResponse)
		p := resp.Topics[0].Partitions[0]
		if got := fmt.Sprint(p.Partition, p.Replicas, p.AddingReplicas, p.RemovingReplicas); got != "1 [3 2 1] [3] [1]" {
			t.Errorf("got %s", got)
		}
	})
}
