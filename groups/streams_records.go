package groups

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/groups/streams"
)

// streamsGroup is the offsetGroup of a Streams group.
type streamsGroup struct{ *streams.Group }

func (streamsGroup) groupType() *groupType { return streamsGroups }

func (g streamsGroup) lastChange() (epoch int32, ms int64) { return g.Epoch, g.ChangedAt }

func (g streamsGroup) checkCommit(env *roster.Env, r *CommitRequest) error {
	return g.CheckCommit(env, r.MemberID, r.Generation, r.ClassicOnly, r.partitions())
}

func (g streamsGroup) queueHeaderLocked(s *shard, e *groupEntry) {
	if g.Size() == 0 {
		g.ChangedAt = s.c.opts.stampMs() // the retention of its offsets starts now
	}
	if t := g.TakeTopology(); t != nil {
		s.tx.Put(encodeTopologyKey(e.key), encodeTopology(t))
	}
	s.queueMemberLocked(e, "", encodeStreamsHeader(g.Header))
	if g.AssignmentEpoch == g.Epoch {
		s.c.metrics.assignments.Inc()
	}
}

func (g streamsGroup) encodeMember(id string) []byte {
	if m := g.Member(id); m != nil {
		return encodeStreamsMember(m)
	}
	return nil
}

// restoreStreams builds a Streams group from its replayed records.
func restoreStreams(env *streams.Env, records replayedRecords) (*streams.Group, error) {
	header, err := parseStreamsHeader(records[kindStreams][""])
	if err != nil {
		return nil, err
	}
	topology, err := parseTopology(records[kindTopology][""])
	if err != nil {
		return nil, err
	}
	members, err := records[kindStreams].parseMembers(parseStreamsMember)
	if err != nil {
		return nil, err
	}
	return streams.Load(env, header, topology, members)
}

func encodeStreamsHeader(h streams.Header) []byte {
	dst := appendInt32(appendInt32([]byte{valueVersion}, h.Epoch), h.AssignmentEpoch)
	dst = binary.AppendVarint(binary.AppendUvarint(dst, h.TopicsHash), h.ChangedAt)
	return appendBytes(appendBool(appendInt32(dst, h.Standbys), h.Ready), h.ShutdownBy)
}

func parseStreamsHeader(b []byte) (streams.Header, error) {
	r := &decoder{b: b}
	if err := r.version(); err != nil {
		return streams.Header{}, err
	}
	h := streams.Header{
		Epoch: r.int32(), AssignmentEpoch: r.int32(), TopicsHash: r.uvarint(), ChangedAt: r.varint(),
		Standbys: r.int32(), Ready: r.bool(), ShutdownBy: r.string(),
	}
	return h, r.end()
}

func encodeStreamsMember(m *streams.Member) []byte {
	dst := []byte{valueVersion}
	for _, s := range []string{m.InstanceID, m.RackID, m.ClientID, m.ClientHost, m.ProcessID} {
		dst = appendBytes(dst, s)
	}
	if dst = appendBool(dst, m.Endpoint != nil); m.Endpoint != nil {
		dst = appendInt32(appendBytes(dst, m.Endpoint.Host), int32(m.Endpoint.Port))
	}
	dst = appendList(dst, m.Tags, appendKeyValue)
	dst = appendInt32(appendInt32(appendInt32(dst, millis(m.RebalanceTimeout)), m.Epoch), m.PreviousEpoch)
	for _, tasks := range []streams.Tasks{m.Target, m.Assigned, m.Revoking} {
		dst = appendList(dst, tasks, func(dst []byte, t streams.Task) []byte {
			return appendBool(appendInt32(appendInt32(dst, t.Subtopology), t.Partition), t.Standby)
		})
	}
	for _, t := range slices.Concat(m.Assigned, m.Revoking) {
		dst = appendInt32(dst, m.Acquired[t])
	}
	return dst
}

func parseStreamsMember(id string, b []byte) (*streams.Member, error) {
	r := &decoder{b: b}
	if err := r.version(); err != nil {
		return nil, err
	}
	m := &streams.Member{
		ID: id, InstanceID: r.string(), RackID: r.string(), ClientID: r.string(), ClientHost: r.string(),
		ProcessID: r.string(), Acquired: map[streams.Task]int32{},
	}
	if r.bool() {
		m.Endpoint = &streams.Endpoint{Host: r.string(), Port: uint16(r.between(0, math.MaxUint16))}
	}
	m.Tags, m.RebalanceTimeout, m.Epoch, m.PreviousEpoch = readList(r, r.keyValue), r.duration(), r.int32(), r.int32()
	tasks := func() streams.Tasks {
		return roster.NewSet(readList(r, func() streams.Task {
			return streams.Task{Subtopology: r.int32(), Partition: r.int32(), Standby: r.bool()}
		}))
	}
	m.Target, m.Assigned, m.Revoking = tasks(), tasks(), tasks()
	for _, t := range slices.Concat(m.Assigned, m.Revoking) {
		m.Acquired[t] = r.int32()
	}
	return m, r.end()
}

func encodeTopologyKey(k Key) []byte { return appendGroupID([]byte{versionOf(k), kindTopology}, k) }

func encodeTopology(t *streams.Topology) []byte {
	appendTopic := func(dst []byte, t streams.InternalTopic) []byte {
		dst = appendInt32(appendInt32(appendBytes(dst, t.Name), t.Partitions), int32(t.ReplicationFactor))
		return appendList(dst, t.Configs, appendKeyValue)
	}
	appendIndex := func(dst []byte, i int16) []byte { return appendInt32(dst, int32(i)) }
	appendCopartition := func(dst []byte, c streams.Copartition) []byte {
		return appendList(appendList(dst, c.Sources, appendIndex), c.RepartitionSources, appendIndex)
	}
	appendSubtopology := func(dst []byte, s streams.Subtopology) []byte {
		dst = appendList(appendList(appendBytes(dst, s.ID), s.Sources, appendBytes), s.RepartitionSinks, appendBytes)
		dst = appendList(appendList(dst, s.RepartitionSources, appendTopic), s.Changelogs, appendTopic)
		return appendList(dst, s.Copartitions, appendCopartition)
	}
	return appendList(appendInt32([]byte{valueVersion}, t.Epoch), t.Subtopologies, appendSubtopology)
}

func parseTopology(b []byte) (*streams.Topology, error) {
	r := &decoder{b: b}
	if err := r.version(); err != nil {
		return nil, err
	}
	short := func() int16 { return int16(r.between(math.MinInt16, math.MaxInt16)) }
	topic := func() streams.InternalTopic {
		return streams.InternalTopic{
			Name: r.string(), Partitions: r.int32(), ReplicationFactor: short(), Configs: readList(r, r.keyValue),
		}
	}
	copartition := func() streams.Copartition {
		return streams.Copartition{Sources: readList(r, short), RepartitionSources: readList(r, short)}
	}
	epoch, subtopologies := r.int32(), readList(r, func() streams.Subtopology {
		return streams.Subtopology{
			ID: r.string(), Sources: readList(r, r.string), RepartitionSinks: readList(r, r.string),
			RepartitionSources: readList(r, topic), Changelogs: readList(r, topic), Copartitions: readList(r, copartition),
		}
	})
	if err := r.end(); err != nil {
		return nil, err
	}
	return streams.NewTopology(epoch, subtopologies)
}

func appendKeyValue(dst []byte, kv streams.KeyValue) []byte {
	return appendBytes(appendBytes(dst, kv.Key), kv.Value)
}

func (r *decoder) keyValue() streams.KeyValue {
	return streams.KeyValue{Key: r.string(), Value: r.string()}
}

func appendBool(dst []byte, b bool) []byte {
	if b {
		return appendInt32(dst, 1)
	}
	return appendInt32(dst, 0)
}

func (r *decoder) bool() bool { return r.between(0, 1) == 1 }

// between reads a varint, which must be in the given inclusive range.
func (r *decoder) between(low, high int64) int64 {
	v := r.varint()
	r.bad = r.bad || v < low || v > high
	return v
}
