package log

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/vfs"
)

const (
	// defaultMaxBacklogBytes is half of the 1 GiB that recovery may read. The rest allows for the records that arrive
	// during a round of checkpoints, and for segments that are rolled but not yet sealed.
	defaultMaxBacklogBytes = 512 << 20
	// checkpointRetryDelay is the pause after a round that could not reduce the backlog.
	checkpointRetryDelay = time.Second
)

// checkpointer limits the total backlog of a node's logs, and so the time that recovery takes. A limit for each log
// would not do that with thousands of logs. It runs on a goroutine of its Syncer.
type checkpointer struct {
	syncer  *Syncer
	backlog atomic.Int64
	sealed  atomic.Int64 // bytes of the segments that were sealed since addSealed last synced the journal
	kick    chan struct{}

	mu       sync.Mutex
	logs     map[*Log]struct{} // those with a backlog
	unsynced []checkpointFiles
}

// checkpointFiles names the files that one checkpoint has changed.
type checkpointFiles struct {
	l     *Log
	names []string
}

func newCheckpointer(s *Syncer) *checkpointer {
	return &checkpointer{syncer: s, kick: make(chan struct{}, 1), logs: map[*Log]struct{}{}}
}

// updateBacklog records a change of the backlog of l, and starts a round if the total is over its limit.
func (c *checkpointer) updateBacklog(l *Log, before, after int64) {
	if (before == 0) != (after == 0) {
		c.mu.Lock()
		if after == 0 {
			delete(c.logs, l)
		} else {
			c.logs[l] = struct{}{}
		}
		c.mu.Unlock()
	}
	if c.backlog.Add(after-before) > l.shared.MaxBacklogBytes {
		select {
		case c.kick <- struct{}{}:
		default:
		}
	}
}

// addSealed counts a sealed segment, and syncs the journal from time to time. Recovery skips the segment only if the
// stored mark is beyond it, and a power failure can otherwise lose the marks of the last half minute.
func (c *checkpointer) addSealed(shared *Shared, bytes int64) {
	if c.sealed.Add(bytes) > shared.MaxBacklogBytes/4 {
		c.sealed.Store(0)
		syncMarks(shared)
	}
}

func syncMarks(shared *Shared) (ok bool) {
	err := shared.Journal.SyncMarks()
	if err != nil {
		shared.Logger.Named("log").Warn("failed to write durable marks to the journal", zap.Error(err))
	}
	return err == nil
}

func (c *checkpointer) addUnsynced(l *Log, names []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unsynced = append(c.unsynced, checkpointFiles{l, names})
}

func (c *checkpointer) run() {
	for {
		select {
		case <-c.syncer.stop:
			return
		case <-c.kick:
		}
		if c.runRound() {
			continue
		}
		select {
		case <-c.syncer.stop:
			return
		case <-time.After(checkpointRetryDelay):
		}
	}
}

// runRound writes checkpoints for the largest backlogs, until half of the limit remains. It returns false if it
// could write none.
func (c *checkpointer) runRound() (ok bool) {
	logs := c.largestBacklogs()
	if len(logs) == 0 {
		return true
	}
	pending := make([]*pendingCheckpoint, len(logs))
	c.syncer.inParallel(len(logs), func(i int) { pending[i] = logs[i].checkpoints.prepare() })
	if len(logs) >= syncfsThreshold {
		c.syncer.syncTogether(logs)
		c.syncer.redo.syncLogs(logs)
	}
	c.syncer.inParallel(len(logs), func(i int) { pending[i] = logs[i].checkpoints.syncRecords(pending[i]) })
	// Recovery ignores a checkpoint beyond the stored mark, and each write replaces a checkpoint that it could use.
	shared := logs[0].shared
	if !syncMarks(shared) {
		return false
	}
	c.syncer.inParallel(len(logs), func(i int) { logs[i].checkpoints.finish(pending[i]) })
	written := c.syncFiles()
	shared.Metrics.CheckpointBacklog.Set(float64(c.backlog.Load()))
	return written > 0
}

// largestBacklogs returns the logs for a round, or none if the total is within its limit.
func (c *checkpointer) largestBacklogs() []*Log {
	c.mu.Lock()
	logs := slices.Collect(maps.Keys(c.logs))
	c.mu.Unlock()
	if len(logs) == 0 || c.backlog.Load() <= logs[0].shared.MaxBacklogBytes {
		return nil
	}
	backlogs, total := make(map[*Log]int64, len(logs)), int64(0)
	for _, l := range logs {
		l.mu.Lock()
		if l.failed != nil {
			l.checkpoints.setBacklogLocked(0) // it can get no checkpoint, and must not start one round after another
		}
		backlogs[l] = l.checkpoints.backlog
		l.mu.Unlock()
		total += backlogs[l]
	}
	// The directory breaks ties, so that simulations are deterministic.
	slices.SortFunc(logs, func(a, b *Log) int {
		return cmp.Or(cmp.Compare(backlogs[b], backlogs[a]), cmp.Compare(a.dir, b.dir))
	})
	n := 1
	for total -= backlogs[logs[0]]; total > logs[0].shared.MaxBacklogBytes/2; n++ {
		total -= backlogs[logs[n]]
	}
	return logs[:n]
}

// syncFiles makes the checkpoints that were written so far durable, and returns their number.
func (c *checkpointer) syncFiles() int {
	c.mu.Lock()
	list := c.unsynced
	c.unsynced = nil
	c.mu.Unlock()
	if len(list) < syncfsThreshold || syncVolume(list[0].l) != nil {
		c.syncer.inParallel(len(list), func(i int) {
			// The log may have been deleted, or its segment sealed.
			if err := list[i].sync(); err != nil && !errors.Is(err, fs.ErrNotExist) {
				list[i].l.checkpoints.reportFailure(err)
			}
		})
	}
	return len(list)
}

// syncVolume syncs the file system of l. It uses a handle of its own, because the Syncer's must see every error.
func syncVolume(l *Log) error {
	fsys, ok := l.shared.FS.(vfs.VolumeFS)
	if !ok {
		return vfs.ErrNoSyncfs
	}
	volume, err := fsys.OpenVolume(l.dir)
	if err != nil {
		return err
	}
	return errors.Join(volume.Sync(), volume.Close())
}

func (c checkpointFiles) sync() error {
	fsys := c.l.shared.FS
	for _, name := range c.names {
		f, err := fsys.OpenFile(name, os.O_RDWR, 0)
		if err != nil {
			return err
		}
		if err := errors.Join(f.Datasync(), f.Close()); err != nil {
			return err
		}
	}
	// The files may be new. An error could also be about the entry of a new segment, and a later sync would not report
	// it again, so it fails the log. The directory is missing only if the log was deleted or reset.
	err := fsys.SyncDir(c.l.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !vfs.IsOutOfDescriptors(err) && !c.l.isStopped() {
		c.l.fail(err)
	}
	return err
}
