package raftstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"runtime/debug"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// errCorrupt reports corruption of the metadata log.
var errCorrupt = errors.New("the metadata log is corrupt")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksum returns the CRC-32C of an entry's index, term, type and data. raft-boltdb has no checksums, so this one is
// stored in raft.Log.Extensions.
func checksum(e *raft.Log) []byte {
	b := binary.BigEndian.AppendUint64(nil, e.Index)
	b = binary.BigEndian.AppendUint64(b, e.Term)
	b = append(b, byte(e.Type))
	return binary.BigEndian.AppendUint32(nil, crc32.Update(crc32.Checksum(b, castagnoli), castagnoli, e.Data))
}

// withChecksums returns copies of entries with their checksums set. The originals are shared with raft's replication
// goroutines.
func withChecksums(entries []*raft.Log) []*raft.Log {
	out := make([]*raft.Log, len(entries))
	for i, e := range entries {
		c := *e
		c.Extensions = checksum(e)
		out[i] = &c
	}
	return out
}

// readEntry reads one entry into e and verifies its index and checksum.
func readEntry(db *raftboltdb.BoltStore, index uint64, e *raft.Log) error {
	*e = raft.Log{} // decoding does not clear absent fields
	err := catchCorruption(func() error { return db.GetLog(index, e) })
	if err != nil {
		return fmt.Errorf("entry %d: %w", index, err)
	}
	if e.Index != index || string(e.Extensions) != string(checksum(e)) {
		return fmt.Errorf("%w: entry %d does not match its checksum", errCorrupt, index)
	}
	e.Extensions = nil
	return nil
}

// verify checks every log entry, so that corruption is reported before anything is applied. It returns the last entry
// and the number of servers in the log's latest configuration, or 0 if the log has none.
func verify(db *raftboltdb.BoltStore) (lastEntry raft.Log, servers int, err error) {
	var first, last uint64
	err = catchCorruption(func() (err error) {
		if first, err = db.FirstIndex(); err == nil {
			last, err = db.LastIndex()
		}
		return err
	})
	if err != nil {
		return raft.Log{}, 0, err
	}
	for i := first; i <= last && i > 0; i++ {
		if err := readEntry(db, i, &lastEntry); err != nil {
			return raft.Log{}, 0, err
		}
		if lastEntry.Type == raft.LogConfiguration {
			servers = len(raft.DecodeConfiguration(lastEntry.Data).Servers)
		}
	}
	return lastEntry, servers, nil
}

// catchCorruption runs f and converts a panic or memory fault to errCorrupt. bbolt panics on corrupt pages, and a
// corrupt page ID can point outside the mapped file.
func catchCorruption(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: %v", errCorrupt, p)
		}
	}()
	return f()
}
