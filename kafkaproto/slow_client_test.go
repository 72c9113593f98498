package kafkaproto

import (
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/testutil"
)

// While memory is plentiful, a client may stop reading for many stall windows without losing data.
func TestPausedClientReceivesFullResponse(t *testing.T) {
	testutil.SlowWithRace(t)
	for name, secure := range map[string]bool{"plaintext": false, "TLS": true} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t, func(o *Options) {
				o.stallWindow, o.memoryBytes = 5*time.Millisecond, 1<<30
				if secure {
					o.TLSConfig = serverTLSConfig()
				}
			})
			sh := h.backend.shard(h.backend.addTopic("default", "a", 1), 0)
			stored := 0
			for range 16 {
				stored += len(appendValues(t, sh, string(make([]byte, 1<<20))))
			}
			c := h.dialSmallBuffer(t, secure)
			fetch := newFetchRequest("a", 0)
			fetch.MaxBytes, fetch.Topics[0].Partitions[0].PartitionMaxBytes = 50<<20, 50<<20
			id := c.send(fetch)
			testutil.Eventually(t, "the response is queued", func() bool {
				return h.srv.responseMemory.Used() >= int64(stored)
			})
			began := time.Now()
			testutil.Eventually(t, "many stall windows have passed", func() bool {
				return time.Since(began) > 200*time.Millisecond
			})
			if n := len(c.receive(fetch, id).(*kmsg.FetchResponse).Topics[0].Partitions[0].RecordBatches); n != stored {
				t.Errorf("%d bytes, want %d", n, stored)
			}
			// Let the last write deadline expire. It must not fail the next response.
			began = time.Now()
			testutil.Eventually(t, "many stall windows have passed", func() bool {
				return time.Since(began) > 50*time.Millisecond
			})
			if n := len(c.roundTrip(fetch).(*kmsg.FetchResponse).Topics[0].Partitions[0].RecordBatches); n != stored {
				t.Errorf("after a pause: %d bytes, want %d", n, stored)
			}
		})
	}
}

func TestPausedClientIsDisconnectedWhenMemoryIsLow(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	for name, secure := range map[string]bool{"plaintext": false, "TLS": true} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t, func(o *Options) {
				o.stallWindow = 5 * time.Millisecond
				if secure {
					o.TLSConfig = serverTLSConfig()
				}
			})
			sh := h.backend.shard(h.backend.addTopic("default", "a", 1), 0)
			for range 16 {
				appendValues(t, sh, string(make([]byte, 1<<20)))
			}
			c := h.dialSmallBuffer(t, secure)
			fetch := newFetchRequest("a", 0)
			fetch.MaxBytes, fetch.Topics[0].Partitions[0].PartitionMaxBytes = 50<<20, 50<<20
			c.send(fetch)
			testutil.Eventually(t, "the response is queued", func() bool { return h.srv.responseMemory.Used() > 0 })
			h.srv.responseMemory.Charge(h.srv.responseMemory.Limit())
			testutil.Eventually(t, "the response's memory is released", func() bool {
				return h.srv.responseMemory.Used() == h.srv.responseMemory.Limit()
			})
			h.srv.responseMemory.Release(h.srv.responseMemory.Limit())
		})
	}
}

// dialSmallBuffer connects with a small receive buffer, so that the server's writes block until the client reads.
func (h *harness) dialSmallBuffer(t *testing.T, secure bool) *client {
	t.Helper()
	c := h.dial()
	if err := c.nc.(*net.TCPConn).SetReadBuffer(64 << 10); err != nil {
		t.Fatal(err)
	}
	if secure {
		c.nc = tls.Client(c.nc, &tls.Config{InsecureSkipVerify: true}) //nolint:gosec // test certificate
	}
	return c
}

func TestSlowClientDoesNotBlockOthers(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("default", "a", 1)
	producer := h.dial()
	for range 8 {
		resp := producer.roundTrip(newProduceRequest("a", 0,
			makeBatch(t, 1, make([]byte, 1<<20)))).(*kmsg.ProduceResponse)
		if resp.Topics[0].Partitions[0].ErrorCode != 0 {
			t.Fatal("produce failed")
		}
	}
	slow := h.dial()
	fetch := newFetchRequest("a", 0)
	fetch.MaxBytes, fetch.Topics[0].Partitions[0].PartitionMaxBytes = 50<<20, 50<<20
	for range 4 {
		slow.send(fetch) // 32 MiB of unread responses in total
	}
	testutil.Eventually(t, "the responses are queued", func() bool { return h.srv.responseMemory.Used() > 8<<20 })
	producer.roundTrip(newProduceRequest("a", 0, makeBatch(t, 1, []byte("x"))))
	if got := h.backend.shard(topic, 0).Bounds().End; got != 9 {
		t.Errorf("log end %d, want 9", got)
	}
	for i := range 4 {
		resp := slow.receive(fetch, int32(i+1)).(*kmsg.FetchResponse)
		if n := len(resp.Topics[0].Partitions[0].RecordBatches); n < 8<<20 {
			t.Errorf("response %d has %d bytes", i, n)
		}
	}
}
