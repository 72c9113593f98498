package recordbatch

import (
	"bytes"
	"errors"
	"io"
	"slices"

	"github.com/felixlog/felix/internal/errcode"
)

// decodeChunkBytes is how much a RecordReader decompresses at a time, unless one record is larger.
const decodeChunkBytes = 64 << 10

// largeReader is a semaphore for readers that may buffer more than DefaultMaxDecodedBytes. Callers budget for the
// stored size of a batch, so without it a few concurrent reads of one small batch could exhaust the process's memory.
var largeReader = make(chan struct{}, 1)

// RecordReader iterates over a batch's records with streaming decompression, so it needs little memory. Call Close to
// release its pooled buffers.
//
// Readers of very large batches run one at a time. Do not wait for I/O or use another reader while one is open.
type RecordReader struct {
	// Record is the current record, valid with its slices until the next call of Next or Close.
	Record Record

	h              Header
	src            io.Reader // nil if the batch is uncompressed
	release        func()    // returns src to its pool
	buf            []byte
	decoded        *Decoded // holds buf, if the reader has one
	pooled         *scratch // holds buf, unless the records are uncompressed
	pos            int      // position of the next record in buf
	remainingBytes int      // remainder of the decompression limit
	eof            bool
	large          bool // holds largeReader
	err            error
}

// NewRecordReader returns a reader that decompresses at most maxBytes of batch. The caller must have verified the
// checksum. It returns an error if the batch is incomplete or its header or compression header is invalid.
func NewRecordReader(batch []byte, maxBytes int) (*RecordReader, error) {
	h, batch, _, err := Next(batch)
	if err != nil {
		return nil, err
	}
	r := &RecordReader{h: h, remainingBytes: maxBytes, Record: Record{Index: -1}}
	records := batch[HeaderSize:]
	if h.Codec() == CodecNone {
		r.buf, r.eof = records, true
		return r, nil
	}
	if r.src, r.release, err = newDecoder(h.Codec(), records, maxBytes); err != nil {
		return nil, err
	}
	if maxBytes > DefaultMaxDecodedBytes {
		r.admit(DecodedSizeHint(h.Codec(), records)) // Snappy and zstd may decode everything in the first read
	}
	r.pooled = getScratch()
	r.buf = r.pooled.b
	return r, nil
}

// admit waits until the reader may buffer size bytes.
func (r *RecordReader) admit(size int64) {
	if size > DefaultMaxDecodedBytes && !r.large {
		largeReader <- struct{}{}
		r.large = true
	}
}

// newDecoder returns a streaming decompressor for src and a function that returns it to its pool.
func newDecoder(codec Codec, src []byte, maxBytes int) (r io.Reader, release func(), err error) {
	switch codec {
	case CodecGzip:
		z := gzipReaders.Get().(*gzipReader)
		if err := z.reset(src); err != nil {
			z.release()
			return nil, nil, err
		}
		return z, z.release, nil
	case CodecSnappy:
		b := newBlockReader(snappyBlocks(src, maxBytes))
		return b, b.release, nil
	case CodecLZ4:
		b := newBlockReader(lz4Blocks(src, maxBytes))
		return b, b.release, nil
	case CodecZstd:
		z := new(zstdReader)
		if err := z.reset(src, maxBytes); err != nil {
			return nil, nil, err
		}
		return z, z.release, nil
	default:
		return nil, nil, ErrCodec
	}
}

// DecodedSize returns the decompressed size of src, with the limit and errors of Decompress. It discards the output
// in chunks of 64 KiB, where the codec allows, and calls pause after each chunk so that the caller can yield the CPU.
func DecodedSize(codec Codec, src []byte, maxBytes int, pause func()) (int, error) {
	if codec == CodecNone {
		if len(src) > maxBytes {
			return 0, ErrDecodedTooLarge
		}
		return len(src), nil
	}
	r, release, err := newDecoder(codec, src, maxBytes)
	if err != nil {
		return 0, err
	}
	defer release()
	piece := getScratch()
	defer putScratch(piece)
	piece.b = slices.Grow(piece.b, decodeChunkBytes)
	for total := 0; ; {
		n, err := r.Read(piece.b[:decodeChunkBytes])
		pause()
		if total += n; total > maxBytes {
			return 0, ErrDecodedTooLarge
		}
		switch {
		case errors.Is(err, io.EOF):
			return total, nil
		case errors.Is(err, ErrDecodedTooLarge):
			return 0, ErrDecodedTooLarge
		case err != nil:
			return 0, ErrDecompress
		}
	}
}

// Next advances to the next record. It returns false at the end or on error; see Err.
func (r *RecordReader) Next() bool {
	if r.err != nil {
		return false
	}
	index := r.Record.Index + 1
	if index >= int(r.h.RecordCount) {
		r.err = r.checkTrailing(index)
		return false
	}
	if r.err = r.bufferRecord(); r.err != nil {
		return false
	}
	var s recordLayout
	f := s.parse(r.buf, r.pos)
	if f == parseOK {
		f = r.h.resolveRecord(&r.Record, &s, index)
	}
	if f != parseOK {
		r.err = rejectRecord(errcode.InvalidRecord, index, "%s", parseMessages[f])
		return false
	}
	s.fillRecord(&r.Record, r.buf)
	r.pos = s.end
	return true
}

// Err returns the InvalidRecord or decompression error that stopped the iteration, or nil.
func (r *RecordReader) Err() error { return r.err }

// Close releases pooled buffers and invalidates the current record. It is idempotent.
func (r *RecordReader) Close() {
	if r.release != nil {
		r.release()
		r.release = nil
	}
	if r.pooled != nil {
		r.pooled.b = r.buf
		putScratch(r.pooled)
		r.pooled = nil
	}
	if r.large {
		<-largeReader
		r.large = false
	}
	r.buf, r.src, r.decoded, r.pos, r.eof = nil, nil, nil, 0, true
}

// bufferRecord decompresses until buf contains the entire record at pos, or the input ends.
func (r *RecordReader) bufferRecord() error {
	for !r.eof {
		u, next := uvarint32(r.buf, r.pos)
		if next < 0 {
			if len(r.buf)-r.pos >= 5 {
				return nil // the length is malformed; parse will report it
			}
			if err := r.fill(1); err != nil {
				return err
			}
			continue
		}
		missing := int(unzigzag32(u)) - (len(r.buf) - next)
		if missing <= 0 {
			return nil
		}
		// The declared length is untrusted, so decompress only up to the limit.
		if err := r.fill(min(missing, r.remainingBytes+1)); err != nil {
			return err
		}
	}
	return nil
}

// fill decompresses at least need more bytes, or until EOF. The buffer grows with the actual output, not with need.
func (r *RecordReader) fill(need int) error {
	if r.pos > 0 {
		r.buf = r.buf[:copy(r.buf, r.buf[r.pos:])]
		r.pos = 0
	}
	r.admit(int64(len(r.buf)) + int64(need)) // gzip can understate its size
	for need > 0 && !r.eof {
		if len(r.buf) == cap(r.buf) {
			r.buf = slices.Grow(r.buf, max(decodeChunkBytes, len(r.buf)))
		}
		n, err := r.src.Read(r.buf[len(r.buf):cap(r.buf)])
		r.buf = r.buf[:len(r.buf)+n]
		need -= n
		if r.remainingBytes -= n; r.remainingBytes < 0 {
			return ErrDecodedTooLarge
		}
		switch {
		case errors.Is(err, io.EOF):
			r.eof = true
		case errors.Is(err, ErrDecodedTooLarge):
			return ErrDecodedTooLarge
		case err != nil:
			return ErrDecompress
		}
	}
	return nil
}

// checkTrailing returns an error if data follows the last record.
func (r *RecordReader) checkTrailing(index int) error {
	if r.pos == len(r.buf) {
		if err := r.fill(1); err != nil {
			return err
		}
	}
	if r.pos != len(r.buf) {
		return rejectRecord(errcode.InvalidRecord, index, "trailing bytes after the last record")
	}
	return nil
}

// blockReader adapts a block decompressor to io.Reader. It buffers one block plus the history needed for
// back-references.
type blockReader struct {
	next    nextBlock
	decoded []byte
	pos     int
	pooled  *scratch // owns the decoded buffer
}

// nextBlock decompresses the next block, either appending to the history in past or overwriting it. The new data is
// decoded[at:]. It returns io.EOF after the last block.
type nextBlock func(past []byte) (decoded []byte, at int, err error)

func newBlockReader(next nextBlock) *blockReader {
	s := getScratch()
	return &blockReader{next: next, decoded: s.b, pooled: s}
}

// release returns the buffer to its pool.
func (b *blockReader) release() {
	b.pooled.b = b.decoded
	putScratch(b.pooled)
}

// Read implements io.Reader.
func (b *blockReader) Read(p []byte) (int, error) {
	for b.pos == len(b.decoded) {
		if past := len(b.decoded) - lz4DictBytes; past > 0 {
			b.decoded = b.decoded[:copy(b.decoded, b.decoded[past:])]
		}
		decoded, at, err := b.next(b.decoded)
		if err != nil {
			b.decoded, b.pos = b.decoded[:0], 0
			return 0, err
		}
		b.decoded, b.pos = decoded, at
	}
	n := copy(p, b.decoded[b.pos:])
	b.pos += n
	return n, nil
}

// lz4Blocks returns a block decompressor for LZ4 frames. A block may refer to the previous 64 KiB of its frame.
func lz4Blocks(src []byte, maxBytes int) nextBlock {
	f := lz4Frames{src: src}
	total := 0
	return func(past []byte) ([]byte, int, error) {
		block, ok, err := f.next(total)
		if err != nil {
			return nil, 0, err
		}
		if !ok {
			return nil, 0, io.EOF
		}
		at := len(past)
		inFrame := min(total-f.frameBase, at)
		out, err := f.decode(past, at-inFrame, block, maxBytes-total)
		if err != nil {
			return nil, 0, err
		}
		total += len(out) - at
		return out, at, nil
	}
}

// snappyBlocks returns a block decompressor for raw or xerial-framed Snappy data.
func snappyBlocks(src []byte, maxBytes int) nextBlock {
	x := xerialReader{src: src}
	raw := !bytes.HasPrefix(src, xerialMagic)
	total, done := 0, false
	return func(past []byte) ([]byte, int, error) {
		block := src
		if !raw {
			var err error
			if block, err = x.next(); err != nil {
				return nil, 0, err
			}
		}
		if done || block == nil {
			return nil, 0, io.EOF
		}
		done = raw
		out, err := unsnappyBlock(past[:0], block, maxBytes-total, lenientSnappy)
		if err != nil {
			return nil, 0, err
		}
		total += len(out)
		return out, 0, nil
	}
}
