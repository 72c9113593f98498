package log

import (
	"hash/crc32"
	"math"
	"sort"
	"sync/atomic"

	"github.com/felixlog/felix/log/recordbatch"
)

// batchPrefixBytes is the size of the leading batch fields that the batch CRC does not cover: base offset, length,
// leader epoch, magic and the CRC itself. The index stores separate checksums for them.
const batchPrefixBytes = 21

// entryMemory is the size of an indexEntry in bytes.
const entryMemory = 24

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// noTimestamp is the maximum timestamp of an empty segment. It is less than every real timestamp.
const noTimestamp = math.MinInt64

// indexEntry maps an offset to the file position of a batch. The batches from one entry to the next form a block.
type indexEntry struct {
	rel          uint32 // the batch's base offset, relative to the segment's
	pos          uint32 // file position of the batch
	prevBlockCRC uint32 // prefix checksum of the previous block; 0 in the first entry
	// verifiedAt is the cacheTime at which the block was last written or verified, or 0. It is accessed atomically and
	// is not stored.
	verifiedAt uint32
	// maxTimestampBefore is the largest timestamp of the segment's earlier batches, or noTimestamp.
	maxTimestampBefore int64
}

// index is a segment's combined sparse offset and time index. The first batch always has an entry. It supports one
// writer and concurrent lock-free readers.
type index struct {
	entries atomic.Pointer[[]indexEntry] // only the first count elements are valid
	count   atomic.Int32
	aborted atomic.Pointer[[]AbortedTransaction]

	// These fields belong to the writer and are immutable after the segment is rolled.
	blockCRC     uint32 // running checksum over the batch prefixes of the last block
	prefixCRC    uint32 // running checksum over all batch prefixes in the segment
	lastEntryPos int64  // file position in the last entry, or -1
	maxTimestamp int64
}

func newIndex() *index { return &index{lastEntryPos: -1, maxTimestamp: noTimestamp} }

// add records a batch with relative offset rel at file position pos. It creates an entry if pos is at least interval
// bytes past the previous one.
func (x *index) add(rel, pos int64, batch []byte, h *recordbatch.Header, interval int64) {
	if x.lastEntryPos < 0 || pos-x.lastEntryPos >= interval {
		x.push(indexEntry{
			rel: uint32(rel), pos: uint32(pos), prevBlockCRC: x.blockCRC, maxTimestampBefore: x.maxTimestamp,
		})
		x.lastEntryPos = pos
		x.blockCRC = 0
	}
	x.blockCRC = crc32.Update(x.blockCRC, castagnoli, batch[:batchPrefixBytes])
	x.prefixCRC = crc32.Update(x.prefixCRC, castagnoli, batch[:batchPrefixBytes])
	x.maxTimestamp = max(x.maxTimestamp, h.MaxTimestamp)
}

func (x *index) push(e indexEntry) {
	n := int(x.count.Load())
	list := x.entries.Load()
	if list == nil || n == len(*list) {
		grown := make([]indexEntry, max(2, 2*n))
		for i := range n {
			old := &(*list)[i]
			grown[i] = indexEntry{
				rel: old.rel, pos: old.pos, prevBlockCRC: old.prevBlockCRC, maxTimestampBefore: old.maxTimestampBefore,
				verifiedAt: atomic.LoadUint32(&old.verifiedAt),
			}
		}
		list = &grown
		x.entries.Store(list)
	}
	(*list)[n] = e
	x.count.Store(int32(n + 1)) // publishes the entry
}

// view returns an immutable snapshot of the entries.
func (x *index) view() []indexEntry {
	n := int(x.count.Load())
	if n == 0 {
		return nil
	}
	return (*x.entries.Load())[:n] // the list may be newer than the count, never older
}

// memory returns the bytes allocated for entries.
func (x *index) memory() int64 {
	if list := x.entries.Load(); list != nil {
		return int64(len(*list)*entryMemory + cap(x.abortedView())*abortedBytes)
	}
	return 0
}

// floorOffset returns the index of the last entry with a relative offset <= rel, or -1.
func floorOffset(list []indexEntry, rel int64) int {
	return sort.Search(len(list), func(i int) bool { return int64(list[i].rel) > rel }) - 1
}

// floorPosition returns the index of the last entry with a file position <= pos, or -1.
func floorPosition(list []indexEntry, pos int64) int {
	return sort.Search(len(list), func(i int) bool { return int64(list[i].pos) > pos }) - 1
}

// floorTime returns the index of the first block that can contain a timestamp >= ts, or -1 if list is empty.
func floorTime(list []indexEntry, ts int64) int {
	return sort.Search(len(list), func(i int) bool { return list[i].maxTimestampBefore >= ts }) - 1
}
