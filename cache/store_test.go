package cache

import (
	"bytes"
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

// count returns the value of a counter or a gauge.
func count(metric prometheus.Metric) int {
	var m dto.Metric
	_ = metric.Write(&m) // fails only for an invalid metric
	return int(m.GetCounter().GetValue() + m.GetGauge().GetValue())
}

// follow lets the standbys catch up.
func follow() {
	time.Sleep(time.Second)
	synctest.Wait()
}

// fill writes entries that take about the given memory.
func (c testTable) fill(bytes int) {
	c.t.Helper()
	for i := range bytes / 200 {
		c.run(Request{Op: Put, Key: fmt.Sprintf("%0*d", 200-itemOverhead-1, i)})
	}
}

func TestFollowerTakesOverWithItsIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, 2)
		first, second := cluster.nodes[0].table(t, 1<<20), cluster.nodes[1].table(t, 1<<20)
		put := first.run(Request{Op: Put, Value: []byte("v")})
		wantRoles := func(leader, follower testTable) {
			t.Helper()
			follow()
			o := leader.store.opts
			if o.EvictableMemory.Used() != 0 || o.Memory.For(o.Owner(clusterShard.Topic)).Used() == 0 {
				t.Error("the leader's index is not charged to the cache's owner")
			}
			if o := follower.store.opts; o.Memory.Used() == 0 || o.EvictableMemory.Used() != o.Memory.Used() {
				t.Error("the follower's index is not in spare memory")
			}
			if count(leader.store.metrics.keys) != 1 || count(follower.store.metrics.keys) != 0 {
				t.Error("the metrics do not count the key on the leader only")
			}
		}
		wantRoles(first, second)
		cluster.assign(cluster.nodes[1])
		wantRoles(second, first)
		if got := second.run(Request{Op: Get}); string(got.Value) != "v" || got.Version != put.Version {
			t.Errorf("got %+v after the failover, want version %d", got, put.Version)
		}
		if count(second.store.metrics.replays) != 0 {
			t.Error("the new leader read the whole log")
		}
	})
}

func TestFollowersValuesLeaveMemoryForKeysAfterATakeover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 40_000
		cluster := newCluster(t, 2)
		first := cluster.nodes[0].table(t, 1<<20)
		second := cluster.nodes[1].table(t, limit, func(o *StoreOptions) { o.EvictableMemory = budget.New(1 << 20) })
		value := bytes.Repeat([]byte("v"), 1000)
		first.putKeys(50, 2, Request{Value: value})
		follow()
		cluster.assign(cluster.nodes[1])
		follow()
		if used := second.store.opts.Memory.Used(); used > limit/2 {
			t.Errorf("the index and the values take %d of %d bytes", used, limit)
		}
		second.wantError("new key", Request{Op: Put, Key: "new"}, nil)
		if !bytes.Equal(second.run(Request{Key: "49"}).Value, value) {
			t.Error("a value that did not fit is not readable")
		}
	})
}

func TestFollowersIndexBorrowsOnlyIdleMemory(t *testing.T) {
	const memory = 20_000
	for name, c := range map[string]struct {
		before, standby, after int // the in-memory cache grows before or after the standby
		kept                   bool
	}{
		"idle memory":                        {standby: memory / 2, kept: true},
		"too large for the memory":           {standby: memory},
		"small, beside a full cache":         {before: memory, standby: memory / 5, kept: true},
		"small, when the cache fills":        {standby: memory / 5, after: memory, kept: true},
		"large, beside a busy cache":         {before: memory * 7 / 10, standby: memory / 2},
		"large, while the cache fits":        {standby: memory / 2, after: memory / 2, kept: true},
		"large, when the cache needs memory": {standby: memory / 2, after: memory * 7 / 10},
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster := newCluster(t, 2)
			leader, s := cluster.nodes[0].table(t, 1<<20), cluster.nodes[1].table(t, 5*memory).store
			inMemory := cluster.nodes[1].addCache(t, s, "in memory", false)
			inMemory.fill(c.before)
			leader.fill(c.standby)
			follow()
			inMemory.fill(c.after)
			if kept := count(s.standby.keys) > 0; kept != c.kept {
				t.Errorf("%s: the follower has an index: %t, want %t", name, kept, c.kept)
			}
			if evicted := count(s.metrics.evictions); evicted > 0 && c.before+c.after < memory {
				t.Errorf("%s: %d entries were evicted for a follower's index", name, evicted)
			}
			if used := s.opts.EvictableMemory.Used(); used > memory && c.before < memory {
				t.Errorf("%s: %d of %d bytes are used", name, used, memory)
			}
		})
	}
}

func TestEvictionTakesLittleAndOnlyFromTheLargestInMemoryCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const memory = 20_000
		n := newCluster(t, 1).nodes[0]
		durable := n.table(t, 5*memory)
		durable.fill(memory * 3 / 2)
		caches := []testTable{durable}
		for i := range 5 {
			small := n.addCache(t, durable.store, "small"+strconv.Itoa(i), false)
			small.fill(memory / 20)
			caches = append(caches, small)
		}
		keys := func() (counts []int) {
			for _, c := range caches {
				counts = append(counts, len(c.run(Request{Op: Scan}).Keys))
			}
			return counts
		}
		before := fmt.Sprint(keys())
		n.addCache(t, durable.store, "large", false).fill(memory)
		if after := fmt.Sprint(keys()); after != before {
			t.Errorf("the durable cache and the small ones have %s keys, and had %s", after, before)
		}
		if used := durable.store.opts.EvictableMemory.Used(); used != memory {
			t.Errorf("the in-memory caches use %d bytes, want the %d that fit", used, memory)
		}
	})
}

func TestIdleInMemoryCacheYieldsToOtherComponents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := budget.NewNode(100_000)
		go node.Reclaim(t.Context())
		memory := node.Share(budget.MemoryCaches)
		c := newTable(t, projectiontest.NewLog(), false, 1<<20, func(o *StoreOptions) { o.EvictableMemory = memory })
		c.fill(40_000)
		node.Share(budget.Producers).Charge(60_000)
		if synctest.Wait(); memory.Used() > memory.Limit() || memory.Used() == 0 {
			t.Errorf("the cache uses %d bytes, and its limit is now %d", memory.Used(), memory.Limit())
		}
	})
}

func TestEvictionEndsWhenThereIsNothingLeftToEvict(t *testing.T) {
	const limit = 1 << 20
	c := newTable(t, projectiontest.NewLog(), false, limit)
	c.store.opts.Memory.Charge(2 * limit) // by durable caches
	defer c.store.opts.Memory.Release(2 * limit)
	c.store.reclaim() // as the node does, also before a shard is loaded
	if !c.run(Request{Op: Put}).Applied || c.store.SizeBytes(ids.ShardID{}) != 0 {
		t.Error("without memory, a put must succeed and then be evicted")
	}
}

func TestMetricsCountEachOutcomeOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTable(t, projectiontest.NewLog(), true, 1<<20)
		c.run(transaction(Request{Op: Put, Value: []byte("value")}, Request{Op: Get}))
		c.run(transaction(Request{Op: CheckAbsent}))
		c.run(Request{Op: Transaction, Steps: []Request{{Op: Get}}, MaxBytes: 1})
		c.run(Request{Op: Get, MaxBytes: 1})
		c.run(Request{Op: Stat})
		c.burst(Request{Op: CounterGet}, Request{Op: Put, TTL: -1})
		m := c.store.metrics
		for name, counter := range map[string]prometheus.Counter{
			"writes": m.writes, "hits": m.hits, "misses": m.misses, "conflicts": m.conflicts, "failures": m.failures,
		} {
			if got := count(counter); got != 1 {
				t.Errorf("got %d %s, want 1", got, name)
			}
		}
	})
}

func TestStoreLoadsOnlyTheLogsOfCaches(t *testing.T) {
	for name, c := range map[string]struct {
		internal bool
		kind     ids.LogKind
		want     bool
	}{
		"cache":                  {true, ids.RecordLog, true},
		"stream":                 {false, ids.RecordLog, false},
		"other log of its shard": {true, ids.QueueLog, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			l, opened := projectiontest.NewLog(), false
			host := projection.NewHost(projection.HostOptions{
				Self: projectiontest.Self,
				Term: func(ids.ShardID) (*replica.Term, error) { opened = true; return l.Term() },
				Topic: func(id ids.TopicID) *metadata.Topic {
					partitions := []metadata.Partition{{Leader: projectiontest.Self}}
					return &metadata.Topic{ID: id, Internal: c.internal, Partitions: partitions}
				},
			})
			newStore(t, host, 1<<20)
			host.Start()
			host.TermChanged(ids.ShardID{Topic: ids.TopicID{1}, Kind: c.kind})
			if synctest.Wait(); opened != c.want {
				t.Errorf("%s: the store took over the log: %t, want %t", name, opened, c.want)
			}
		})
	}
}
