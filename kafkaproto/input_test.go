package kafkaproto

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestRequestSplitAcrossWrites(t *testing.T) {
	h := newHarness(t, nil)
	h.backend.addTopic("default", "a", 1)
	c := h.dial()
	req := newProduceRequest("a", 0, makeBatch(t, 1, make([]byte, 300_000)))
	b := encode(req, 1)
	for len(b) > 0 {
		n := min(len(b), 70_000)
		c.write(b[:n])
		b = b[n:]
		time.Sleep(time.Millisecond)
	}
	resp := c.receive(req, 1).(*kmsg.ProduceResponse)
	if code := resp.Topics[0].Partitions[0].ErrorCode; code != 0 {
		t.Errorf("error %d", code)
	}
}

func TestIdleConnectionIsClosed(t *testing.T) {
	h := newHarness(t, func(o *Options) { o.idleTimeout = 30 * time.Millisecond })
	c := h.dial()
	c.roundTrip(kmsg.NewPtrMetadataRequest())
	h.srv.mu.Lock()
	conn := h.srv.conns.Front()
	h.srv.mu.Unlock()
	_ = conn.nc.SetReadDeadline(time.Now()) // trigger checkTimeouts
	c.wantClosed()
}

// Fake time keeps the timeout from expiring during the authentication that must succeed.
func TestAuthTimeout(t *testing.T) { synctest.Test(t, testAuthTimeout) }

func testAuthTimeout(t *testing.T) {
	h := newFakePipeHarness(t, func(o *Options) { o.Verifier, o.AuthTimeout = fakeVerifier{}, 50*time.Millisecond })
	c := h.pipe()
	handshake(c, 1, "PLAIN")
	c.wantClosed()
	c = h.pipe()
	handshake(c, 1, "PLAIN")
	authenticate(c, 1, "\x00t1\x00secret")
	time.Sleep(60 * time.Millisecond)
	c.roundTrip(kmsg.NewPtrMetadataRequest())
}

func TestUnauthenticatedFrameLimit(t *testing.T) {
	h := newHarness(t, withVerifier(fakeVerifier{}))
	c := h.dial()
	c.write([]byte{0, 1, 0, 1})
	c.wantClosed()
}
