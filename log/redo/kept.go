package redo

import (
	"errors"
	"os"
	"path"

	"github.com/felixlog/felix/internal/vfs"
)

// Keep atomically and durably replaces the kept file in dir with entries, none of which may exceed a round. id is that
// of the previous kept file, or 0 if there is none. Keep returns the ID of the new one, which the caller must record.
func Keep(fsys vfs.FS, dir string, id uint64, entries []Entry) (uint64, error) {
	h := header{id: id, salt: random(), live: true}
	// The ID stays the same, because a crash may separate the rename from the caller's record.
	if id == 0 {
		h.id = random()
	}
	b, round := make([]byte, blockBytes), make([]byte, maxRoundBytes)
	for len(entries) > 0 {
		filled := round[:roundHeaderBytes]
		for len(entries) > 0 && len(filled)+EntryHeaderBytes+len(entries[0].Data) <= maxRoundBytes {
			filled = append(AppendHeader(filled, &entries[0], len(entries[0].Data)), entries[0].Data...)
			entries = entries[1:]
		}
		if len(filled) == roundHeaderBytes {
			return 0, errEntry
		}
		b = append(b, sealRound(round, len(filled)-roundHeaderBytes, h.salt, h.rounds)...)
		h.rounds++
	}
	h.length = int64(len(b))
	h.encode(b[:blockBytes])

	temp := path.Join(dir, tempName)
	f, err := fsys.OpenFile(temp, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return 0, err
	}
	if _, err = f.WriteAt(b, 0); err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = fsys.Rename(temp, path.Join(dir, keptName))
	}
	if err != nil {
		return 0, errors.Join(err, fsys.Remove(temp))
	}
	return h.id, fsys.SyncDir(dir)
}
