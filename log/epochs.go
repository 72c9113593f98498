package log

import (
	"sort"

	"github.com/felixlog/felix/internal/ids"
)

// epochStart records the first offset of a leader epoch.
type epochStart struct {
	epoch  ids.LeaderEpoch
	offset ids.Offset
}

// epochTable is a log's leader epoch history (KIP-101), sorted by epoch and offset. It is copy-on-write, so readers
// need no lock.
type epochTable []epochStart

// with returns the table after a batch of epoch was appended at offset.
func (t epochTable) with(epoch ids.LeaderEpoch, offset ids.Offset) epochTable {
	if len(t) > 0 && t[len(t)-1].epoch >= epoch {
		return t
	}
	return append(t[:len(t):len(t)], epochStart{epoch, offset})
}

// latest returns the newest epoch, -1 if there is none.
func (t epochTable) latest() ids.LeaderEpoch {
	if len(t) == 0 {
		return ids.NoEpoch
	}
	return t[len(t)-1].epoch
}

// at returns the epoch of the record at off, -1 if the table does not reach back that far.
func (t epochTable) at(off ids.Offset) ids.LeaderEpoch {
	i := sort.Search(len(t), func(i int) bool { return t[i].offset > off }) - 1
	if i < 0 {
		return ids.NoEpoch
	}
	return t[i].epoch
}

// endOf implements OffsetForLeaderEpoch. It returns the largest known epoch <= e and its end offset, which is end for
// the latest epoch. If e precedes all known epochs, it returns e and the first known start offset. If e is newer than
// all of them, it returns (-1, -1).
func (t epochTable) endOf(e ids.LeaderEpoch, end ids.Offset) (ids.LeaderEpoch, ids.Offset) {
	if len(t) == 0 || e > t.latest() || e < 0 {
		return ids.NoEpoch, ids.NoOffset
	}
	i := sort.Search(len(t), func(i int) bool { return t[i].epoch > e }) - 1
	switch {
	case i < 0:
		return e, t[0].offset
	case i == len(t)-1:
		return t[i].epoch, end
	default:
		return t[i].epoch, t[i+1].offset
	}
}

// truncated returns t without the epochs that start at or after end.
func (t epochTable) truncated(end ids.Offset) epochTable {
	i := sort.Search(len(t), func(i int) bool { return t[i].offset >= end })
	return t[:i:i]
}

// from returns t trimmed to offsets >= start. The epoch that contains start is adjusted to begin there.
func (t epochTable) from(start ids.Offset) epochTable {
	i := sort.Search(len(t), func(i int) bool { return t[i].offset > start }) - 1
	if i < 0 || i == 0 && t[0].offset == start {
		return t
	}
	kept := make(epochTable, len(t)-i)
	copy(kept, t[i:])
	kept[0].offset = start
	return kept
}

// between returns t trimmed to the offsets [from, limit), without epochs that have no records there.
func (t epochTable) between(from, limit ids.Offset) epochTable {
	// If all records were deleted, the table starts with their epoch, at the offset where a later one may start too.
	if len(t) > 0 {
		from = max(from, t[0].offset)
	}
	return t.from(from).truncated(limit)
}
