package broker

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

func TestDeadLeaderIsSuspectedAndReplaced(t *testing.T) {
	runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
		time.Sleep(time.Second)
		c.write()
		c.nodes[1].stop()
		start := time.Now()
		for _, b := range []ids.BrokerID{2, 3} {
			c.await("suspicion", func() bool { return slices.Equal(*c.nodes[b].suspects.Load(), []ids.BrokerID{1}) })
		}
		var update metadata.UpdateFleet
		for _, n := range c.Image().Nodes() {
			update.Nodes = append(update.Nodes, metadata.NodeState{
				Broker: n.Broker, Incarnation: n.Incarnation, LiveChanged: n.LiveChanged, Live: true,
				Unreachable: n.Broker == 1, Suspects: *c.nodes[n.Broker].suspects.Load(),
			})
		}
		c.execute(update)
		c.write()
		if took := time.Since(start); took > 100*time.Millisecond {
			t.Errorf("failover took %v", took)
		}
		c.start(1)
		c.converge()
	})
}

func TestAwaitFailoverWaitsOnlyShortlyAfterALeaderIsLost(t *testing.T) {
	runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
		time.Sleep(time.Second)
		wait := func() time.Duration {
			start := time.Now()
			c.nodes[2].b.Leaders().AwaitFailover(t.Context())
			return time.Since(start)
		}
		healthy := wait()
		c.nodes[1].stop()
		c.await("suspicion", func() bool { return len(*c.nodes[2].suspects.Load()) > 0 })
		if lost, later := wait(), wait(); healthy != 0 || lost < maxFailoverWait/2 || lost > maxFailoverWait || later != 0 {
			t.Errorf("waited %v while healthy, %v after losing the leader and %v later", healthy, lost, later)
		}
		c.start(1)
		c.converge()
	})
}

func TestBrokerThatWasNeverReachedIsNotSeen(t *testing.T) {
	runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
		time.Sleep(time.Second) // fake time
		c.nodes[1].stop()
		c.nodes[2].stop()
		c.start(2)
		time.Sleep(time.Second) // fake time, in which broker 2 fails to connect
		if c.nodes[2].b.Leaders().SeenWithin(1, time.Minute) || !c.nodes[3].b.Leaders().SeenWithin(1, time.Minute) {
			t.Error("only broker 3 has seen broker 1")
		}
		c.start(1)
		c.converge()
	})
}

func TestLeaderWithoutPeersReportsTheCause(t *testing.T) {
	runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
		n, s := c.leader()
		if time.Sleep(time.Second); n.b.Leaders().Isolated() {
			t.Error("a healthy node is isolated")
		}
		c.network.Isolate(nodeID(1))
		time.Sleep(2 * testLease)
		_, err := n.b.Leaders().AwaitShard(t.Context(), s.id, time.Time{})
		if !errors.Is(err, ErrNoMajority) || !n.b.Leaders().Isolated() {
			t.Errorf("got %v, isolated = %t", err, n.b.Leaders().Isolated())
		}
		if time.Sleep(2 * summaryInterval); n.b.Status().Replication().Stuck == 0 {
			t.Error("the summary omits the shard")
		}
		c.network.Heal(nodeID(1))
		c.converge()
		if time.Sleep(summaryInterval); n.b.Status().Replication().Stuck != 0 {
			t.Error("the summary still has the shard")
		}
	})
}

func TestHandOverFailsNoWrite(t *testing.T) {
	testutil.SlowWithRace(t)
	runClusters(t, func(t *testing.T, c *testCluster) {
		remaining := make(chan int)
		go func() { remaining <- c.nodes[1].b.Health().HandOver(t.Context()) }()
		for range 20 {
			c.write()
		}
		if n := <-remaining; n > 0 || c.partition().Leader == 1 {
			t.Fatalf("%d shards remain: %+v", n, c.partition())
		}
		c.nodes[1].stop()
		c.write()
		c.start(1)
		c.converge()
	})
}

func TestReplicaThatLeftTheSetIsRemoved(t *testing.T) {
	runCluster(t, log.SyncNone, quorumStream, func(_ *testing.T, c *testCluster) {
		reassign := func(replicas ...ids.BrokerID) {
			c.execute(metadata.ReassignPartitions{Changes: []metadata.Reassignment{{Topic: c.id.Topic, Replicas: replicas}}})
			c.write()
			c.converge()
		}
		removed := func() bool { return !(*storage)(c.nodes[3].b).Exists(c.id) }
		reassign(1, 2)
		c.await("removal from a running node", removed)
		reassign(1, 2, 3)
		c.nodes[3].stop()
		reassign(1, 2)
		c.start(3)
		c.await("removal at startup", removed)
		reassign(1, 2, 3)
	})
}

func TestAcksDetermineHowManyFollowersAreAwaited(t *testing.T) {
	configure := func(t *metadata.Topic) {
		t.Consistency, t.Overrides = metadata.ConsistencyQuorum, map[string]string{"min.insync.replicas": "4"}
	}
	runCluster(t, log.SyncOnCommit, configure, func(t *testing.T, c *testCluster) {
		_, s := c.leader()
		produce := func(acksAll bool, want errcode.Kind) {
			t.Helper()
			res, err := s.Append(AppendInput{Records: internalBatch(t, "k", "v"), RequireAll: acksAll})
			if err == nil {
				err = s.block(t.Context(), s.Wait, &Waiter{Until: res.Next, Level: res.Level}, ErrQuorumTimeout)
			}
			if errcode.Of(err) != want {
				t.Errorf("got %v, want %v", err, want)
			}
		}
		produce(true, errcode.OK) // the minimum is capped at three
		c.nodes[3].stop()
		produce(true, errcode.NotEnoughReplicasAfterAppend)
		produce(true, errcode.NotEnoughReplicas)
		c.nodes[2].stop()
		produce(false, errcode.OK)
		time.Sleep(2 * time.Second)
		produce(false, errcode.NotEnoughReplicas)
	})
}

func TestAcksAllOnALeaderStreamWaitsForFollowersThatAreInSync(t *testing.T) {
	leaderStream := func(t *metadata.Topic) { t.Consistency = metadata.ConsistencyLeader }
	for _, acksAll := range []bool{false, true} {
		runCluster(t, log.SyncNone, leaderStream, func(t *testing.T, c *testCluster) {
			c.converge()
			_, s := c.leader()
			c.network.Isolate(nodeID(2))
			c.network.Isolate(nodeID(3))
			res, err := s.Append(AppendInput{Records: internalBatch(t, "k", "v"), RequireAll: acksAll})
			c.must(err)
			time.Sleep(time.Second / 2)
			if committed := s.Bounds().HighWatermark >= res.Next; committed == acksAll {
				t.Errorf("acks=all is %t, and the record is committed: %t", acksAll, committed)
			}
		})
	}
}

func TestIsolatedLeaderAcknowledgesNothing(t *testing.T) {
	runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
		n, s := c.leader()
		c.must(s.Confirm(t.Context()))
		c.network.Isolate(nodeID(1))
		first := n.publish(t, s, OnCommit, "uncertain")
		if err := s.Confirm(t.Context()); !errors.Is(err, ErrNoLeader) {
			t.Errorf("confirm: %v", err)
		}
		if err := (<-first).Err; errcode.Of(err) != errcode.QuorumTimeout {
			t.Errorf("without a majority: %v", err)
		}
		status := n.b.Status()
		if f := status.Replicas()[0].Followers[0]; f.Lag != 1 || f.Reason != "unreachable" ||
			status.Replication().MaxLag != 1 {
			t.Errorf("follower %+v, summary %+v", f, n.b.Status().Replication())
		}
		time.Sleep(time.Second)
		if err := (<-n.publish(t, s, OnCommit, "uncertain")).Err; errcode.Of(err) != errcode.LeadershipLost {
			t.Errorf("at the end of the term: %v", err)
		}
		c.network.Heal(nodeID(1))
		c.write()
		c.converge()
	})
}

func TestDeleteRecordsWaitsForFollowers(t *testing.T) {
	runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
		c.nodes[3].stop()
		_, s := c.leader()
		_, err := s.DeleteRecords(t.Context(), 1)
		if start := c.nodes[2].b.registry.get(c.id).log.Bounds().Start; err != nil || start != 1 {
			t.Errorf("the follower starts at %d: %v", start, err)
		}
	})
}

func TestLeaseLimitsEarlyAcknowledgementsAndHoldsRequests(t *testing.T) {
	runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
		n := c.nodes[1]
		s := n.shard(t, c.addStream(t, "t", "unreplicated", true, 1), 0)
		if r := <-n.publish(t, s, OnAccept, "a"); r.Err != nil || r.Offset != ids.NoOffset {
			t.Errorf("with a fresh lease: %+v", r)
		}
		n.leaseAge.Store(int64(testLease - time.Second))
		if r := <-n.publish(t, s, OnAccept, "b"); r.Offset != 1 {
			t.Errorf("near the end of the lease: %+v", r)
		}
		n.leaseAge.Store(int64(testLease))
		if r := <-n.publish(t, s, OnAccept, "c"); !Holdable(r.Err) {
			t.Errorf("after the lease: %+v", r)
		}
		start := time.Now()
		_, err := n.b.Leaders().AwaitShard(t.Context(), s.id, start.Add(-time.Second))
		if errcode.Of(err).Felix().Reason != "fenced" || time.Since(start) != time.Second {
			t.Errorf("held for %v: %v", time.Since(start), err)
		}

		results := make(chan error)
		for range n.b.opts.MaxHeld + 1 {
			go func() {
				_, err := n.b.Leaders().AwaitShard(t.Context(), s.id, time.Time{})
				results <- err
			}()
		}
		synctest.Wait()
		n.leaseAge.Store(0)
		for i := range n.b.opts.MaxHeld + 1 {
			if err := <-results; (err != nil) != (i == 0) {
				t.Errorf("result %d: %v", i, err)
			}
		}
	})
}

func TestLeaseReadsNeedNoMajority(t *testing.T) {
	cache := func(t *metadata.Topic) { t.Internal, t.Partitions[0].Replicas = true, []ids.BrokerID{1, 2, 3} }
	runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
		c.id = c.addStream(t, "t", "cache", true, 1, quorumStream, cache).Shard(0)
		n, s := c.leader()
		c.network.Isolate(nodeID(1))
		c.must(s.Confirm(t.Context()))
		n.leaseAge.Store(int64(testLease))
		if s.Confirm(t.Context()) == nil {
			t.Error("confirmed a read without a lease or a majority")
		}
	})
}

func TestOutdatedLeaderFetchesFromWithdrawnFollowers(t *testing.T) {
	leaderStream := func(t *metadata.Topic) { t.Consistency = metadata.ConsistencyLeader }
	runCluster(t, log.SyncNone, leaderStream, func(t *testing.T, c *testCluster) {
		time.Sleep(time.Minute) // until a write withdraws the followers again
		for range 5 {
			c.write()
			time.Sleep(100 * time.Millisecond)
		}
		if p := c.partition(); len(p.Withdrawn()) != 2 {
			t.Fatalf("the followers are promotable: %+v", p)
		}
		n := c.nodes[1]
		n.stop()
		n.mem = vfstest.NewMem()
		n.disk = vfstest.NewFault(n.mem)
		c.execute(metadata.RegisterNode{ID: nodeID(1), PeerAddr: "old:1", Directory: "d", Rebooted: true})
		c.start(1)
		c.write()
		c.converge()
	})
}

func TestStreamIsRecreatedWhileItsLeaderIsDown(t *testing.T) {
	runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
		old := c.Image().TopicByID(c.id.Topic)
		c.nodes[1].stop()
		c.update(func(b *metadata.Builder) { b.DeleteTopic(old); b.RecordDeletions([]ids.TopicID{old.ID}) })
		c.id = c.addStream(t, old.Tenant, old.Name, true, 1, quorumStream, func(t *metadata.Topic) {
			t.ID[0]++
			t.Partitions[0].Leader, t.Partitions[0].Replicas = 2, []ids.BrokerID{1, 2, 3}
		}).Shard(0)
		c.acked = nil // the next value repeats the old stream's, so converge would see a leftover as a duplicate
		c.write()
		c.start(1)
		c.converge()
		c.await("removal of the old stream", func() bool { return !(*storage)(c.nodes[1].b).Exists(old.Shard(0)) })
	})
}

func TestProducerSequencesSurviveFailover(t *testing.T) {
	runCache(t, metadata.ConsistencyQuorum, func(t *testing.T, s *projectionSim) {
		publish := func() PublishResult {
			n, shard := s.leader()
			return n.publishIdempotent(t, shard, producerID(testCaller, 1), 0, "v")
		}
		s.converge() // broker 1 leads
		first := publish()
		s.must(first.Err)
		s.failOver()
		s.await("another leader", func() bool { return s.partition().Leader > 1 })
		if again := publish(); again.Err != nil || !again.Duplicate || again.Offset != first.Offset {
			t.Errorf("got %+v after %+v", again, first)
		}
	})
}

func TestUncommittedRecordStaysHiddenAfterRestartAndFailover(t *testing.T) {
	runCache(t, metadata.ConsistencyQuorum, func(t *testing.T, s *projectionSim) {
		s.converge() // broker 1 leads
		n, shard := s.leader()
		s.disconnect(1, partitioned)
		if err := (<-n.publish(t, shard, OnCommit, "uncommitted")).Err; errcode.Of(err) != errcode.QuorumTimeout {
			t.Fatalf("got %v, want a timeout", err)
		}
		s.stopProcess(1)
		s.hosts[1].state.Store(connected) // a broker must see its own registration
		s.startProcess(1)
		s.disconnect(1, partitioned)
		if _, err := s.nodes[1].b.Leaders().AwaitShard(t.Context(), s.id, time.Time{}); err == nil {
			t.Error("the restarted leader serves without a majority")
		}
		s.failOver()
		s.write()
		s.hosts[1].state.Store(connected)
		s.setUnreachable(ids.NoBroker)
		s.converge()
		if _, shard = s.leader(); slices.Contains(readValues(t, shard, 0), "uncommitted") {
			t.Error("the record is readable after its leader returned")
		}
	})
}

func TestShardThatWaitsForADiskDoesNotDelayOthers(t *testing.T) {
	const tailBytes = 64 << 10
	for _, tc := range []struct {
		name    string
		node    ids.BrokerID
		op      vfstest.OpKind
		written bool // the slow shard already has records
	}{
		{"the leader reads", 1, vfstest.OpRead, true},
		{"the follower opens the log", 2, vfstest.OpReadDir, false},
		{"the follower creates the log", 2, vfstest.OpMkdirAll, false},
		{"the follower writes", 2, vfstest.OpWrite, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
				c.configureBroker = func(o *Options) {
					o.Shared.Tail = log.NewTailCache(nil, tailBytes, o.Shared.Pool, nil)
				}
				c.nodes[1].stop()
				c.start(1)
				c.converge()
				leader := c.nodes[1]
				// With two replicas, each commit needs the same pair of nodes.
				addShard := func(name string) (s *Shard) {
					id := c.addStream(t, "t", name, true, 1, quorumStream, func(t *metadata.Topic) {
						t.ReplicationFactor, t.Partitions[0].Replicas = 2, []ids.BrokerID{1, 2}
					}).Shard(0)
					c.await("a term", func() bool {
						s, _ = leader.b.Leaders().AwaitShard(t.Context(), id, time.Time{})
						return s != nil
					})
					return s
				}
				live, slow := addShard("live"), addShard("cold")
				leader.mustPublish(t, live, "first")
				value := "small"
				if tc.written {
					leader.mustPublish(t, slow, "first")
					value = strings.Repeat("x", tailBytes) // not cached, like the records of a lagging follower
				}
				synctest.Wait()

				disk, dir, gate := c.nodes[tc.node].disk, leader.b.files.shardDir(slow.id), make(chan struct{})
				disk.Add(vfstest.Rule{Block: gate, Match: func(op vfstest.Op) bool {
					return op.Kind == tc.op && strings.HasPrefix(op.Path, dir)
				}})
				blocked := leader.publishAsync(t, slow, OnCommit, value)
				if len(disk.Fired()) != 1 || len(blocked) > 0 {
					t.Errorf("the slow shard does not wait for the disk: blocked calls %v", disk.Fired())
				}
				for range 10 {
					// No fake time passes, so the commit depends on no timeout or retry.
					result := leader.publishAsync(t, live, OnCommit, "next")
					if len(result) == 0 {
						t.Error("the live shard waits for the other shard's disk")
						break
					}
					c.must((<-result).Err)
					time.Sleep(replica.TickInterval / 2)
				}
				close(gate)
				c.must((<-blocked).Err)
			})
		})
	}
}
