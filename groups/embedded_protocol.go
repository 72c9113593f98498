package groups

import (
	"encoding/binary"

	"github.com/felixlog/felix/groups/consumer"
	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/ids"
)

// maxSubscribedTopics limits the memory for decoding a subscription.
const maxSubscribedTopics = 1 << 17

// embeddedReader reads the subscriptions and assignments that classic consumers embed in JoinGroup and SyncGroup.
type embeddedReader struct{ decoder }

func (r *embeddedReader) uint16() int {
	if b := r.take(2); b != nil {
		return int(binary.BigEndian.Uint16(b))
	}
	return 0
}

func (r *embeddedReader) fixed32() int32 { return int32(r.uint16())<<16 | int32(r.uint16()) }

func (r *embeddedReader) name() string { return string(r.take(r.uint16())) }

func (r *embeddedReader) userData() []byte { return r.take(max(int(r.fixed32()), 0)) }

// namedPartitions reads a list of topics with partition numbers, and omits unknown topics.
func (r *embeddedReader) namedPartitions(env *roster.Env) consumer.Partitions {
	var list []ids.ShardID
	for topics := r.fixed32(); topics > 0 && !r.bad; topics-- {
		t, _ := env.Topic(r.name())
		for n := r.fixed32(); n > 0 && !r.bad; n-- {
			if p := r.fixed32(); p >= 0 && int(p) < t.Partitions {
				list = append(list, ids.ShardID{Topic: t.ID, Partition: p})
			}
		}
	}
	return roster.NewSet(list)
}

// parseOwnership returns the topics and owned partitions in a ConsumerProtocolSubscription.
func parseOwnership(env *roster.Env, b []byte) (topics []string, owned consumer.Partitions, ok bool) {
	r := embeddedReader{decoder{b: b}}
	version := r.uint16()
	for n := r.fixed32(); n > 0 && !r.bad; n-- {
		topics = append(topics, r.name())
		r.bad = r.bad || len(topics) > maxSubscribedTopics
	}
	// Some clients claim version 1 and omit its field.
	if r.userData(); version >= 1 && len(r.b) > 0 {
		owned = r.namedPartitions(env)
	}
	return topics, owned, !r.bad
}

// parseAssignment returns the partitions in a ConsumerProtocolAssignment. It rejects one with user data, which only
// the group's own assignor can produce.
func parseAssignment(env *roster.Env, b []byte) (assigned consumer.Partitions, ok bool) {
	if len(b) == 0 {
		return nil, true
	}
	r := embeddedReader{decoder{b: b}}
	r.uint16() // all versions have the same fields
	assigned = r.namedPartitions(env)
	userData := r.userData()
	return assigned, len(userData) == 0 && !r.bad
}

// encodeAssignment returns a version 0 ConsumerProtocolAssignment. It omits deleted topics.
func (c *Coordinator) encodeAssignment(s consumer.Partitions) []byte {
	img, be := c.opts.Image(), binary.BigEndian
	b, topics := make([]byte, 6), uint32(0)
	for id, numbers := range consumer.ByTopic(s) {
		t := img.TopicByID(id)
		if t == nil {
			continue
		}
		topics++
		name := topicName(t)
		b = append(be.AppendUint16(b, uint16(len(name))), name...)
		b = be.AppendUint32(b, uint32(len(numbers)))
		for _, p := range numbers {
			b = be.AppendUint32(b, uint32(p))
		}
	}
	be.PutUint32(b[2:], topics)
	return be.AppendUint32(b, 0) // no user data
}
