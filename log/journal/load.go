package journal

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strconv"
	"strings"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
)

const (
	fileSuffix = ".journal"
	tempSuffix = ".journal.tmp"
	nameDigits = 20
	// maxFileBytes limits the size of a journal file that is read into memory.
	maxFileBytes = 1 << 30
)

func fileName(dir string, seq uint64) string {
	s := strconv.FormatUint(seq, 10)
	return path.Join(dir, strings.Repeat("0", nameDigits-len(s))+s+fileSuffix)
}

// loadResult describes the files in a journal directory and the state replayed from the newest one.
type loadResult struct {
	state      *state
	found      bool   // a journal file exists
	seq        uint64 // number of the newest file
	validBytes int64  // length of its valid records
	fileBytes  int64  // its total size, including any torn tail
	unsynced   []byte // the last valid records, which are not known to be synced
	old        []string
	temps      []string
}

// View is a read-only snapshot of a journal, for offline tools.
type View struct {
	st *state
	// Found reports whether a journal file exists.
	Found bool
	// TornBytes is the number of bytes that Open would truncate.
	TornBytes int64
	// Clean reports whether the last shutdown was clean.
	Clean bool
	// End is the position after the last valid record.
	End Position
}

// Load reads the journal in dir without modifying it. It reports the same corruption errors as Open, and may
// then also return a view of the records before the corruption.
func Load(fsys vfs.FS, dir string) (*View, error) {
	l, err := load(fsys, dir)
	if l == nil {
		return nil, err
	}
	return &View{
		st: l.state, Found: l.found, TornBytes: l.fileBytes - l.validBytes, Clean: l.state.clean,
		End: Position{File: l.seq, Bytes: l.validBytes},
	}, err
}

// Get returns a shard's entry.
func (v *View) Get(shard ids.ShardID) Entry {
	if sl := v.st.shards[shard]; sl != nil {
		return sl.Entry
	}
	return emptyEntry(v.st.marksKnown)
}

func load(fsys vfs.FS, dir string) (*loadResult, error) {
	l := &loadResult{state: newState(false)}
	entries, err := fsys.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return l, nil
	}
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		digits, isFile := strings.CutSuffix(e.Name, fileSuffix)
		switch {
		case strings.HasSuffix(e.Name, tempSuffix):
			l.temps = append(l.temps, path.Join(dir, e.Name))
		case isFile && len(digits) == nameDigits:
			seq, err := strconv.ParseUint(digits, 10, 64)
			if err != nil {
				continue
			}
			if l.found {
				l.old = append(l.old, fileName(dir, l.seq))
			}
			l.found, l.seq = true, seq // sorted by name, so the last is the newest
		}
	}
	if !l.found {
		return l, nil
	}
	name := fileName(dir, l.seq)
	b, err := readFile(fsys, name)
	if err != nil {
		return nil, err
	}
	l.fileBytes = int64(len(b))
	l.state = newState(true)
	var synced int64
	l.validBytes, synced, err = replay(name, b, l.seq, l.state)
	l.unsynced = b[synced:l.validBytes]
	if errors.Is(err, ErrOldFormat) || errors.Is(err, ErrVersion) {
		return nil, fmt.Errorf("%s: %w", name, errors.Unwrap(err)) // not a CorruptionError
	}
	return l, err
}

func readFile(fsys vfs.FS, name string) ([]byte, error) {
	f, err := fsys.OpenFile(name, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	if size > maxFileBytes {
		return nil, &CorruptionError{
			File: name, Position: maxFileBytes, Reason: errors.New("file exceeds the maximum journal size"),
		}
	}
	b := make([]byte, size)
	// Bytes that were not read must not reach replay, which could take them for a torn write and have them truncated.
	if n, err := f.ReadAt(b, 0); err != nil && !(errors.Is(err, io.EOF) && n == len(b)) {
		return nil, err
	}
	return b, nil
}

// replay applies the records in b to st and returns the length of the valid prefix, and how much of that is known to be
// synced. It returns an error if data that had been synced is corrupt.
func replay(name string, b []byte, seq uint64, st *state) (valid, synced int64, err error) {
	h, err := parseHeader(b)
	if err == nil && h.seq != seq {
		err = errHeader
	}
	if err != nil {
		return 0, 0, &CorruptionError{File: name, Reason: err}
	}
	synced = h.initialBytes // a crash cannot corrupt data below this position
	pos := int64(headerBytes)
	for pos < int64(len(b)) {
		r, n, err := parseRecord(b[pos:])
		if err == nil && r.synced > pos {
			err = errCorrupt // the synced length cannot exceed the record's position
		}
		// The checksum is valid, so another release wrote this record. Truncating it as a torn write would lose it.
		if errors.Is(err, errUnknown) || errors.Is(err, ErrOldFormat) {
			return 0, 0, &CorruptionError{File: name, Position: pos, Reason: err}
		}
		if err != nil {
			if synced = max(synced, maxSyncedAfter(b, pos)); pos < synced {
				return 0, 0, &CorruptionError{File: name, Position: pos, Reason: err}
			}
			return pos, synced, nil
		}
		synced = max(synced, r.synced)
		st.apply(r)
		pos += int64(n)
	}
	if pos < synced {
		return 0, 0, &CorruptionError{
			File: name, Position: pos, Reason: errors.New("file is shorter than its synced length"),
		}
	}
	return pos, synced, nil
}

// maxSyncedAfter searches for valid records after the corruption at pos and returns the largest synced length they
// store. A result above pos proves that the corruption is not a torn write.
func maxSyncedAfter(b []byte, pos int64) int64 {
	var synced int64
	for at := pos + 1; at+recordHeaderBytes <= int64(len(b)); at++ {
		if !ids.LogKind(b[at+7]).Valid() || b[at+4] > maxPayload>>8 {
			continue
		}
		// A record with a synced length beyond its own position was not written here. It is stale data that a crash
		// has exposed, and must not turn a torn write into an error.
		if r, _, err := parseRecord(b[at:]); err == nil && r.synced <= at {
			synced = max(synced, r.synced)
		}
	}
	return synced
}
