package redo

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"syscall"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
)

// maxReadBytes limits the size of a file that is read into memory.
const maxReadBytes = 1 << 30

// IDs names the files that a redo log is recorded to have. A zero field means that there are none of that kind.
type IDs struct {
	// Laps is the ID of the two files of a Writer, and Kept is the result of Keep.
	Laps, Kept uint64
}

// DamageError reports that a file may have lost entries.
type DamageError struct {
	File   string
	Reason string
}

// Error implements error.
func (e *DamageError) Error() string { return fmt.Sprintf("redo log %s: %s", e.File, e.Reason) }

// Contents is the result of Load.
type Contents struct {
	// Logs holds the live entries of each log that have its highest generation, sorted by segment and position.
	Logs map[ids.ShardID][]Entry
	// Found reports whether any file exists.
	Found bool
	// Damage describes the first damage, or is nil. Logs then has the entries of the intact rounds.
	Damage *DamageError
}

// Load reads the redo log in dir without modifying it. No Writer may be in use. An error says nothing about the files'
// contents, unless it is ErrVersion.
//
// A file that want does not name is never damaged, because it may be half created or half removed. Its entries are
// returned too, because the record of its ID may have been lost.
func Load(fsys vfs.FS, dir string, want IDs) (*Contents, error) {
	c := &Contents{Logs: map[ids.ShardID][]Entry{}}
	var laps [2]loadedFile
	for i, name := range lapNames {
		laps[i] = loadedFile{name: path.Join(dir, name), wantID: want.Laps}
	}
	kept := loadedFile{name: path.Join(dir, keptName), wantID: want.Kept}
	files := []*loadedFile{&laps[0], &laps[1], &kept}
	for _, f := range files {
		if err := f.load(fsys); err != nil {
			return nil, err
		}
	}
	older, newer := &laps[0], &laps[1]
	if older.header.lap > newer.header.lap {
		older, newer = newer, older
	}
	// An earlier report takes precedence, so these apply only if both headers are intact.
	if older.damage == "" && newer.damage == "" {
		if older.header.lap+1 != newer.header.lap {
			older.report("it has been replaced by another copy")
		} else if older.header.live && older.rounds < newer.header.rounds {
			older.report("round %d is damaged", older.rounds)
		}
	}
	if kept.rounds < kept.header.rounds {
		kept.report("round %d is damaged", kept.rounds)
	}
	for _, f := range files {
		c.Found = c.Found || f.found
		if c.Damage == nil && f.damage != "" && f.wantID != 0 {
			c.Damage = &DamageError{File: f.name, Reason: f.damage}
		}
		for _, e := range f.entries {
			c.Logs[e.Shard] = append(c.Logs[e.Shard], e)
		}
		f.entries = nil
	}
	for shard, entries := range c.Logs {
		c.Logs[shard] = latest(entries)
	}
	return c, nil
}

// loadedFile is the state of Load for one file.
type loadedFile struct {
	name    string
	wantID  uint64
	found   bool
	header  header // zero if it is damaged
	rounds  uint32 // the index after that of the last intact round
	entries []Entry
	damage  string
}

// report records the first damage.
func (f *loadedFile) report(format string, args ...any) {
	if f.damage == "" {
		f.damage = fmt.Sprintf(format, args...)
	}
}

func (f *loadedFile) load(fsys vfs.FS) error {
	b, err := readFile(fsys, f.name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		f.report("the file is missing")
		return nil
	case errors.Is(err, syscall.EIO), errors.Is(err, syscall.EFBIG):
		f.report("%v", err)
	case err != nil:
		return err
	}
	f.found = true
	return f.parse(b)
}

// parse decodes the bytes of the file. It fails only with ErrVersion.
func (f *loadedFile) parse(b []byte) (err error) {
	f.header, err = parseHeader(b)
	switch {
	case errors.Is(err, ErrVersion):
		return fmt.Errorf("%s: %w", f.name, err)
	case err != nil:
		f.report("%v", err)
		// No client's bytes can be at the start of the first round, so its salt is genuine. Its lap may have been released,
		// but replaying such entries writes only what their segments already have.
		if len(b) >= blockBytes+roundHeaderBytes {
			f.parseRounds(b, binary.BigEndian.Uint64(b[blockBytes+4:]))
		}
		return nil
	case f.wantID != 0 && f.header.id != f.wantID:
		f.report("it belongs to another data directory, or is an older copy")
		return nil
	case int64(len(b)) < f.header.length:
		f.report("the file has been truncated from %d to %d bytes", f.header.length, len(b))
	}
	if f.header.live {
		f.parseRounds(b, f.header.salt)
	}
	return nil
}

// parseRounds collects the entries of all intact rounds. It searches the whole file, because only a later round
// distinguishes a damaged round from the end of the lap.
func (f *loadedFile) parseRounds(b []byte, salt uint64) {
	for at := blockBytes; at < len(b); {
		index, entries, ok := parseRound(b[at:], salt)
		if !ok {
			at += blockBytes
			continue
		}
		if index != f.rounds {
			f.report("round %d is damaged", f.rounds)
		}
		var err error
		if f.entries, err = parseEntries(f.entries, entries); err != nil {
			f.report("round %d has an %v", index, err)
		}
		f.rounds = index + 1
		at += roundBytes(len(entries))
	}
}

// readFile reads a file from the device. After a media error it also returns the bytes, with zeros for each block that
// is unreadable.
func readFile(fsys vfs.FS, name string) ([]byte, error) {
	f, err := vfs.OpenUncached(fsys, name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	if size > maxReadBytes {
		return nil, syscall.EFBIG
	}
	b := make([]byte, size)
	n, err := f.ReadAt(b, 0)
	if errors.Is(err, io.EOF) {
		return b[:n], nil
	}
	if errors.Is(err, syscall.EIO) {
		for at := n / blockBytes * blockBytes; at < len(b); at += blockBytes {
			block := b[at:min(at+blockBytes, len(b))]
			if _, err := f.ReadAt(block, int64(at)); err != nil {
				clear(block)
			}
		}
	}
	return b, err
}
