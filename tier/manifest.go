package tier

import (
	"cmp"
	"encoding/binary"
	"slices"
	"sort"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

var manifestMagic = [6]byte{'F', 'L', 'X', 'M', 'A', 'N'}

// manifest lists a shard's objects in the order of their end offsets. It is immutable. Entries overlap or leave gaps
// only after a repair. An object has several entries if the loss of a part in its middle was accepted.
type manifest []entry

// entry describes an object. It serves the offsets from Offset to End, and may contain later ones.
type entry struct {
	objectID
	End          ids.Offset
	Bytes        int64
	MaxTimestamp int64 // Unix ms, or -1
	Created      int64 // Unix ms
	IndexBytes   uint32
}

func (e *entry) name() string { return e.objectID.name(recordsSuffix) }

// newestTime returns the time from which retention counts, in Unix milliseconds.
func (e *entry) newestTime() int64 {
	if e.MaxTimestamp < 0 {
		return e.Created
	}
	return e.MaxTimestamp
}

type manifestHeader struct {
	Magic     [6]byte
	Version   uint16
	Topic     ids.TopicID
	Partition int32
	Entries   uint32
}

// manifestBytes returns the size of a manifest with n entries.
func manifestBytes(n int64) int64 {
	return int64(binary.Size(manifestHeader{})) + n*int64(binary.Size(entry{})) + checksumBytes
}

func (m manifest) encode(shard ids.ShardID) []byte {
	header := manifestHeader{manifestMagic, formatVersion, shard.Topic, shard.Partition, uint32(len(m))}
	return appendChecksum(appendValues(nil, header, []entry(m)))
}

func parseManifest(b []byte, shard ids.ShardID) (manifest, error) {
	var h manifestHeader
	body, intact := cutChecksum(b)
	n, err := binary.Decode(body, binary.BigEndian, &h)
	if !intact || err != nil || h != (manifestHeader{manifestMagic, formatVersion, shard.Topic, shard.Partition, h.Entries}) {
		return nil, errCorrupt
	}
	entries, rest, ok := cutValues[entry](body[n:], h.Entries)
	if !ok || len(rest) > 0 {
		return nil, errCorrupt
	}
	end := ids.Offset(0)
	for _, e := range entries {
		validRange := 0 <= e.Offset && max(e.Offset, end) < e.End
		if !validRange || e.IndexBytes > maxIndexBytes || e.Bytes < int64(e.IndexBytes) {
			return nil, errCorrupt
		}
		end = e.End
	}
	return entries, nil
}

// from returns the entries that end after off.
func (m manifest) from(off ids.Offset) manifest {
	return m[sort.Search(len(m), func(i int) bool { return m[i].End > off }):]
}

// before returns the entries for the offsets below off. The last one may be shortened.
func (m manifest) before(off ids.Offset) manifest {
	head := slices.Clone(m[:len(m)-len(m.from(off))])
	if parts := m.parts(Range{off, off + 1}); len(parts) > 0 && parts[0].base < off {
		parts[0].End = off
		head = append(head, parts[0].entry)
	}
	return head
}

// part is an entry with the first offset that is read from it.
type part struct {
	entry
	base ids.Offset
}

// parts returns the entries from which offsets in r are read.
func (m manifest) parts(r Range) (parts []part) {
	base := m.gapStart(r.Start)
	for _, e := range m.from(r.Start) {
		if base = max(base, e.Offset); base >= r.End {
			break
		}
		parts, base = append(parts, part{e, base}), e.End
	}
	return parts
}

// gapStart returns the end of the last entry that ends at or below off, or 0.
func (m manifest) gapStart(off ids.Offset) ids.Offset {
	if n := len(m) - len(m.from(off)); n > 0 {
		return m[n-1].End
	}
	return 0
}

// freedBytes returns the size of entry i's object, unless its next part keeps it in the store.
func (m manifest) freedBytes(i int) int64 {
	if i+2 < len(m) && m[i+2].objectID == m[i].objectID {
		return 0
	}
	return m[i].Bytes
}

// firstGap returns the first range between the offsets from and to that no entry covers. It is empty if there is none.
func (m manifest) firstGap(from, to ids.Offset) (base, end ids.Offset) {
	for _, e := range m.from(from) {
		if e.Offset > from || from >= to {
			to = min(to, e.Offset)
			break
		}
		from = e.End
	}
	return from, max(from, to)
}

// summarize makes t refer to m, which is stored under the given name.
func (m manifest) summarize(t *metadata.Tier, name string) {
	t.Manifest, t.Objects, t.Bytes, t.MaxTimestamp = name, int64(len(m)), 0, -1
	for i, e := range m {
		t.Bytes += m.freedBytes(i)
		t.MaxTimestamp = max(t.MaxTimestamp, e.MaxTimestamp)
	}
}

func compareBases(a, b entry) int {
	return cmp.Or(cmp.Compare(a.Offset, b.Offset), cmp.Compare(a.Nonce, b.Nonce))
}
