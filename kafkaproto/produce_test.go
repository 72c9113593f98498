package kafkaproto

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// newProduceRequest returns a version 9 request with acks=all for one partition.
func newProduceRequest(topic string, partition int32, batch []byte) *kmsg.ProduceRequest {
	req := kmsg.NewPtrProduceRequest()
	req.SetVersion(9)
	req.Acks = -1
	req.TimeoutMillis = 5000
	tp := kmsg.NewProduceRequestTopic()
	tp.Topic = topic
	p := kmsg.NewProduceRequestTopicPartition()
	p.Partition, p.Records = partition, batch
	tp.Partitions = append(tp.Partitions, p)
	req.Topics = append(req.Topics, tp)
	return req
}

func TestProduceVersions(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("ns", "a.b", 2)
	c := h.dial()
	for version := int16(3); version <= 13; version++ {
		for _, acks := range []int16{-1, 1} {
			req := newProduceRequest("ns.a.b", 1, makeBatch(t, 2, []byte("v")))
			req.SetVersion(version)
			req.Acks = acks
			if version >= 13 {
				req.Topics[0].Topic, req.Topics[0].TopicID = "", topic.ID
			}
			end := h.backend.shard(topic, 1).Bounds().End
			resp := c.roundTrip(req).(*kmsg.ProduceResponse)
			want := kmsg.NewProduceResponseTopicPartition()
			want.Partition, want.BaseOffset, want.LogAppendTime, want.LogStartOffset = 1, int64(end), -1, 0
			if version < 5 {
				want.LogStartOffset = resp.Topics[0].Partitions[0].LogStartOffset
			}
			want.ErrorRecords = resp.Topics[0].Partitions[0].ErrorRecords[:0]
			if got := resp.Topics[0].Partitions[0]; !cmp.Equal(got, want, cmp.AllowUnexported(kmsg.Tags{})) {
				t.Errorf("v%d acks %d: %s", version, acks, cmp.Diff(want, got, cmp.AllowUnexported(kmsg.Tags{})))
			}
			if version < 13 && resp.Topics[0].Topic != "ns.a.b" || version >= 13 && resp.Topics[0].TopicID != topic.ID {
				t.Errorf("v%d: topic %q %x", version, resp.Topics[0].Topic, resp.Topics[0].TopicID)
			}
		}
	}
}

func TestProduceErrors(t *testing.T) {
	h := newHarness(t, nil)
	h.backend.addTopic("default", "a", 1)
	hidden := &metadata.Topic{Tenant: testTenant, Namespace: "default", Name: "memory"}
	h.backend.putTopic(hidden, 1)
	h.backend.putTopic(&metadata.Topic{
		Tenant: testTenant, Namespace: "default", Name: "__internal", Durable: true, Internal: true,
	}, 1)
	h.backend.putTopic(&metadata.Topic{Tenant: "other", Namespace: "default", Name: "theirs", Durable: true}, 1)
	h.backend.addRemoteTopic("moved")
	c := h.dial()
	cases := []struct {
		name      string
		topic     string
		partition int32
		acks      int16
		batch     []byte
		want      int16
	}{
		{"unknown topic", "nope", 0, -1, makeBatch(t, 1, nil), 3},
		{"unknown partition", "a", 99, -1, makeBatch(t, 1, nil), 3},
		{"negative partition", "a", -1, -1, makeBatch(t, 1, nil), 3},
		{"in-memory stream", "memory", 0, -1, makeBatch(t, 1, nil), 3},
		{"internal topic", "__internal", 0, -1, makeBatch(t, 1, nil), 17},
		{"another tenant's topic", "theirs", 0, -1, makeBatch(t, 1, nil), 3},
		{"illegal name", "a/b", 0, -1, makeBatch(t, 1, nil), 17},
		{"default namespace as prefix", "default.a", 0, -1, makeBatch(t, 1, nil), 3},
		{"reserved name", "__transaction_state", 0, -1, makeBatch(t, 1, nil), 17},
		{"acks -2", "a", 0, -2, makeBatch(t, 1, nil), 21},
		{"acks 2", "a", 0, 2, makeBatch(t, 1, nil), 21},
		{"not the leader", "moved", 0, -1, makeBatch(t, 1, nil), 6},
		{"not a batch", "a", 0, -1, []byte("x"), 87},
		{"null records", "a", 0, -1, nil, 87},
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			req := newProduceRequest(tc.topic, tc.partition, tc.batch)
			req.Acks = tc.acks
			req.SetVersion(10)
			resp := c.roundTrip(req).(*kmsg.ProduceResponse)
			p := resp.Topics[0].Partitions[0]
			start := int64(-1)
			if len(p.ErrorRecords) > 0 {
				start = 0
			}
			if p.ErrorCode != tc.want || p.BaseOffset != -1 || p.LogAppendTime != -1 || p.LogStartOffset != start ||
				p.ErrorMessage == nil {
				t.Errorf("got %+v, want error %d with a message and no base offset", p, tc.want)
			}
			if tc.want == 6 { // the leader hint must match the metadata
				if p.CurrentLeader.LeaderID != 2 || p.CurrentLeader.LeaderEpoch != 7 || len(resp.Brokers) != 1 ||
					resp.Brokers[0].Host != "other.example" || *resp.Brokers[0].Rack != "r2" {
					t.Errorf("hint %+v, brokers %+v", p.CurrentLeader, resp.Brokers)
				}
			} else if p.CurrentLeader.LeaderID != -1 {
				t.Errorf("unexpected leader hint %+v", p.CurrentLeader)
			}
			if tc.name == "not a batch" && (len(p.ErrorRecords) != 1 || p.ErrorRecords[0].RelativeOffset != 1) {
				t.Errorf("record errors %+v", p.ErrorRecords)
			}
		})
	}
}

func TestProduceRejectsTransactionalID(t *testing.T) {
	h := newHarness(t, nil)
	h.backend.addTopic("default", "a", 1)
	req := newProduceRequest("a", 0, makeBatch(t, 1, nil))
	id := "txn"
	req.TransactionID = &id
	resp := h.dial().roundTrip(req).(*kmsg.ProduceResponse)
	if code := resp.Topics[0].Partitions[0].ErrorCode; code != 53 {
		t.Errorf("error %d, want 53", code)
	}
}

func TestProduceUnknownTopicID(t *testing.T) {
	h := newHarness(t, nil)
	req := newProduceRequest("", 0, makeBatch(t, 1, nil))
	req.SetVersion(13)
	req.Topics[0].TopicID = [16]byte{1, 2, 3}
	resp := h.dial().roundTrip(req).(*kmsg.ProduceResponse)
	if got := resp.Topics[0]; got.Partitions[0].ErrorCode != 100 || got.TopicID != req.Topics[0].TopicID {
		t.Errorf("got %+v, want 100 under the same id", got)
	}
}

func TestProducePartitionsFailIndependently(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("default", "a", 3)
	req := newProduceRequest("a", 0, makeBatch(t, 1, nil))
	for i, batch := range [][]byte{[]byte("broken"), makeBatch(t, 3, nil)} {
		p := kmsg.NewProduceRequestTopicPartition()
		p.Partition, p.Records = int32(i+1), batch
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	resp := h.dial().roundTrip(req).(*kmsg.ProduceResponse)
	var got []int16
	for _, p := range resp.Topics[0].Partitions {
		got = append(got, p.ErrorCode)
	}
	if diff := cmp.Diff([]int16{0, 87, 0}, got); diff != "" {
		t.Error(diff)
	}
	if end := h.backend.shard(topic, 2).Bounds().End; end != 3 {
		t.Errorf("log end %d, want 3", end)
	}
}

func TestProduceAcksZero(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("default", "a", 1)
	c := h.dial()
	for range 10 {
		req := newProduceRequest("a", 0, makeBatch(t, 1, []byte("x")))
		req.Acks = 0
		c.send(req)
	}
	testutil.Eventually(t, "all records are appended", func() bool {
		return h.backend.shard(topic, 0).Bounds().End == 10
	})
	c.wantSilent()
	metadata := kmsg.NewPtrMetadataRequest()
	id := c.send(metadata)
	bad := newProduceRequest("nope", 0, makeBatch(t, 1, nil))
	bad.Acks = 0
	c.send(bad)
	c.receive(metadata, id) // earlier responses are sent before the close
	c.wantClosed()
}

func TestProduceWaitsForCommit(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("default", "a", 2)
	one, two := h.backend.shard(topic, 0), h.backend.shard(topic, 1)
	one.disableAutoCommit()
	two.disableAutoCommit()
	c := h.dial()
	req := newProduceRequest("a", 0, makeBatch(t, 2, nil))
	p := kmsg.NewProduceRequestTopicPartition()
	p.Partition, p.Records = 1, makeBatch(t, 1, nil)
	req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	id := c.send(req)
	testutil.Eventually(t, "both waiters are registered", func() bool { return one.numWaiters()+two.numWaiters() == 2 })
	one.commitTo(2)
	c.wantSilent()
	two.commitTo(1)
	if resp := c.receive(req, id).(*kmsg.ProduceResponse); resp.Topics[0].Partitions[1].ErrorCode != 0 {
		t.Errorf("got %+v", resp)
	}

	req = newProduceRequest("a", 0, makeBatch(t, 1, nil))
	id = c.send(req)
	testutil.Eventually(t, "the request is waiting", func() bool { return one.numWaiters() == 1 })
	one.failWaiters(&errcode.NotLeaderError{Leader: 2, Epoch: 9})
	if resp := c.receive(req, id).(*kmsg.ProduceResponse); resp.Topics[0].Partitions[0].ErrorCode != 6 {
		t.Errorf("leadership lost: %+v", resp.Topics[0].Partitions[0])
	}

	req = newProduceRequest("a", 0, makeBatch(t, 1, nil))
	req.TimeoutMillis = 20
	if resp := c.roundTrip(req).(*kmsg.ProduceResponse); resp.Topics[0].Partitions[0].ErrorCode != 7 {
		t.Errorf("timeout: %+v", resp.Topics[0].Partitions[0])
	}
	if one.numWaiters() != 0 {
		t.Error("the waiter outlives its request")
	}
}

func TestProduceWaitDoesNotStopReading(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("default", "a", 1)
	sh := h.backend.shard(topic, 0)
	sh.disableAutoCommit()
	c := h.dial()
	for range 20 {
		c.send(newProduceRequest("a", 0, makeBatch(t, 1, []byte("x"))))
	}
	testutil.Eventually(t, "all batches are appended before any is committed", func() bool {
		return sh.Bounds().End == 20
	})
	sh.commitTo(20)
	for i := range 20 {
		resp := c.receive(newProduceRequest("a", 0, nil), int32(i+1)).(*kmsg.ProduceResponse)
		if got := resp.Topics[0].Partitions[0].BaseOffset; got != int64(i) {
			t.Errorf("response %d has base offset %d", i, got)
		}
	}
}

func TestDisconnectCancelsDelayedProduce(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("default", "a", 1)
	sh := h.backend.shard(topic, 0)
	sh.disableAutoCommit()
	c := h.dial()
	c.send(newProduceRequest("a", 0, makeBatch(t, 1, nil)))
	testutil.Eventually(t, "the request is waiting", func() bool { return sh.numWaiters() == 1 })
	c.nc.Close()
	testutil.Eventually(t, "the waiter is canceled", func() bool { return sh.numWaiters() == 0 })
	sh.commitTo(1)
}

// The custom decoder must read every version that kmsg encodes.
func TestProduceDecodesLikeKmsg(t *testing.T) {
	for version := int16(3); version <= 13; version++ {
		req := kmsg.NewPtrProduceRequest()
		req.SetVersion(version)
		req.Acks, req.TimeoutMillis = 1, 1234
		for i := range 3 {
			tp := kmsg.NewProduceRequestTopic()
			tp.Topic = fmt.Sprintf("topic-%d", i)
			tp.TopicID = [16]byte{byte(i), 1}
			for j := range i {
				p := kmsg.NewProduceRequestTopicPartition()
				p.Partition, p.Records = int32(j), bytes.Repeat([]byte{byte(j)}, 100*j)
				tp.Partitions = append(tp.Partitions, p)
			}
			req.Topics = append(req.Topics, tp)
		}
		p := &produceOp{api: &dataAPIs()[0], version: version}
		if _, ok := p.decode(req.AppendTo(nil), unlimited); !ok {
			t.Fatalf("v%d: decode failed", version)
		}
		if p.acks != 1 || p.timeout != 1234*time.Millisecond || len(p.topics) != 3 || len(p.parts) != 3 {
			t.Fatalf("v%d: acks %d timeout %v topics %d parts %d",
				version, p.acks, p.timeout, len(p.topics), len(p.parts))
		}
		if version < 13 && string(p.topics[2].name) != "topic-2" ||
			version >= 13 && p.topics[2].id != req.Topics[2].TopicID {
			t.Errorf("v%d: topic %q %v", version, p.topics[2].name, p.topics[2].id)
		}
		if got := p.parts[2]; got.index != 1 || !bytes.Equal(got.records, req.Topics[2].Partitions[1].Records) {
			t.Errorf("v%d: part %+v", version, got)
		}
	}
}

// newBatch returns a batch of one record with the current time. producer may be nil.
func newBatch(t testing.TB, producer *recordbatch.Producer, transactional bool) []byte {
	t.Helper()
	return buildBatch(t, recordbatch.BuilderOptions{Producer: producer, Transactional: transactional})
}

func buildBatch(t testing.TB, opts recordbatch.BuilderOptions) []byte {
	t.Helper()
	b := recordbatch.NewBuilder(nil, opts)
	b.Append(time.Now().UnixMilli(), nil, bytes.Repeat([]byte("value"), 20))
	batch, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	return batch
}

// produceToEach returns a request like newProduceRequest, with the batches for partitions 0, 1 and so on of topic "a".
func produceToEach(batches ...[]byte) *kmsg.ProduceRequest {
	req := newProduceRequest("a", 0, nil)
	req.Topics[0].Partitions = nil
	for i, batch := range batches {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions,
			kmsg.ProduceRequestTopicPartition{Partition: int32(i), Records: batch})
	}
	return req
}

// wantProduced checks the outcome of each partition in the first topic of resp.
func wantProduced(t testing.TB, desc string, resp kmsg.Response, kinds ...errcode.Kind) {
	t.Helper()
	var got, want []int16
	for _, p := range resp.(*kmsg.ProduceResponse).Topics[0].Partitions {
		got = append(got, p.ErrorCode)
	}
	for _, kind := range kinds {
		want = append(want, kind.Kafka())
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s: error codes %v, want %v %v", desc, got, want, kinds)
	}
}

func TestOffsetsTopicCannotBeWrittenByID(t *testing.T) {
	withGroups := func(o *Options) { o.Groups = newFakeGroups() }
	runFake(t, 1, withGroups, func(t *testing.T, h *harness, c *client, _ []*fakeShard) {
		h.backend.putGroupsTopic(1)
		req := withVersion(produceToEach(makeBatch(t, 1, nil)), 13)
		req.Topics[0].TopicID = h.backend.topicA().ID
		wantProduced(t, "ordinary topic", c.roundTrip(req), errcode.OK)
		req.Topics[0].TopicID = metadata.GroupsTopicID
		wantProduced(t, "offsets topic", c.roundTrip(req), errcode.Of(errInternalTopic))
	})
}

func TestZstdRequiresProduceVersion7(t *testing.T) {
	runSequenceClient(t, "test", 1, func(c *sequenceClient) {
		t := c.harness.t
		req := produceToEach(buildBatch(t, recordbatch.BuilderOptions{Codec: recordbatch.CodecZstd}))
		wantProduced(t, "version 6", c.roundTrip(withVersion(req, 6)), errcode.UnsupportedCodec)
		wantProduced(t, "version 7", c.roundTrip(withVersion(req, 7)), errcode.OK)
	})
}

func TestAcksOneWaitsOnlyForASync(t *testing.T) {
	for _, needsSync := range []bool{false, true} {
		runFake(t, 2, nil, func(t *testing.T, _ *harness, c *client, shards []*fakeShard) {
			sh := shards[0]
			sh.set(func() { sh.autoCommit, sh.needsSync = false, needsSync })
			// The second partition needs no sync, which must not cancel that of the first.
			req := produceToEach(makeBatch(t, 1, nil), makeBatch(t, 1, nil))
			req.Acks = 1
			id := c.send(req)
			if needsSync {
				c.wantSilent()
				sh.commitTo(1)
			}
			wantProduced(t, fmt.Sprint("needs a sync: ", needsSync), c.receive(req, id), errcode.OK, errcode.OK)
			if synced := sh.commits.Load() > 0; synced != needsSync {
				t.Errorf("sync requested = %v, want %v", synced, needsSync)
			}
		})
	}
}

// An inline sync stops the connection from reading, so it would limit a producer to one batch per sync.
func TestOnlyASmallBatchThatItsClientAwaitsIsSyncedInline(t *testing.T) {
	small := func() []byte { return makeBatch(t, 1, nil) }
	for _, tc := range []struct {
		name      string
		batches   [][]byte
		acks      int16
		pipelined bool
		want      int32
	}{
		{name: "one small batch", batches: [][]byte{small()}, acks: 1, want: 1},
		{name: "acks 0", batches: [][]byte{small()}},
		{name: "pipelined", batches: [][]byte{small()}, acks: 1, pipelined: true},
		{name: "two batches", batches: [][]byte{small(), small()}, acks: 1},
		{name: "large batch", batches: [][]byte{makeBatch(t, 1, make([]byte, maxInlineSyncBytes))}, acks: 1},
	} {
		runFake(t, 2, nil, func(t *testing.T, _ *harness, c *client, shards []*fakeShard) {
			defer c.nc.Close()
			sh := shards[0]
			sh.set(func() { sh.needsSync = true })
			if tc.pipelined {
				waiting := newFetchRequest("a", 1)
				waiting.MaxWaitMillis = 1000
				c.send(waiting)
			}
			req := produceToEach(tc.batches...)
			req.Acks = tc.acks
			c.send(req)
			synctest.Wait()
			if all, inline := sh.commits.Load(), sh.inlineCommits.Load(); all != 1 || inline != tc.want {
				t.Errorf("%s: %d syncs, %d of them inline; want 1 and %d", tc.name, all, inline, tc.want)
			}
		})
	}
}

// A handover waits until the appended batches are committed, so the request and the handover would await each other.
func TestProduceSyncsItsEarlierBatchesBeforeItWaitsForALeader(t *testing.T) {
	runFake(t, 3, nil, func(t *testing.T, h *harness, c *client, shards []*fakeShard) {
		shards[0].set(func() { shards[0].needsSync = true })
		shards[1].set(func() { shards[1].err = broker.ErrNotReady })
		h.backend.onAwait.Store(new(func() error {
			if shards[0].commits.Load() == 0 {
				t.Error("the request waits without having requested a sync")
			}
			shards[1].set(func() { shards[1].err = nil })
			return nil
		}))
		// The last partition has no shard yet when the sync is requested.
		resp := c.roundTrip(produceToEach(makeBatch(t, 1, nil), makeBatch(t, 1, nil), makeBatch(t, 1, nil)))
		wantProduced(t, "Produce", resp, errcode.OK, errcode.OK, errcode.OK)
	})
}

func TestProduceFindsAPartitionThatWasAddedThroughAnotherNode(t *testing.T) {
	addPartition := func(n *fakeBackend) error { n.assign(n.topicA(), ledBy(1, 3), ledBy(1, 3)); return nil }
	runAsClusterNode(t, addPartition, func(t *testing.T, n *fakeBackend, c *client) {
		n.addTopic("default", "a", 1)
		batch := makeBatch(t, 1, nil)
		resp := c.roundTrip(produceToEach(batch, batch, batch))
		wantProduced(t, "Produce", resp, errcode.OK, errcode.OK, errcode.UnknownShard)
	})
}

func TestProduceWithManyPartitionsWaitsForRequestMemory(t *testing.T) {
	for partitions, waits := range map[int]bool{maxPooledProduceParts / 2: false, 2 * maxPooledProduceParts: true} {
		runFake(t, 1, nil, func(t *testing.T, h *harness, c *client, _ []*fakeShard) {
			release := h.fillRequestMemory()
			defer release()
			req := produceToEach(make([][]byte, partitions)...)
			id := c.send(req)
			if waits {
				c.wantSilent()
				release()
			}
			if got := len(c.receive(req, id).(*kmsg.ProduceResponse).Topics[0].Partitions); got != partitions {
				t.Errorf("got %d partitions, want %d", got, partitions)
			}
		})
	}
}

// rskafka needs the throttle time of a rejected batch, because it takes that as the signal to send it again.
func TestBatchOverItsNamespaceQuotaIsRejectedWithAThrottleTime(t *testing.T) {
	runFake(t, 1, nil, func(t *testing.T, h *harness, c *client, _ []*fakeShard) {
		limited := h.backend.shard(h.backend.addTopic("limited", "a", 1), 0)
		h.backend.update(func(b *metadata.Builder) {
			quota := metadata.Quota{PublishBytes: 1}
			b.PutNamespace(metadata.Namespace{Tenant: testTenant, Name: "limited", Quota: quota})
			h.backend.debts = map[string]time.Duration{"limited": time.Minute}
		})
		c.roundTrip(&kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: "rskafka", ClientSoftwareVersion: "1"})
		wantCode(t, "other namespace", c.produceToA().ErrorCode, errcode.OK)
		resp := c.roundTrip(newProduceRequest("limited.a", 0, makeBatch(t, 1, nil))).(*kmsg.ProduceResponse)
		code, rejected := resp.Topics[0].Partitions[0].ErrorCode, produceCode(errcode.ThrottlingQuotaExceeded)
		if code != rejected || resp.ThrottleMillis != 60_000 || limited.Bounds().End != 0 {
			t.Errorf("error %d, throttled for %d ms, %d records stored; want a rejection, a minute and none",
				code, resp.ThrottleMillis, limited.Bounds().End)
		}
	})
}

func TestOnlyAProduceThatStoresRecordsIsThrottledByItsClientQuota(t *testing.T) {
	runFake(t, 1, nil, func(t *testing.T, h *harness, c *client, _ []*fakeShard) {
		h.backend.update(func(b *metadata.Builder) {
			everyone := metadata.QuotaEntity{Tenant: testTenant, User: metadata.QuotaName{Kind: metadata.QuotaDefault}}
			b.PutQuota(metadata.ClientQuota{Entity: everyone, Producer: 1})
			h.backend.throttles = map[metadata.QuotaRate]time.Duration{metadata.ProducerByteRate: 70 * time.Millisecond}
		})
		for want, batch := range map[int32][]byte{70: makeBatch(t, 1, nil), 0: []byte("broken")} {
			if got := c.roundTrip(produceToEach(batch)).(*kmsg.ProduceResponse).ThrottleMillis; got != want {
				t.Errorf("batch of %d bytes: throttled for %d ms, want %d", len(batch), got, want)
			}
		}
	})
}

func TestProduceMetrics(t *testing.T) {
	runSequenceClient(t, "test", 2, func(c *sequenceClient) {
		batch := newBatch(c.harness.t, &c.producer, false)
		for range 3 {
			c.roundTrip(produceToEach(batch))
		}
		corrupt := slices.Clone(batch)
		corrupt[len(corrupt)-2]++
		c.roundTrip(produceToEach(corrupt, batch, batch))
		c.wantMetrics(map[string]float64{
			"felix_kafka_produce_records_total":                                   2,
			"felix_kafka_produce_bytes_total":                                     float64(2 * len(batch)),
			"felix_kafka_produce_duplicate_records_total":                         2,
			"felix_kafka_requests_total Produce none":                             3,
			"felix_kafka_requests_total Produce " + errcode.CorruptBatch.String(): 1,
		})
	})
}

func TestPublishLatencyCoversOnlyAcknowledgedRequests(t *testing.T) {
	runFake(t, 1, nil, func(t *testing.T, h *harness, c *client, _ []*fakeShard) {
		for want, batch := range map[int32][]byte{1: makeBatch(t, 1, nil), 0: []byte("broken")} {
			c.roundTrip(produceToEach(batch))
			if got := h.backend.latencies.Swap(0); got != want {
				t.Errorf("batch of %d bytes: %d observations, want %d", len(batch), got, want)
			}
		}
	})
}
