package kafkaproto

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// quotaLoad describes clients that ignore throttle_time_ms.
type quotaLoad struct {
	batchBytes   int
	batchSeconds int // how long the quota takes to pay for one batch
	connections  int
	reconnect    bool // use a new connection for every request
}

func TestQuotasHoldForAnyBatchSizeAndConnectionCount(t *testing.T) {
	testutil.Slow(t)
	for _, quota := range []string{producerRate, consumerRate, "tenant_bytes", "tenant_messages", "stored", "namespace"} {
		for _, load := range []quotaLoad{
			{1000, 1, 1, false},
			{1000, 1, 40, false},
			{1000, 1, 10, true},
			{1000, 10, 10, false},
			{1000, 100, 1, false},
			{1000, 100, 4, true},
			{largeRequestBytes, 30, 2, true},
		} {
			t.Run(fmt.Sprint(quota, load), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					const want = 30
					if got := load.run(t, quota, want); got < 0.8*want || got > 1.2*want {
						t.Errorf("transferred %d batches in the time allowed for %d", got, want)
					}
				})
			})
		}
	}
}

// run produces or fetches under the named quota for the time in which the quota allows n batches. It returns the
// number of batches actually transferred.
func (l quotaLoad) run(t *testing.T, quota string, n int) int64 {
	batch := makeBatch(t, l.batchSeconds, make([]byte, l.batchBytes/l.batchSeconds))
	rate := int64(len(batch) / l.batchSeconds)
	tenantRates := map[string]broker.PublishRate{"tenant_bytes": {Bytes: rate}, "tenant_messages": {Messages: 1}}
	h := newPipeHarness(t, broker.PublishQuotas{Default: tenantRates[quota], Burst: time.Second}, nil)
	h.createTopics(1, "a")
	if namespace, ok := map[string]string{"stored": "", "namespace": "default"}[quota]; ok {
		cmd := metadata.SetQuota{Scope: metadata.Scope{Tenant: "default", Namespace: namespace}, PublishBytes: &rate}
		if res, err := h.meta.Propose(t.Context(), cmd); err != nil || res.Err != nil {
			t.Fatal(err, res.Err)
		}
		synctest.Wait()
	} else if _, ok := tenantRates[quota]; !ok {
		alterQuotas(h.pipe(), false, quotaEdit{"client-id=test", quota, float64(rate)})
	}
	// Neither request waits on a timer. Timers are pooled, and must not leave the synctest bubble.
	produce, fetch := newProduceRequest("a", 0, batch), newFetchRequest("a", 0)
	produce.Acks, fetch.MaxWaitMillis = 1, 0
	transfer := func(c *client) bool {
		return c.roundTrip(produce).(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode == 0
	}
	if quota == consumerRate {
		transfer(h.pipe())
		transfer = func(c *client) bool {
			topics := c.roundTrip(fetch).(*kmsg.FetchResponse).Topics // none in a throttled response
			return len(topics) > 0 && len(topics[0].Partitions[0].RecordBatches) > 0
		}
	}
	var batches atomic.Int64
	var clients sync.WaitGroup
	period := time.Duration(l.batchSeconds) * time.Second
	end := time.Now().Add(time.Duration(n) * period)
	for range l.connections {
		time.Sleep(time.Millisecond)
		clients.Go(func() {
			for c := h.pipe(); time.Now().Before(end); time.Sleep(period / 8) {
				if transfer(c) && time.Now().Before(end) {
					batches.Add(1)
				}
				if l.reconnect {
					c.nc.Close()
					c = h.pipe()
				}
			}
		})
	}
	clients.Wait()
	return batches.Load()
}

func TestThrottledProducersDoNotKeepRequestMemory(t *testing.T) {
	for name, clientID := range map[string]string{"waits before the read": "c", "is read": strings.Repeat("c", 8000)} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				quotas := broker.PublishQuotas{Default: broker.PublishRate{Bytes: 1}, Burst: time.Second}
				h := newPipeHarness(t, quotas, func(o *Options) { o.memoryBytes = largeRequestBytes })
				h.createTopics(1, "a")
				req := newProduceRequest("a", 0, makeBatch(t, 1, make([]byte, largeRequestBytes)))
				req.Acks = 1
				h.pipe().roundTrip(req)
				req.Acks = 0
				throttled := h.pipe().nc
				frame := kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID)).AppendRequest(nil, req, 1)
				go func() { _, _ = throttled.Write(frame) }()
				synctest.Wait()
				if used := h.srv.requestMemory.Used(); clientID == "c" && used != 0 {
					t.Errorf("the waiting request holds %d bytes", used)
				}
				h.pipe().roundTrip(newMetadataRequest(9, slices.Repeat([]string{"a"}, 2000)...))
			})
		})
	}
}

func TestLargeRequestWaitsForItsNamespaceQuotaBeforeItIsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newPipeHarness(t, broker.PublishQuotas{Burst: time.Second}, func(o *Options) { o.memoryBytes = largeRequestBytes })
		h.createTopics(1, "a")
		const pause = 100 * time.Second
		cmd := metadata.SetQuota{
			Scope:        metadata.Scope{Tenant: "default", Namespace: "default"},
			PublishBytes: new(int64(largeRequestBytes / pause.Seconds())),
		}
		if res, err := h.meta.Propose(t.Context(), cmd); err != nil || res.Err != nil {
			t.Fatal(err, res.Err)
		}
		synctest.Wait()
		req := newProduceRequest("a", 0, makeBatch(t, 1, make([]byte, largeRequestBytes)))
		req.Acks = 1
		h.pipe().roundTrip(req)
		req.Acks = 0
		throttled, written := h.pipe().nc, make(chan error, 1)
		go func() {
			_, err := throttled.Write(encode(req, 1))
			written <- err
		}()
		synctest.Wait()
		if used := h.srv.requestMemory.Used(); used != 0 {
			t.Errorf("the waiting request holds %d bytes", used)
		}
		if err := <-written; err != nil {
			t.Error(err)
		}
	})
}

func TestQuotaHoldsForRequestsThatWereStartedTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newPipeHarness(t, broker.PublishQuotas{Default: broker.PublishRate{Bytes: 1}, Burst: time.Second}, nil)
		h.createTopics(1, "a")
		req := newProduceRequest("a", 0, makeBatch(t, 1, make([]byte, largeRequestBytes)))
		req.Acks = 1
		const firstBytes = 2000
		frame, clients := encode(req, 1), []*client{h.pipe(), h.pipe()}
		for _, c := range clients {
			c.write(frame[:firstBytes])
		}
		synctest.Wait()
		for i, c := range clients {
			c.write(frame[firstBytes:])
			code := c.receive(req, 1).(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode
			if (code == 0) != (i == 0) {
				t.Errorf("request %d got error %d, but the quota allows only the first", i, code)
			}
		}
	})
}
