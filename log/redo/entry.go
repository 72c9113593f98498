package redo

import (
	"cmp"
	"encoding/binary"
	"errors"
	"iter"
	"math"
	"slices"

	"github.com/felixlog/felix/internal/ids"
)

// EntryHeaderBytes is the size of an encoded entry without its data.
const EntryHeaderBytes = 53

// maxRunBytes is the size at which Runs ends a run.
const maxRunBytes = 256 << 10

var errEntry = errors.New("invalid entry")

// Entry is a copy of a range of a segment.
type Entry struct {
	Shard ids.ShardID
	// Generation is that of the log in the journal when the range was copied. Raising it there cancels the entry.
	Generation uint64
	// Base is the base offset of the segment, and Identity is the checksum in its header.
	Base     ids.Offset
	Identity uint32
	// Position is the byte position of Data in the segment's file.
	Position int64
	Data     []byte
}

// End returns the byte position after the entry's data.
func (e *Entry) End() int64 { return e.Position + int64(len(e.Data)) }

// AppendHeader appends e to dst, except for its data. The caller must append exactly size bytes of data next.
func AppendHeader(dst []byte, e *Entry, size int) []byte {
	dst = append(dst, e.Shard.Topic[:]...)
	dst = binary.BigEndian.AppendUint32(dst, uint32(e.Shard.Partition))
	dst = append(dst, byte(e.Shard.Kind))
	dst = binary.BigEndian.AppendUint64(dst, e.Generation)
	dst = binary.BigEndian.AppendUint64(dst, uint64(e.Base))
	dst = binary.BigEndian.AppendUint32(dst, e.Identity)
	dst = binary.BigEndian.AppendUint64(dst, uint64(e.Position))
	return binary.BigEndian.AppendUint32(dst, uint32(size))
}

// parseEntries appends the entries of a round to dst. Their data refers to b.
func parseEntries(dst []Entry, b []byte) ([]Entry, error) {
	for len(b) > 0 {
		if len(b) < EntryHeaderBytes {
			return dst, errEntry
		}
		e := Entry{
			Shard: ids.ShardID{
				Topic: ids.TopicID(b), Partition: int32(binary.BigEndian.Uint32(b[16:])), Kind: ids.LogKind(b[20]),
			},
			Generation: binary.BigEndian.Uint64(b[21:]),
			Base:       ids.Offset(binary.BigEndian.Uint64(b[29:])),
			Identity:   binary.BigEndian.Uint32(b[37:]),
			Position:   int64(binary.BigEndian.Uint64(b[41:])),
		}
		size := int64(binary.BigEndian.Uint32(b[49:]))
		b = b[EntryHeaderBytes:]
		validName := e.Shard.Kind.Valid() && e.Shard.Partition >= 0 && e.Base >= 0
		validRange := e.Position >= 0 && e.Position <= math.MaxUint32 && size <= int64(len(b))
		if !validName || !validRange {
			return dst, errEntry
		}
		e.Data, b = b[:size:size], b[size:]
		dst = append(dst, e)
	}
	return dst, nil
}

// latest returns the entries of one log that have its highest generation, in the order of their segments and positions.
// An entry of a later generation proves that the earlier ones were cancelled, even if the journal has been lost.
func latest(entries []Entry) []Entry {
	newest := slices.MaxFunc(entries, func(a, b Entry) int { return cmp.Compare(a.Generation, b.Generation) }).Generation
	entries = slices.DeleteFunc(entries, func(e Entry) bool { return e.Generation < newest })
	slices.SortStableFunc(entries, func(a, b Entry) int {
		return cmp.Or(cmp.Compare(a.Base, b.Base), cmp.Compare(a.Identity, b.Identity), cmp.Compare(a.Position, b.Position))
	})
	return entries
}

// BySegment splits the entries of a log, as Load returns them, into those of each segment.
func BySegment(entries []Entry) iter.Seq[[]Entry] {
	return func(yield func([]Entry) bool) {
		for rest := entries; len(rest) > 0; {
			n := 1
			for n < len(rest) && rest[n].Base == rest[0].Base && rest[n].Identity == rest[0].Identity {
				n++
			}
			if !yield(rest[:n]) {
				return
			}
			rest = rest[n:]
		}
	}
}

// Runs joins the adjacent entries of one segment, so that they need few writes. It yields the position and the bytes of
// each run, which are valid until the next one.
func Runs(entries []Entry) iter.Seq2[int64, []byte] {
	return func(yield func(int64, []byte) bool) {
		var run []byte
		for rest := entries; len(rest) > 0; {
			position := rest[0].Position
			for run = run[:0]; len(rest) > 0 && len(run) < maxRunBytes; rest = rest[1:] {
				if rest[0].Position != position+int64(len(run)) {
					break
				}
				run = append(run, rest[0].Data...)
			}
			if !yield(position, run) {
				return
			}
		}
	}
}
