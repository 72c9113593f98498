package tier

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// The format of an object with records is described in FORMAT.md.

const (
	formatVersion = 1
	// chunkBytes is the size at which a chunk is full. A chunk is the unit of downloads and of the cache.
	chunkBytes = 4 << 20
	// maxChunkBytes allows for a last batch of the largest size.
	maxChunkBytes = 1<<30 + 64<<20
	maxIndexBytes = 16 << 20
	// blockBytes is the least distance between two positions at which a read of a cached chunk can begin.
	blockBytes = 32 << 10

	checksumBytes = 4
	trailerBytes  = 4 + checksumBytes
	abortedBytes  = 32
)

var (
	indexMagic = [6]byte{'F', 'L', 'X', 'I', 'D', 'X'}
	castagnoli = crc32.MakeTable(crc32.Castagnoli)

	errCorrupt = errors.New("it is corrupt")
)

// index describes an object. It follows the chunks.
type index struct {
	indexHeader
	chunks []chunkInfo
	epochs []metadata.EpochStart
}

type indexHeader struct {
	Magic     [6]byte
	Version   uint16
	Topic     ids.TopicID
	Partition int32
	Created   int64 // Unix ms
	Chunks    uint32
	Epochs    uint32
}

// chunkInfo describes whole batches, and the aborted transactions that overlap them.
type chunkInfo struct {
	Base, End    ids.Offset // the first batch may begin below Base
	MaxTimestamp int64
	BatchBytes   uint32
	Aborted      uint32
	Checksum     uint32
}

// storedEpoch is the layout of a metadata.EpochStart in an index.
type storedEpoch struct {
	Epoch  ids.LeaderEpoch
	Offset ids.Offset
}

// storedAbort is the layout of a log.AbortedTransaction in a chunk.
type storedAbort struct {
	ProducerID            int64
	First, Marker, Stable ids.Offset
}

func appendAborted(b []byte, aborted ...log.AbortedTransaction) []byte {
	for _, a := range aborted {
		b = appendValues(b, storedAbort{ProducerID: a.ProducerID, First: a.First, Marker: a.Marker, Stable: a.Stable})
	}
	return b
}

// parseAborted is the inverse of appendAborted.
func parseAborted(b []byte) []log.AbortedTransaction {
	stored, _, _ := cutValues[storedAbort](b, uint32(len(b)/abortedBytes))
	list := make([]log.AbortedTransaction, len(stored))
	for i, a := range stored {
		list[i] = log.AbortedTransaction{ProducerID: a.ProducerID, First: a.First, Marker: a.Marker, Stable: a.Stable}
	}
	return list
}

func (c *chunkInfo) bytes() int64 { return int64(c.BatchBytes) + abortedBytes*int64(c.Aborted) }

func (x *index) base() ids.Offset { return x.chunks[0].Base }
func (x *index) end() ids.Offset  { return x.chunks[len(x.chunks)-1].End }

// position returns where chunk i begins in the object. For len(x.chunks), that is where the index begins.
func (x *index) position(i int) (pos int64) {
	for _, c := range x.chunks[:i] {
		pos += c.bytes()
	}
	return pos
}

func (x *index) encodedBytes() int {
	return binary.Size(x.indexHeader) + binary.Size(x.chunks) + len(x.epochs)*binary.Size(storedEpoch{}) + trailerBytes
}

func (x *index) memoryBytes() int64 { return int64(x.encodedBytes()) }

// entry returns the manifest entry for the object.
func (x *index) entry(id objectID) entry {
	e := entry{objectID: id, End: x.end(), MaxTimestamp: -1, Created: x.Created, IndexBytes: uint32(x.encodedBytes())}
	e.Bytes = x.position(len(x.chunks)) + int64(e.IndexBytes)
	for _, c := range x.chunks {
		e.MaxTimestamp = max(e.MaxTimestamp, c.MaxTimestamp)
	}
	return e
}

// appendValues appends values of fixed size, or slices of them.
func appendValues(b []byte, values ...any) []byte {
	for _, v := range values {
		b, _ = binary.Append(b, binary.BigEndian, v) // cannot fail for such values
	}
	return b
}

func appendChecksum(b []byte) []byte {
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// cutChecksum is the inverse of appendChecksum.
func cutChecksum(b []byte) (body []byte, ok bool) {
	if len(b) < checksumBytes {
		return nil, false
	}
	body = b[:len(b)-checksumBytes]
	return body, crc32.Checksum(body, castagnoli) == binary.BigEndian.Uint32(b[len(body):])
}

// cutValues decodes n values of fixed size from the beginning of b.
func cutValues[T any](b []byte, n uint32) (values []T, rest []byte, ok bool) {
	size := int64(n) * int64(binary.Size(new(T)))
	if size > int64(len(b)) {
		return nil, nil, false
	}
	values = make([]T, n)
	_, err := binary.Decode(b, binary.BigEndian, values)
	return values, b[size:], err == nil
}

func (x *index) encode() []byte {
	x.Magic, x.Version, x.Chunks, x.Epochs = indexMagic, formatVersion, uint32(len(x.chunks)), uint32(len(x.epochs))
	b := appendValues(nil, x.indexHeader, x.chunks)
	for _, e := range x.epochs {
		b = appendValues(b, storedEpoch{Epoch: e.Epoch, Offset: e.Offset})
	}
	return appendChecksum(appendValues(b, uint32(x.encodedBytes())))
}

// parseIndex decodes and validates the index of an object of the given shard.
func parseIndex(b []byte, shard ids.ShardID) (*index, error) {
	x := new(index)
	body, intact := cutChecksum(b)
	n, err := binary.Decode(body, binary.BigEndian, &x.indexHeader)
	if !intact || err != nil || x.Magic != indexMagic || x.Version != formatVersion {
		return nil, errCorrupt
	}
	var hasChunks bool
	x.chunks, body, hasChunks = cutValues[chunkInfo](body[n:], x.Chunks)
	epochs, body, hasEpochs := cutValues[storedEpoch](body, x.Epochs)
	for _, e := range epochs {
		x.epochs = append(x.epochs, metadata.EpochStart{Epoch: e.Epoch, Offset: e.Offset})
	}
	complete := hasChunks && hasEpochs && len(body) == 4 && int(binary.BigEndian.Uint32(body)) == len(b)
	if !complete || len(x.chunks) == 0 || x.Topic != shard.Topic || x.Partition != shard.Partition {
		return nil, errCorrupt
	}
	next := max(x.base(), 0)
	for _, c := range x.chunks {
		if c.Base != next || c.End <= c.Base || c.bytes() > maxChunkBytes {
			return nil, errCorrupt
		}
		next = c.End
	}
	return x, nil
}

// block is a range of whole batches in a cached chunk.
type block struct {
	end   ids.Offset
	pos   uint32
	bytes uint32
	// before and after are the checksums of the chunk up to the block's start and end.
	before, after uint32
}

// parseChunk verifies a chunk, and divides its batches into blocks.
func parseChunk(data []byte, info *chunkInfo) ([]block, []log.AbortedTransaction, error) {
	if int64(len(data)) != info.bytes() {
		return nil, nil, errCorrupt
	}
	batches := data[:info.BatchBytes]
	var blocks []block
	next, blockStart, sum := info.Base, 0, uint32(0)
	for rest := batches; len(rest) > 0; {
		h, _, tail, err := recordbatch.Next(rest)
		base, end := ids.Offset(h.BaseOffset), ids.Offset(h.NextOffset())
		straddlesBase := next == info.Base && base < next
		if err != nil || end <= next || base != next && !straddlesBase {
			return nil, nil, errCorrupt
		}
		rest, next = tail, end
		if pos := len(batches) - len(rest); pos-blockStart >= blockBytes || len(rest) == 0 {
			b := block{end: next, pos: uint32(blockStart), bytes: uint32(pos - blockStart), before: sum}
			b.after = crc32.Update(sum, castagnoli, batches[blockStart:pos])
			blocks, blockStart, sum = append(blocks, b), pos, b.after
		}
	}
	if next != info.End || crc32.Update(sum, castagnoli, data[info.BatchBytes:]) != info.Checksum {
		return nil, nil, errCorrupt
	}
	return blocks, parseAborted(data[info.BatchBytes:]), nil
}

// withEpoch returns epochs followed by a record of the given epoch at offset. It does not modify its argument.
func withEpoch(epochs []metadata.EpochStart, epoch ids.LeaderEpoch, offset ids.Offset) []metadata.EpochStart {
	last := metadata.EpochStart{Epoch: ids.NoEpoch, Offset: ids.NoOffset}
	if len(epochs) > 0 {
		last = epochs[len(epochs)-1]
	}
	if epoch <= last.Epoch || offset <= last.Offset {
		return epochs
	}
	return append(slices.Clip(epochs), metadata.EpochStart{Epoch: epoch, Offset: offset})
}
