package recordbatch

import (
	"bytes"
	"encoding/binary"

	"github.com/klauspost/compress/snappy"
)

// DecodedSizeHint returns the largest decompressed size that the framing of src declares, without decompressing it.
// The result may be too low for malformed input and for gzip input with several members, so decoders still need a
// limit.
func DecodedSizeHint(codec Codec, src []byte) (size int64) {
	switch {
	case codec == CodecGzip && len(src) >= 4:
		return int64(binary.LittleEndian.Uint32(src[len(src)-4:])) // ISIZE, RFC 1952
	case codec == CodecSnappy && !bytes.HasPrefix(src, xerialMagic):
		n, _ := snappy.DecodedLen(src)
		return int64(n)
	case codec == CodecSnappy:
		x := xerialReader{src: src}
		for block, _ := x.next(); block != nil; block, _ = x.next() {
			n, _ := snappy.DecodedLen(block)
			size += int64(n)
		}
	case codec == CodecLZ4:
		f := lz4Frames{src: src, skipChecks: true}
		for block, ok, _ := f.next(0); ok; block, ok, _ = f.next(0) {
			size += int64(min(f.blockMax, 255*len(block.data)))
		}
	case codec == CodecZstd:
		blocks, _ := countZstdBlocks(src)
		return blocks * zstdBlockBytes
	}
	return size
}
