package broker

import (
	"context"
	"reflect"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/cache"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

// runCache runs a test on a replicated cache that broker 1 leads. The empty key has the value "old".
func runCache(t *testing.T, level metadata.Consistency, test func(*testing.T, *projectionSim)) {
	t.Helper()
	runCluster(t, log.SyncOnCommit, quorumStream, func(t *testing.T, c *testCluster) {
		s := newProjectionSim(c, 1, nil)
		defer s.close()
		base := c.Image().TopicByID(s.cacheID.Topic)
		s.cacheID = c.addStream(t, "t", "kv", true, 1, func(t *metadata.Topic) {
			t.ReplicationFactor, t.Partitions[0].Replicas = 3, []ids.BrokerID{1, 2, 3}
			t.Overrides, t.Consistency = base.Overrides, level
		}).Shard(0)
		s.awaitCall(1, cache.Request{Op: cache.Put, Value: []byte("old")})
		time.Sleep(time.Second)
		test(t, s)
	})
}

func (s *projectionSim) table(b ids.BrokerID) cache.Table {
	table, err := s.hosts[b].process.Load().caches.Table(s.cacheID, true)
	s.must(err)
	return table
}

func (s *projectionSim) cacheLeader() ids.BrokerID {
	return s.Image().TopicByID(s.cacheID.Topic).Partitions[0].Leader
}

// awaitCall repeats r on broker b until it succeeds.
func (s *projectionSim) awaitCall(b ids.BrokerID, r cache.Request) (res cache.Result) {
	s.t.Helper()
	s.await("a cache response", func() bool {
		var err error
		res, err = s.table(b).Do(s.t.Context(), r)
		return err == nil
	})
	return res
}

func (s *projectionSim) disconnect(b ids.BrokerID, state int32) {
	s.hosts[b].stale.Store(s.Image())
	s.hosts[b].state.Store(state)
}

// failOver replaces broker 1 and returns its successor, once that serves the cache.
func (s *projectionSim) failOver() ids.BrokerID {
	s.disconnect(1, partitioned)
	s.setUnreachable(1)
	s.await("another leader", func() bool { return s.cacheLeader() > 1 })
	s.awaitCall(s.cacheLeader(), cache.Request{})
	return s.cacheLeader()
}

// watch starts a watch of all keys. The returned function collects its events, without values, for the given time.
func (s *projectionSim) watch(b ids.BrokerID, from ids.Offset, retained bool) func(time.Duration) []cache.Event {
	w, err := s.table(b).Watch(s.t.Context(), cache.WatchRequest{Prefix: true, From: from, Retained: retained})
	s.must(err)
	s.t.Cleanup(w.Close)
	return func(d time.Duration) (events []cache.Event) {
		ctx, cancel := context.WithTimeout(s.t.Context(), d)
		defer cancel()
		for {
			if _, err := w.Wait(ctx); err != nil {
				return events
			}
			s.must(w.Read(context.Background(), func(e cache.Event) { e.Value = e.Value[:0]; events = append(events, e) }))
		}
	}
}

// startCalls sends the requests to broker 1, in order, without waiting for their results.
func (s *projectionSim) startCalls(requests ...cache.Request) chan error {
	results := make(chan error, len(requests))
	for _, r := range requests {
		go func() {
			_, err := s.table(1).Do(s.t.Context(), r)
			results <- err
		}()
		synctest.Wait()
	}
	return results
}

func TestCacheRevealsNothingWithoutAMajority(t *testing.T) {
	runCache(t, metadata.ConsistencyQuorum, func(t *testing.T, s *projectionSim) {
		events := s.watch(1, ids.NoOffset, false)
		s.disconnect(2, paused)
		s.disconnect(3, paused)
		results := s.startCalls(cache.Request{Op: cache.Put}, cache.Request{Op: cache.PutIfVersion, Version: 99},
			cache.Request{Op: cache.CounterAdd, Delta: 1}, cache.Request{Op: cache.Get})
		if got := events(3 * time.Second); len(got) > 0 {
			t.Errorf("got uncommitted events %+v", got)
		}
		for range cap(results) {
			if err := <-results; errcode.Of(err) != errcode.Unacknowledged {
				t.Errorf("got %v, want a timeout", err)
			}
		}
		s.hosts[2].state.Store(connected)
		s.hosts[3].state.Store(connected)
		if got := events(10 * time.Second); len(got) != 1 {
			t.Errorf("got %+v after the majority returned, want the put", got)
		}
	})
}

func TestDeposedCacheLeaderReportsAnUnknownOutcome(t *testing.T) {
	runCache(t, metadata.ConsistencyQuorum, func(t *testing.T, s *projectionSim) {
		s.disconnect(1, partitioned)
		result := s.startCalls(cache.Request{Op: cache.Put})
		s.failOver()
		s.hosts[1].state.Store(connected)
		s.setUnreachable(ids.NoBroker)
		if err := <-result; errcode.Of(err) != errcode.LeadershipLost {
			t.Errorf("got %v, want LeadershipLost", err)
		}
	})
}

func TestCacheHistorySurvivesFailover(t *testing.T) {
	runCache(t, metadata.ConsistencyQuorum, func(t *testing.T, s *projectionSim) {
		s.awaitCall(1, cache.Request{Op: cache.Put, Key: "expires", TTL: time.Second})
		before := s.watch(1, 0, false)(3 * time.Second)
		leader := s.failOver()
		if after := s.watch(leader, 0, false)(5 * time.Second); len(before) != 3 || !reflect.DeepEqual(before, after) {
			t.Fatalf("got %+v and then %+v, want the same two puts and one expiry", before, after)
		}
		events := s.watch(leader, ids.NoOffset, true)
		s.awaitCall(leader, cache.Request{Op: cache.Put, Key: "live"})
		if got := events(time.Second); len(got) != 2 || got[0].Offset != before[0].Offset || got[1].Key != "live" {
			t.Errorf("got %+v, want one current value and one change", got)
		}
	})
}

func TestRemovedKeysDoNotReturnFromAReplicaThatMissedACompaction(t *testing.T) {
	runCache(t, metadata.ConsistencyQuorum, func(t *testing.T, s *projectionSim) {
		const adds = 8
		s.awaitCall(1, cache.Request{Op: cache.Put, Key: "expires", TTL: time.Second})
		kept := s.awaitCall(1, cache.Request{Op: cache.Put, Key: "kept"})
		leader := s.failOver()
		s.stopProcess(1)
		s.awaitCall(leader, cache.Request{Op: cache.Delete})
		for range adds {
			time.Sleep(time.Second)
			s.awaitCall(leader, cache.Request{Op: cache.CounterAdd, Delta: 1})
			s.nodes[2].b.MaintainOnce(t.Context())
			s.nodes[3].b.MaintainOnce(t.Context())
		}
		if got := s.watch(leader, 0, false)(time.Second); len(got) != 1 {
			t.Fatalf("the history was not compacted: %+v", got)
		}
		s.hosts[1].state.Store(connected)
		s.startProcess(1)
		s.hosts[1].skew.Store(int64(time.Hour)) // by this clock, nothing has expired
		s.setUnreachable(ids.NoBroker)
		if got := s.awaitCall(1, cache.Request{Op: cache.CounterGet}).Counter; got != adds {
			t.Errorf("the sum is %d, want %d", got, adds)
		}
		if got := s.watch(1, ids.NoOffset, true)(time.Second); len(got) != 1 || got[0].Version != kept.Version {
			t.Errorf("got %+v, want only version %d", got, kept.Version)
		}
	})
}

func TestHistoryTokensSurviveFailoverAndCompaction(t *testing.T) {
	runCache(t, metadata.ConsistencyQuorum, func(t *testing.T, s *projectionSim) {
		term := func(b ids.BrokerID) *replica.Term {
			term, err := s.nodes[b].b.Term(s.cacheID)
			s.must(err)
			return term
		}
		ends := map[string]ids.Offset{}
		write := func(b ids.BrokerID) {
			s.awaitCall(b, cache.Request{Op: cache.Put})
			ends[term(b).History().Token] = term(b).ReadLimit()
		}
		write(1)
		leader := s.failOver()
		for range 8 {
			time.Sleep(time.Second)
			write(leader)
			s.nodes[leader].b.MaintainOnce(t.Context())
		}
		if got := s.watch(leader, 0, false)(time.Second); len(got) != 1 {
			t.Fatalf("the history was not compacted: %+v", got)
		}
		for token, end := range ends {
			if got, err := term(leader).SharedEnd(token); got < end || err != nil {
				t.Errorf("a token taken at offset %d diverges at %d, %v", end, got, err)
			}
		}
	})
}

func TestCacheWritesNoExpiryWithoutALease(t *testing.T) {
	runCache(t, metadata.ConsistencyLeader, func(t *testing.T, s *projectionSim) {
		s.awaitCall(1, cache.Request{Op: cache.Put, TTL: time.Second})
		l := s.nodes[1].b.registry.get(s.cacheID).log
		before := l.Bounds().End
		s.nodes[1].leaseAge.Store(int64(testLease))
		time.Sleep(5 * time.Second)
		if end := l.Bounds().End; end != before {
			t.Errorf("the log ends at %d, want %d", end, before)
		}
	})
}

func TestLeaderCacheWaitsForTheOnlyCopyOfAWrite(t *testing.T) {
	runCache(t, metadata.ConsistencyLeader, func(t *testing.T, s *projectionSim) {
		s.stopProcess(2)
		s.stopProcess(3)
		put := s.awaitCall(1, cache.Request{Op: cache.Put})
		s.stopProcess(1)
		s.startProcess(2)
		s.startProcess(3)
		n, _ := s.Image().Node(1)
		s.execute(metadata.UpdateFleet{Nodes: []metadata.NodeState{
			{Broker: 1, Incarnation: n.Incarnation, LiveChanged: n.LiveChanged, Unreachable: true},
		}})
		if time.Sleep(2 * testLease); s.cacheLeader() > 1 {
			t.Fatalf("broker %d was promoted without the write", s.cacheLeader())
		}
		s.startProcess(1)
		if got := s.awaitCall(1, cache.Request{}); got.Version != put.Version {
			t.Errorf("got %+v, want version %d", got, put.Version)
		}
	})
}

func TestCachePutIsInvisibleAfterAFailedSync(t *testing.T) {
	runCache(t, metadata.ConsistencyLeader, func(t *testing.T, s *projectionSim) {
		s.cacheID = s.addStream(t, "t", "unreplicated", true, 1).Shard(0)
		s.awaitCall(1, cache.Request{Op: cache.Put})
		events := s.watch(1, ids.NoOffset, false)
		s.nodes[1].disk.Add(vfstest.Rule{Err: syscall.EIO, Match: isSync})
		for range 2 {
			if <-s.startCalls(cache.Request{Op: cache.Put}) == nil {
				t.Error("a put succeeded")
			}
		}
		if got := events(time.Second); len(got) > 0 {
			t.Errorf("got events %+v", got)
		}
		if got, err := s.table(1).Do(t.Context(), cache.Request{}); errcode.Of(err) != errcode.StorageFailed {
			t.Errorf("got %+v, %v; want StorageFailed", got, err)
		}
	})
}

func TestInMemoryShardsKeepTheirDataThroughALeaseExpiry(t *testing.T) {
	runCache(t, metadata.ConsistencyLeader, func(t *testing.T, s *projectionSim) {
		n, ctx := s.nodes[1], t.Context()
		stream := s.addStream(t, "t", "events", false, 1)
		id := s.addStream(t, "t", "memory", false, 1, func(t *metadata.Topic) { t.Internal = true }).Shard(0)
		table, err := s.hosts[1].process.Load().caches.Table(id, false)
		s.must(err)
		first, err := table.Do(ctx, cache.Request{Op: cache.Put, Key: "first"})
		s.must(err)
		for range 1024 { // removes the first put from the ring
			_, err = table.Do(ctx, cache.Request{Op: cache.Put})
			s.must(err)
		}
		before := n.shard(t, stream, 0)
		n.mustPublish(t, before, "event")

		n.leaseAge.Store(int64(testLease))
		s.await("the end of the term", func() bool { return before.Term().Ended() != nil })
		if _, err := table.Do(ctx, cache.Request{Key: "first"}); !Holdable(err) {
			t.Errorf("a read without the lease returned %v", err)
		}
		n.leaseAge.Store(0)
		time.Sleep(time.Second)

		got, err := table.Do(ctx, cache.Request{Key: "first"})
		if err != nil || !got.Exists || got.Version != first.Version {
			t.Errorf("got %+v, %v, want version %d", got, err, first.Version)
		}
		if b := n.shard(t, stream, 0).Bounds(); b.Start != 0 || b.HighWatermark != 1 {
			t.Errorf("the ephemeral stream has the bounds %+v, want its one record", b)
		}
	})
}
