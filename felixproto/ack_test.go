package felixproto

import (
	"testing"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
)

func TestJSONAckWithoutBinaryAckFlag(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	s := r.connect().openAs("t1", "admin", defaultFlags&^wire.FlagPublishAck, defaultFeatures)
	s.publish(7, "demo", "x")
	if ok := expect[*wire.PublishOK](s); ok.RequestID != 7 || ok.Offset != wire.Some(uint64(0)) {
		t.Errorf("unexpected response %+v", ok)
	}
	s.publish(8, "none", "x")
	if e := expect[*wire.PublishError](s); e.RequestID != 8 || e.Code != "not_found" {
		t.Errorf("unexpected response %+v", e)
	}
}

// A publish that waits for its shard must not delay acks for other shards on the same QUIC stream.
func TestAcksAreUnorderedWithoutPipelining(t *testing.T) {
	r := newTestServer(t, testOptions{sync: log.SyncOnCommit, pauseSync: true})
	r.createStream("slow", 1, true)
	r.createStream("fast", 1, false)
	s := r.connect().openAs("t1", "admin", defaultFlags, defaultFeatures&^wire.FeaturePublishPipeline)
	s.publish(1, "slow", "x")
	for id := range uint64(3) {
		s.publish(2+id, "fast", "x")
		if a := s.ack(); a.Failed || a.RequestID != 2+id {
			t.Fatalf("ack for the fast shard: %+v", a)
		}
	}
	r.syncer.Start()
	if a := s.ack(); a.Failed || a.RequestID != 1 {
		t.Errorf("ack for the slow shard: %+v", a)
	}
}

// An ack waits for the acks of earlier publishes, but other responses do not.
func TestPipelinedAcksAreOrdered(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	c := r.connect()
	s := c.open("admin")
	s.publish(1, "demo", "x")
	s.ack()
	conn := r.server.connList()[0]
	conn.mu.Lock()
	var st *stream
	for open := range conn.openStreams {
		st = open
	}
	conn.mu.Unlock()
	var pubs []*pendingPublish
	for id := range 3 {
		p, err := st.pub.admitPublish(&publishRequest{id: uint64(10 + id), format: ackBinary}, broker.OnCommit)
		must(t, err)
		pubs = append(pubs, p)
	}
	pubs[2].Complete(broker.PublishResult{Offset: 7})
	pubs[1].Complete(broker.PublishResult{Offset: ids.NoOffset})
	s.send(&wire.Topology{})
	expect[*wire.TopologyView](s)
	pubs[0].Complete(broker.PublishResult{Offset: 5})
	for i, want := range []wire.Opt[uint64]{wire.Some(uint64(5)), {}, wire.Some(uint64(7))} {
		if a := s.ack(); a.RequestID != uint64(10+i) || a.Offset != want {
			t.Errorf("ack %d: %+v", i, a)
		}
	}
}

// TestAckModes checks that a client can request ack-on-commit from a server that acknowledges on enqueue by default.
func TestAckModes(t *testing.T) {
	r := newTestServer(t, testOptions{server: func(o *Options) { o.AckOnCommit = false }})
	r.createStream("demo", 1, true)
	c := r.connect()
	plain := c.open("admin")
	onCommit := c.openAs("t1", "admin", defaultFlags, defaultFeatures|wire.FeatureAckOnCommit)
	plain.publish(1, "demo", "x")
	if a := plain.ack(); a.Failed || a.Offset.Set {
		t.Errorf("queued: %+v", a)
	}
	onCommit.publish(1, "demo", "x")
	if a := onCommit.ack(); a.Failed || !a.Offset.Set {
		t.Errorf("committed: %+v", a)
	}
	plain.publish(2, "demo", "x")
	if a := plain.ack(); a.Failed || a.Offset.Set {
		t.Errorf("queued again: %+v", a)
	}
}
