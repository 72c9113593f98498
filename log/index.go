package log

import (
	"hash/crc32"
	"math"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/felixlog/felix/internal/budget"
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

// entryList holds the entries of an index that are in memory. Only count and the elements after it change.
type entryList struct {
	// omitted is the number of leading entries that are only in the segment's entries file, and chain is their running
	// checksum. The last entry is never omitted.
	omitted int
	chain   uint32
	list    []indexEntry // only the first count elements are valid
	count   atomic.Int32
}

// newEntryList returns a list of copies of the given entries, with space for spare more.
func newEntryList(omitted int, chain uint32, spare int, parts ...[]indexEntry) *entryList {
	n := 0
	for _, part := range parts {
		n += len(part)
	}
	e := &entryList{omitted: omitted, chain: chain, list: make([]indexEntry, 0, n+spare)}
	for _, part := range parts {
		for i := range part {
			old := &part[i]
			e.list = append(e.list, indexEntry{
				rel: old.rel, pos: old.pos, prevBlockCRC: old.prevBlockCRC, maxTimestampBefore: old.maxTimestampBefore,
				verifiedAt: atomic.LoadUint32(&old.verifiedAt),
			})
		}
	}
	e.list = e.list[:n+spare]
	e.count.Store(int32(n))
	return e
}

// view returns an immutable snapshot of the entries.
func (e *entryList) view() []indexEntry { return e.list[:e.count.Load()] }

// covers reports whether the block of the relative offset rel, and all later ones, are in the list.
func (e *entryList) covers(rel int64) bool { return e.omitted == 0 || int64(e.list[0].rel) <= rel }

// noEntries is the list of an empty index. It has no space, so it is never written.
var noEntries entryList

// index is a segment's combined sparse offset and time index. The first batch always has an entry. It supports one
// writer and concurrent lock-free readers. The index of a segment that is not sealed may omit its oldest entries, so
// readers use logCheckpoints.entriesFrom.
type index struct {
	entries atomic.Pointer[entryList] // replaced under mu
	aborted atomic.Pointer[[]AbortedTransaction]

	// These fields belong to the writer and are immutable after the segment is rolled.
	blockCRC     uint32 // running checksum over the batch prefixes of the last block
	prefixCRC    uint32 // running checksum over all batch prefixes in the segment
	lastEntryPos int64  // file position in the last entry, or -1
	maxTimestamp int64

	mu sync.Mutex
	// stored is the number of leading entries that may be omitted, and storedChain is their running checksum. They
	// change only while logCheckpoints.mu is held too.
	stored      int
	storedChain uint32
	budget      *budget.Budget // is charged until the segment is sealed; the indexCache takes over then
	charged     int64
}

func newIndex() *index {
	x := &index{lastEntryPos: -1, maxTimestamp: noTimestamp}
	x.entries.Store(&noEntries)
	return x
}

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

func (x *index) push(entry indexEntry) {
	x.mu.Lock()
	defer x.mu.Unlock()
	e := x.entries.Load()
	n := int(e.count.Load())
	if n == len(e.list) {
		e = newEntryList(e.omitted, e.chain, max(2, n/2), e.list)
		x.replaceLocked(e)
	}
	e.list[n] = entry
	e.count.Store(int32(n + 1)) // publishes the entry
}

func (x *index) replaceLocked(e *entryList) {
	x.entries.Store(e)
	x.chargeLocked()
}

// chargeLocked brings the charge to x.budget up to date.
func (x *index) chargeLocked() {
	if x.budget != nil {
		now := x.memory()
		x.budget.Charge(now - x.charged)
		x.charged = now
	}
}

// setBudget moves the charge for x to b, which may be nil.
func (x *index) setBudget(b *budget.Budget) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.budget.Release(x.charged)
	x.budget, x.charged = b, 0
	x.chargeLocked()
}

// evictStored frees the entries that are in the entries file. Readers keep their snapshots.
func (x *index) evictStored() {
	x.mu.Lock()
	defer x.mu.Unlock()
	if e := x.entries.Load(); e.omitted < x.stored {
		x.replaceLocked(newEntryList(x.stored, x.storedChain, 0, e.view()[x.stored-e.omitted:]))
	}
}

// release ends the charge for the index of a segment that has left its log without being sealed.
func (x *index) release() {
	x.evictStored() // the indexCache may still refer to x
	x.setBudget(nil)
}

// view returns an immutable snapshot of the entries that are in memory.
func (x *index) view() []indexEntry { return x.entries.Load().view() }

// memory returns the bytes allocated for entries.
func (x *index) memory() int64 {
	return int64(len(x.entries.Load().list)*entryMemory + cap(x.abortedView())*abortedBytes)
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
