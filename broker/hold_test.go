package broker

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

// A front end repeats a holdable write. That would duplicate one that was written, and never end on a closing broker.
func TestOnlyWritesThatALeadershipChangeRejectedAreHoldable(t *testing.T) {
	for err, want := range map[error]bool{
		ErrNotReady: true, &errcode.NotLeaderError{Leader: 2}: true, ErrClosed: false, ErrQuorumTimeout: false,
	} {
		if got := Holdable(err); got != want {
			t.Errorf("%v: holdable = %t, want %t", err, got, want)
		}
	}
}

func TestRequestForAShardThatThisNodeDoesNotLeadIsNotHeld(t *testing.T) {
	runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
		start := time.Now()
		for id, want := range map[ids.ShardID]errcode.Kind{
			c.id:                              errcode.NotLeader,
			{Topic: ids.TopicID{9}}:           errcode.UnknownShard,
			{Topic: c.id.Topic, Partition: 1}: errcode.UnknownShard,
		} {
			_, err := c.nodes[2].b.Leaders().AwaitShard(t.Context(), id, time.Time{})
			wantKind(t, id.String(), err, want)
		}
		testutil.ExpectElapsed(t, start, 0)
	})
}

func TestHeldRequestEndsWithItsDeadlineItsContextOrTheBroker(t *testing.T) {
	runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
		n := c.nodes[2]
		c.network.Isolate(nodeID(2)) // so that its takeover does not complete
		c.changeTopic(t, c.id.Topic, func(t *metadata.Topic) { t.Partitions[0].Leader, t.Partitions[0].Epoch = 2, 9 })
		synctest.Wait()
		hold := func(ctx context.Context, waited time.Duration, want error, after time.Duration) {
			t.Helper()
			start := time.Now()
			if _, err := n.b.Leaders().AwaitShard(ctx, c.id, start.Add(-waited)); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
			testutil.ExpectElapsed(t, start, after)
		}
		holdTime := n.b.Leaders().HoldTime()
		hold(t.Context(), holdTime, ErrMoving, 0)
		for range n.b.opts.MaxHeld + 1 { // requests that have returned do not count against the limit
			hold(t.Context(), holdTime-time.Millisecond, ErrMoving, time.Millisecond)
		}
		if got := n.counter(t, "felix_broker_shard_move_hold_refused_total"); got != 10 {
			t.Errorf("%v requests are counted as rejected, want 10", got)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		hold(ctx, 0, context.DeadlineExceeded, time.Millisecond)
		time.AfterFunc(time.Millisecond, n.stop)
		hold(t.Context(), 0, ErrClosed, time.Millisecond)
	})
}

// changeNodes edits the registration of some brokers, without any failover.
func (c *testCluster) changeNodes(change func(*metadata.Node), brokers ...ids.BrokerID) {
	for _, id := range brokers {
		n, _ := c.Image().Node(id)
		change(&n)
		c.update(func(b *metadata.Builder) { b.PutNode(n) })
	}
}

func markUnreachable(n *metadata.Node) { n.Unreachable = true }

// Metadata requests wait in AwaitFailover, so any other wait would delay clients for no gain.
func TestOnlyAPendingFailoverIsAwaited(t *testing.T) {
	runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
		time.Sleep(time.Second)
		const failover = 120 * time.Millisecond
		observer := c.nodes[2]
		lose := func(b ids.BrokerID, suspects int, want time.Duration) {
			t.Helper()
			c.nodes[b].stop()
			c.await("suspicion", func() bool { return len(*observer.suspects.Load()) == suspects })
			start := time.Now()
			time.AfterFunc(failover, func() { c.changeNodes(markUnreachable, b) })
			observer.b.Leaders().AwaitFailover(t.Context())
			testutil.ExpectElapsed(t, start, want)
		}
		lose(3, 1, 0) // a follower
		lose(1, 2, failover)
	})
}

func TestStandaloneNodeIsNeverCutOff(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		tb.meta.addTopic(t, "t", 1, nil)
		tb.meta.update(func(b *metadata.Builder) { b.PutNode(metadata.Node{Broker: 2, Live: true, Unreachable: true}) })
		l, start := tb.b.Leaders(), time.Now()
		l.AwaitFailover(t.Context())
		testutil.ExpectElapsed(t, start, 0)
		if l.Isolated() || l.Stranded() || l.Alone() {
			t.Error("a standalone node would send its clients elsewhere")
		}
		if !l.SeenWithin(self, 0) || l.SeenWithin(2, time.Hour) || l.IsDown(2) {
			t.Error("a standalone node must see itself, and know nothing about another broker")
		}
	})
}

// Clients leave a node that is cut off. They must stay if it is healthy, or if no other node is better.
func TestNodeReportsHowFarItIsCutOff(t *testing.T) {
	testutil.SlowWithRace(t)
	type state struct{ isolated, stranded, alone bool }
	type brokers = []ids.BrokerID
	for name, tt := range map[string]struct {
		lost, unreachable brokers // by the network, and according to the metadata
		crashed, noLease  bool
		want              state
	}{
		"one peer lost":              {lost: brokers{2}},
		"one peer and the lease":     {lost: brokers{2}, noLease: true, want: state{isolated: true}},
		"half of the available":      {lost: brokers{2}, unreachable: brokers{1}, want: state{isolated: true}},
		"only unavailable peers":     {lost: brokers{1, 2}, unreachable: brokers{1, 2}},
		"all peers":                  {lost: brokers{1, 2}, want: state{isolated: true}},
		"all peers, after its fault": {lost: brokers{1, 2}, unreachable: brokers{3}},
		"all peers and the lease":    {lost: brokers{1, 2}, noLease: true, want: state{true, true, true}},
		"all peers have crashed": {
			lost: brokers{1, 2}, crashed: true, noLease: true, want: state{isolated: true, alone: true},
		},
		"no broker is available": {
			lost: brokers{2}, unreachable: brokers{1, 2, 3}, noLease: true, want: state{isolated: true},
		},
	} {
		runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
			time.Sleep(time.Second)
			for _, b := range tt.lost {
				if tt.crashed {
					c.nodes[b].stop()
				} else {
					c.network.Isolate(nodeID(b))
				}
			}
			c.changeNodes(markUnreachable, tt.unreachable...)
			if tt.noLease {
				c.nodes[3].leaseAge.Store(int64(testLease))
			}
			time.Sleep(3 * time.Second)
			l := c.nodes[3].b.Leaders()
			if got := (state{l.Isolated(), l.Stranded(), l.Alone()}); got != tt.want {
				t.Errorf("%s: got %+v, want %+v", name, got, tt.want)
			}
		})
	}
}

// A broker that is only unreachable from here may serve its clients until its lease ends.
func TestBrokerIsDownOnlyIfItCannotBeServing(t *testing.T) {
	runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
		wantDown := func(desc string, b ids.BrokerID, want bool) {
			t.Helper()
			time.Sleep(3 * time.Second)
			synctest.Wait()
			if got := c.nodes[3].b.Leaders().IsDown(b); got != want {
				t.Errorf("%s: down = %t, want %t", desc, got, want)
			}
		}
		wantDown("not registered", 9, false)
		c.network.Isolate(nodeID(2))
		c.changeNodes(markUnreachable, 2)
		wantDown("unreachable", 2, false)
		c.nodes[2].stop()
		c.network.Heal(nodeID(2))
		wantDown("unreachable, and rejects connections", 2, true)
		c.nodes[1].stop()
		wantDown("rejects connections, but has not been replaced yet", 1, false)
		c.changeNodes(func(n *metadata.Node) { n.Live = false }, 1)
		wantDown("its lease has expired", 1, true)
	})
}
