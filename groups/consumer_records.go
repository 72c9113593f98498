package groups

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/felixlog/felix/groups/consumer"
	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/ids"
)

// consumerGroup is the offsetGroup of a consumer group.
type consumerGroup struct{ *consumer.Group }

func (consumerGroup) groupType() *groupType { return consumerGroups }

func (g consumerGroup) lastChange() (epoch int32, ms int64) { return g.Epoch, g.ChangedAt }

func (g consumerGroup) checkCommit(_ *roster.Env, r *CommitRequest) error {
	return g.CheckCommit(r.MemberID, r.Generation, r.ClassicOnly, r.partitions())
}

func (g consumerGroup) queueHeaderLocked(s *shard, e *groupEntry) {
	if g.Size() == 0 {
		g.ChangedAt = s.c.opts.stampMs() // the retention of its offsets starts now
	}
	s.queueMemberLocked(e, "", encodeConsumerHeader(g.Header))
	if g.AssignmentEpoch == g.Epoch {
		s.c.metrics.assignments.Inc()
	}
}

func (g consumerGroup) encodeMember(id string) []byte {
	if m := g.Member(id); m != nil {
		return encodeConsumerMember(m)
	}
	return nil
}

// restoreConsumer builds a consumer group from its replayed records.
func restoreConsumer(env *roster.Env, records memberRecords) (*consumer.Group, error) {
	header, err := parseConsumerHeader(records[""])
	if err != nil {
		return nil, err
	}
	members, err := records.parseMembers(parseConsumerMember)
	if err != nil {
		return nil, err
	}
	return consumer.Load(env, header, members)
}

func encodeConsumerHeader(h consumer.Header) []byte {
	dst := appendInt32(appendInt32([]byte{valueVersion}, h.Epoch), h.AssignmentEpoch)
	return binary.AppendVarint(binary.AppendUvarint(dst, h.TopicsHash), h.ChangedAt)
}

func parseConsumerHeader(b []byte) (h consumer.Header, err error) {
	r := decoder{b: b}
	if err := r.version(); err != nil {
		return h, err
	}
	h = consumer.Header{Epoch: r.int32(), AssignmentEpoch: r.int32(), TopicsHash: r.uvarint(), ChangedAt: r.varint()}
	return h, r.end()
}

func encodeConsumerMember(m *consumer.Member) []byte {
	dst := []byte{valueVersion}
	for _, s := range []string{m.InstanceID, m.RackID, m.ClientID, m.ClientHost, m.Regex, m.Assignor} {
		dst = appendBytes(dst, s)
	}
	dst = appendList(appendList(dst, m.Topics, appendBytes), m.Matched, appendBytes)
	dst = appendInt32(appendInt32(appendInt32(dst, millis(m.RebalanceTimeout)), m.Epoch), m.PreviousEpoch)
	dst = appendPartitions(appendPartitions(appendPartitions(dst, m.Target), m.Assigned), m.Revoking)
	for _, p := range slices.Concat(m.Assigned, m.Revoking) {
		dst = appendInt32(dst, m.Acquired[p])
	}
	if m.Classic == nil {
		return append(dst, 0)
	}
	dst = appendList(dst, m.Classic.Protocols, func(dst []byte, p Protocol) []byte {
		return appendBytes(appendBytes(dst, p.Name), p.Metadata)
	})
	return appendInt32(dst, millis(m.Classic.SessionTimeout))
}

func parseConsumerMember(id string, b []byte) (*consumer.Member, error) {
	r := &decoder{b: b}
	if err := r.version(); err != nil {
		return nil, err
	}
	m := &consumer.Member{Acquired: map[ids.ShardID]int32{}}
	m.ID, m.InstanceID, m.RackID, m.ClientID, m.ClientHost = id, r.string(), r.string(), r.string(), r.string()
	m.Regex, m.Assignor, m.Topics, m.Matched = r.string(), r.string(), readList(r, r.string), readList(r, r.string)
	m.RebalanceTimeout, m.Epoch, m.PreviousEpoch = r.duration(), r.int32(), r.int32()
	m.Target, m.Assigned, m.Revoking = r.partitions(), r.partitions(), r.partitions()
	for _, p := range slices.Concat(m.Assigned, m.Revoking) {
		m.Acquired[p] = r.int32()
	}
	protocols := readList(r, func() Protocol {
		return Protocol{Name: r.string(), Metadata: bytes.Clone(r.bytes(math.MaxInt32))}
	})
	if len(protocols) > 0 {
		m.Classic = &consumer.Classic{Protocols: protocols, SessionTimeout: r.duration()}
	}
	return m, r.end()
}

func appendInt32(dst []byte, v int32) []byte { return binary.AppendVarint(dst, int64(v)) }

func appendList[T any](dst []byte, list []T, appendItem func([]byte, T) []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(list)))
	for _, item := range list {
		dst = appendItem(dst, item)
	}
	return dst
}

// readList reads a counted list. It allocates only for the items that are present.
func readList[T any](r *decoder, readItem func() T) (list []T) {
	for n := r.uvarint(); n > 0 && !r.bad; n-- {
		list = append(list, readItem())
	}
	return list
}

// appendPartitions appends each topic's partition numbers and ID, and then an empty list.
func appendPartitions(dst []byte, s consumer.Partitions) []byte {
	for topic, numbers := range consumer.ByTopic(s) {
		dst = append(appendList(dst, numbers, appendInt32), topic[:]...)
	}
	return append(dst, 0)
}

func (r *decoder) partitions() consumer.Partitions {
	var list []ids.ShardID
	for numbers := readList(r, r.int32); len(numbers) > 0; numbers = readList(r, r.int32) {
		var topic ids.TopicID
		copy(topic[:], r.take(len(topic)))
		for _, p := range numbers {
			r.bad = r.bad || p < 0
			list = append(list, ids.ShardID{Topic: topic, Partition: p})
		}
	}
	return roster.NewSet(list)
}

func (r *decoder) duration() time.Duration { return time.Duration(r.int32()) * time.Millisecond }
