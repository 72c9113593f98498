package kafkaproto

import (
	"context"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/errcode"
)

// Requests reuse the state of earlier ones, so each of several has to time out on its own.
func TestUncommittedPartitionsFailAtTheTimeout(t *testing.T) {
	runFake(t, 2, nil, func(t *testing.T, _ *harness, c *client, shards []*fakeShard) {
		shards[1].disableAutoCommit()
		for _, timeout := range []time.Duration{0, time.Second, 2 * time.Second, time.Second, 0} {
			req, began := produceToEach(makeBatch(t, 1, nil), makeBatch(t, 1, nil)), time.Now()
			req.TimeoutMillis = int32(timeout.Milliseconds())
			wantProduced(t, timeout.String(), c.roundTrip(req), errcode.OK, errcode.QuorumTimeout)
			if took, waiters := time.Since(began), shards[1].numWaiters(); took != timeout || waiters != 0 {
				t.Errorf("the request took %v and left %d waiters, want %v and none", took, waiters, timeout)
			}
		}
	})
}

// startProduce sends a batch to partition 0, whose shard it stops from committing, and waits until it is appended.
func startProduce(t *testing.T, c *client, sh *fakeShard) (req *kmsg.ProduceRequest, id int32) {
	t.Helper()
	sh.disableAutoCommit()
	req = produceToEach(makeBatch(t, 1, nil))
	id = c.send(req)
	synctest.Wait()
	return req, id
}

// produceTimeout is the timeout of newProduceRequest.
const produceTimeout = 5 * time.Second

func TestCommittedProduceDoesNotTimeOutLater(t *testing.T) {
	runFake(t, 1, nil, func(t *testing.T, h *harness, c *client, shards []*fakeShard) {
		req, id := startProduce(t, c, shards[0])
		shards[0].commitTo(1)
		wantProduced(t, "committed", c.receive(req, id), errcode.OK)
		time.Sleep(2 * produceTimeout)
		c.wantSilent()
		h.wantMetrics(map[string]float64{"felix_kafka_requests_total Produce none": 1})
	})
}

// A shard notifies its waiters after it has released its lock, so the notification can follow the timeout.
func TestLateCommitDoesNotAcknowledgeAnotherRequest(t *testing.T) {
	runFake(t, 1, nil, func(t *testing.T, _ *harness, c *client, shards []*fakeShard) {
		sh := shards[0]
		req, id := startProduce(t, c, sh)
		var late []*broker.Waiter
		sh.set(func() { late = sh.commitLocked(1) })
		wantProduced(t, "first request", c.receive(req, id), errcode.QuorumTimeout)
		req, id = startProduce(t, c, sh)
		notifyAll(late, nil)
		wantProduced(t, "second request", c.receive(req, id), errcode.QuorumTimeout)
	})
}

func TestDisconnectAtTheTimeoutCompletesAProduceOnce(t *testing.T) {
	runFake(t, 1, nil, func(t *testing.T, h *harness, _ *client, shards []*fakeShard) {
		// The timer fires while the disconnect is being handled, or just after it.
		shards[0].onCancelWait = func() { time.Sleep(produceTimeout) }
		for range 20 {
			c := h.pipe()
			startProduce(t, c, shards[0])
			c.nc.Close()
			time.Sleep(2 * produceTimeout)
			if n := h.srv.metrics.inFlight.Load(); n != 0 {
				t.Fatalf("%d requests are in flight, want 0", n)
			}
		}
	})
}

func TestProduceDoesNotWaitOnAConnectionThatClosedDuringItsAppend(t *testing.T) {
	runFake(t, 1, nil, func(t *testing.T, h *harness, c *client, shards []*fakeShard) {
		shards[0].onAppend = func() { time.Sleep(time.Second) }
		startProduce(t, c, shards[0])
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		began := time.Now()
		_ = h.srv.Close(ctx) // reports that it has closed the connection by force
		if took, waiters := time.Since(began), shards[0].numWaiters(); took != time.Second || waiters != 0 {
			t.Errorf("Close took %v and left %d waiters, want the 1s of the append and none", took, waiters)
		}
	})
}

// The memory of the request has been released, so a pending timer must not keep its buffer alive.
func TestCompletedProduceDoesNotKeepItsRequestBuffer(t *testing.T) {
	withoutIdleBuffers := func(o *Options) { o.Pool = buf.NewPool(0) }
	for _, committed := range []bool{true, false} {
		runFake(t, 1, withoutIdleBuffers, func(t *testing.T, _ *harness, c *client, shards []*fakeShard) {
			sh := shards[0]
			req, id := startProduce(t, c, sh)
			var buffer weak.Pointer[byte]
			sh.set(func() { buffer, sh.batches = weak.Make(&sh.batches[0].data[0]), nil })
			if committed {
				sh.commitTo(1)
				c.receive(req, id)
			}
			c.nc.Close()
			synctest.Wait()
			if runtime.GC(); buffer.Value() != nil {
				t.Errorf("committed = %v: the request buffer is still reachable", committed)
			}
		})
	}
}
