package broker

import (
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

func (c *testCluster) startMove(replicas ...ids.BrokerID) {
	c.execute(metadata.ReassignPartitions{Changes: []metadata.Reassignment{{Topic: c.id.Topic, Replicas: replicas}}})
}

func TestMoveHandsOverOnceAndDeletesTheOldCopy(t *testing.T) {
	testutil.SlowWithRace(t)
	runClusters(t, func(t *testing.T, c *testCluster) {
		for _, target := range [][]ids.BrokerID{{1, 2}, {3, 2}, {1, 2}, {3, 2}, {1}, {2}, {1}} {
			before := *c.partition()
			c.startMove(target...)
			c.await("the move", func() bool {
				c.write()
				if leader := c.partition().Leader; leader != before.Leader && leader != target[0] {
					t.Fatalf("broker %d leads during the move from %v to %v", leader, before.Replicas, target)
				}
				return len(c.partition().Target()) == 0
			})
			c.converge()
			for b, n := range c.nodes {
				c.await("the deletion", func() bool { return (*storage)(n.b).Exists(c.id) == slices.Contains(target, b) })
			}
		}
	})
}

func TestProducerSequencesMove(t *testing.T) {
	runClusters(t, func(t *testing.T, c *testCluster) {
		publish := func(sequence int) PublishResult {
			n, s := c.leader()
			result := newResultChan()
			p := n.newPublication(t, s, OnCommit, result.complete, "v")
			p.Producer, p.Sequence = producerID(p.Caller, 1), uint64(sequence)
			n.b.Publish(p)
			return <-result
		}
		for sequence, destination := range []ids.BrokerID{1, 2, 1} {
			first := publish(sequence)
			c.must(first.Err)
			c.startMove(destination)
			c.converge()
			if again := publish(sequence); again.Err != nil || !again.Duplicate || again.Offset != first.Offset {
				t.Errorf("got %+v on broker %d after %+v", again, destination, first)
			}
		}
	})
}

func TestMoveWaitsForPublishesAcknowledgedOnEnqueue(t *testing.T) {
	leaderStream := func(t *metadata.Topic) { t.Consistency = metadata.ConsistencyLeader }
	runCluster(t, log.SyncNone, leaderStream, func(t *testing.T, c *testCluster) {
		c.startMove(1)
		c.converge()
		n, s := c.leader()
		c.await("the shard's write slot", func() bool {
			return !s.mayLoseLeadership() && n.b.writes.scheduler.TryBegin(&s.queue)
		})
		c.must((<-n.publish(t, s, OnAccept, "queued")).Err)
		c.acked = append(c.acked, "queued")
		c.startMove(2)
		time.Sleep(10 * time.Second) // of fake time
		n.b.writes.scheduler.End(&s.queue)
		c.converge()
	})
}
