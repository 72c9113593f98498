package tier

import (
	"bytes"
	"encoding/binary"

	"github.com/felixlog/felix/internal/ids"
)

// maxPageBytes limits what is read for the head or a page of a manifest. Both are far smaller.
const maxPageBytes = 1 << 20

var manifestMagic = [6]byte{'F', 'L', 'X', 'M', 'A', 'N'}

// page is the content of a manifest's head, or of one of its pages. It is immutable. The entries below refs precede its
// own entries.
type page struct {
	refs    []pageRef
	entries []entry
}

// entry describes an object. It serves the offsets from Offset to End, and may contain later ones.
type entry struct {
	objectID
	End          ids.Offset
	Bytes        int64
	MaxTimestamp int64 // Unix ms, or -1
	Created      int64 // Unix ms
	IndexBytes   uint32
	// Continued means that a later entry has the same object, because the loss of a part in its middle was accepted.
	Continued bool
}

func (e *entry) name() string { return e.objectID.name(recordsSuffix) }

// newestTime returns the time from which retention counts, in Unix milliseconds.
func (e *entry) newestTime() int64 {
	if e.MaxTimestamp < 0 {
		return e.Created
	}
	return e.MaxTimestamp
}

// countedBytes returns the entry's share of Tier.Bytes. An object counts with its last entry.
func (e *entry) countedBytes() int64 {
	if e.Continued {
		return 0
	}
	return e.Bytes
}

// pageRef describes a page, and summarizes the entries below it. Its Offset is the lowest of theirs.
type pageRef struct {
	objectID
	End            ids.Offset
	MaxTimestamp   int64
	Objects, Bytes int64
	PageBytes      uint32
	Level          uint8 // 0 if the page has entries, and otherwise above the level of the pages that it refers to
	// HasGap means that no entry covers some offset between the end of the previous page and End.
	HasGap bool
}

func (r *pageRef) name() string { return r.objectID.name(pageSuffix) }

// describes reports whether p can be the page that r refers to. The levels keep a walk from going in circles.
func (r *pageRef) describes(p *page) bool {
	for _, child := range p.refs {
		if child.Level >= r.Level {
			return false
		}
	}
	return p.end() == r.End
}

// end returns the end of the last entry, or 0.
func (p *page) end() ids.Offset {
	switch {
	case len(p.entries) > 0:
		return p.entries[len(p.entries)-1].End
	case len(p.refs) > 0:
		return p.refs[len(p.refs)-1].End
	default:
		return 0
	}
}

// summarize returns a reference to p, without its name, size and level. The offsets below previousEnd are covered or
// deleted.
func (p *page) summarize(previousEnd ids.Offset) pageRef {
	r := pageRef{End: p.end(), MaxTimestamp: -1}
	r.Offset = r.End
	for _, child := range p.refs {
		r.Offset, r.MaxTimestamp = min(r.Offset, child.Offset), max(r.MaxTimestamp, child.MaxTimestamp)
		r.Objects, r.Bytes = r.Objects+child.Objects, r.Bytes+child.Bytes
		r.HasGap, previousEnd = r.HasGap || child.HasGap, max(previousEnd, child.End)
	}
	for _, e := range p.entries {
		r.Offset, r.MaxTimestamp = min(r.Offset, e.Offset), max(r.MaxTimestamp, e.MaxTimestamp)
		r.Objects, r.Bytes = r.Objects+1, r.Bytes+e.countedBytes()
		r.HasGap, previousEnd = r.HasGap || e.Offset > previousEnd, max(previousEnd, e.End)
	}
	return r
}

type pageHeader struct {
	Magic         [6]byte
	Version       uint16
	Topic         ids.TopicID
	Partition     int32
	Refs, Entries uint32
}

// memoryBytes approximates the memory of p.
func (p *page) memoryBytes() int64 { return 80 * int64(len(p.refs)+len(p.entries)) }

func (p *page) encode(shard ids.ShardID) []byte {
	header := pageHeader{
		Magic: manifestMagic, Version: formatVersion, Topic: shard.Topic, Partition: shard.Partition,
		Refs: uint32(len(p.refs)), Entries: uint32(len(p.entries)),
	}
	return appendChecksum(appendValues(nil, header, p.refs, p.entries))
}

func parsePage(b []byte, shard ids.ShardID) (*page, error) {
	var h pageHeader
	n, err := binary.Decode(b, binary.BigEndian, &h)
	if err != nil {
		return nil, errCorrupt
	}
	refs, rest, _ := cutValues[pageRef](b[n:], h.Refs)
	entries, _, _ := cutValues[entry](rest, h.Entries)
	p := &page{refs, entries}
	// This compares the header, the length and the checksum.
	if !bytes.Equal(p.encode(shard), b) {
		return nil, errCorrupt
	}
	end := ids.Offset(0)
	for _, r := range refs {
		if r.Offset < 0 || r.End <= max(r.Offset, end) {
			return nil, errCorrupt
		}
		end = r.End
	}
	for _, e := range entries {
		validRange := 0 <= e.Offset && max(e.Offset, end) < e.End
		if !validRange || e.IndexBytes > maxIndexBytes || e.Bytes < int64(e.IndexBytes) {
			return nil, errCorrupt
		}
		end = e.End
	}
	return p, nil
}
