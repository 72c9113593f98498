package queue

import (
	"container/heap"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"iter"
	"maps"
	"math"
	"math/bits"
	"slices"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/sorted"
)

// Approximate memory of a keyIndex, in bytes, apart from the contents of its slices.
const (
	keyBlockBytes = 112
	keyBytes      = 96
	runnableBytes = 16
	// maxPendingBytes is the most that one more pending job can add, if it shares a block with others.
	maxPendingBytes = keyBytes + runnableBytes + 32
)

// keyHash identifies a record's key.
type keyHash uint64

// noKey is the hash of a null key, which never holds a job back.
const noKey keyHash = 0

// hashKey is stored, so it must never change. Finding another key with a given hash takes 2^64 attempts.
func hashKey(key []byte) keyHash {
	// An empty key is a key like any other, as it is for compaction.
	if key == nil {
		return noKey
	}
	sum := sha256.Sum256(key)
	// The hash of a real key must not be noKey.
	return max(keyHash(binary.BigEndian.Uint64(sum[:])), 1)
}

// keyBlock holds the keys of the pending and active jobs among blockOffsets consecutive offsets. Each bitmap has one
// bit for each offset.
type keyBlock struct {
	pending, active uint64
	redriven        uint64 // a subset of pending

	hashed uint64    // the offsets in hashes; pending and active together, except during the replay
	hashes []keyHash // in offset order
	added  bool      // the stored hashes lack one of these
}

func bitOf(offset ids.Offset) uint64 { return 1 << (offset % blockOffsets) }

func (b *keyBlock) index(bit uint64) int { return bits.OnesCount64(b.hashed & (bit - 1)) }

// offsetsIn iterates in ascending order over the offsets of a bitmap.
func offsetsIn(base ids.Offset, bitmap uint64) iter.Seq[ids.Offset] {
	return func(yield func(ids.Offset) bool) {
		for ; bitmap != 0 && yield(base+ids.Offset(bits.TrailingZeros64(bitmap))); bitmap &= bitmap - 1 {
		}
	}
}

// keyState holds the unfinished jobs of one key, other than those that wait for their first delivery time.
type keyState struct {
	active  ids.Offset // or NoOffset
	pending offsetHeap
}

// offsetHeap is a min-heap. Delayed and redriven jobs join a key in any order.
type offsetHeap []ids.Offset

func (h offsetHeap) Len() int           { return len(h) }
func (h offsetHeap) Less(i, j int) bool { return h[i] < h[j] }
func (h offsetHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }

// Push and Pop complete heap.Interface. The index calls only heap.Fix, because boxing an offset would allocate.
func (*offsetHeap) Push(any) { panic("unused") }
func (*offsetHeap) Pop() any { panic("unused") }

// keyIndex holds the keys of a group's jobs, by offset and by key. It is empty unless the group is or was ordered. See
// order.go.
type keyIndex struct {
	blocks sorted.Map[ids.Offset, *keyBlock] // by base offset
	keys   map[keyHash]*keyState
	// runnable has the lowest pending job of each key without an active job, and all pending jobs without a key.
	runnable sorted.Set[ids.Offset]

	pending  int
	peakKeys int
	bytes    int64 // of blocks and keys
}

func newKeyIndex() keyIndex {
	return keyIndex{blocks: sorted.NewMap[ids.Offset, *keyBlock](), runnable: sorted.NewSet[ids.Offset]()}
}

func (x *keyIndex) totalBytes() int64 { return x.bytes + int64(x.runnable.Len())*runnableBytes }

// block returns the block of offset, or an empty one that must not be modified.
func (x *keyIndex) block(offset ids.Offset) *keyBlock {
	if b, ok := x.blocks.Get(blockBase(offset)); ok {
		return b
	}
	return &emptyKeyBlock
}

var emptyKeyBlock keyBlock

func (x *keyIndex) ensureBlock(offset ids.Offset) *keyBlock {
	b, ok := x.blocks.Get(blockBase(offset))
	if !ok {
		b = new(keyBlock)
		x.blocks.Set(blockBase(offset), b)
		x.bytes += keyBlockBytes
	}
	return b
}

func (x *keyIndex) deleteBlock(base ids.Offset) {
	if b, ok := x.blocks.Delete(base); ok {
		x.setHashes(b, 0, nil)
		x.bytes -= keyBlockBytes
	}
}

func (x *keyIndex) isPending(offset ids.Offset) bool {
	return x.block(offset).pending&bitOf(offset) != 0
}

func (x *keyIndex) isActive(offset ids.Offset) bool { return x.block(offset).active&bitOf(offset) != 0 }

// trimmed returns s, or a smaller copy if most of its capacity is unused.
func trimmed[S ~[]E, E any](s S) S {
	if len(s) <= cap(s)/4 {
		return append(S(nil), s...)
	}
	return s
}

func (x *keyIndex) setHashes(b *keyBlock, hashed uint64, hashes []keyHash) {
	x.bytes += 8 * int64(cap(hashes)-cap(b.hashes))
	b.hashed, b.hashes = hashed, hashes
}

// forget removes an offset from its block.
func (x *keyIndex) forget(b *keyBlock, bit uint64) {
	b.pending, b.active, b.redriven = b.pending&^bit, b.active&^bit, b.redriven&^bit
	// After a repair, a block can list a job whose hash was lost. The index would then be that of another job's hash.
	if b.hashed&bit != 0 {
		i := b.index(bit)
		x.setHashes(b, b.hashed&^bit, trimmed(slices.Delete(b.hashes, i, i+1)))
	}
}

func (x *keyIndex) setPending(k *keyState, pending offsetHeap) {
	x.bytes += 8 * int64(cap(pending)-cap(k.pending))
	k.pending = pending
}

func (x *keyIndex) ensureKey(hash keyHash) *keyState {
	k := x.keys[hash]
	if k == nil {
		if x.keys == nil {
			x.keys = map[keyHash]*keyState{}
		}
		k = &keyState{active: ids.NoOffset}
		x.keys[hash] = k
		x.bytes, x.peakKeys = x.bytes+keyBytes, max(x.peakKeys, len(x.keys))
	}
	return k
}

// advance makes the next job of a key without an active job runnable, or deletes the key if it has none.
func (x *keyIndex) advance(hash keyHash, k *keyState) {
	const minKeys = 32
	switch {
	case k.active != ids.NoOffset:
		// The key's pending jobs stay blocked until release calls this again.
	case len(k.pending) > 0:
		x.runnable.Insert(k.pending[0])
	default:
		x.setPending(k, nil)
		delete(x.keys, hash)
		x.bytes -= keyBytes
		if x.peakKeys > max(4*len(x.keys), minKeys) { // a map keeps its peak size
			x.keys, x.peakKeys = maps.Collect(maps.All(x.keys)), len(x.keys)
		}
	}
}

// add adds a pending job at an offset that has none.
func (x *keyIndex) add(offset ids.Offset, hash keyHash, redriven bool) {
	b, bit := x.ensureBlock(offset), bitOf(offset)
	x.setHashes(b, b.hashed|bit, slices.Insert(b.hashes, b.index(bit), hash))
	b.pending, b.added = b.pending|bit, true
	if redriven {
		b.redriven |= bit
	}
	x.enqueue(offset, hash)
}

func (x *keyIndex) enqueue(offset ids.Offset, hash keyHash) {
	x.pending++
	// Jobs without a key never wait for each other, so they share no keyState.
	if hash == noKey {
		x.runnable.Insert(offset)
		return
	}
	k := x.ensureKey(hash)
	if k.active == ids.NoOffset && len(k.pending) > 0 {
		x.runnable.Delete(k.pending[0]) // the new job may come before it
	}
	x.setPending(k, append(k.pending, offset))
	heap.Fix(&k.pending, len(k.pending)-1)
	x.advance(hash, k)
}

// blockerOf returns the job that a pending one, which is not runnable, waits for.
func (x *keyIndex) blockerOf(offset ids.Offset) ids.Offset {
	b := x.block(offset)
	k := x.keys[b.hashes[b.index(bitOf(offset))]]
	if k.active != ids.NoOffset {
		return k.active
	}
	return k.pending[0]
}

// take removes a pending job. That takes linear time unless it is the lowest of its key.
// With activate, the job must be runnable, and holds its key until release is called.
func (x *keyIndex) take(offset ids.Offset, activate bool) (redriven bool) {
	b, bit := x.block(offset), bitOf(offset)
	hash, redriven := b.hashes[b.index(bit)], b.redriven&bit != 0
	x.pending--
	x.runnable.Delete(offset)
	// A job without a key holds nothing once it is activated, so the index need not remember it.
	if activate && hash != noKey {
		b.pending, b.redriven, b.active = b.pending&^bit, b.redriven&^bit, b.active|bit
	} else {
		x.forget(b, bit)
	}
	if hash == noKey {
		return redriven
	}
	k := x.keys[hash]
	// Remove offset from the key's heap by moving the last element into its place.
	i, last := slices.Index(k.pending, offset), len(k.pending)-1
	k.pending[i] = k.pending[last]
	x.setPending(k, trimmed(k.pending[:last]))
	if i < last {
		heap.Fix(&k.pending, i)
	}
	if activate {
		k.active = offset
	}
	// If the job was dropped while its key was free, no release will follow to make the key's next job runnable.
	x.advance(hash, k)
	return redriven
}

// release frees the key of an active job.
func (x *keyIndex) release(offset ids.Offset) {
	b, bit := x.block(offset), bitOf(offset)
	hash := b.hashes[b.index(bit)]
	x.forget(b, bit)
	k := x.keys[hash]
	k.active = ids.NoOffset
	x.advance(hash, k)
}

// firstPending returns the lowest pending offset at or after the block of from, or math.MaxInt64. It can skip the jobs
// that were redriven.
func (x *keyIndex) firstPending(from ids.Offset, skipRedriven bool) ids.Offset {
	first := ids.Offset(math.MaxInt64)
	if x.pending == 0 {
		return first
	}
	x.blocks.Ascend(blockBase(from), func(base ids.Offset, b *keyBlock) bool {
		bitmap := b.pending
		if skipRedriven {
			bitmap &^= b.redriven
		}
		if bitmap != 0 {
			first = base + ids.Offset(bits.TrailingZeros64(bitmap))
		}
		return bitmap == 0
	})
	return first
}

// blocker returns the active job with the most pending jobs behind it, and their number, which may be 0.
func (x *keyIndex) blocker() (offset ids.Offset, blocked int) {
	for _, k := range x.keys {
		n := len(k.pending)
		// A key without an active job waits only for a poll. The lower offset wins a tie, so that the result does not
		// depend on the order of the map.
		if k.active != ids.NoOffset && n > 0 && (n > blocked || n == blocked && k.active < offset) {
			offset, blocked = k.active, n
		}
	}
	return offset, blocked
}

// putKeys writes the block's keys, in the same batch as its jobs. The hashes are large, so they are written only when
// one was added. See FORMAT.md.
func (b block) putKeys() {
	g := b.g
	keys, ok := g.keys.blocks.Get(b.base)
	// An unordered queue has no blocks of keys, and so writes none of these records.
	if !ok {
		return
	}
	// Without the tombstones, compaction would keep two records for every block that has ever had a job.
	if keys.pending|keys.active == 0 {
		g.keys.deleteBlock(b.base)
		g.put(keyStatesRecord, b.base, nil)
		g.put(keyHashesRecord, b.base, nil)
		return
	}
	if keys.added {
		value := binary.BigEndian.AppendUint64(g.m.value[:0], keys.hashed)
		for _, hash := range keys.hashes {
			value = binary.BigEndian.AppendUint64(value, uint64(hash))
		}
		g.put(keyHashesRecord, b.base, value)
		keys.added = false
	}
	value := g.m.value[:0]
	for _, bitmap := range []uint64{keys.pending, keys.active, keys.redriven} {
		value = binary.BigEndian.AppendUint64(value, bitmap)
	}
	g.put(keyStatesRecord, b.base, value)
}

var errInvalidKeys = errors.New("invalid block of queue keys")

// applyKeys replays a keyStatesRecord or a keyHashesRecord, whose value is nil for a tombstone. The keys take effect in
// loadKeys, because compaction can change the order of the records.
func (b block) applyKeys(t recordType, value []byte) error {
	x := &b.g.keys
	word := func(i int) uint64 {
		if value == nil {
			return 0
		}
		return binary.BigEndian.Uint64(value[8*i:])
	}
	// Apply has checked the size of a keyStatesRecord, which is fixed.
	wrongSize := t == keyHashesRecord && value != nil && (len(value) < 8 || len(value) != 8+8*bits.OnesCount64(word(0)))
	if b.base%blockOffsets != 0 || wrongSize {
		return errInvalidKeys
	}
	defer b.g.chargeJobs()
	keys := x.ensureBlock(b.base)
	if t == keyStatesRecord {
		// The masks restore the block's invariants if the record is damaged.
		keys.pending, keys.active, keys.redriven = word(0), word(1)&^word(0), word(2)&word(0)
	} else {
		hashes := make([]keyHash, bits.OnesCount64(word(0)))
		for i := range hashes {
			hashes[i] = keyHash(word(1 + i))
		}
		x.setHashes(keys, word(0), hashes)
	}
	// Both records are deleted. Keeping the block would make the replay's memory grow with the finished jobs.
	if keys.pending|keys.active|keys.hashed == 0 {
		x.deleteBlock(b.base)
	}
	return nil
}
