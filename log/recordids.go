package log

import (
	"crypto/sha256"
	"encoding/binary"
	"hash/crc32"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

const (
	// MaxRecordIDs is the number of remembered record IDs at which a log rejects new ones.
	MaxRecordIDs = 1_000_000
	// recordIDMemoryBytes is the size of an entry and its average share of the index.
	recordIDMemoryBytes = 72
	// recordIDsPerChunk is the length of a full chunk of a recordIDList.
	recordIDsPerChunk = 256
	// expiryStep limits the IDs that are removed under one acquisition of Log.mu.
	expiryStep = 1024
	// indexShrinkFactor is how many times larger than necessary the index may be. A Go map never shrinks.
	indexShrinkFactor = 16

	// A follower or a standby can receive an ID before it learns that the window was raised for it. It therefore keeps up
	// to maxSpareIDs beyond the window, until they are spareTime old.
	spareTime   = 2 * time.Minute
	maxSpareIDs = 1 << 16
	// Once more than this part of the account is used, a log keeps only minSpareIDs.
	spareMemoryDivisor = 8
	minSpareIDs        = 1 << 10
)

// The producer epochs that mark the batch of a record with an ID. Native producers have epoch 0. See FORMAT.md.
const (
	// epochStamped means that the record's timestamp is the time of the write.
	epochStamped = 1
	// epochOwnTimestamp means that the sender chose the timestamp. The batch's base timestamp is the time of the write.
	epochOwnTimestamp = 2
)

// RecordID identifies a record that must be stored only once. The zero value is not a valid ID.
type RecordID struct {
	// Hash covers the key and the ID. It includes the NativeProducer bit, which Kafka producers cannot set.
	Hash int64
	// Checksum covers the value too. It is not negative.
	Checksum int32
}

// NewRecordID returns the RecordID of a record. A nil key or value differs from an empty one.
func NewRecordID(id string, key, value []byte) RecordID {
	b := binary.BigEndian.AppendUint32(make([]byte, 0, 256), lengthOrNull(key))
	b = binary.BigEndian.AppendUint32(append(b, key...), uint32(len(id)))
	sum := sha256.Sum256(append(b, id...))
	// The checksum starts from further bits of the digest. Two IDs with the same Hash are therefore reported as a reuse,
	// and not as a repeat, even if their values are equal.
	crc := crc32.Update(binary.BigEndian.Uint32(sum[8:])^lengthOrNull(value), castagnoli, value)
	return RecordID{
		Hash: NativeProducer | int64(binary.BigEndian.Uint64(sum[:])>>2), Checksum: int32(crc & math.MaxInt32),
	}
}

func lengthOrNull(b []byte) uint32 {
	if b == nil {
		return math.MaxUint32
	}
	return uint32(len(b))
}

// Valid reports whether NewRecordID can have returned id.
func (id RecordID) Valid() bool { return IsNativeProducer(id.Hash) && id.Checksum >= 0 }

// AppendBatch appends the batch that stores r under id to dst. nowMs is the time of the write, from which the ID
// expires. timestampMs is the timestamp of the record. It replaces o.Producer.
func (id RecordID) AppendBatch(
	dst []byte, o recordbatch.BuilderOptions, r *recordbatch.Record, timestampMs, nowMs int64,
) ([]byte, error) {
	o.Producer = &recordbatch.Producer{ID: id.Hash, Epoch: epochStamped, BaseSequence: id.Checksum}
	if timestampMs != nowMs {
		o.Producer.Epoch = epochOwnTimestamp
	}
	var b recordbatch.Builder
	b.Reset(dst, o)
	b.SetBaseTimestamp(nowMs)
	b.AppendBody(timestampMs, r.Body())
	return b.Build()
}

// hasRecordID reports whether the producer fields of h hold a RecordID. A mirror copies any batch of its source, so
// this checks the form of the batch too.
func hasRecordID(h *recordbatch.Header) bool {
	return isRecordIDProducer(h.ProducerID, h.ProducerEpoch) && h.LastOffsetDelta == 0 && !h.IsTransactional()
}

func isRecordIDProducer(id int64, epoch int16) bool {
	return IsNativeProducer(id) && (epoch == epochStamped || epoch == epochOwnTimestamp)
}

// recordIDEntry is a remembered ID, with the position of its record. Times are in Unix milliseconds.
type recordIDEntry struct {
	RecordID
	offset    ids.Offset
	timestamp int64 // of the record
	written   int64
}

// recordIDList holds entries in the order of their offsets. An entry never changes, so a clone can be read without a
// lock while the original grows and expires.
type recordIDList struct {
	chunks [][]recordIDEntry // all but the last are full
	head   int               // index of the first entry in chunks[0]
	n      int
	idLimits
}

// idLimits selects the entries of a table. The times are those of writes.
type idLimits struct {
	// expired is the latest time whose IDs are no longer remembered. The list may still hold such entries.
	expired int64
	// useless is the latest time whose IDs are not even kept as spares. It is not after expired.
	useless    int64
	maxEntries int // 0 for a table that only serves an inspection
}

func (l *recordIDList) at(i int) *recordIDEntry {
	i += l.head
	return &l.chunks[i/recordIDsPerChunk][i%recordIDsPerChunk]
}

func (l *recordIDList) push(e recordIDEntry) {
	if (l.head+l.n)%recordIDsPerChunk == 0 {
		// The first chunk grows on demand, so that a log with few IDs stays small.
		l.chunks = append(l.chunks, make([]recordIDEntry, 0, min(l.n, recordIDsPerChunk)))
	}
	last := &l.chunks[len(l.chunks)-1]
	*last = append(*last, e)
	l.n++
}

func (l *recordIDList) pop() {
	l.head++
	l.n--
	if l.head == recordIDsPerChunk {
		l.chunks[0] = nil
		l.chunks, l.head = l.chunks[1:], 0
	}
}

func (l *recordIDList) clone() recordIDList {
	c := *l
	c.chunks = slices.Clone(l.chunks)
	return c
}

// below yields the remembered and spare entries whose offsets precede end.
func (l *recordIDList) below(end ids.Offset) iter.Seq[*recordIDEntry] {
	return func(yield func(*recordIDEntry) bool) {
		for i := range l.n {
			if e := l.at(i); e.offset < end && e.written > l.useless && !yield(e) {
				return
			}
		}
	}
}

// recordIDTable remembers the IDs of a log's records for Config.IDWindow. Nothing is evicted earlier, because a repeat
// would then be stored again. It is guarded by Log.mu.
type recordIDTable struct {
	recordIDList
	// index holds the serial number of each hash's latest entry. Unlike an int64, the key needs no padding.
	index  map[[8]byte]uint32
	first  uint32 // serial number of the first entry; it wraps around
	peak   int    // the most entries that index has had
	memory *budget.Budget
}

func indexKey(hash int64) (key [8]byte) {
	binary.LittleEndian.PutUint64(key[:], uint64(hash))
	return key
}

// find returns the entry for hash, or nil if it is not remembered.
func (t *recordIDTable) find(hash int64) *recordIDEntry {
	serial, ok := t.index[indexKey(hash)]
	if !ok {
		return nil
	}
	if e := t.at(int(serial - t.first)); e.written > t.expired {
		return e
	}
	return nil
}

// apply remembers the ID of a stored batch. now is in Unix milliseconds.
func (t *recordIDTable) apply(h *recordbatch.Header, now int64) {
	written := h.MaxTimestamp
	if h.ProducerEpoch == epochOwnTimestamp {
		// For a tombstone, compaction replaces this with the delete horizon. That is later, so the ID is not lost.
		written = h.BaseTimestamp
	}
	t.add(recordIDEntry{
		RecordID: RecordID{h.ProducerID, h.BaseSequence}, offset: ids.Offset(h.BaseOffset), timestamp: h.MaxTimestamp,
		// Entries are removed in order, so one with a time in the future would keep all later ones.
		written: min(written, now),
	})
}

// add ignores a useless entry, so that copying or replaying a long log needs only the memory for one window.
func (t *recordIDTable) add(e recordIDEntry) {
	if e.written <= t.useless {
		return
	}
	// The leader that accepted e had room for it, so the oldest entry had expired there, under a shorter window.
	if t.maxEntries > 0 && t.n >= t.maxEntries {
		t.removeFirst()
		t.memory.Release(recordIDMemoryBytes)
	}
	if t.index == nil {
		t.index = map[[8]byte]uint32{}
	}
	t.index[indexKey(e.Hash)] = t.first + uint32(t.n)
	t.push(e)
	t.peak = max(t.peak, t.n)
	t.memory.Charge(recordIDMemoryBytes)
}

func (t *recordIDTable) removeFirst() {
	// The ID may have been stored again since it expired, and the index then refers to that entry.
	if key := indexKey(t.at(0).Hash); t.index[key] == t.first {
		delete(t.index, key)
	}
	t.pop()
	t.first++
}

// maxSpares returns the size up to which the table keeps spare IDs. An idle log checks that only now and then, so all
// spares together must leave most of the account to the new IDs of other logs.
func (t *recordIDTable) maxSpares() int {
	spares := min(maxSpareIDs, t.maxEntries/2)
	switch {
	case t.memory.Low():
		return 0
	case t.memory != nil && t.memory.Used() > t.memory.Limit()/spareMemoryDivisor:
		return min(spares, minSpareIDs)
	}
	return spares
}

// removeExpired removes up to limit entries, and reports whether it removed that many.
func (t *recordIDTable) removeExpired(limit int) (more bool) {
	spares, removed := t.maxSpares(), 0
	for ; removed < limit && t.n > 0; removed++ {
		if written := t.at(0).written; written > t.expired || written > t.useless && t.n <= spares {
			break
		}
		t.removeFirst()
	}
	t.memory.Release(int64(removed) * recordIDMemoryBytes)
	switch {
	case t.n == 0:
		t.chunks, t.head, t.index, t.peak = nil, 0, nil, 0
	case t.n < t.peak/indexShrinkFactor:
		t.index, t.peak = make(map[[8]byte]uint32, t.n), t.n
		for i := range t.n {
			t.index[indexKey(t.at(i).Hash)] = t.first + uint32(i)
		}
	}
	return removed == limit
}

// setRecordIDMemory moves the charge for the IDs to memory. Both t and memory may be nil.
func (t *producerTable) setRecordIDMemory(memory *budget.Budget) {
	if t != nil {
		t.recordIDs.memory.Move(memory, int64(t.recordIDs.n)*recordIDMemoryBytes)
		t.recordIDs.memory = memory
	}
}

// idLimitsLocked returns the limits at the current time.
func (l *Log) idLimitsLocked() idLimits {
	now, expired := l.shared.nowMs(), int64(math.MaxInt64)
	if l.cfg.IDWindow > 0 {
		expired = now - l.cfg.IDWindow.Milliseconds()
	}
	return idLimits{expired, min(expired, now-spareTime.Milliseconds()), l.shared.maxRecordIDs}
}

// expireRecordIDsLocked performs one step of the expiry, and reports whether another one is needed.
func (l *Log) expireRecordIDsLocked() (more bool) {
	t := &l.producers.recordIDs
	t.idLimits = l.idLimitsLocked()
	more = t.removeExpired(expiryStep)
	l.recordIDs.Store(int32(t.n))
	return more
}

// expireRecordIDs frees the memory of expired IDs, in steps between which appends can run.
func (l *Log) expireRecordIDs() {
	for more := l.RecordIDs() > 0; more; {
		l.mu.Lock()
		more = l.expireRecordIDsLocked()
		l.mu.Unlock()
	}
}

// checkRecordIDLocked returns the result for a client's batch whose ID is remembered. For a new ID it returns the zero
// result, or an error if the ID cannot be remembered.
//
// Unlike a sequence number, an ID means the same in every cluster, so it also matches a batch that a mirror has copied.
func (l *Log) checkRecordIDLocked(h *recordbatch.Header) (AppendResult, error) {
	l.expireRecordIDsLocked()
	t := &l.producers.recordIDs
	if e := t.find(h.ProducerID); e != nil {
		return AppendResult{
			Base: e.offset, Next: e.offset + 1, MaxTimestamp: e.timestamp, Duplicate: true,
			Reused: e.Checksum != h.BaseSequence,
		}, nil
	}
	const remedy = "retry when older IDs have expired, or lower the topic's felix.id.window.ms, which is %d"
	switch window := l.cfg.IDWindow.Milliseconds(); {
	case window <= 0:
		return AppendResult{}, errcode.New(errcode.NotReady, "log: felix.id.window.ms is 0 on the partition's leader")
	case t.n >= l.shared.maxRecordIDs:
		return AppendResult{}, errcode.Newf(errcode.LimitExceeded, "log: the partition remembers %d record IDs, which is "+
			"the limit for any memory budget: add partitions, "+remedy, t.n, window)
	case !t.memory.Admit(recordIDMemoryBytes):
		return AppendResult{}, errcode.Newf(errcode.LimitExceeded, "log: the share of record_ids memory for the topic's "+
			"owner is full: raise memory_budget_bytes, "+remedy, window)
	}
	return AppendResult{}, nil
}

// RecordIDs returns the number of record IDs in memory, without locking.
func (l *Log) RecordIDs() int { return int(l.recordIDs.Load()) }
