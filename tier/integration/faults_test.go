package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/objectstore/storetest"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/server"
	"github.com/felixlog/felix/server/servertest"
	"github.com/felixlog/felix/server/testcluster"
)

// fill creates the topic "t" with 40 records, of which the first 30 are only in the store.
func (c *tieredCluster) fill(configs ...string) {
	c.T.Helper()
	c.Create("t", 1, configs...)
	c.Produce("t", 0, 40)
	c.AwaitOffset("t", testcluster.AtLocalStart, 30)
}

// metric returns the value of a series on one node.
func (c *tieredCluster) metric(s *servertest.Server, series string) float64 {
	c.T.Helper()
	transport := &http.Transport{DialContext: memnet.Of(c.T).DialContext, DisableKeepAlives: true}
	resp, err := (&http.Client{Transport: transport}).Get("http://" + s.Addrs().Metrics + "/metrics")
	testutil.Must(c.T, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	testutil.Must(c.T, err)
	match := regexp.MustCompile(`(?m)^` + regexp.QuoteMeta(series) + ` (.*)$`).FindSubmatch(text)
	if match == nil {
		c.T.Fatalf("there is no metric %s", series)
	}
	value, err := strconv.ParseFloat(string(match[1]), 64)
	testutil.Must(c.T, err)
	return value
}

// toLeader sends a request to the leader of a topic's partition 0.
func (c *tieredCluster) toLeader(topic string, build func(id [16]byte) kmsg.Request) kmsg.Response {
	c.T.Helper()
	var resp kmsg.Response
	testutil.Within(c.T, time.Minute, func() error {
		m, err := c.Admin.Metadata(c.T.Context(), topic)
		if err == nil {
			t := m.Topics[topic]
			resp, err = c.Kafka.Broker(int(t.Partitions[0].Leader)).Request(c.T.Context(), build(t.ID))
		}
		return err
	})
	return resp
}

func fetchRequest(topic string, id [16]byte, offsets ...int64) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.MinBytes, req.MaxWaitMillis = 1, 500
	req.Topics = []kmsg.FetchRequestTopic{{Topic: topic, TopicID: id}}
	for i, offset := range offsets {
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = int32(i), offset, 1<<20
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	return req
}

// fetch reads partition i at offsets[i].
func (c *tieredCluster) fetch(topic string, offsets ...int64) []kmsg.FetchResponseTopicPartition {
	c.T.Helper()
	resp := c.toLeader(topic, func(id [16]byte) kmsg.Request { return fetchRequest(topic, id, offsets...) })
	return resp.(*kmsg.FetchResponse).Topics[0].Partitions
}

func TestTieredLookupsMatchAnUntieredTwin(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		c, ctx := startTiered(t, 3), t.Context()
		c.Create("t", 1)
		c.Create("twin", 1, "remote.storage.enable=false")
		noCompression := kgo.ProducerBatchCompression(kgo.NoCompression())
		aborter := c.Dial(kgo.TransactionalID("a"), kgo.TransactionTimeout(10*time.Minute), noCompression)
		committer := c.Dial(kgo.TransactionalID("c"), noCompression)
		base, n := time.Now().Add(30*time.Minute), int64(0) // later than the markers
		write := func(producer *kgo.Client, records int) {
			for range records {
				// The timestamps are not monotonic, and the largest ones are in the second object.
				at := base.Add(time.Duration(n*7%23+100*min(n/10%4, 1)-50*(n/20)) * time.Second)
				for _, topic := range []string{"t", "twin"} {
					testutil.Must(t, producer.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: testcluster.Value(n), Timestamp: at}).FirstErr())
				}
				n++
			}
		}
		write(c.Kafka, 5)
		testutil.Must(t, aborter.BeginTransaction())
		for range 3 {
			write(aborter, 4)
			testutil.Must(t, committer.BeginTransaction())
			write(committer, 3)
			testutil.Must(t, committer.EndTransaction(ctx, kgo.TryCommit))
			time.Sleep(time.Second) // the markers follow the response, and must get the same offsets in both topics
			write(c.Kafka, 3)
			for _, node := range c.Cluster.Nodes {
				node.Restart()
			}
		}
		c.AwaitOffset("t", testcluster.AtLocalStart, 0) // the open transaction holds the first segment back
		testutil.Must(t, aborter.EndTransaction(ctx, kgo.TryAbort))
		time.Sleep(time.Second)
		write(c.Kafka, 2)
		c.awaitLocalSegments(3 + 1 + 1) // those of the twin, and the active one

		readCommitted := func(topic string, from int64) (values []int64) {
			consumer := c.Consumer(topic, from, kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxPartitionBytes(250_000))
			defer consumer.Close()
			for !slices.Contains(values, n-1) {
				fetches := consumer.PollFetches(ctx)
				testutil.Must(t, fetches.Err())
				fetches.EachRecord(func(r *kgo.Record) { values = append(values, testcluster.ValueNumber(r.Value)) })
			}
			return values
		}
		compare := func(from int64) {
			t.Helper()
			for _, offset := range []int64{from, from + 7, 25} {
				if got, want := readCommitted("t", offset), readCommitted("twin", offset); !slices.Equal(got, want) {
					t.Errorf("from %d: read %v, want %v", offset, got, want)
				}
			}
			timestamps := []int64{testcluster.AtStart, testcluster.AtEnd, testcluster.AtMaxTimestamp, 0}
			for s := int64(0); s < 130; s += 3 {
				timestamps = append(timestamps, base.UnixMilli()+1000*s)
			}
			for _, ts := range timestamps {
				got, err := c.ListOffset("t", ts)
				want, twinErr := c.ListOffset("twin", ts)
				if err != nil || twinErr != nil || got.Offset != want.Offset || got.Timestamp != want.Timestamp {
					t.Errorf("ListOffsets(%d) = %+v, %v; want %+v, %v", ts, got, err, want, twinErr)
				}
			}
		}
		compare(0)
		var native []int64
		for r, err := range c.native().Records(ctx, client.Stream{Name: "t"}, 0, client.ReadOptions{}) {
			testutil.Must(t, err)
			native = append(native, testcluster.ValueNumber(r.Value))
		}
		if want := readCommitted("twin", 0); !slices.Equal(native, want) || len(want) != int(n)-12 {
			t.Errorf("a native reader got %v, want %v", native, want)
		}

		// The two topics have different leaders, so the epochs are compared with those of the records.
		epochEnds := map[int32]int64{}
		consumer := c.Consumer("t", 0, kgo.KeepControlRecords())
		for last := int64(-1); last != n-1; {
			consumer.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
				epochEnds[r.LeaderEpoch], last = r.Offset+1, testcluster.ValueNumber(r.Value)
			})
		}
		for epoch, want := range epochEnds {
			var request kadm.OffsetForLeaderEpochRequest
			request.Add("t", 0, epoch)
			ends, err := c.Admin.OffsetForLeaderEpoch(ctx, request)
			if got := ends["t"][0]; err != nil || got.LeaderEpoch != epoch || got.EndOffset != want || len(epochEnds) < 4 {
				t.Errorf("epoch %d of %v: got %+v, %v", epoch, epochEnds, got, err)
			}
		}

		_, err := c.Admin.DeleteRecords(ctx, kadm.Offsets{"t": {0: {Topic: "t", At: 17}}, "twin": {0: {Topic: "twin", At: 17}}})
		testutil.Must(t, err)
		compare(17)
	})
}

func TestWipedReplicaCopiesOnlyTheTailAndThenServesEverything(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 3)
		c.Create("t", 1)
		id, _, err := c.Kafka.ProducerID(t.Context())
		testutil.Must(t, err)
		producer := recordbatch.Producer{ID: id + 1}
		testcluster.ProduceAs(t, c.Dial(), "t", producer, "0 ")
		c.Produce("t", 1, 41)
		c.AwaitOffset("t", testcluster.AtLocalStart, 31)
		for _, n := range c.Cluster.Nodes {
			n.Wipe()
			n.Restart()
			testutil.Within(t, time.Minute, func() error {
				m, err := c.Admin.Metadata(t.Context(), "t")
				if err != nil || len(m.Topics["t"].Partitions[0].ISR) < 3 || localSegments(n) == 0 {
					return fmt.Errorf("not in sync: %w", err)
				}
				return nil
			})
			time.Sleep(15 * time.Second) // for its vote
		}
		c.awaitLocalSegments(1)
		c.Expect("t", 0, 41)
		if offset := testcluster.ProduceAs(t, c.Dial(), "t", producer, "0 "); offset != 0 {
			t.Errorf("a duplicate batch got offset %d", offset)
		}
	})
}

func TestUploadedRecordsSurviveTheLossOfEveryReplica(t *testing.T) {
	continues := func(c *tieredCluster, at int64) {
		c.AwaitOffset("t", testcluster.AtEnd, at)
		c.Kafka = c.Dial(kgo.ProducerBatchCompression(kgo.NoCompression()))
		c.Produce("t", at, at+25)
		c.AwaitOffset("t", testcluster.AtLocalStart, at+20)
		consumer := c.Consumer("t", 0)
		testutil.Must(c.T, testcluster.Consume(c.T.Context(), consumer, 0, 30))
		testutil.Must(c.T, testcluster.Consume(c.T.Context(), consumer, at, at+25))
	}
	// The repair of a standalone node keeps the next offset.
	for nodes, next := range map[int]int64{1: 40, 3: 30} {
		t.Run(fmt.Sprint("repair of ", nodes), func(t *testing.T) {
			if nodes > 1 {
				testutil.Slow(t)
			}
			memnet.Test(t, func(t *testing.T) {
				c := startTiered(t, nodes)
				c.fill()
				for _, n := range c.Cluster.Nodes {
					n.Stop()
					testutil.Must(t, os.RemoveAll(filepath.Join(n.DataDir(), "shards")))
					var out strings.Builder
					args := []string{"log", "repair", n.DataDir(), "--yes"}
					if nodes == 1 && server.Main(t.Context(), server.Process{Args: args, Out: &out, Err: &out}) != 0 {
						t.Fatal(out.String())
					}
				}
				c.Cluster.Start()
				if first := c.Cluster.Nodes[0]; nodes > 1 {
					testutil.Eventually(t, "all replicas are reported", func() bool {
						return strings.Contains(string(first.CallAPI(http.MethodGet, "/v1/placement/abandon", nil)), `"kept":[]`)
					})
					first.CallAPI(http.MethodPost, "/v1/placement/abandon/default/default/t/0", nil)
				}
				continues(c, next)
			})
		})
	}
	t.Run("abandon", func(t *testing.T) {
		testutil.Slow(t)
		memnet.Test(t, func(t *testing.T) {
			c := startTiered(t, 3, servertest.WithSetting("default_replication_factor", "1"))
			c.fill()
			lost := c.Leader("t")
			lost.Kill()
			time.Sleep(20 * time.Second)
			other := c.Cluster.Nodes[slices.IndexFunc(c.Cluster.Nodes, func(n *servertest.Server) bool { return n != lost })]
			other.CallAPI(http.MethodPost, "/v1/placement/abandon/default/default/t/0", nil)
			continues(c, 30)
		})
	})
}

func TestOutageOfTheStoreDeletesNothingAndResetsNoConsumer(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		c.fill("retention.bytes=5000000")
		node := c.Cluster.Nodes[0]
		c.FailStore()
		node.Restart()
		var waiting errgroup.Group
		consumer := c.Consumer("t", 0, kgo.FetchMaxWait(5*time.Second))
		waiting.Go(func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 9*time.Minute)
			defer cancel()
			for ctx.Err() == nil {
				fetches := consumer.PollFetches(ctx)
				if err := fetches.Err(); fetches.NumRecords() > 0 || ctx.Err() == nil && !kerr.IsRetriable(err) {
					return fmt.Errorf("got %d records and %w", fetches.NumRecords(), err)
				}
			}
			return nil
		})
		c.Produce("t", 40, 100)
		testutil.Must(t, waiting.Wait())
		time.Sleep(time.Minute)
		c.Expect("t", 30, 100)
		c.AwaitOffset("t", testcluster.AtStart, 0)
		c.AwaitOffset("t", testcluster.AtLocalStart, 30)
		if p := c.fetch("t", 0)[0]; p.ErrorCode != kerr.KafkaStorageError.Code {
			t.Errorf("a fetch from the store got error %d", p.ErrorCode)
		}
		lagBytes, lag := c.metric(node, "felix_tier_upload_lag_bytes"), c.metric(node, "felix_tier_upload_lag_seconds")
		if lagBytes < 60*testcluster.RecordBytes || lag < 590 || c.metric(node, "felix_tier_store_unusable") != 1 {
			t.Errorf("the lag is %v bytes and %v s", lagBytes, lag)
		}
		c.Alter("t", "retention.bytes=-1")
		c.Store.SetHook(nil)
		testutil.Must(t, testcluster.Consume(t.Context(), consumer, 0, 100))
		c.AwaitOffset("t", testcluster.AtLocalStart, 90)
		if lag := c.metric(node, "felix_tier_upload_lag_seconds"); lag != 0 {
			t.Errorf("the lag is still %v s", lag)
		}
	})
}

// KafkaJS cannot advance past an empty batch, so the server reads on into the next object.
func TestFailedDownloadAfterAnEmptyBatchDoesNotHastenTheResponse(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c, ctx := startTiered(t, 1), t.Context()
		c.Create("t", 1, "remote.storage.enable=false", "segment.ms=1000", "min.cleanable.dirty.ratio=0")
		for _, key := range [][]byte{[]byte("a"), nil} { // compaction empties the batch without a key
			testutil.Must(t, c.Kafka.ProduceSync(ctx, &kgo.Record{Topic: "t", Key: key}).FirstErr())
		}
		c.Alter("t", "cleanup.policy=compact")
		testutil.Within(t, 10*time.Minute, func() error {
			if batches := c.fetch("t", 1)[0].RecordBatches; len(batches) != recordbatch.HeaderSize {
				return errors.New("the last batch is not empty")
			}
			return nil
		})
		c.Alter("t", "cleanup.policy=delete")
		c.Alter("t", "remote.storage.enable=true", "local.retention.ms=1000")
		c.AwaitOffset("t", testcluster.AtLocalStart, 2)
		c.Produce("t", 2, 3)
		c.AwaitOffset("t", testcluster.AtLocalStart, 3)
		name := c.objects(".records")[1]
		intact := c.Store.Objects()[name]
		c.Store.Set(name, nil)
		c.Cluster.Nodes[0].Restart()

		versions := kversion.Stable()
		versions.SetMaxKeyVersion(kmsg.Fetch.Int16(), 11)
		c.Kafka = c.Dial(kgo.MaxVersions(versions))
		c.fetch("t", 1) // downloads the first object
		for range 3 {
			began := time.Now()
			if p := c.fetch("t", 1)[0]; p.ErrorCode != kerr.KafkaStorageError.Code || time.Since(began) < 500*time.Millisecond {
				t.Errorf("got error %d after %v", p.ErrorCode, time.Since(began))
			}
		}
		c.Store.Set(name, intact)
		testutil.Within(t, time.Minute, func() error {
			if p := c.fetch("t", 1)[0]; len(p.RecordBatches) < testcluster.RecordBytes {
				return fmt.Errorf("got error %d and %d bytes", p.ErrorCode, len(p.RecordBatches))
			}
			return nil
		})
	})
}

func TestSlowStoreDelaysOnlyItsReaders(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c, ctx := startTiered(t, 1), t.Context()
		c.Create("t", 2)
		c.Produce("t", 0, 40)
		testutil.Must(t, c.Kafka.ProduceSync(ctx, &kgo.Record{Topic: "t", Partition: 1}).FirstErr())
		c.AwaitOffset("t", testcluster.AtLocalStart, 30)
		c.Cluster.Nodes[0].Restart()
		c.fetch("t", 30)
		c.DelayStore(2 * time.Second)

		start := time.Now()
		parts := c.fetch("t", 0, 0)
		if took := time.Since(start); took > 100*time.Millisecond || parts[0].ErrorCode != 0 ||
			len(parts[0].RecordBatches) > 0 || len(parts[1].RecordBatches) == 0 {
			t.Errorf("got %+v after %v", parts, took)
		}
		// Native readers that wait for the store must leave the read slots free.
		native, stream := c.native(), client.Stream{Name: "t"}
		var readers errgroup.Group
		for range 64 {
			readers.Go(func() error {
				_, err := native.Read(ctx, stream, 0, client.ReadOptions{From: 15, MaxRecords: 1})
				return err
			})
		}
		time.Sleep(200 * time.Millisecond)
		start = time.Now()
		if _, err := c.native().Read(ctx, stream, 1, client.ReadOptions{}); err != nil || time.Since(start) > time.Second {
			t.Errorf("a local read took %v, %v", time.Since(start), err)
		}
		testutil.Must(t, readers.Wait())
		testutil.Must(t, testcluster.Consume(ctx, c.Consumer("t", 0, kgo.FetchMaxWait(500*time.Millisecond)), 0, 40))

		// A long wait ends with the download.
		c.Cluster.Nodes[0].Restart()
		start = time.Now()
		resp := c.toLeader("t", func(id [16]byte) kmsg.Request {
			req := fetchRequest("t", id, 0)
			req.MaxWaitMillis = 25_000
			return req
		})
		if p := resp.(*kmsg.FetchResponse).Topics[0].Partitions[0]; len(p.RecordBatches) == 0 || time.Since(start) > 10*time.Second {
			t.Errorf("got %d bytes after %v", len(p.RecordBatches), time.Since(start))
		}
	})
}

func TestDamagedObjectIsNamedAndNeverSkipped(t *testing.T) {
	damages := map[string]func([]byte) []byte{
		"deleted":   func([]byte) []byte { return nil },
		"truncated": func(b []byte) []byte { return b[:len(b)-1] },
		"offset":    func(b []byte) []byte { b[7] ^= 1; return b }, // no batch checksum covers it
		"value":     func(b []byte) []byte { b[len(b)/2] ^= 1; return b },
		"index":     func(b []byte) []byte { b[len(b)-20] ^= 1; return b },
	}
	memnet.Test(t, func(t *testing.T) {
		c, ctx := startTiered(t, 1), t.Context()
		c.fill()
		node, name := c.Cluster.Nodes[0], c.objects(".records")[1]
		intact := c.Store.Objects()[name]
		for kind, damage := range damages {
			c.Store.Set(name, damage(slices.Clone(intact)))
			node.Restart()
			consumer := c.Consumer("t", 0)
			testutil.Must(t, testcluster.Consume(ctx, consumer, 0, 10))
			if p := c.fetch("t", 10)[0]; p.ErrorCode != kerr.KafkaStorageError.Code || len(p.RecordBatches) > 0 {
				t.Errorf("%s: a fetch got error %d and %d bytes", kind, p.ErrorCode, len(p.RecordBatches))
			}
			_, err := c.native().Read(ctx, client.Stream{Name: "t"}, 0, client.ReadOptions{From: 10})
			if text := fmt.Sprint(err); !strings.Contains(text, name) || !strings.Contains(text, "offsets 10 to 19") {
				t.Errorf("%s: a native read got %v", kind, err)
			}
			if c.metric(node, "felix_tier_damaged_shards") != 1 {
				t.Errorf("%s: the metric is not set", kind)
			}
			c.Expect("t", 20, 40)
			c.Store.Set(name, intact)
			testutil.Must(t, testcluster.Consume(ctx, consumer, 10, 40))
			consumer.Close()
			testutil.Within(t, time.Minute, func() error {
				if c.metric(node, "felix_tier_damaged_shards") != 0 {
					return errors.New(kind + ": the metric stays set")
				}
				return nil
			})
		}
	})
}

func TestSubscriptionsAndWorkersOutlastAnOutageOfTheStore(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		c, ctx := startTiered(t, 1), t.Context()
		c.fill()
		c.Cluster.Nodes[0].Restart()
		c.FailStore()
		time.AfterFunc(3*time.Minute, func() { c.Store.SetHook(nil) })
		native, stream := c.native(), client.Stream{Name: "t"}
		ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
		defer cancel()
		var readers errgroup.Group
		readers.Go(func() error {
			sub, err := native.Subscribe(ctx, stream, client.SubscribeOptions{Start: client.Earliest()})
			for want := int64(0); err == nil && want < 40; want++ {
				var e client.Event
				if e, err = sub.Next(ctx); err == nil && e.Offset != want {
					err = fmt.Errorf("got offset %d, want %d", e.Offset, want)
				}
			}
			return err
		})
		readers.Go(func() error {
			ctx, done := context.WithCancel(ctx)
			defer done()
			var mu sync.Mutex
			attempts := map[int64]int{}
			err := native.Queue(stream, "g").Work(ctx, client.WorkOptions{}, func(_ context.Context, j client.Job) error {
				mu.Lock()
				defer mu.Unlock()
				if attempts[j.Offset] = j.Attempts; j.Attempts > 1 || len(attempts) == 40 {
					done()
				}
				return nil
			})
			if len(attempts) != 40 {
				return fmt.Errorf("the worker got %v, %w", attempts, err)
			}
			return nil
		})
		testutil.Must(t, readers.Wait())
	})
}

func TestManifestIsRebuiltAndLocalRecordsAreUploadedAgain(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		c.fill()
		node := c.Cluster.Nodes[0]
		c.Store.Set(c.objects(".manifest")[0], nil)
		node.Restart()
		c.Expect("t", 0, 40)
		c.awaitObjects(time.Minute, 3)

		c.Alter("t", "local.retention.bytes=-2")
		c.Produce("t", 40, 61)
		c.awaitObjects(time.Minute, 6)
		c.Store.Set(c.objects(".records")[4], nil)
		c.Alter("t", "local.retention.bytes=1")
		c.AwaitOffset("t", testcluster.AtLocalStart, 60)
		node.Restart()
		c.Expect("t", 0, 61)
		c.awaitObjects(time.Minute, 6)
	})
}

func TestSweepDeletesOnlyOwnObjectsOfAnIntactShard(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		c.fill()
		names, objects := c.objects(".records"), c.Store.Objects()
		dir, parts := path.Dir(names[0])+"/", strings.Split(path.Base(names[0]), "-")
		orphanOfAge := func(age time.Duration) string {
			return fmt.Sprintf("%s%s-%08x00000001.records", dir, strings.Join(parts[:4], "-"), time.Now().Add(-age).Unix())
		}
		const week = 7 * 24 * time.Hour
		orphan := orphanOfAge(week)
		others := []string{dir + "notes.txt", dir + strings.Join(parts[:3], "-") + "-00000000-" + parts[4]}
		for _, name := range append(others, orphan) {
			c.Store.Set(name, objects[names[0]])
		}
		c.Store.Set(names[1], nil)
		c.Cluster.Nodes[0].Restart()
		time.Sleep(time.Minute)
		if got := c.objects(".records"); len(got) != 4 {
			t.Errorf("while an object is missing, the store has %q", got)
		}
		young := orphanOfAge(week - time.Hour)
		c.Store.Set(young, objects[names[0]])
		c.Store.Set(names[1], objects[names[1]])
		c.awaitObjects(3*time.Minute, 5)
		if c.Store.Objects()[young] == nil {
			t.Error("an object was deleted before it was a week old")
		}
		_, err := c.Admin.DeleteTopic(t.Context(), "t")
		testutil.Must(t, err)
		time.Sleep(2 * time.Minute)
		left := slices.DeleteFunc(c.objects(""), func(name string) bool { return strings.Contains(name, "/store/") })
		if slices.Sort(others); !slices.Equal(left, others) {
			t.Errorf("the store has %q, want %q", left, others)
		}
	})
}

func TestNodeWithAnotherStoreDeletesNothing(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		c, empty := startTiered(t, 3), storetest.NewMemory()
		c.fill()
		c.awaitLocalSegments(1)
		i := slices.IndexFunc(c.Cluster.Nodes, func(n *servertest.Server) bool { return n != c.Leader("t") })
		for round, n := range []*servertest.Server{c.Cluster.Nodes[i], c.Leader("t")} {
			end := int64(60 + 20*round)
			n.SetTierStore(empty)
			n.Restart()
			time.Sleep(30 * time.Second) // the leadership returns
			c.Produce("t", end-20, end)
			time.Sleep(time.Minute)
			c.awaitLocalSegments(3)
			if c.metric(n, "felix_tier_store_unusable") != 1 || len(empty.Objects()) > 0 {
				t.Errorf("%s does not report its store, or has written %d objects to it", n.ID(), len(empty.Objects()))
			}
			_, err := c.Admin.CreateTopic(t.Context(), 1, -1, map[string]*string{"remote.storage.enable": new("true")}, "new")
			if !errors.Is(err, kerr.InvalidConfig) {
				t.Errorf("creating a tiered topic: %v", err)
			}
			n.SetTierStore(c.Store)
			n.Restart()
			c.awaitLocalSegments(1)
		}
		c.Expect("t", 0, 80)
	})
}

func TestConsumersShareDownloadsWithinTheCacheLimit(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		c.Create("t", 1, "segment.bytes=10500000") // several chunks per object
		c.Produce("t", 0, 211)
		c.AwaitOffset("t", testcluster.AtLocalStart, 208)
		c.DelayStore(50 * time.Millisecond)
		before := c.Store.BytesRead()
		var consumers errgroup.Group
		for range 10 {
			consumer := c.Consumer("t", 0)
			consumers.Go(func() error { return testcluster.Consume(t.Context(), consumer, 0, 211) })
		}
		testutil.Must(t, consumers.Wait())
		if read := c.Store.BytesRead() - before; read > 210*testcluster.RecordBytes {
			t.Errorf("downloaded %d bytes", read)
		}
	})
}

func TestObjectsAreFreedWhileTheLeaderIsDown(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 3)
		c.Create("t", 1, "retention.ms=600000", "local.retention.ms=1000")
		c.Produce("t", 0, 10)
		c.AwaitOffset("t", testcluster.AtLocalStart, 10) // local retention does not wait for the segment to fill up
		c.Produce("t", 10, 40)
		c.AwaitOffset("t", testcluster.AtLocalStart, 40)
		c.awaitLocalSegments(0)
		c.Expect("t", 0, 40)
		leader := c.Leader("t")
		leader.Kill()
		c.Alter("t", "retention.bytes=2500000", "local.retention.bytes=-2")
		c.AwaitOffset("t", testcluster.AtStart, 10)
		c.awaitObjects(time.Minute, 3)
		leader.Restart()
		c.Alter("t", "retention.ms=1000")
		c.AwaitOffset("t", testcluster.AtStart, 40)
		c.awaitObjects(time.Minute, 0)

		c.Alter("t", "retention.ms=-1")
		c.Produce("t", 40, 50)
		c.Alter("t", "local.retention.ms=1000")
		c.awaitLocalSegments(0)
		c.awaitObjects(time.Minute, 1)
		c.Leader("t").Kill()
		c.Alter("t", "remote.storage.enable=false", "remote.log.delete.on.disable=true")
		c.Alter("t", "remote.storage.enable=true")
		c.Produce("t", 50, 70)
		time.Sleep(90 * time.Second) // the deletion of the earlier generation must spare these
		c.awaitObjects(time.Minute, 2)
		c.Expect("t", 50, 70)
		c.Cluster.Start()
		c.Leader("t").Kill()
		testutil.Within(t, time.Minute, func() error {
			_, err := c.Admin.DeleteTopic(t.Context(), "t")
			return err
		})
		c.awaitObjects(time.Minute, 0)
	})
}

func TestTieringStartsOnAnExistingTopicAndUploadsHourly(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		c.Create("t", 1, "remote.storage.enable=false", "retention.ms=9223372036854775807")
		c.Produce("t", 0, 35)
		_, err := c.Admin.DeleteRecords(t.Context(), kadm.Offsets{"t": {0: {Topic: "t", At: 5}}})
		testutil.Must(t, err)
		c.Alter("t", "remote.storage.enable=true")
		c.AwaitOffset("t", testcluster.AtLocalStart, 30)
		c.AwaitOffset("t", testcluster.AtStart, 5)
		time.Sleep(time.Hour)
		c.AwaitOffset("t", testcluster.AtLastUploaded, 34)
		c.Produce("t", 35, 45)
		c.AwaitOffset("t", testcluster.AtLocalStart, 40)
		c.Expect("t", 5, 45)

		// Without uploads, the total retention deletes the objects, and then the local segments.
		c.Alter("t", "remote.log.copy.disable=true", "local.retention.bytes=-2")
		c.Produce("t", 45, 70)
		c.Expect("t", 5, 70)
		c.AwaitOffset("t", testcluster.AtNextUpload, 40)
		c.Alter("t", "retention.bytes=1500000")
		c.AwaitOffset("t", testcluster.AtStart, 50)
		c.awaitObjects(time.Minute, 0)
		c.Expect("t", 50, 70)
	})
}

func TestOlderMetadataFindsTheObjectsThatWereUploadedSince(t *testing.T) {
	testutil.Slow(t)
	// A newer catalog replaces the metadata. Without one, the cluster is a copy whose logs are ahead of its metadata.
	for _, catalogIsOlder := range []bool{false, true} {
		memnet.Test(t, func(t *testing.T) {
			c := startTiered(t, 1)
			c.fill()
			node := c.Cluster.Nodes[0]
			node.Stop()
			saved, raft := c.snapshot(), filepath.Join(node.DataDir(), "raft")
			node.Restart()
			c.Produce("t", 40, 70)
			c.AwaitOffset("t", testcluster.AtLocalStart, 60)
			node.Stop()
			testutil.Must(t, errors.Join(os.RemoveAll(raft), os.CopyFS(raft, os.DirFS(filepath.Join(saved, "raft")))))
			if catalogIsOlder {
				testutil.Must(t, os.Rename(filepath.Join(saved, "shards", "catalog"), filepath.Join(node.DataDir(), "shards", "catalog")))
			}
			var out strings.Builder
			args := []string{"log", "repair", node.DataDir(), "--yes"}
			if server.Main(t.Context(), server.Process{Args: args, Out: &out, Err: &out}) != 0 {
				t.Fatal(out.String())
			}
			node.Restart()
			if catalogIsOlder {
				c.awaitTierProblem("runs from a copy")
				c.takeOver()
			}
			c.Expect("t", 0, 70)
			c.awaitObjects(time.Minute, 6)
			c.awaitTierProblem()
		})
	}
}

func TestRecordsStayLocalUntilTheStoreServesTheirObject(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		c.Store.SetHook(func(_ context.Context, op storetest.Op, name string, do func() error) error {
			if op == storetest.OpGet && strings.HasSuffix(name, ".records") {
				return errors.New("connection reset")
			}
			return do()
		})
		c.Create("t", 1)
		c.Produce("t", 0, 20)
		c.AwaitOffset("t", testcluster.AtNextUpload, 10)
		time.Sleep(time.Minute)
		c.AwaitOffset("t", testcluster.AtLocalStart, 0)
		c.Store.SetHook(nil)
		c.AwaitOffset("t", testcluster.AtLocalStart, 10)
	})
}

func TestStoreThatIsReplacedWhileTheNodeRunsGetsNoRecordDeleted(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		c.fill()
		mounted := c.Store.Objects()
		swap := func(content map[string][]byte) {
			for name := range c.Store.Objects() {
				c.Store.Set(name, nil)
			}
			for name, data := range content {
				c.Store.Set(name, data)
			}
		}
		swap(nil)
		c.Produce("t", 40, 70)
		time.Sleep(20 * time.Second)
		c.AwaitOffset("t", testcluster.AtLocalStart, 30)
		swap(mounted)
		c.AwaitOffset("t", testcluster.AtLocalStart, 60)
		c.Expect("t", 0, 70)
	})
}

func TestCorruptObjectThatACheckFindsIsReplacedBeforeItsSegmentIsDeleted(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		c.Create("t", 1, "local.retention.bytes=-2")
		c.Produce("t", 0, 21)
		c.awaitObjects(time.Minute, 2)
		name := c.objects(".records")[0]
		object := c.Store.Objects()[name]
		object[1000] ^= 1
		c.Store.Set(name, object)
		report := c.Cluster.Nodes[0].CallAPI(http.MethodGet,
			"/v1/tenants/default/namespaces/default/streams/t/tier/check?read_all=true", nil)
		if !strings.Contains(string(report), "no records are lost") {
			t.Errorf("got %s", report)
		}
		c.Alter("t", "local.retention.bytes=1")
		c.AwaitOffset("t", testcluster.AtLocalStart, 20)
		c.Expect("t", 0, 21)
		c.awaitObjects(time.Minute, 3) // the corrupt one stays for a week
	})
}

func TestTimestampsCauseNeitherTinyObjectsNorKeptSegments(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		c.Create("t", 1, "local.retention.ms=60000", "local.retention.bytes=-2")
		write := func(at time.Time, value []byte) {
			testutil.Must(t, c.Kafka.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Timestamp: at, Value: value}).FirstErr())
		}
		for range 100 {
			write(time.Now().Add(-48*time.Hour), nil)
			time.Sleep(time.Second)
		}
		if objects := c.objects(".records"); len(objects) > 8 {
			t.Errorf("100 old records have made %d objects", len(objects))
		}
		c.AwaitOffset("t", testcluster.AtLocalStart, 100)
		write(time.Now().Add(50*time.Minute), testcluster.Value(100))
		c.Produce("t", 101, 125)
		time.Sleep(5 * time.Minute)
		c.AwaitOffset("t", testcluster.AtLocalStart, 125)
	})
}

func TestNodeWithoutAStoreLeadsOnlyOnceItHasOne(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 3)
		c.fill()
		preferred := c.Leader("t")
		// After a clean stop the leadership would return to the node. After a crash the node still has it.
		for _, stop := range []func(){preferred.Stop, preferred.Kill} {
			stop()
			preferred.SetTierStore(nil)
			preferred.Restart()
			<-time.After(20 * time.Second)
			if c.Leader("t") == preferred {
				t.Fatal("the node without a store leads")
			}
			c.Expect("t", 0, 40)
			preferred.SetTierStore(c.Store)
			preferred.Restart()
			<-time.After(20 * time.Second)
			if c.Leader("t") != preferred {
				t.Fatal("the leadership has not returned")
			}
		}
	})
}
