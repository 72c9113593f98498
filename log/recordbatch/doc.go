// Package recordbatch parses, validates, builds and rewrites Kafka v2 record batches (KIP-98). It does no I/O.
// Functions may run concurrently on different data, but values are not safe for concurrent use.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// # Invariants
//
//   - No input causes a panic, or an allocation larger than a small multiple of the input or the given limit. Every
//     length and count is checked against the remaining input before use.
//   - Iterator and RecordReader validate each record completely, including its headers, before returning it.
//   - Parsed slices alias the input, which must not be modified while they are in use.
//   - A nil slice represents null. A non-nil empty slice represents an empty value.
//   - Functions with a dst parameter append to it and return the extended slice. dst must not overlap the source.
//
// # Format notes
//
//   - The CRC does not cover the base offset, length, leader epoch or magic byte. A broker can set the offset and
//     epoch without recomputing it, but it does not detect corruption of those fields.
//   - Compaction lowers the record count, possibly to zero, but preserves the last offset delta.
//   - If attribute bit 6 is set, the base timestamp is the delete horizon (KIP-534). Record timestamps remain
//     relative to it, so setting the horizon changes every timestamp delta.
//   - With LogAppendTime, every record has the batch's max timestamp, regardless of its delta.
//
// # Compression notes
//
//   - Snappy data is either raw (librdkafka, franz-go) or xerial-framed (Java, sarama). Only the eight magic bytes
//     are checked, because clients write the version fields in either byte order.
//   - This package parses LZ4 frames (format 1.6.3) itself. The lz4 library's Reader keeps its 64 KiB dictionary
//     across Reset, so a crafted frame could copy another tenant's data out of a pooled Reader.
//   - gzip (RFC 1952), LZ4 and zstd (RFC 8878, KIP-110) allow any number of empty members or frames. Their number is
//     limited to bound CPU time.
//   - A streaming zstd encoder may declare a 128 MiB window for a few bytes of data, so a window larger than the size
//     limit is not a reason to reject a batch.
package recordbatch
