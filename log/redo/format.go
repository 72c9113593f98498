package redo

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"path"
	"slices"

	"github.com/felixlog/felix/internal/vfs"
)

// See log/FORMAT.md for the layout.
const (
	magic         = "FELIXRDO"
	formatVersion = 1
	flagLive      = 1
	// headerBytes is less than a sector, so a crash cannot tear a header.
	headerBytes      = 52
	roundHeaderBytes = 20
	// blockBytes is the unit of every write. A round thus never rewrites a block of an earlier one.
	blockBytes    = vfs.DirectAlignment
	maxRoundBytes = 256 << 10

	// MaxAppendBytes is the size of the entries that fit into one round.
	MaxAppendBytes = maxRoundBytes - roundHeaderBytes
)

// The names of the files.
const (
	keptName = "redo.kept"
	tempName = "redo.tmp"
)

var (
	lapNames = [2]string{"redo.0", "redo.1"}
	allNames = []string{lapNames[0], lapNames[1], keptName, tempName}
)

// IsOwnName reports whether name is that of a file of the redo log.
func IsOwnName(name string) bool { return slices.Contains(allNames, name) }

// Paths returns the paths that the files of the redo log in dir can have.
func Paths(dir string) (paths []string) {
	for _, name := range allNames {
		paths = append(paths, path.Join(dir, name))
	}
	return paths
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var (
	errHeader = errors.New("the header is damaged")
	// ErrVersion reports an intact file that a newer release wrote.
	ErrVersion = errors.New("the redo log needs a newer release")
)

// header is the first block of a file.
type header struct {
	id     uint64 // the journal has a copy
	lap    uint64 // even in redo.0, and odd in redo.1
	salt   uint64
	length int64 // bytes of the file that are known to be synced
	// rounds counts those of the previous lap. In the kept file, it counts that file's own.
	rounds uint32
	live   bool
}

// encode fills block with h, followed by zeros.
func (h *header) encode(block []byte) {
	clear(block)
	b := append(block[:0], magic...)
	b = binary.BigEndian.AppendUint16(b, formatVersion)
	var flags uint16
	if h.live {
		flags = flagLive
	}
	b = binary.BigEndian.AppendUint16(b, flags)
	for _, field := range []uint64{h.id, h.lap, h.salt, uint64(h.length)} {
		b = binary.BigEndian.AppendUint64(b, field)
	}
	b = binary.BigEndian.AppendUint32(b, h.rounds)
	binary.BigEndian.PutUint32(block[len(b):], crc32.Checksum(b, castagnoli))
}

func parseHeader(b []byte) (header, error) {
	if len(b) < headerBytes || string(b[:len(magic)]) != magic {
		return header{}, errHeader
	}
	// The checksum comes first, so that a damaged version does not look like a later format.
	if crc32.Checksum(b[:headerBytes-4], castagnoli) != binary.BigEndian.Uint32(b[headerBytes-4:]) {
		return header{}, errHeader
	}
	version, flags := binary.BigEndian.Uint16(b[8:]), binary.BigEndian.Uint16(b[10:])
	if version != formatVersion || flags&^flagLive != 0 {
		return header{}, fmt.Errorf("%w: format version %d, flags %#x", ErrVersion, version, flags)
	}
	return header{
		id: binary.BigEndian.Uint64(b[12:]), lap: binary.BigEndian.Uint64(b[20:]), salt: binary.BigEndian.Uint64(b[28:]),
		length: int64(binary.BigEndian.Uint64(b[36:])), rounds: binary.BigEndian.Uint32(b[44:]), live: flags == flagLive,
	}, nil
}

// roundBytes returns the size in the file of a round with n bytes of entries.
func roundBytes(n int) int { return (roundHeaderBytes + n + blockBytes - 1) / blockBytes * blockBytes }

// sealRound completes the round in b, which has n bytes of entries after the space for its header. It returns the
// round with its padding, which erases what an earlier lap has left in the last block.
func sealRound(b []byte, n int, salt uint64, index uint32) []byte {
	b = b[:roundBytes(n)]
	clear(b[roundHeaderBytes+n:])
	binary.BigEndian.PutUint64(b[4:], salt)
	binary.BigEndian.PutUint32(b[12:], index)
	binary.BigEndian.PutUint32(b[16:], uint32(n))
	binary.BigEndian.PutUint32(b, crc32.Checksum(b[4:roundHeaderBytes+n], castagnoli))
	return b
}

// parseRound returns the index and the entries of the round at the start of b, if that is intact and has the salt.
func parseRound(b []byte, salt uint64) (index uint32, entries []byte, ok bool) {
	if len(b) < roundHeaderBytes || binary.BigEndian.Uint64(b[4:]) != salt {
		return 0, nil, false
	}
	end := roundHeaderBytes + int64(binary.BigEndian.Uint32(b[16:]))
	if end > int64(min(len(b), maxRoundBytes)) || crc32.Checksum(b[4:end], castagnoli) != binary.BigEndian.Uint32(b) {
		return 0, nil, false
	}
	return binary.BigEndian.Uint32(b[12:]), b[roundHeaderBytes:end], true
}

// random returns an unpredictable number that is not zero.
func random() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // it never fails
	return binary.BigEndian.Uint64(b[:]) | 1
}
