package raw_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

// testCluster is a three-broker cluster with a connection to each running broker. Leadership can move at any time, so
// its methods retry. Its topics have one partition.
type testCluster struct {
	t       *testing.T
	nodes   map[int32]*harness.Node
	clients map[int32]*client
}

func startCluster(t *testing.T) *testCluster {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*setupTimeout)
	defer cancel()
	cluster, err := harness.StartCluster(ctx, server.Kind(), harness.ClusterOptions{FelixEnv: harness.FastFelixEnv()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := cluster.Stop(); err != nil {
			t.Error(err)
		}
	})
	c := &testCluster{t: t, nodes: map[int32]*harness.Node{}, clients: map[int32]*client{}}
	first := dialAddr(t, cluster.Nodes[0].Addr())
	c.await("three brokers", func() bool {
		for _, b := range first.metadata(12).Brokers {
			c.nodes[b.NodeID] = cluster.NodeAt(fmt.Sprintf("%s:%d", b.Host, b.Port))
		}
		return len(c.nodes) == 3
	})
	for id, n := range c.nodes {
		c.clients[id] = dialAddr(t, n.Addr())
	}
	return c
}

func (c *testCluster) await(what string, done func() bool) {
	c.t.Helper()
	testutil.EventuallyWithin(c.t, setupTimeout, what, done)
}

// anyExcept returns the connection to some running broker other than id.
func (c *testCluster) anyExcept(id int32) *client {
	for other, client := range c.clients {
		if other != id {
			return client
		}
	}
	return nil
}

func (c *testCluster) any() *client { return c.anyExcept(-1) }

func (c *testCluster) kill(id int32) {
	c.t.Helper()
	delete(c.clients, id)
	if err := c.nodes[id].Kill(); err != nil {
		c.t.Fatal(err)
	}
}

// retry repeats request while it fails with a retriable error, and fails the test on any other error.
func (c *testCluster) retry(what string, request func() int16) {
	c.t.Helper()
	c.await(what, func() bool {
		err := kerr.ErrorForCode(request())
		if err != nil && !kerr.IsRetriable(err) {
			c.t.Fatalf("%s: %v", what, err)
		}
		return err == nil
	})
}

// newTopic creates a topic on the given brokers, or with the default replication factor if there are none.
func (c *testCluster) newTopic(minISR string, replicas ...int32) (topic string) {
	c.t.Helper()
	c.retry("create a topic", func() int16 {
		topic = uniqueName(c.t)
		req := createRequest(topic, -1, -1)
		req.Topics[0].Configs = []kmsg.CreateTopicsRequestTopicConfig{{Name: "min.insync.replicas", Value: &minISR}}
		if replicas != nil {
			req.Topics[0].ReplicaAssignment = []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: replicas}}
		}
		return do[*kmsg.CreateTopicsResponse](c.any(), req).Topics[0].ErrorCode
	})
	return topic
}

// partition waits until all running brokers agree on a running leader of topic, and returns its metadata.
func (c *testCluster) partition(topic string) (p kmsg.MetadataResponseTopicPartition) {
	c.t.Helper()
	c.await("a leader of "+topic, func() bool {
		var epochs []int32
		for _, client := range c.clients {
			m := client.metadata(12, topic).Topics[0]
			if m.ErrorCode != 0 {
				return false
			}
			p = m.Partitions[0]
			epochs = append(epochs, p.LeaderEpoch)
		}
		return len(slices.Compact(epochs)) == 1 && c.clients[p.Leader] != nil
	})
	return p
}

func (c *testCluster) leader(topic string) *client { return c.clients[c.partition(topic).Leader] }

// coordinator returns the ID of the running broker that coordinates group.
func (c *testCluster) coordinator(group string) (id int32) {
	c.t.Helper()
	c.await("a coordinator of "+group, func() bool {
		id = c.any().findCoordinator(group).NodeID
		return c.clients[id] != nil && c.clients[id].describeGroup(group).ErrorCode == 0
	})
	return id
}

// produce writes a batch with acks=all and returns its offset.
func (c *testCluster) produce(topic string, batch []byte) (offset int64) {
	c.t.Helper()
	c.retry("produce to "+topic, func() int16 {
		p := c.leader(topic).produce(topic, 0, batch)
		offset = p.BaseOffset
		return p.ErrorCode
	})
	return offset
}

func (c *testCluster) listOffset(topic string, timestamp int64) (offset int64) {
	c.t.Helper()
	c.retry("list an offset of "+topic, func() int16 {
		p := c.leader(topic).listOffsets(7, topic, 0, timestamp)
		offset = p.Offset
		return p.ErrorCode
	})
	return offset
}

// expectEventually repeats observe until it yields the result of a case. Use it only for state that converges.
func (c *testCluster) expectEventually(id string, observe func() string) {
	c.t.Helper()
	var got string
	defer func() { expect(c.t, id, got) }()
	c.await(id, func() bool {
		got = observe()
		return got == registry[id].Want
	})
}

func (c *testCluster) commit(m *member, topic string, offset int64) {
	c.t.Helper()
	c.retry("commit an offset", func() int16 {
		return c.clients[c.coordinator(m.group)].commit(&kmsg.OffsetCommitRequest{
			Version: 8, Group: m.group, MemberID: m.id, Generation: m.generation,
			Topics: []kmsg.OffsetCommitRequestTopic{
				{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset}}},
			},
		})[0]
	})
}
