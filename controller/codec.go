package controller

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"google.golang.org/protobuf/proto"

	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// A log entry starts with a format byte. A snapshot starts with snapshotMagic and a format byte. See FORMAT.md.
const (
	entryFormat    = 4
	snapshotFormat = 7
	snapshotMagic  = "FLXMETA\n"
)

// ErrCorrupt is returned for a command or snapshot with a bad checksum or invalid contents.
var ErrCorrupt = errors.New("controller: corrupt metadata")

// ErrUnsupported is returned for intact metadata that another release wrote.
var ErrUnsupported = errors.New("unsupported")

var errLaterFormat = fmt.Errorf("%w metadata, which needs a newer release", ErrUnsupported)

// castagnoli is the CRC-32C table.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// maxSnapshotBytes limits how much Restore reads into memory. It must exceed the largest snapshot that the cluster
// limits allow; TestLargestSnapshotIsReadable checks this.
const maxSnapshotBytes = 2 << 30

// encodeEntry encodes a log entry that turns from into to. It fails if that needs a version above the one of to.
func encodeEntry(from, to *metadata.Image, receipts ...*metadatapb.Receipt) ([]byte, error) {
	base := from
	if from.MetadataVersion() == metadata.MetadataNone {
		base = nil // the first entry holds the whole image
	}
	d := newDelta(base, to)
	d.ImageVersion, d.Receipts = from.Version(), receipts
	if err := checkVersion(d); err != nil {
		return nil, err
	}
	return appendDelta([]byte{entryFormat}, d), nil
}

// EncodeSnapshot encodes an image deterministically.
func EncodeSnapshot(m *metadata.Image) []byte {
	d := newDelta(nil, m)
	d.ImageVersion = m.Version()
	return appendDelta(append([]byte(snapshotMagic), snapshotFormat), d)
}

// appendDelta appends the encoding of d to header, followed by a checksum.
func appendDelta(header []byte, d *metadatapb.Delta) []byte {
	b, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(header, d)
	if err != nil {
		panic(err) // unreachable: the schema has no required fields or UTF-8 validation
	}
	return appendChecksum(b)
}

func appendChecksum(b []byte) []byte {
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// unframe verifies the magic prefix and trailing checksum of b.
func unframe(b []byte, magic string) (format byte, body []byte, err error) {
	n := len(b) - crc32.Size
	if n <= len(magic) || string(b[:len(magic)]) != magic {
		return 0, nil, fmt.Errorf("%w: invalid header", ErrCorrupt)
	}
	if got, want := crc32.Checksum(b[:n], castagnoli), binary.LittleEndian.Uint32(b[n:]); got != want {
		return 0, nil, fmt.Errorf("%w: checksum %08x, want %08x", ErrCorrupt, got, want)
	}
	return b[len(magic)], b[len(magic)+1 : n], nil
}

// formatError explains an intact entry or snapshot in a format that this release cannot read.
func formatError(kind string, got, want byte) error {
	remedy := "it needs a newer release"
	if got < want {
		remedy = "an incompatible build wrote it; see docs/guides/upgrade.md"
	}
	return fmt.Errorf("%w metadata %s format %d; this server supports %d: %s", ErrUnsupported, kind, got, want, remedy)
}

func unmarshalDelta(body []byte) (*metadatapb.Delta, error) {
	d := new(metadatapb.Delta)
	if err := (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(body, d); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	if metadata.MetadataVersion(d.MetadataVersion) > metadata.MetadataLatest {
		return nil, fmt.Errorf("%w: the cluster uses metadata version %d, but this server supports up to %d: upgrade it",
			errLaterFormat, d.MetadataVersion, metadata.MetadataLatest)
	}
	// Ignoring a field would make this member's state differ from the writer's.
	if proto.Size(d) != len(body) {
		return nil, fmt.Errorf("%w: it has unknown fields", errLaterFormat)
	}
	return d, nil
}

// errStaleEntry means that an entry was computed from an image that is no longer current. Every member ignores it.
var errStaleEntry = errors.New("controller: stale log entry")

// applyEntry applies the log entry at position and advances s.image. On error, s.image is unchanged.
func (s *state) applyEntry(position uint64, entry []byte) error {
	format, body, err := unframe(entry, "")
	if err != nil {
		return err
	}
	if format != entryFormat {
		return formatError("log entry", format, entryFormat)
	}
	d, err := unmarshalDelta(body)
	switch {
	case err != nil:
		return err
	case d.ImageVersion < s.image.Version():
		return errStaleEntry
	case d.ImageVersion > s.image.Version():
		return fmt.Errorf("%w: entry %d is missing", ErrCorrupt, d.ImageVersion)
	}
	s.receipts.add(position, d.Receipts)
	return s.applyDelta(position, d)
}

// DecodeSnapshot is the inverse of EncodeSnapshot. defaults is this node's default topic config; see
// metadata.NewImage.
func DecodeSnapshot(b []byte, defaults *kafkaconfig.TopicConfig) (*metadata.Image, error) {
	format, body, err := unframe(b, snapshotMagic)
	switch {
	case err != nil:
		return nil, err
	case format != snapshotFormat:
		return nil, formatError("snapshot", format, snapshotFormat)
	}
	d, err := unmarshalDelta(body)
	if err != nil {
		return nil, err
	}
	if !d.Full {
		return nil, fmt.Errorf("%w: incomplete snapshot", ErrCorrupt)
	}
	s := newState(metadata.NewImage(defaults))
	if err := s.applyDelta(d.ImageVersion, d); err != nil {
		return nil, err
	}
	return s.image, nil
}

// readSnapshot reads and decodes a snapshot of at most maxSnapshotBytes.
func readSnapshot(from io.Reader, defaults *kafkaconfig.TopicConfig) (*metadata.Image, error) {
	b, err := io.ReadAll(io.LimitReader(from, maxSnapshotBytes+1))
	if err != nil {
		return nil, fmt.Errorf("read metadata snapshot: %w", err)
	}
	if len(b) > maxSnapshotBytes {
		return nil, fmt.Errorf("%w: snapshot exceeds %d bytes", ErrCorrupt, maxSnapshotBytes)
	}
	return DecodeSnapshot(b, defaults)
}
