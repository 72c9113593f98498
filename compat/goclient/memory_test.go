package goclient

import (
	"context"
	"fmt"
	"iter"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/raw"
)

// TestMemoryStaysWithinBudget tries to grow each kind of server state far beyond the memory budget, ignoring
// rejections. Peak RSS must stay within twice the budget. The server must then still serve requests and keep
// acknowledged records across a crash.
func TestMemoryStaysWithinBudget(t *testing.T) {
	const budget = 128 << 20
	for _, test := range []struct {
		name  string
		short bool // also runs without MEMORY_TEST=full
		grow  func(*memoryLoad)
	}{
		{"committed_offsets", true, (*memoryLoad).commitOffsets},
		{"group_members", true, (*memoryLoad).joinGroups},
		{"waiting_fetches", true, (*memoryLoad).parkFetches},
		{"ephemeral_streams", false, (*memoryLoad).fillRings},
		{"fetch_sessions", false, (*memoryLoad).openFetchSessions},
		{"requests", false, (*memoryLoad).sendLargeRequests},
		{"decoded_requests", false, (*memoryLoad).sendLargeArrays},
		{"fetch_responses", false, (*memoryLoad).ignoreFetchResponses},
		{"metadata_responses", false, (*memoryLoad).ignoreMetadataResponses},
		{"kafka_connections", false, (*memoryLoad).openKafkaConnections},
		{"native_connections", false, (*memoryLoad).openNativeConnections},
		{"subscriber_queues", true, (*memoryLoad).stallSubscribers},
		{"producers", false, (*memoryLoad).addProducers},
		{"partitions", false, (*memoryLoad).createPartitions},
		{"entity_state", false, (*memoryLoad).commitEntityState},
		{"decompression", false, (*memoryLoad).sendCompressedBatches},
		{"quota_entities", false, (*memoryLoad).addQuotas},
		{"queues", false, (*memoryLoad).claimJobs},
		{"combined", false, (*memoryLoad).combine},
		{"cache_keys", false, (*memoryLoad).putDurableKeys},
		{"cache_values", false, (*memoryLoad).putInMemoryValues},
		{"cache_watches", false, (*memoryLoad).stallWatches},
	} {
		if !test.short && os.Getenv("MEMORY_TEST") != "full" {
			continue
		}
		t.Run(test.name, func(t *testing.T) {
			f := newCluster(t, fmt.Sprint("FELIX_MEMORY_BUDGET_BYTES=", budget))
			node, canary, kafka := f.nodes[0], f.createStream(t, streamConfig{}), newKafkaClient(t, f)
			kafka.publish(t, canary, nil, "0")
			l := &memoryLoad{t: t, f: f, topic: f.createStream(t, streamConfig{shards: loadShards})}
			test.grow(l)
			kafka.publish(t, canary, nil, "1")
			memory, err := harness.ReadMemory(node.PID())
			must(t, err)
			t.Logf("peak RSS %d MiB", memory.PeakRSS>>20)
			if memory.PeakRSS > 2*budget {
				t.Error("the process exceeded twice its budget")
			}
			f.killAndRestart(t, node)
			wantSequence(t, readN(kafka.subscribe(t, canary, 0, fromEarliest), 2), 0)
		})
	}
}

const loadShards = 64

// memoryLoad generates load on a cluster that has a topic with loadShards partitions.
type memoryLoad struct {
	t     *testing.T
	f     *cluster
	topic string
}

func (l *memoryLoad) dial() *raw.Conn {
	c, err := raw.Dial(l.f.nodes[0].Addr())
	must(l.t, err)
	l.t.Cleanup(func() { _ = c.Close() })
	return c
}

// send sends n requests, divided among the connections, and waits for each response.
func (l *memoryLoad) send(connections, n int, request func(i int) kmsg.Request) {
	var wg sync.WaitGroup
	for first := range connections {
		c := l.dial()
		wg.Go(func() {
			for i := first; i < n; i += connections {
				if _, err := c.Do(request(i)); err != nil {
					l.t.Logf("request %d: %v", i, err)
					return
				}
			}
		})
	}
	wg.Wait()
}

// flood pipelines n copies of req on each connection and reads no responses for the given time.
func (l *memoryLoad) flood(connections, n int, req kmsg.Request, hold time.Duration) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for range connections {
		c := l.dial()
		frame, _ := c.Encode(req)
		wg.Go(func() {
			for i := 0; i < n && c.SendBytes(frame) == nil; {
				i++
			}
		})
		wg.Go(func() {
			time.Sleep(hold)
			_ = c.Close()
		})
	}
}

// combine lets a cache borrow the idle node, fills several kinds of long-lived state, and then runs several request
// loads at once.
func (l *memoryLoad) combine() {
	l.putKeys(l.createCache(4, false), 300, 8, 530_000)
	l.commitOffsets()
	l.joinGroups()
	l.openFetchSessions()
	l.stallSubscribers()
	l.createPartitions()
	var wg sync.WaitGroup
	wg.Go(l.sendLargeRequests)
	wg.Go(l.sendLargeArrays)
	wg.Go(l.sendCompressedBatches)
	wg.Go(l.ignoreFetchResponses)
	wg.Wait()
}

// produceRequest returns a request that writes batch to each partition in [0, partitions).
func produceRequest(topic string, partitions int32, batch []byte) kmsg.Request {
	t := kmsg.ProduceRequestTopic{Topic: topic}
	for p := range partitions {
		t.Partitions = append(t.Partitions, kmsg.ProduceRequestTopicPartition{Partition: p, Records: batch})
	}
	return &kmsg.ProduceRequest{Version: 8, Acks: 1, TimeoutMillis: 10_000, Topics: []kmsg.ProduceRequestTopic{t}}
}

// batchOfSize returns a batch with one record whose value has n bytes.
func batchOfSize(n int) *raw.Batch {
	return raw.NewBatch(time.Now().UnixMilli(), raw.Record{Value: make([]byte, n)})
}

// fetchRequest returns a request with n entries that cycle through the given number of partitions.
func (l *memoryLoad) fetchRequest(n, partitions int32) *kmsg.FetchRequest {
	t := kmsg.FetchRequestTopic{Topic: l.topic}
	for i := range n {
		t.Partitions = append(t.Partitions,
			kmsg.FetchRequestTopicPartition{Partition: i % partitions, PartitionMaxBytes: 1 << 20})
	}
	return &kmsg.FetchRequest{
		Version: 7, ReplicaID: -1, MaxWaitMillis: 30_000, MinBytes: 1, MaxBytes: 50 << 20,
		Topics: []kmsg.FetchRequestTopic{t},
	}
}

// commitOffsets commits offsets with large metadata strings for many groups.
func (l *memoryLoad) commitOffsets() {
	t := kmsg.OffsetCommitRequestTopic{Topic: l.topic}
	for p := range int32(loadShards) {
		t.Partitions = append(t.Partitions,
			kmsg.OffsetCommitRequestTopicPartition{Partition: p, Metadata: new(strings.Repeat("m", 4000))})
	}
	l.send(4, 1200, func(i int) kmsg.Request {
		return &kmsg.OffsetCommitRequest{
			Version: 7, Group: fmt.Sprint(i), Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{t},
		}
	})
}

// joinGroups creates many groups, each with one member that has large metadata.
func (l *memoryLoad) joinGroups() {
	protocols := []kmsg.JoinGroupRequestProtocol{{Name: "p", Metadata: make([]byte, 256<<10)}}
	l.send(4, 1200, func(i int) kmsg.Request {
		return &kmsg.JoinGroupRequest{
			Version: 3, Group: fmt.Sprint(i), SessionTimeoutMillis: 600_000, RebalanceTimeoutMillis: 600_000,
			ProtocolType: "test", Protocols: protocols,
		}
	})
}

// parkFetches pipelines many long-polling fetches of empty partitions, which the server must keep in memory.
func (l *memoryLoad) parkFetches() { l.flood(50, 256, l.fetchRequest(256, loadShards), 2*time.Second) }

func (l *memoryLoad) openFetchSessions() {
	req := l.fetchRequest(2000, 2000)
	l.send(4, 1000, func(int) kmsg.Request { return req })
}

func (l *memoryLoad) sendLargeRequests() {
	req := produceRequest(l.topic, 1, batchOfSize(15<<20).Encode())
	l.send(30, 30, func(int) kmsg.Request { return req })
}

// sendLargeArrays sends Metadata requests with 100,000 topics, which expand in memory when decoded.
func (l *memoryLoad) sendLargeArrays() {
	req := &kmsg.MetadataRequest{Version: 4}
	for i := range 100_000 {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: new(fmt.Sprint(i))})
	}
	l.send(20, 20, func(int) kmsg.Request { return req })
}

// ignoreFetchResponses requests large fetches on many connections and never reads the responses.
func (l *memoryLoad) ignoreFetchResponses() {
	l.send(1, loadShards, func(int) kmsg.Request { return produceRequest(l.topic, 1, batchOfSize(600_000).Encode()) })
	l.flood(200, 10, l.fetchRequest(50, 1), 3*time.Second)
}

// ignoreMetadataResponses repeatedly requests the metadata of thousands of partitions and never reads the responses.
func (l *memoryLoad) ignoreMetadataResponses() {
	for range 5 {
		l.f.createStream(l.t, streamConfig{shards: 1000})
	}
	l.flood(100, 200, &kmsg.MetadataRequest{Version: 8}, 10*time.Second)
}

func (l *memoryLoad) openKafkaConnections() {
	l.flood(9000, 1, &kmsg.MetadataRequest{Version: 8}, 3*time.Second)
}

func (l *memoryLoad) openNativeConnections() {
	for range 4000 {
		ctx, cancel := context.WithTimeout(l.t.Context(), 3*time.Second)
		c, err := client.Connect(ctx, client.Config{
			Addrs: []string{l.f.nodes[0].ListenerAddr("native")}, Transport: client.TransportQUIC,
			CAFile: l.f.devFile("ca.pem"), Token: client.TokenFile(l.f.devFile("token")),
		})
		cancel()
		if err != nil {
			return
		}
		l.t.Cleanup(func() { _ = c.Close() })
	}
}

// addProducers writes to every partition with many distinct idempotent producer IDs.
func (l *memoryLoad) addProducers() {
	l.send(2, 20_000, func(i int) kmsg.Request {
		return produceRequest(l.topic, loadShards, batchOfSize(1).Idempotent(int64(1000+i), 0, 0).Encode())
	})
}

// createPartitions writes to new topics until one is rejected, and checks that a deletion frees capacity.
func (l *memoryLoad) createPartitions() {
	const partitions = 500
	admin := kadm.NewClient(l.f.dialKafka(l.t))
	for i := range 200 {
		name := fmt.Sprint("t", i)
		if _, err := admin.CreateTopic(l.t.Context(), partitions, 1, nil, name); err != nil {
			break
		}
		l.send(1, 1, func(int) kmsg.Request { return produceRequest(name, partitions, batchOfSize(1).Encode()) })
	}
	_, err := admin.DeleteTopic(l.t.Context(), "t0")
	must(l.t, err)
	_, err = admin.CreateTopic(l.t.Context(), partitions, 1, nil, "t0")
	must(l.t, err)
}

func (l *memoryLoad) sendCompressedBatches() {
	batch := batchOfSize(15 << 20)
	batch.Codec = raw.Zstd
	req := produceRequest(l.topic, 1, batch.Encode())
	l.send(50, 100, func(int) kmsg.Request { return req })
}

func (l *memoryLoad) addQuotas() {
	l.send(1, 100, func(i int) kmsg.Request {
		req := new(kmsg.AlterClientQuotasRequest)
		for j := range 200 {
			name := fmt.Sprintf("%0500d%0500d", i, j)
			req.Entries = append(req.Entries, kmsg.AlterClientQuotasRequestEntry{
				Entity: []kmsg.AlterClientQuotasRequestEntryEntity{
					{Type: "user", Name: &name}, {Type: "client-id", Name: &name},
				},
				Ops: []kmsg.AlterClientQuotasRequestEntryOp{{Key: "producer_byte_rate", Value: 1}},
			})
		}
		return req
	})
}

// fillRings publishes a large record to the in-memory ring buffer of each shard of an ephemeral stream.
func (l *memoryLoad) fillRings() {
	const shards = 512
	name := l.f.createStream(l.t, streamConfig{shards: shards, ephemeral: true})
	p, value := newNativeClient(l.t, l.f).publisher(l.t, name, client.PublisherOptions{}), make([]byte, 530_000)
	for shard := range uint32(shards) {
		_, err := p.PublishBatchTo(timeoutContext(l.t), shard, nil, value)
		must(l.t, err)
	}
}

// stallSubscribers subscribes to many shards, never reads the events, and produces large records to each shard.
func (l *memoryLoad) stallSubscribers() {
	name := l.f.createStream(l.t, streamConfig{shards: 256})
	sub, err := newNativeClient(l.t, l.f).c.Subscribe(timeoutContext(l.t), stream(name),
		client.SubscribeOptions{Timestamps: true})
	must(l.t, err)
	l.t.Cleanup(func() { _ = sub.Close() })
	batch := batchOfSize(900_000)
	batch.Codec = raw.Zstd
	req := produceRequest(name, 256, batch.Encode())
	l.send(1, 6, func(int) kmsg.Request { return req })
}

func (l *memoryLoad) commitEntityState() {
	c, value := newNativeClient(l.t, l.f).c, make([]byte, 200_000)
	for i := range 1200 {
		entity := fmt.Append(nil, i%600)
		_, err := c.Commit(timeoutContext(l.t), stream(l.topic), client.Commit{
			EntityKey: entity, Event: entity, Changes: []client.Change{{Key: fmt.Sprint(i), Value: value}},
		})
		must(l.t, err)
		if i >= 1000 {
			ctx, cancel := context.WithTimeout(l.t.Context(), time.Second)
			_, _ = c.State(ctx, stream(l.topic), entity, fmt.Sprint(i)) // loads the shard's state
			cancel()
		}
	}
}

func (l *memoryLoad) createCache(shards int, durable bool) *client.Cache {
	body := fmt.Appendf(nil, `{"cache": "c", "shards": %d, "durable": %t}`, shards, durable)
	if status := l.f.namespaceAPI(l.t, http.MethodPost, "/caches", body); status != http.StatusCreated {
		l.t.Fatalf("create cache: status %d", status)
	}
	return newNativeClient(l.t, l.f).c.Cache("c")
}

// putKeys puts up to n distinct keys concurrently. Each writer stops at its first failure.
func (l *memoryLoad) putKeys(c *client.Cache, n, keyBytes, valueBytes int) {
	const writers = 16
	var wg sync.WaitGroup
	value := make([]byte, valueBytes)
	for first := range writers {
		wg.Go(func() {
			for i := first; i < n; i += writers {
				ctx, cancel := context.WithTimeout(l.t.Context(), 10*time.Second)
				err := c.Put(ctx, fmt.Sprintf("%0*d", keyBytes, i), value, time.Hour)
				cancel()
				if err != nil {
					l.t.Logf("put %d: %v", i, err)
					return
				}
			}
		})
	}
	wg.Wait()
}

func (l *memoryLoad) putDurableKeys() {
	l.putKeys(l.createCache(loadShards, true), 200_000, 1000, 1000)
}

func (l *memoryLoad) putInMemoryValues() { l.putKeys(l.createCache(512, false), 600, 8, 530_000) }

// stallWatches opens many watches, stops reading them, and puts large values.
func (l *memoryLoad) stallWatches() {
	c := l.createCache(1, true)
	for range 15 {
		watcher := newNativeClient(l.t, l.f).c.Cache("c")
		for range 20 {
			next, stop := iter.Pull2(watcher.Watch(l.t.Context(), "", client.WatchOptions{Prefix: true}))
			l.t.Cleanup(stop)
			_, err, _ := next()
			must(l.t, err)
		}
	}
	l.putKeys(c, 32, 8, 530_000)
}

// claimJobs polls large jobs for many queue groups at once, and then claims small jobs without acknowledging them.
func (l *memoryLoad) claimJobs() {
	c := newNativeClient(l.t, l.f).c
	poll := func(topic string, shards uint32) {
		ctx, cancel := context.WithTimeout(l.t.Context(), 10*time.Second)
		defer cancel()
		var wg sync.WaitGroup
		for group := range 60 {
			wg.Go(func() {
				q := c.Queue(stream(topic), fmt.Sprintf("%0255d", group))
				for shard := range shards {
					_, _ = q.Poll(ctx, shard, client.PollOptions{MaxJobs: 1000, Visibility: time.Hour})
				}
			})
		}
		wg.Wait()
	}
	large := l.f.createStream(l.t, streamConfig{})
	l.send(1, 4, func(int) kmsg.Request { return produceRequest(large, 1, batchOfSize(900_000).Encode()) })
	poll(large, 1)
	small := raw.NewBatch(time.Now().UnixMilli(), make([]raw.Record, 1000)...).Encode()
	l.send(1, 1, func(int) kmsg.Request { return produceRequest(l.topic, loadShards, small) })
	poll(l.topic, loadShards)
}
