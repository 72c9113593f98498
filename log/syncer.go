package log

import (
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/vfs"
)

const (
	// DefaultSyncInterval is the default interval for periodic syncs and, in every mode, for journal writes.
	DefaultSyncInterval = 250 * time.Millisecond
	// syncfsThreshold is the number of dirty logs at which one syncfs is cheaper than syncing each log.
	syncfsThreshold = 64
	// DefaultSyncWorkers is how many logs are synced at the same time. It suits a disk with 2 ms of latency.
	DefaultSyncWorkers = 32
)

// Syncer runs the background syncs for all logs of a node on a small worker pool. It handles periodic syncs,
// RequestSync calls, rolled segments, checkpoints and the redo log. It has no running timer while nothing is dirty.
type Syncer struct {
	mode     SyncMode
	interval time.Duration
	workers  int

	kick chan struct{} // starts the interval timer
	now  chan struct{} // ends the interval early
	stop chan struct{}
	wg   sync.WaitGroup

	checkpoints *checkpointer
	redo        *Redo // nil unless UseRedo is called

	mu     sync.Mutex
	work   sync.Cond // signaled when the queue grows or the syncer closes
	shared *Shared
	queue  deque[*Log]
	// requests has the logs that await the next round, and requested is signaled when it grows.
	requests  []*Log
	requested sync.Cond
	dirty     []*Log            // to be synced when the interval ends
	retries   map[*Log]struct{} // logs whose last sync could not open a file
	passed    chan struct{}     // closed after the next pass; nil if no goroutine waits for it
	armed     bool              // the timer is running or about to start
	started   bool
	closing   bool

	// Owned by the runInterval goroutine.
	volume   vfs.Volume // opened when syncfsThreshold is first reached
	noSyncfs bool       // syncfs is unsupported
}

// NewSyncer returns a syncer that is not yet started. Zero arguments select the defaults.
func NewSyncer(mode SyncMode, interval time.Duration, workers int) *Syncer {
	if interval <= 0 {
		interval = DefaultSyncInterval
	}
	if workers <= 0 {
		workers = DefaultSyncWorkers
	}
	s := &Syncer{
		mode: mode, interval: interval, workers: workers,
		kick: make(chan struct{}, 1), now: make(chan struct{}, 1), stop: make(chan struct{}),
	}
	s.work.L, s.requested.L = &s.mu, &s.mu
	s.checkpoints = newCheckpointer(s)
	return s
}

// Mode returns the sync mode of the node.
func (s *Syncer) Mode() SyncMode { return s.mode }

// UseRedo makes the syncer release what r has replayed, and run rounds whenever enabled returns true. enabled must not
// block. UseRedo must precede Start and Shared.Init.
func (s *Syncer) UseRedo(r *Redo, enabled func() bool) { s.redo, r.enabled = r, enabled }

// StopRounds calls Redo.Stop. A clean stop calls it before it closes the logs.
func (s *Syncer) StopRounds() error { return s.redo.Stop() }

// attach gives the syncer access to the node's journal, file system, logger and metrics.
func (s *Syncer) attach(shared *Shared) {
	s.mu.Lock()
	s.shared = shared
	s.mu.Unlock()
	if s.redo != nil {
		s.redo.attach(shared)
	}
}

// Start starts the goroutines. It is called once, before or after the first Open.
func (s *Syncer) Start() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.started || s.closing {
		return
	}
	s.started = true
	s.wg.Go(s.runInterval)
	s.wg.Go(s.checkpoints.run)
	if s.redo != nil {
		s.wg.Go(s.runRequests)
		s.wg.Go(func() { s.redo.run(s.stop) })
	}
	for range s.workers {
		s.wg.Go(s.runWorker)
	}
}

// Close stops the goroutines and waits for them. It syncs only checkpoints, so close the logs first.
func (s *Syncer) Close() {
	s.mu.Lock()
	if s.closing {
		s.mu.Unlock()
		s.wg.Wait()
		return
	}
	s.closing = true
	close(s.stop)
	s.work.Broadcast()
	s.requested.Broadcast()
	s.mu.Unlock()
	s.wg.Wait()
	s.checkpoints.syncFiles()
	if s.volume != nil {
		_ = s.volume.Close()
	}
}

// markDirty schedules l to be synced at the end of the interval.
func (s *Syncer) markDirty(l *Log) {
	s.mu.Lock()
	s.dirty = append(s.dirty, l)
	s.armLocked()
	s.mu.Unlock()
}

// retryLater requests another sync of l at the end of the interval, in every sync mode.
func (s *Syncer) retryLater(l *Log) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.retries == nil {
		s.retries = map[*Log]struct{}{}
	}
	s.retries[l] = struct{}{}
	s.armLocked()
}

// scheduleMarkWrite schedules a write of the journal's buffered updates at the end of the interval.
func (s *Syncer) scheduleMarkWrite() {
	s.mu.Lock()
	s.armLocked()
	s.mu.Unlock()
}

// armLocked wakes the periodic sync loop to start an interval, unless one has already started.
func (s *Syncer) armLocked() {
	if s.armed {
		return
	}
	s.armed = true
	select {
	case s.kick <- struct{}{}:
	default:
	}
}

// syncEarly ends the current interval immediately. The FileCache calls it to get files unpinned.
func (s *Syncer) syncEarly() {
	select {
	case s.now <- struct{}{}:
	default:
	}
}

// syncTogether ends the current interval and waits for its pass, which includes logs unless they are synced on every
// commit. For many logs, this is much cheaper than a sync of each. The caller must check their durable ends afterwards.
func (s *Syncer) syncTogether(logs []*Log) {
	s.mu.Lock()
	if !s.started || s.mode == SyncOnCommit {
		s.mu.Unlock()
		return
	}
	if s.mode == SyncNone { // otherwise they are in the list already
		s.dirty = append(s.dirty, logs...)
	}
	if s.passed == nil {
		s.passed = make(chan struct{})
	}
	passed := s.passed
	s.armLocked()
	s.mu.Unlock()
	s.syncEarly()
	select {
	case <-passed:
	case <-s.stop:
	}
}

// enqueue queues l for an immediate sync. The caller may hold l.mu.
func (s *Syncer) enqueue(l *Log) {
	if s.redo.currentWriter() == nil {
		s.enqueueDirect(l)
		return
	}
	s.mu.Lock()
	s.requests = append(s.requests, l)
	s.mu.Unlock()
	s.requested.Signal()
}

// enqueueDirect queues l for a worker.
func (s *Syncer) enqueueDirect(l *Log) {
	s.mu.Lock()
	s.queue.push(l)
	s.mu.Unlock()
	s.work.Signal()
}

// runInterval is the periodic sync loop. The timer starts when the first log becomes dirty, so data stays unsynced
// for at most one interval plus the duration of the previous pass.
func (s *Syncer) runInterval() {
	timer := time.NewTimer(s.interval)
	timer.Stop()
	for {
		select {
		case <-s.stop:
			return
		case <-s.kick:
		}
		timer.Reset(s.interval)
		select {
		case <-s.stop:
			timer.Stop()
			return
		case <-timer.C:
		case <-s.now:
			timer.Stop()
		}
		s.syncDirty()
	}
}

// syncDirty syncs the dirty logs and writes their durable marks to the journal.
func (s *Syncer) syncDirty() {
	s.mu.Lock()
	list, retries := s.dirty, s.retries
	s.dirty, s.retries = nil, nil
	if s.passed != nil {
		defer close(s.passed)
		s.passed = nil
	}
	s.armed = false
	shared := s.shared
	s.mu.Unlock()
	if shared == nil {
		return
	}
	for l := range retries {
		l.RequestSync()
	}
	// A syncfs would write back the small logs too, so they need no round then.
	if small, direct := s.redo.split(list); len(direct) < syncfsThreshold || !s.syncfs(shared, list) {
		var wg sync.WaitGroup
		wg.Go(func() { s.inParallel(len(direct), func(i int) { direct[i].syncInBackground() }) })
		for len(small) > 0 {
			small = s.runRound(small, wg.Go)
		}
		wg.Wait()
	}
	shared.Metrics.CheckpointBacklog.Set(float64(s.checkpoints.backlog.Load()))
	if err := shared.Journal.WriteMarks(); err != nil {
		shared.Logger.Named("log").Warn("failed to write durable marks to the journal", zap.Error(err))
	}
}

// inParallel calls do for each i in [0, n), using up to s.workers goroutines.
func (s *Syncer) inParallel(n int, do func(i int)) { inParallel(s.workers, n, do) }

// inParallel calls do for each i in [0, n), using up to the given number of goroutines.
func inParallel(workers, n int, do func(i int)) {
	var next atomic.Int64
	var wg sync.WaitGroup
	for range min(workers, n) {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < int64(n); i = next.Add(1) - 1 {
				do(int(i))
			}
		})
	}
	wg.Wait()
}

// syncfs syncs the listed logs with one syncfs call, and returns false if that is unavailable. Syncing each file
// would cost one file system journal commit per log and stall writers.
//
// A syncfs error does not identify the file, so after one each log is synced individually.
func (s *Syncer) syncfs(shared *Shared, list []*Log) bool {
	fresh := s.volume == nil && !s.noSyncfs
	if fresh {
		s.openVolume(shared, list[0].dir)
	}
	if fresh || s.volume == nil {
		return false // the new handle would miss earlier write-back errors
	}
	jobs := make([]syncJob, 0, len(list))
	logs := make([]*Log, 0, len(list))
	for _, l := range list {
		if !l.beginBackground() {
			continue
		}
		jobs = append(jobs, syncJob{}) // never reallocates, so the jobs' inline slices stay valid
		if err := l.planSync(&jobs[len(jobs)-1]); err != nil {
			jobs = jobs[:len(jobs)-1]
			l.endBackground(err)
			continue
		}
		logs = append(logs, l)
	}
	began := time.Now()
	err := s.volume.Sync()
	shared.Metrics.SyncSeconds.Observe(time.Since(began).Seconds())
	if err == nil {
		// This ends no hold of the redo log: an earlier syncfs may have consumed the error of a log that was not in its list.
		for i, l := range logs {
			l.endBackground(l.finishSync(&jobs[i], false, nil))
		}
		return true
	}
	shared.Logger.Named("log").Warn("syncfs failed; syncing each log individually", zap.Error(err))
	s.inParallel(len(logs), func(i int) { logs[i].endBackground(jobs[i].syncDirectly(logs[i])) })
	return true
}

// openVolume opens the handle used for syncfs, or records that syncfs is unsupported.
func (s *Syncer) openVolume(shared *Shared, dir string) {
	fs, ok := shared.FS.(vfs.VolumeFS)
	if !ok {
		s.noSyncfs = true
		return
	}
	w, err := fs.OpenVolume(dir)
	if err != nil {
		s.noSyncfs = errors.Is(err, vfs.ErrNoSyncfs)
		return
	}
	s.volume = w
}

// runWorker syncs queued logs until the syncer closes.
func (s *Syncer) runWorker() {
	for {
		s.mu.Lock()
		for s.queue.len() == 0 && !s.closing {
			s.work.Wait()
		}
		if s.closing {
			s.mu.Unlock()
			return
		}
		l := s.queue.pop()
		s.mu.Unlock()
		l.syncInBackground()
	}
}

// runRequests runs rounds for the requested syncs until the syncer closes. The requests that arrive during one round
// share the next.
func (s *Syncer) runRequests() {
	for {
		s.mu.Lock()
		for len(s.requests) == 0 && !s.closing {
			s.requested.Wait()
		}
		closing := s.closing
		s.mu.Unlock()
		if closing {
			return
		}
		runtime.Gosched() // as in Log.SyncNow, and for the callbacks of the previous round
		s.serveRequests(s.wg.Go)
	}
}

// serveRequests runs rounds for the requests so far, and leaves the logs that need a direct sync to the workers.
func (s *Syncer) serveRequests(spawn func(func())) {
	s.mu.Lock()
	list := s.requests
	s.requests = nil
	s.mu.Unlock()
	small, direct := s.redo.split(list)
	for _, l := range direct {
		s.enqueueDirect(l)
	}
	for len(small) > 0 {
		small = s.runRound(small, spawn)
	}
}

// EndLap releases the current lap of the redo log on the calling goroutine. Simulations call it instead of waiting.
func (s *Syncer) EndLap() { s.redo.runQueued(true) }

// RunQueued performs the requested syncs, checkpoints and releases on the calling goroutine. Simulations call it
// instead of Start.
func (s *Syncer) RunQueued() {
	s.mu.Lock()
	for s.queue.len() > 0 || len(s.requests) > 0 {
		work := func() { s.serveRequests(func(finish func()) { finish() }) }
		if s.queue.len() > 0 {
			work = s.queue.pop().syncInBackground
		}
		s.mu.Unlock()
		work()
		s.mu.Lock()
	}
	s.mu.Unlock() // not deferred, because a failing simulation exits the goroutine during a sync
	if s.redo != nil {
		s.redo.runQueued(false)
	}
	select {
	case <-s.checkpoints.kick:
		s.checkpoints.runRound()
	default:
	}
}
