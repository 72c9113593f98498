package integration

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/objectstore"
	"github.com/felixlog/felix/internal/objectstore/storetest"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
	"github.com/felixlog/felix/server/testcluster"
	"github.com/felixlog/felix/tier"
)

// recordInterval makes each record of an old partition an object of its own.
const recordInterval = time.Hour + time.Second

// oldRecords is a tier.Source with one batch for each record.
type oldRecords struct {
	first time.Time
	epoch int32
}

func (r oldRecords) time(off int64) time.Time {
	return r.first.Add(time.Duration(off) * recordInterval)
}

func (r oldRecords) Batches(_ context.Context, from ids.Offset) ([]byte, ids.Offset, error) {
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{BaseOffset: int64(from), LeaderEpoch: r.epoch})
	b.Append(r.time(int64(from)).UnixMilli(), nil, fmt.Append(nil, from, " "))
	batch, err := b.Build()
	return batch, from + 1, err
}

func (oldRecords) Aborted(context.Context, ids.Offset, ids.Offset) ([]log.AbortedTransaction, error) {
	return nil, nil
}

// createOld creates the topic "t" as if it had uploaded one record in each of the last hours. The leader rebuilds the
// manifest from those objects.
func (c *tieredCluster) createOld(hours int64) oldRecords {
	ctx, node := c.T.Context(), c.Cluster.Nodes[0]
	c.Create("t", 1, "local.retention.ms=1000")
	batch := make([]*kgo.Record, hours)
	for i := range batch {
		batch[i] = &kgo.Record{Topic: "t"}
	}
	testutil.Must(c.T, c.Kafka.ProduceSync(ctx, batch...).FirstErr())
	c.AwaitOffset("t", testcluster.AtLocalStart, hours)
	node.Stop()

	// A name is CLUSTER/TOPIC/PARTITION/OFFSET-EPOCH-GENERATION-OWNER-NONCE.
	path := strings.Split(c.objects(".records")[0], "/")
	fields := strings.Split(path[3], "-")
	id, idErr := ids.ParseTopicID(path[1])
	epoch, epochErr := strconv.ParseInt(fields[1], 10, 32)
	generation, generationErr := strconv.ParseUint(fields[2], 10, 64)
	testutil.Must(c.T, errors.Join(idErr, epochErr, generationErr))
	importer := tier.Importer{Store: c.Store, ClusterID: path[0], Time: time.Now()}
	for _, name := range c.objects("") {
		if _, storeID, ok := strings.Cut(name, "/store/"); ok {
			importer.StoreID = strings.TrimSuffix(storeID, ".owner")
		} else {
			c.Store.Set(name, nil)
		}
	}
	records := oldRecords{first: time.Now().Add(-time.Duration(hours) * recordInterval), epoch: int32(epoch)}
	topic := &metadata.Topic{ID: id, TierGeneration: generation, Config: &kafkaconfig.TopicConfig{SegmentBytes: 1 << 20}}
	_, err := importer.Import(ctx, topic, 0, tier.Range{End: ids.Offset(hours)}, 0, records)
	testutil.Must(c.T, err)
	node.Restart()
	testutil.Within(c.T, 5*time.Minute, func() error { // the importer's own manifest is swept after the repair
		if n := c.metric(node, "felix_tier_repairs_total"); n != 1 || len(c.objects(".manifest")) != 1 {
			return fmt.Errorf("%v repairs", n)
		}
		return nil
	})
	time.Sleep(time.Minute)
	return records
}

// countRequests counts the requests for partitions from now on, by kind and by the suffix of their object.
func (c *tieredCluster) countRequests() (count func(op storetest.Op, suffix string) int) {
	var mu sync.Mutex
	requests := map[storetest.Op][]string{}
	c.Store.SetHook(func(_ context.Context, op storetest.Op, name string, do func() error) error {
		if !strings.Contains(name, "/store/") {
			mu.Lock()
			requests[op] = append(requests[op], name)
			mu.Unlock()
		}
		return do()
	})
	return func(op storetest.Op, suffix string) int {
		mu.Lock()
		defer mu.Unlock()
		return len(slices.DeleteFunc(slices.Clone(requests[op]), func(n string) bool { return !strings.HasSuffix(n, suffix) }))
	}
}

func (c *tieredCluster) produceSmall(n int64) {
	testutil.Must(c.T, c.Kafka.ProduceSync(c.T.Context(), &kgo.Record{Topic: "t", Value: fmt.Append(nil, n, " ")}).FirstErr())
}

func TestOldPartitionCostsLittleToLeadSearchAndReplay(t *testing.T) {
	testutil.Slow(t)
	const hours = 4200 // two levels of pages
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		records := c.createOld(hours)
		pages, count := len(c.objects(".page")), c.countRequests()
		c.Cluster.Nodes[0].Restart()
		c.produceSmall(hours)
		c.AwaitOffset("t", testcluster.AtLocalStart, hours+1)
		if lists, gets := count(storetest.OpList, ""), count(storetest.OpGet, ""); lists > 1 || gets > 10 {
			t.Errorf("a new leader's first upload has taken %d listings and %d reads", lists, gets)
		}

		count = c.countRequests()
		c.AwaitOffset("t", records.time(2000).UnixMilli(), 2000)
		c.AwaitOffset("t", testcluster.AtMaxTimestamp, hours)
		if n := count(storetest.OpGet, ".page"); n > 2 {
			t.Errorf("two searches have read %d pages", n)
		}
		c.Expect("t", 0, hours+1)
		if n := count(storetest.OpGet, ".page"); n > pages {
			t.Errorf("a replay has read %d pages, of %d", n, pages)
		}

		count = c.countRequests()
		c.Alter("t", fmt.Sprint("retention.ms=", time.Since(records.time(hours-30)).Milliseconds()+time.Minute.Milliseconds()*30))
		c.AwaitOffset("t", testcluster.AtStart, hours-30)
		c.awaitObjects(time.Minute, 31)
		if puts, left := count(storetest.OpPut, ""), c.objects(".page"); puts > 0 || len(left) > 0 {
			t.Errorf("retention has written %d objects, and has left the pages %v", puts, left)
		}
	})
}

func TestLostPagesAndObjectsOfAnOldPartitionAreRepaired(t *testing.T) {
	testutil.Slow(t)
	const hours = 300
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		c.Store.SetPageSize(50)
		c.createOld(hours)
		pages, objects := c.objects(".page"), c.objects(".records")
		c.Store.Set(pages[1], nil)
		c.Store.Set(pages[3], []byte("corrupt"))
		lost := c.Store.Objects()[objects[10]]
		c.Store.Set(objects[10], nil)
		c.Cluster.Nodes[0].Restart()
		c.Expect("t", 11, hours)

		c.Store.Set(objects[10], lost)
		c.Expect("t", 0, hours)
		testutil.Within(t, 5*time.Minute, func() error {
			if now := c.objects(".page"); len(now) != len(pages) || now[0] != pages[0] || slices.Contains(now, pages[2]) {
				return fmt.Errorf("the pages are %v, and were %v", now, pages)
			}
			return nil
		})
		c.awaitObjects(time.Minute, hours)
	})
}

func TestSlowPartitionMakesFewRequestsInADayAfterAYear(t *testing.T) {
	testutil.Slow(t)
	// The routine audit comes within 30 hours, which take a minute of real time.
	hours, watched := int64(365*24), int64(30)
	if testutil.Reduced() {
		hours, watched = 200, 3
	}
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		c.createOld(hours)
		c.Alter("t", "local.retention.ms=7200000", fmt.Sprint("retention.ms=", (time.Duration(hours)*recordInterval).Milliseconds()))
		count, tick := c.countRequests(), time.Tick(10*time.Minute)
		for n := range watched * 6 {
			c.produceSmall(hours + n)
			<-tick
		}
		puts, lists := count(storetest.OpPut, "")*24/int(watched), count(storetest.OpList, "")
		t.Logf("a day has %d PUT, %d LIST, %d GET and %d DELETE requests, with %d objects", puts, lists,
			count(storetest.OpGet, ""), count(storetest.OpDelete, "")*24/int(watched), len(c.objects(".records")))
		if puts+lists > 80 || lists == 0 && !testutil.Reduced() {
			t.Error("want an audit, and at most 80 PUT and LIST requests")
		}
	})
}

// hugeTopic is a store in which one directory seems to have many objects.
type hugeTopic struct {
	*storetest.Memory
	dir, suffix string
	objects     int64
	deleted     atomic.Int64
	failing     atomic.Bool
	peakHeap    atomic.Uint64
}

func (s *hugeTopic) ListPage(ctx context.Context, dir, after string) (page []objectstore.Object, more bool, _ error) {
	if dir != s.dir {
		return s.Memory.ListPage(ctx, dir, after)
	}
	if s.failing.Load() {
		return nil, false, errors.New("injected failure")
	}
	time.Sleep(100 * time.Millisecond)
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	s.peakHeap.Store(max(s.peakHeap.Load(), stats.HeapAlloc))
	for i := s.deleted.Load(); i < s.objects && len(page) < 1000; i++ {
		page = append(page, objectstore.Object{Name: fmt.Sprintf("%s0/%020d%s", dir, i, s.suffix)})
	}
	return page, len(page) == 1000, nil
}

func (s *hugeTopic) Delete(ctx context.Context, name string) error {
	if !strings.HasPrefix(name, s.dir) {
		return s.Memory.Delete(ctx, name)
	}
	s.deleted.Add(1)
	return nil
}

func TestPurgeOfALargeOrFailingTopicDelaysNoOther(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		c, objects := startTiered(t, 1), int64(8_760_000)
		if testutil.Reduced() {
			objects = 50_000
		}
		c.fill()
		path := strings.SplitAfter(c.objects(".records")[0], "/")
		store := &hugeTopic{Memory: c.Store, dir: path[0] + path[1], suffix: path[3][20:], objects: objects}
		c.Cluster.Nodes[0].SetTierStore(store)
		c.Cluster.Nodes[0].Restart()
		deleteSmallTopic := func(name string) {
			c.Create(name, 1)
			c.Produce(name, 0, 15)
			c.AwaitOffset(name, testcluster.AtLocalStart, 10)
			_, err := c.Admin.DeleteTopic(t.Context(), name)
			testutil.Must(t, err)
		}
		awaitSmallTopics := func() {
			testutil.Within(t, 10*time.Second, func() error {
				left := slices.DeleteFunc(c.objects(".records"), func(n string) bool { return strings.HasPrefix(n, store.dir) })
				if len(left) > 0 {
					return fmt.Errorf("%v remain", left)
				}
				return nil
			})
		}
		store.failing.Store(true)
		_, err := c.Admin.DeleteTopic(t.Context(), "t")
		testutil.Must(t, err)
		deleteSmallTopic("first")
		awaitSmallTopics()

		deleteSmallTopic("second")
		runtime.GC()
		var before runtime.MemStats
		runtime.ReadMemStats(&before)
		store.failing.Store(false)
		awaitSmallTopics()
		if store.deleted.Load() == objects {
			t.Error("the small topic has waited for the large one")
		}
		testutil.Within(t, time.Hour, func() error {
			if n := store.deleted.Load(); n < objects {
				return fmt.Errorf("%d objects are deleted", n)
			}
			return nil
		})
		t.Logf("the heap was %d MiB before, and at most %d MiB", before.HeapAlloc>>20, store.peakHeap.Load()>>20)
	})
}
