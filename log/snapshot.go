package log

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/felixlog/felix/internal/ids"
)

// Producer snapshot layout; see FORMAT.md.
const (
	snapshotMagic        = "FELIXPRD"
	snapshotVersion      = 2
	snapshotHeaderBytes  = 32
	snapshotProducer     = 36
	snapshotBatch        = 24
	maxSnapshotBytes     = 1 << 30
	maxSnapshotProducers = 1 << 24
)

var (
	errSnapshot    = errors.New("producer snapshot is damaged")
	errOldSnapshot = errors.New("unsupported producer snapshot format: " +
		"an incompatible build wrote it; see docs/guides/upgrade.md")
)

// appendSnapshot appends an encoded snapshot of t to dst. off is the log end offset that the state corresponds to.
func (t *producerTable) appendSnapshot(dst []byte, off ids.Offset) []byte {
	at := len(dst)
	dst = append(dst, snapshotMagic...)
	dst = binary.BigEndian.AppendUint16(dst, snapshotVersion)
	dst = binary.BigEndian.AppendUint16(dst, 0)
	dst = binary.BigEndian.AppendUint64(dst, uint64(off))
	dst = binary.BigEndian.AppendUint32(dst, uint32(t.len()))
	dst = binary.BigEndian.AppendUint32(dst, 0) // checksum
	dst = binary.BigEndian.AppendUint32(dst, t.generationStarts)
	for p := range t.lru.All() {
		dst = binary.BigEndian.AppendUint64(dst, uint64(p.id))
		dst = binary.BigEndian.AppendUint64(dst, uint64(p.lastWrite))
		dst = binary.BigEndian.AppendUint16(dst, uint16(p.epoch))
		dst = binary.BigEndian.AppendUint16(dst, uint16(len(p.recent)))
		dst = binary.BigEndian.AppendUint32(dst, uint32(p.lastSeq))
		dst = binary.BigEndian.AppendUint32(dst, uint32(p.coordinatorEpoch))
		dst = binary.BigEndian.AppendUint64(dst, uint64(p.txnStart))
		for i := range p.recent {
			b := &p.recent[i]
			dst = binary.BigEndian.AppendUint32(dst, uint32(b.first))
			dst = binary.BigEndian.AppendUint32(dst, uint32(b.last))
			dst = binary.BigEndian.AppendUint64(dst, uint64(b.base))
			dst = binary.BigEndian.AppendUint64(dst, uint64(b.timestamp))
		}
	}
	b := dst[at:]
	binary.BigEndian.PutUint32(b[24:], snapshotCRC(b))
	return dst
}

// snapshotCRC is the checksum over a snapshot, leaving out its own field.
func snapshotCRC(b []byte) uint32 {
	crc := crc32.Checksum(b[:24], castagnoli)
	return crc32.Update(crc, castagnoli, b[28:])
}

// loadSnapshot decodes a snapshot into an empty table and returns the snapshot's offset. The table is unusable after
// an error.
func (t *producerTable) loadSnapshot(b []byte) (ids.Offset, error) {
	if len(b) < snapshotHeaderBytes || string(b[:8]) != snapshotMagic ||
		snapshotCRC(b) != binary.BigEndian.Uint32(b[24:]) {
		return 0, errSnapshot
	}
	switch version, flags := binary.BigEndian.Uint16(b[8:]), binary.BigEndian.Uint16(b[10:]); {
	case version < snapshotVersion:
		return 0, errOldSnapshot
	case version > snapshotVersion || flags != 0:
		return 0, fmt.Errorf("%w: producer snapshot version %d, flags %#x", ErrLaterFormat, version, flags)
	}
	off := ids.Offset(binary.BigEndian.Uint64(b[12:]))
	count := int(binary.BigEndian.Uint32(b[20:]))
	t.generationStarts = binary.BigEndian.Uint32(b[28:])
	b = b[snapshotHeaderBytes:]
	if off < 0 || count > maxSnapshotProducers || count > len(b)/snapshotProducer {
		return 0, errSnapshot
	}
	for range count {
		n, err := t.loadProducer(b)
		if err != nil {
			return 0, err
		}
		b = b[n:]
	}
	if len(b) != 0 {
		return 0, errSnapshot
	}
	t.restoreTransactions(off)
	return off, nil
}

// loadProducer decodes one producer and returns its length.
func (t *producerTable) loadProducer(b []byte) (int, error) {
	if len(b) < snapshotProducer {
		return 0, errSnapshot
	}
	sent := int(binary.BigEndian.Uint16(b[18:]))
	n := snapshotProducer + sent*snapshotBatch
	id := int64(binary.BigEndian.Uint64(b))
	if len(b) < n || id < 0 || t.byID[id] != nil {
		return 0, errSnapshot
	}
	p := t.insert(id, int16(binary.BigEndian.Uint16(b[16:])))
	p.lastWrite = int64(binary.BigEndian.Uint64(b[8:]))
	p.lastSeq = int32(binary.BigEndian.Uint32(b[20:]))
	p.coordinatorEpoch = int32(binary.BigEndian.Uint32(b[24:]))
	p.txnStart = ids.Offset(binary.BigEndian.Uint64(b[28:]))
	for at := snapshotProducer; at < n; at += snapshotBatch {
		p.addBatch(batchMetadata{
			first: int32(binary.BigEndian.Uint32(b[at:])), last: int32(binary.BigEndian.Uint32(b[at+4:])),
			base: ids.Offset(binary.BigEndian.Uint64(b[at+8:])), timestamp: int64(binary.BigEndian.Uint64(b[at+16:])),
		}, t.window)
	}
	return n, nil
}
