package groups

import (
	"encoding/binary"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/groups/share"
	"github.com/felixlog/felix/internal/ids"
)

// shareGroup is the assignedGroup of a share group.
type shareGroup struct{ *share.Group }

func (shareGroup) groupType() *groupType { return shareGroups }

func (g shareGroup) queueHeaderLocked(s *shard, e *groupEntry) {
	s.queueMemberLocked(e, "", encodeShareHeader(g.Header))
}

func (g shareGroup) encodeMember(id string) []byte {
	if m := g.Member(id); m != nil {
		return encodeShareMember(m)
	}
	return nil
}

// restoreShare builds a share group from its replayed records.
func restoreShare(env *roster.Env, records memberRecords) (*share.Group, error) {
	header, err := parseShareHeader(records[""])
	if err != nil {
		return nil, err
	}
	members, err := records.parseMembers(parseShareMember)
	if err != nil {
		return nil, err
	}
	return share.Load(env, header, members), nil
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
