package log

import (
	"sync"

	"github.com/felixlog/felix/internal/vfs"
)

// maxKnownDirs limits the size of dirSyncCache. An eviction only costs an extra sync.
const maxKnownDirs = 4096

// dirSyncCache deduplicates syncs of parent directories shared by many logs. One sync of a topic directory covers
// every log directory created before the sync started. The zero value is ready to use.
type dirSyncCache struct {
	mu       sync.Mutex
	clock    uint64            // logical clock that orders directory creations and syncs
	lastSync map[string]uint64 // start time of each directory's last successful sync
}

// tick advances the logical clock and returns it. Call it after creating a directory and pass the result to sync.
func (d *dirSyncCache) tick() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.clock++
	return d.clock
}

// sync syncs dir, unless a sync that started after the logical time when has already succeeded.
func (d *dirSyncCache) sync(fs vfs.FS, dir string, when uint64) error {
	d.mu.Lock()
	if d.lastSync[dir] > when {
		d.mu.Unlock()
		return nil
	}
	d.clock++
	began := d.clock
	d.mu.Unlock()
	if err := fs.SyncDir(dir); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lastSync == nil || len(d.lastSync) >= maxKnownDirs {
		d.lastSync = make(map[string]uint64)
	}
	d.lastSync[dir] = max(d.lastSync[dir], began)
	return nil
}
