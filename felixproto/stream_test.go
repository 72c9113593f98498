package felixproto

import (
	"errors"
	"io"
	"testing"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
)

// Only the stream at the limit pauses. Other streams on its connection continue.
func TestReadingPausesAtInFlightLimit(t *testing.T) {
	const more = 100
	r := newTestServer(t, testOptions{sync: log.SyncOnCommit, pauseSync: true})
	r.createStream("demo", 1, true)
	r.createStream("other", 1, false)
	c := r.connect()
	s := c.openAs("t1", "admin", defaultFlags, defaultFeatures&^wire.FeaturePublishPipeline)
	for i := range maxInFlight + more {
		s.publish(uint64(i), "demo", "x")
	}
	waiting := func() int {
		st := r.publishingStream()
		if st == nil {
			return 0
		}
		st.mu.Lock()
		defer st.mu.Unlock()
		return st.pub.inFlight
	}
	testutil.Eventually(t, "the in-flight limit is reached", func() bool { return waiting() == maxInFlight })
	next := c.open("admin")
	for i := range 20 {
		next.publish(uint64(i), "other", "x")
		if a := next.ack(); a.Failed {
			t.Fatalf("publish on another stream failed: %+v", a)
		}
	}
	if n := waiting(); n != maxInFlight {
		t.Errorf("%d publishes in flight, want %d", n, maxInFlight)
	}
	r.syncer.Start()
	seen := map[uint64]bool{}
	for range maxInFlight + more {
		a := s.ack()
		if a.Failed || seen[a.RequestID] || a.Offset != wire.Some(a.RequestID) {
			t.Fatalf("ack %+v, duplicate: %v", a, seen[a.RequestID])
		}
		seen[a.RequestID] = true
	}
}

// Publishes beyond the window wait in QUIC flow control and are not rejected.
func TestPublishWindowAppliesBackpressure(t *testing.T) {
	r := newTestServer(t, testOptions{sync: log.SyncOnCommit, pauseSync: true})
	r.createStream("demo", 1, true)
	c := r.connect()
	s := c.open("admin")
	if s.ok.PublishWindow != wire.Some(uint32(256)) {
		t.Fatalf("window %+v", s.ok.PublishWindow)
	}
	const n = 300
	for i := range n {
		s.publish(uint64(i), "demo", "x")
	}
	var st *stream
	testutil.Eventually(t, "the publish window fills", func() bool {
		for _, conn := range r.server.connList() {
			conn.mu.Lock()
			for open := range conn.openStreams {
				st = open
			}
			conn.mu.Unlock()
		}
		st.mu.Lock()
		defer st.mu.Unlock()
		return st.pub.unacked == 256
	})
	r.syncer.Start()
	for i := range n {
		if a := s.ack(); a.Failed || a.RequestID != uint64(i) || a.Offset != wire.Some(uint64(i)) {
			t.Fatalf("ack %d: %+v", i, a)
		}
	}
}

// A stream that ends in the middle of a frame gets no error response.
func TestTruncatedPayloadEndsQuietly(t *testing.T) {
	r := newTestServer(t, testOptions{})
	s := r.connect().open("admin")
	s.write(wire.AppendHeader(nil, wire.Header{Length: 100}))
	must(t, s.q.Close())
	if _, _, err := s.frame(); !errors.Is(err, io.EOF) {
		t.Errorf("got %v", err)
	}
}
