package kafkaproto

import (
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/testutil"
)

// A closing connection calls every delayed request that it finds in a slot. The test pauses a request just before it
// completes its slot and checks that it has not been returned to the pool.
func TestDelayedRequestIsRetainedUntilSlotCompletes(t *testing.T) {
	fetchOne := newFetchRequest("a", 0)
	fetchOne.MaxWaitMillis = 20_000
	for name, req := range map[string]kmsg.Request{
		"produce": newProduceRequest("a", 0, makeBatch(t, 1, nil)),
		"fetch":   fetchOne,
	} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t, nil)
			sh := h.backend.shard(h.backend.addTopic("default", "a", 1), 0)
			stopped := make(chan *conn)
			sh.set(func() {
				sh.onWait = func() {
					if name == "fetch" {
						appendValues(t, sh, "x") // make the fetch ready
					}
					h.srv.mu.Lock()
					c := h.srv.conns.Front()
					h.srv.mu.Unlock()
					c.mu.Lock()
					stopped <- c
				}
			})
			c := h.dial()
			id := c.send(req)
			conn := <-stopped
			testutil.Eventually(t, "the request blocks in conn.complete", func() bool {
				return blockedOnMutexIn("(*conn).complete")
			})
			var refs int32
			switch w := conn.slots.Front().delayed.(type) {
			case *produceOp:
				refs = w.refs.Load()
			case *fetchOp:
				refs = w.refs.Load()
			}
			conn.mu.Unlock()
			if refs < 1 {
				t.Error("the slot refers to a released request")
			}
			c.receive(req, id)
		})
	}
}

// blockedOnMutexIn reports whether a goroutine is blocked on a mutex inside the named function.
func blockedOnMutexIn(function string) bool {
	b := make([]byte, 1<<20)
	b = b[:runtime.Stack(b, true)]
	for g := range strings.SplitSeq(string(b), "\n\n") {
		if strings.Contains(g, "[sync.Mutex.Lock") && strings.Contains(g, function) {
			return true
		}
	}
	return false
}

// The server stops reading from a connection that has maxPendingRequests in flight.
func TestFullPipelineStopsReading(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("default", "a", 1)
	sh := h.backend.shard(topic, 0)
	sh.disableAutoCommit()
	c := h.dial()
	one := encode(newProduceRequest("a", 0, makeBatch(t, 1, nil)), 1)
	for range 2 * maxPendingRequests {
		c.write(one)
	}
	testutil.Eventually(t, "the pipeline is full", func() bool { return sh.numWaiters() == maxPendingRequests })
	time.Sleep(20 * time.Millisecond)
	if got := sh.Bounds().End; got != maxPendingRequests {
		t.Errorf("%d requests were read, want %d", got, maxPendingRequests)
	}
	sh.mu.Lock()
	sh.autoCommit = true
	sh.mu.Unlock()
	sh.commitTo(maxPendingRequests)
	for range 2 * maxPendingRequests {
		c.receive(newProduceRequest("a", 0, nil), 1)
	}
}

func TestPipelinedResponsesKeepOrder(t *testing.T) {
	h := newHarness(t, nil)
	h.backend.addTopic("default", "a", 1)
	c := h.dial()
	metadata := kmsg.NewPtrMetadataRequest()
	fetch := newFetchRequest("a", 0)
	fetch.MaxWaitMillis, fetch.MinBytes = 300, 1
	acksZero := newProduceRequest("a", 0, makeBatch(t, 1, []byte("x")))
	acksZero.Acks = 0
	acksAll := newProduceRequest("a", 0, makeBatch(t, 1, []byte("y")))
	var b []byte
	reqs := []kmsg.Request{metadata, fetch, acksZero, metadata, acksAll, fetch, metadata}
	for i, req := range reqs {
		b = append(b, encode(req, int32(i))...)
	}
	c.write(b)
	for i, req := range reqs {
		if req != kmsg.Request(acksZero) {
			c.receive(req, int32(i))
		}
	}
	c.wantSilent()
}
