package kafkaproto

import (
	"encoding/binary"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestAcquireUpTo(t *testing.T) {
	b := budget.New(100)
	for _, tc := range []struct{ want, least, got int64 }{
		{20, 10, 20}, {90, 10, 20}, {90, 45, 45}, {90, 10, 10}, {90, 10, 0}, {5, 10, 5}, {5, 1, 0},
	} {
		if got := acquireUpTo(b, tc.want, tc.least); got != tc.got {
			t.Errorf("acquireUpTo(%d, %d) = %d, want %d", tc.want, tc.least, got, tc.got)
		}
	}
}

func TestAcquireUpToLeavesMemoryForOthers(t *testing.T) {
	b := budget.New(128 << 20)
	takers := 0
	for acquireUpTo(b, 50<<20, minResponseGrant) > 0 {
		takers++
	}
	if takers < 15 {
		t.Errorf("budget exhausted after %d grants, want at least 15", takers)
	}
}

// Connections that declare a large request but send little data reserve little memory and do not block other clients.
func TestDeclaredSizeDoesNotReserveMemory(t *testing.T) {
	h := newHarness(t, func(o *Options) { o.memoryBytes = 32 << 20 })
	h.backend.addTopic("default", "a", 1)
	for range 50 {
		c := h.dial()
		b := binary.BigEndian.AppendUint32(nil, 90<<20)
		c.write(append(b, make([]byte, 10_000)...))
	}
	testutil.Eventually(t, "all requests have a buffer", func() bool {
		return h.srv.requestMemory.Used() >= 50*initialBufferBytes
	})
	if used := h.srv.requestMemory.Used(); used > 50*initialBufferBytes {
		t.Errorf("%d bytes reserved for 500,000 received", used)
	}
	c := h.dial()
	for range 20 {
		c.roundTrip(newProduceRequest("a", 0, makeBatch(t, 1, make([]byte, 100_000))))
	}
}

// Concurrent requests that together exceed the budget all complete.
func TestLargeRequestsShareTheBudget(t *testing.T) {
	h := newHarness(t, func(o *Options) { o.memoryBytes = 4 << 20 })
	topic := h.backend.addTopic("default", "a", 1)
	batch := makeBatch(t, 1, make([]byte, 1500_000))
	var wg sync.WaitGroup
	for range 8 {
		c := h.dial()
		wg.Go(func() {
			for range 3 {
				req := newProduceRequest("a", 0, batch)
				req.Acks = 1
				if got := c.roundTrip(req).(*kmsg.ProduceResponse).Topics[0].Partitions[0]; got.ErrorCode != 0 {
					t.Errorf("got %+v", got)
				}
			}
		})
	}
	wg.Wait()
	if got := h.backend.shard(topic, 0).Bounds().End; got != 24 {
		t.Errorf("log end %d, want 24", got)
	}
}

// A client that holds the whole request budget and keeps sending single bytes is disconnected once another client
// needs memory.
func TestTricklingClientDoesNotStarveOthers(t *testing.T) {
	h := newHarness(t, func(o *Options) {
		o.memoryBytes, o.stallWindow = 2*initialBufferBytes, 50*time.Millisecond
	})
	h.backend.addTopic("default", "a", 1)
	frame := encode(newProduceRequest("a", 0, make([]byte, 4<<20)), 1)
	slow := h.dial()
	slow.write(frame[:2<<20])
	testutil.Eventually(t, "the budget is exhausted", func() bool {
		return h.srv.requestMemory.Used() >= 2<<20
	})

	other, req := h.dial(), newMetadataRequest(9, slices.Repeat([]string{"a"}, 100)...)
	id := other.send(req)
	testutil.Eventually(t, "the trickling client is disconnected", func() bool {
		_, err := slow.nc.Write([]byte{0})
		return err != nil
	})
	other.receive(req, id)
}

func TestUploadThatMakesProgressIsNotStalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakePipeHarness(t, func(o *Options) { o.memoryBytes = 2 * initialBufferBytes })
		h.backend.addTopic("default", "a", 1)
		var wg sync.WaitGroup
		for range 2 { // one waits for the memory of the other
			c, req := h.pipe(), newProduceRequest("a", 0, makeBatch(t, 1, make([]byte, 1_000_000)))
			wg.Go(func() {
				for chunk := range slices.Chunk(encode(req, 1), 100_000) {
					c.write(chunk)
					time.Sleep(defaultStallWindow / 5)
				}
				c.receive(req, 1)
			})
		}
		wg.Wait()
	})
}

// The reservation for a fetch's partitions must not wait for the reservation of its own request buffer.
func TestFetchLargerThanBudgetDoesNotDeadlock(t *testing.T) {
	const partitions = 1000
	h := newHarness(t, func(o *Options) { o.memoryBytes = partitions * fetchPartBytes })
	h.backend.addTopic("default", "a", 1)
	resp := h.dial().roundTrip(repeatedPartitionFetch(partitions)).(*kmsg.FetchResponse)
	if got := len(resp.Topics[0].Partitions); got != partitions {
		t.Errorf("got %d partitions, want %d", got, partitions)
	}
}

func TestRequestMemoryIsChargedToParentBudget(t *testing.T) {
	node := budget.NewNode(1 << 30)
	parent := node.Share(budget.KafkaRequests)
	c := newHarness(t, func(o *Options) { o.Memory = node }).dial()
	c.write(binary.BigEndian.AppendUint32(nil, 10_000))
	testutil.Eventually(t, "the buffer is charged", func() bool { return parent.Used() == 10_000 })
	c.nc.Close()
	testutil.Eventually(t, "the buffer is released", func() bool { return parent.Used() == 0 })
}

// A waiting fetch must not stay the pool's oldest reservation, because only that one may exceed the limit.
func TestWaitingFetchDoesNotBlockLargeRequests(t *testing.T) {
	const partitions = 1000
	h := newHarness(t, func(o *Options) { o.memoryBytes = 1 << 20 })
	sh := h.backend.shard(h.backend.addTopic("default", "a", 1), 0)
	h.backend.addTopic("default", "b", 1)
	req := repeatedPartitionFetch(partitions)
	req.MinBytes, req.MaxWaitMillis = 1, 30_000
	consumer := h.dial()
	consumer.send(req)
	testutil.Eventually(t, "the fetch is waiting", func() bool { return sh.numWaiters() == partitions })
	h.dial().roundTrip(newProduceRequest("b", 0, makeBatch(t, 1, make([]byte, 900<<10))))
	if sh.numWaiters() != partitions {
		t.Error("the produce request waited for the fetch to expire")
	}
	consumer.nc.Close()
	testutil.Eventually(t, "the fetch is released", func() bool { return h.srv.delayedMemory.Used() == 0 })
}

func TestMetadataBehindAWaitingFetchHoldsNoRequestMemory(t *testing.T) {
	h := newHarness(t, nil)
	h.backend.addTopic("default", "a", 1)
	c, fetch := h.dial(), newFetchRequest("a", 0)
	fetch.MaxWaitMillis, fetch.MinBytes = 30_000, 1
	metadata := newMetadataRequest(9, slices.Repeat([]string{strings.Repeat("x", 200)}, 1000)...)
	metadata.AllowAutoTopicCreation = false
	fetchID, id := c.send(fetch), c.send(metadata)
	testutil.Eventually(t, "the request is charged as delayed", func() bool {
		return h.srv.delayedMemory.Used() > 200_000 && h.srv.requestMemory.Used() == 0
	})
	h.dial().roundTrip(newProduceRequest("a", 0, makeBatch(t, 1, nil)))
	c.receive(fetch, fetchID)
	c.receive(metadata, id)
	testutil.Eventually(t, "the memory is released", func() bool { return h.srv.delayedMemory.Used() == 0 })
}

func TestDisconnectIsNoticedWhileMetadataWaits(t *testing.T) {
	runAsClusterNode(t, upToDate, func(t *testing.T, n *fakeBackend, c *client) {
		n.addTopic("default", "a", 1)
		fetch := newFetchRequest("a", 0)
		fetch.MaxWaitMillis, fetch.MinBytes = 30_000, 1
		c.send(fetch)
		c.send(newMetadataRequest(9, "a"))
		synctest.Wait()
		_ = c.nc.Close()
		time.Sleep(6 * time.Second)
		if waiters := n.shard(n.Image().Topic(testTenant, "default", "a"), 0).numWaiters(); waiters != 0 {
			t.Errorf("%d fetches of a closed connection still wait", waiters)
		}
	})
}

func TestMetadataThatCannotWaitCompletesTheFetchBeforeIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeBackend()
		srv, err := newServer(Options{
			Pool: buf.NewPool(1 << 20), Listener: Listener{Anonymous: &Caller{Tenant: testTenant}},
		}, n)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = srv.Close(t.Context()) }()
		srv.delayedMemory = budget.New(1)
		c := (&harness{t: t, srv: srv}).pipe()
		n.addTopic("default", "a", 1)
		fetch, metadata := newFetchRequest("a", 0), newMetadataRequest(9, "a")
		fetch.MaxWaitMillis, fetch.MinBytes = 500, 1
		start := time.Now()
		fetchID, id := c.send(fetch), c.send(metadata)
		c.receive(fetch, fetchID)
		c.receive(metadata, id)
		testutil.ExpectElapsed(t, start, 0)
	})
}

func TestOneUsersWaitingFetchesLeaveMemoryForThoseOfOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, reader := newFakeBackend(), permissionSet{"stream.subscribe default/a": true}
		srv, err := newServer(Options{Pool: buf.NewPool(1 << 20), Listener: Listener{Anonymous: new(Caller)}}, n)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = srv.Close(t.Context()) }()
		srv.delayedMemory = budget.New(1 << 20)
		sh := n.shard(n.addTopic("default", "a", 1), 0)
		fetch := repeatedPartitionFetch(200)
		fetch.MinBytes, fetch.MaxWaitMillis = 1, 30_000
		fetchAs := func(user string) (waits bool) {
			*srv.opts.Anonymous = Caller{Tenant: testTenant, Principal: user, Permissions: reader}
			c, before := (&harness{t: t, srv: srv}).pipe(), sh.numWaiters()
			t.Cleanup(func() { _ = c.nc.Close() })
			c.send(fetch)
			synctest.Wait()
			return sh.numWaiters() > before
		}
		for fetchAs("heavy") { // take all that fit
		}
		if used := srv.delayedMemory.Used(); used == 0 || used > (1<<20)*49/64 || !fetchAs("light") {
			t.Errorf("one user's fetches hold %d bytes, or another's cannot wait", used)
		}
	})
}

// pooledBytes returns the size of the objects that only a sync.Pool keeps alive, which it does for one collection.
func pooledBytes() int64 {
	var first, second runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&first)
	runtime.GC()
	runtime.ReadMemStats(&second)
	return int64(first.HeapAlloc) - int64(second.HeapAlloc)
}

// No budget is charged for the requests in a pool, so they must neither be large nor refer to records.
func TestPooledRequestsKeepLittleMemory(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // any other collection would empty the pools too early
	const large = 1 << 20
	longName := strings.Repeat("x", large/64)
	appendEmptyInLargeBuffer := func(t *testing.T, sh *fakeShard) {
		batch := append(make([]byte, 0, large), recordbatch.Empty(0, 1, 0)...)
		if _, err := sh.Append(appendInput(buf.Wrap(batch))); err != nil {
			t.Fatal(err)
		}
	}
	for name, prepare := range map[string]func(*testing.T, *fakeShard) kmsg.Request{
		"Fetch of many partitions": func(*testing.T, *fakeShard) kmsg.Request { return repeatedPartitionFetch(4000) },
		"Fetch of long names": func(*testing.T, *fakeShard) kmsg.Request {
			req := newFetchRequest(longName, 0)
			req.Topics = slices.Repeat(req.Topics, 64)
			return req
		},
		"Fetch of many batches": func(t *testing.T, sh *fakeShard) kmsg.Request {
			appendValues(t, sh, make([]string, 250)...)
			return repeatedPartitionFetch(100)
		},
		"Fetch of a large batch": func(t *testing.T, sh *fakeShard) kmsg.Request {
			appendValues(t, sh, string(make([]byte, large)))
			return newFetchRequest("a", 0)
		},
		"Fetch that skips empty batches": func(t *testing.T, sh *fakeShard) kmsg.Request {
			appendEmptied(t, sh, 1)
			appendEmptyInLargeBuffer(t, sh)
			return newKafkaJSFetch(0)
		},
		"Fetch that omits an empty batch": func(t *testing.T, sh *fakeShard) kmsg.Request {
			appendValues(t, sh, "x")
			appendEmptyInLargeBuffer(t, sh)
			return newKafkaGoFetch(0, 1000)
		},
		"Produce to many partitions": func(*testing.T, *fakeShard) kmsg.Request {
			return produceToEach(make([][]byte, 5000)...)
		},
		"Produce to long names": func(*testing.T, *fakeShard) kmsg.Request {
			req := newProduceRequest(longName, 0, nil)
			req.Topics = slices.Repeat(req.Topics, 64)
			return req
		},
	} {
		withoutIdleBuffers := func(o *Options) { o.Pool = buf.NewPool(0) }
		runFake(t, 1, withoutIdleBuffers, func(t *testing.T, _ *harness, c *client, shards []*fakeShard) {
			req := prepare(t, shards[0])
			pooledBytes() // empties the pools
			c.roundTrip(req)
			synctest.Wait()
			shards[0].set(func() { shards[0].batches = nil })
			if got := pooledBytes(); got > large/2 {
				t.Errorf("%s: the pools keep %d bytes, want at most %d", name, got, large/2)
			}
		})
	}
}
