package kafkaproto

import (
	"cmp"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// Fetching from followers (KIP-392). A leader sends a consumer whose rack is another zone to an in-sync follower there.
// The follower serves what it knows to be committed, and sends the consumer back for everything else.
//
// As in Kafka, a follower serves a consumer of any rack, or of none. librdkafka relies on that: when the leadership
// moves to the follower that it was reading from, it switches to the former leader and stays there.

// firstFollowerFetchVersion is the Fetch version from which clients expect a follower to serve them.
const firstFollowerFetchVersion = 11

var errAskLeader = errcode.New(errcode.NotLeader, "only the leader can serve this fetch")

// setZone records the consumer's rack, if it is the zone of any node.
func (f *fetchOp) setZone(rack []byte) {
	f.zone, f.sameZone = "", false
	if len(rack) == 0 {
		return
	}
	nodes := f.image.Nodes()
	for i := range nodes {
		if n := &nodes[i]; n.Rack == string(rack) {
			f.zone, f.sameZone = n.Rack, f.sameZone || n.Broker == f.srv.backend.Self()
		}
	}
}

// openReplica is like call.openShard, but also returns a follower that is in sync.
func (f *fetchOp) openReplica(c *call, p *fetchPart) (shard, error) {
	if f.version < firstFollowerFetchVersion {
		return c.openShard(p.topic, p.index, p.epoch)
	}
	sh, err := f.srv.backend.InSyncFollower(p.topic, p.index)
	// In an epoch that this node has not seen yet, it may be the leader.
	if err == nil && mayBeStale(sh.CheckEpoch(p.epoch)) && c.syncMetadata() {
		sh, err = f.srv.backend.InSyncFollower(cmp.Or(c.image().TopicByID(p.topic.ID), p.topic), p.index)
	}
	if err != nil {
		return c.openShard(p.topic, p.index, p.epoch)
	}
	err = sh.CheckEpoch(p.epoch)
	p.follower = err == nil
	return sh, err
}

// chooseReadReplica redirects p, which this node leads, if a follower in the consumer's zone can serve it.
func (f *fetchOp) chooseReadReplica(p *fetchPart, s *broker.Shard) {
	p.readReplica = s.Term().ReadReplica(p.offset, func(b ids.BrokerID) bool {
		n, ok := f.conn.listener.node(f.image, b)
		return ok && n.Rack == f.zone && n.Available() && advertised(f.image, &n)
	})
	p.redirected = p.readReplica != ids.NoBroker
}

// returnToLeader sends the consumer to the leader for each partition that this node cannot serve as a follower.
func (f *fetchOp) returnToLeader() {
	h := leaderHints{srv: f.srv, conn: f.conn}
	for i := range f.parts {
		p := &f.parts[i]
		if p.err == nil {
			continue
		}
		if p.follower {
			// The leader may have the records. OFFSET_OUT_OF_RANGE in particular could reset the consumer's position.
			p.err = errAskLeader
		}
		if f.zone == "" {
			continue // no leader has redirected this consumer, and its client may not know redirects
		}
		// The redirect replaces the error code, after which kafka-python and librdkafka 1.x would stay with this node.
		if hint := h.find(p.topic, p.index, p.err); hint.leader != ids.NoBroker && errcode.Of(p.err) == errcode.NotLeader {
			p.readReplica, p.redirected = hint.leader, true
		}
	}
}
