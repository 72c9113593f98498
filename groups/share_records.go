package groups

import (
	"encoding/binary"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/groups/share"
	"github.com/felixlog/felix/internal/ids"
)

// queueShareChangesLocked queues the records that the last step of e's share group changed.
func (s *shard) queueShareChangesLocked(e *groupEntry) {
	header, members := e.share.TakeChanges()
	if header {
		s.queueUserLocked(e)
		s.queueMemberLocked(e, "", encodeShareHeader(e.share.Header))
	}
	for _, id := range members {
		var value []byte
		if m := e.share.Member(id); m != nil {
			value = encodeShareMember(m)
		}
		s.queueMemberLocked(e, id, value)
	}
}

// restoreShare builds a share group from its replayed records.
func restoreShare(env *roster.Env, records memberRecords) (*share.Group, error) {
	header, err := parseShareHeader(records[""])
	if err != nil {
		return nil, err
	}
	var members []share.Profile
	for id, value := range records {
		if id == "" {
			continue
		}
		m, err := parseShareMember(id, value)
		if err != nil {
			return nil, err
		}
		members = append(members, m)
	}
	return share.Load(env, header, members), nil
}

func appendShareKey(dst []byte, k Key, member string) []byte {
	return appendBytes(appendGroupID(append(dst, versionOf(k), kindShare), k), member)
}

// shareValueV2 is the version of a header with partition counts, and of a member with the time when it joined.
const shareValueV2 = 2

func shareValueVersion(v2 bool) []byte {
	if v2 {
		return []byte{shareValueV2}
	}
	return []byte{valueVersion}
}

// shareVersion is like version, but also accepts shareValueV2.
func (r *decoder) shareVersion() (v2 bool, _ error) {
	if len(r.b) > 0 && r.b[0] == shareValueV2 {
		r.b = r.b[1:]
		return true, nil
	}
	return false, r.version()
}

func encodeShareHeader(h share.Header) []byte {
	appendID := func(dst []byte, id ids.TopicID) []byte { return append(dst, id[:]...) }
	dst := binary.AppendUvarint(appendInt32(shareValueVersion(len(h.Counts) > 0), h.Epoch), h.TopicsHash)
	dst = appendList(appendList(dst, h.Used, appendID), h.Deleting, appendID)
	if len(h.Counts) > 0 {
		for _, id := range h.Used {
			dst = appendInt32(dst, h.Counts[id])
		}
	}
	return dst
}

func parseShareHeader(b []byte) (h share.Header, err error) {
	r := &decoder{b: b}
	v2, err := r.shareVersion()
	if err != nil {
		return h, err
	}
	readID := func() (id ids.TopicID) {
		copy(id[:], r.take(len(id)))
		return id
	}
	h.Epoch, h.TopicsHash, h.Used, h.Deleting = r.int32(), r.uvarint(), readList(r, readID), readList(r, readID)
	if v2 && len(h.Used) > 0 {
		h.Counts = map[ids.TopicID]int32{}
		for _, id := range h.Used {
			h.Counts[id] = r.int32()
		}
	}
	return h, r.end()
}

func encodeShareMember(m *share.Profile) []byte {
	dst := appendBytes(appendBytes(appendBytes(shareValueVersion(m.JoinedMs != 0), m.RackID), m.ClientID), m.ClientHost)
	dst = appendInt32(appendInt32(appendList(dst, m.Topics, appendBytes), m.Epoch), m.PreviousEpoch)
	if m.JoinedMs != 0 {
		dst = binary.AppendVarint(dst, m.JoinedMs)
	}
	return dst
}

func parseShareMember(id string, b []byte) (m share.Profile, err error) {
	r := &decoder{b: b}
	v2, err := r.shareVersion()
	if err != nil {
		return m, err
	}
	m.ID, m.RackID, m.ClientID, m.ClientHost = id, r.string(), r.string(), r.string()
	m.Topics, m.Epoch, m.PreviousEpoch = readList(r, r.string), r.int32(), r.int32()
	if v2 {
		m.JoinedMs = r.varint()
	}
	return m, r.end()
}
