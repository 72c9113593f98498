package tier

import (
	"bytes"
	"context"
	"hash/crc32"
	"io"
	"math"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/replica"
)

const (
	// maxObjectBytes ends an object within a large segment. A segment of the default size fits.
	maxObjectBytes = log.DefaultSegmentBytes + 16<<20
	localReadBytes = 256 << 10
)

// objectWriter encodes a range of a log. Its output depends only on the records, so a second writer repeats it.
type objectWriter struct {
	out     io.Writer
	epochAt func(ids.Offset) ids.LeaderEpoch
	aborted func(from, to ids.Offset) ([]log.AbortedTransaction, error) // see log.Log.Aborted

	index index
	chunk chunkInfo // not in index yet
	bytes int64
}

// writeObject writes the records from offset from up to about offset to, which must not exceed the last stable offset.
// It ends earlier if the object is full, and later if a batch straddles to.
func writeObject(
	ctx context.Context, out io.Writer, l replica.TieredLog, from, to ids.Offset, created int64,
) (*index, error) {
	w := newObjectWriter(out, l.ID(), from, created)
	w.epochAt, w.aborted = l.EpochAt, l.Local().Aborted
	reader := l.Reader(replica.ReadOptions{LocalOnly: true})
	for w.wantsMore(to) {
		chunks, _, err := reader.Read(ctx, w.chunk.End, localReadBytes, true, nil)
		if err == nil && len(chunks) == 0 {
			err = w.fillGap(to) // the topic was compacted before it was tiered
		}
		for _, c := range chunks {
			if err == nil {
				err = w.addBatches(c.Data, to)
			}
			c.Ref.Release()
		}
		if err != nil {
			return nil, err
		}
	}
	return w.finish()
}

func newObjectWriter(out io.Writer, shard ids.ShardID, from ids.Offset, created int64) *objectWriter {
	w := &objectWriter{out: out, chunk: chunkInfo{Base: from, End: from, MaxTimestamp: -1}}
	w.index.indexHeader = indexHeader{Topic: shard.Topic, Partition: shard.Partition, Created: created}
	return w
}

// finish writes the rest of the object.
func (w *objectWriter) finish() (*index, error) {
	if err := w.finishChunk(); err != nil {
		return nil, err
	}
	_, err := w.out.Write(w.index.encode())
	return &w.index, err
}

// encodeGap returns an object that has the offsets in r, and no records apart from markers.
func encodeGap(
	shard ids.ShardID, r Range, markers []gapMarker, epoch ids.LeaderEpoch, created int64,
) ([]byte, *index, error) {
	var out bytes.Buffer
	w := newObjectWriter(&out, shard, r.Start, created)
	w.epochAt = func(ids.Offset) ids.LeaderEpoch { return epoch }
	w.aborted = func(from, _ ids.Offset) (aborted []log.AbortedTransaction, _ error) {
		for _, m := range markers {
			if !m.Commit && m.offset >= from {
				aborted = append(aborted, log.AbortedTransaction{
					ProducerID: m.ProducerID, First: ids.Offset(m.First), Marker: m.offset, Stable: ids.Offset(m.Stable),
				})
			}
		}
		return aborted, nil
	}
	var batches []byte
	for _, m := range markers {
		batch, err := m.Build(-1) // a timestamp would change when the object expires
		if err != nil {
			return nil, nil, err
		}
		recordbatch.SetBaseOffset(batch, int64(m.offset))
		recordbatch.SetLeaderEpoch(batch, int32(max(epoch, 0)))
		batches = append(batches, batch...)
	}
	err := w.addBatches(batches, r.End)
	for err == nil && w.chunk.End < r.End {
		err = w.fillGap(r.End)
	}
	if err != nil {
		return nil, nil, err
	}
	x, err := w.finish()
	return out.Bytes(), x, err
}

func (w *objectWriter) wantsMore(to ids.Offset) bool {
	return w.chunk.End < to && w.bytes < maxObjectBytes
}

func (w *objectWriter) addBatches(data []byte, to ids.Offset) error {
	for len(data) > 0 && w.wantsMore(to) {
		h, batch, rest, err := recordbatch.Next(data)
		switch base := ids.Offset(h.BaseOffset); {
		case err != nil:
		case base > w.chunk.End:
			err = w.fillGap(min(base, to))
		default:
			data, err = rest, w.add(&h, batch)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// fillGap adds an empty batch toward end, so that a reader can tell a removed record from a lost one.
func (w *objectWriter) fillGap(end ids.Offset) error {
	from, epoch := w.chunk.End, w.epochAt(w.chunk.End)
	batch := recordbatch.Empty(int64(from), int32(min(end-from, math.MaxInt32)), int32(max(epoch, 0)))
	h, err := recordbatch.ParseHeader(batch)
	if err != nil {
		return err
	}
	return w.add(&h, batch)
}

func (w *objectWriter) add(h *recordbatch.Header, batch []byte) error {
	c := &w.chunk
	w.index.epochs = withEpoch(w.index.epochs, ids.LeaderEpoch(h.LeaderEpoch), c.End)
	c.End, c.BatchBytes = ids.Offset(h.NextOffset()), c.BatchBytes+uint32(len(batch))
	if h.RecordCount > 0 {
		c.MaxTimestamp = max(c.MaxTimestamp, h.MaxTimestamp)
	}
	if err := w.write(batch); err != nil || c.BatchBytes < chunkBytes {
		return err
	}
	return w.finishChunk()
}

// finishChunk appends the aborted transactions that overlap the chunk, including those whose markers follow it. A
// reader of committed records therefore needs nothing else.
func (w *objectWriter) finishChunk() error {
	c := &w.chunk
	if c.BatchBytes == 0 {
		return nil
	}
	aborted, err := w.aborted(c.Base, c.End)
	if err == nil {
		err = w.write(appendAborted(nil, aborted...))
	}
	c.Aborted = uint32(len(aborted))
	w.index.chunks = append(w.index.chunks, *c)
	*c = chunkInfo{Base: c.End, End: c.End, MaxTimestamp: -1}
	return err
}

func (w *objectWriter) write(p []byte) error {
	w.chunk.Checksum = crc32.Update(w.chunk.Checksum, castagnoli, p)
	w.bytes += int64(len(p))
	_, err := w.out.Write(p)
	return err
}
