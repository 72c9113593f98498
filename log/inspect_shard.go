package log

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"runtime"
	"slices"
	"sync"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/log/redo"
)

// inspection is the worker pool for one Inspect call. Each log is a task and may add a task per segment, so even a
// single log uses all workers. Tasks run in LIFO order, so logs finish roughly in sequence.
type inspection struct {
	fs       vfs.FS
	view     *journal.View // nil when the journal is damaged
	entries  map[ids.ShardID][]redo.Entry
	opts     InspectOptions
	report   *Report
	progress func(done, total int, inspectShard *ShardReport)
	shards   []shardDir

	mu      sync.Mutex
	wake    sync.Cond      // signaled when tasks are added or the run ends
	tasks   []func() error // a stack
	pending int            // queued and running tasks
	err     error          // first error; stops the workers
	done    int            // number of finished logs
}

func (in *inspection) run() error {
	in.wake.L = &in.mu
	tasks := make([]func() error, len(in.shards))
	for i := range in.shards {
		tasks[i] = func() error { return in.inspectShard(i) }
	}
	in.add(tasks)
	workers := in.opts.Workers
	if workers <= 0 {
		workers = runtime.GOMAXPROCS(0)
	}
	var wg sync.WaitGroup
	for range workers {
		wg.Go(in.work)
	}
	wg.Wait()
	return in.err
}

// add pushes tasks so that tasks[0] runs next.
func (in *inspection) add(tasks []func() error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for i := len(tasks) - 1; i >= 0; i-- {
		in.tasks = append(in.tasks, tasks[i])
	}
	in.pending += len(tasks)
	in.wake.Broadcast()
}

// work runs tasks until all are done or one failed.
func (in *inspection) work() {
	in.mu.Lock()
	defer in.mu.Unlock()
	for {
		for len(in.tasks) == 0 && in.pending > 0 && in.err == nil {
			in.wake.Wait()
		}
		if in.pending == 0 || in.err != nil {
			return
		}
		last := len(in.tasks) - 1
		task := in.tasks[last]
		in.tasks[last] = nil
		in.tasks = in.tasks[:last]
		in.mu.Unlock()
		err := task()
		in.mu.Lock()
		in.pending--
		if err != nil && in.err == nil {
			in.err = err
		}
		if in.pending == 0 || in.err != nil {
			in.wake.Broadcast()
		}
	}
}

// finish stores the report for log i and calls the progress callback.
func (in *inspection) finish(i int, r *ShardReport) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.report.Shards[i] = *r
	in.done++
	if in.progress != nil {
		in.progress(in.done, len(in.shards), &in.report.Shards[i])
	}
}

// shardInspection holds the state of Inspect for one log.
type shardInspection struct {
	*recovery
	// hiddenByCheckpoint is set if a full scan fails, but recovery would skip the damage.
	hiddenByCheckpoint bool
	report             ShardReport

	mu        sync.Mutex
	remaining int            // segments still being scrubbed
	scrubbed  []*scrubResult // parallel to report.Segments; nil for segments not scrubbed
}

// inspectShard dry-runs recovery on log i and queues a task for each segment that needs scrubbing.
func (in *inspection) inspectShard(i int) error {
	s := in.shards[i]
	input := recoveryInput{
		fs: in.fs, dir: s.dir, name: s.shard.String(),
		interval: DefaultIndexIntervalBytes, producers: DefaultMaxProducers, batches: DefaultProducerBatches,
		idLimits: idLimits{useless: math.MaxInt64}, // a report has no record IDs
	}
	if in.view != nil {
		input.entry = in.view.Get(s.shard)
	}
	cautious := needsCaution(recordedRedo(in.view), in.opts.Copied)
	p := replayer{fs: in.fs, dir: s.dir, entry: input.entry, cautious: cautious}
	replayed, _, err := p.plan(in.entries[s.shard])
	if err != nil && !isMediaError(err) && !errors.Is(err, errSegmentMissing) { // recovery reports those itself
		return fmt.Errorf("%s: %w", s.dir, err)
	}
	input.fs, input.ignoreCheckpoints = redo.Overlay(in.fs, replayed), in.opts.VerifyAll
	x := &shardInspection{recovery: newRecovery(input)}
	r := &x.report
	*r = ShardReport{
		Shard: s.shard, Dir: s.dir, Mark: ids.NoOffset, Epoch: ids.NoEpoch, entry: input.entry, replayed: replayed,
	}
	if input.entry.MarkKnown {
		r.Mark = input.entry.Mark
	}
	got, err := x.run()
	var damaged *CorruptionError
	var broken *fs.PathError
	if isMediaError(err) && errors.As(err, &broken) { // recovery would fail too
		err = &CorruptionError{Log: input.name, File: broken.Path, Reason: err.Error()}
	}
	unread := 0
	switch {
	case errors.As(err, &damaged):
		x.reportUnrecoverable(damaged)
		unread = len(r.Segments)
		if input.ignoreCheckpoints {
			input.ignoreCheckpoints = false
			_, err := recoverLog(input)
			x.hiddenByCheckpoint = err == nil
		}
	case err != nil:
		return fmt.Errorf("%s: %w", s.dir, err)
	default:
		x.reportRecoverable(got)
		if input.entry.MarkKnown && in.view.Clean && got.start > input.entry.Start { // see Log.checkStart
			r.Verdict = Damaged
			r.Findings = append(r.Findings,
				Finding{Verdict: Damaged, File: s.dir, Reason: missingHeadReason(input.entry.Start, got.start)})
		}
		unread = min(got.unscanned, len(r.Segments))
	}
	var tasks []func() error
	x.scrubbed = make([]*scrubResult, len(r.Segments))
	for j := range unread {
		last := j == len(r.Segments)-1
		if !in.opts.VerifyAll && !(damaged != nil &&
			(last || damaged.File == x.path(r.Segments[j].Base, segmentSuffix))) {
			continue
		}
		next := r.Segments[j].End
		if damaged != nil && last {
			next = ids.NoOffset
		}
		tasks = append(tasks, func() error { return in.scrubSegment(i, x, j, next) })
	}
	if x.remaining = len(tasks); x.remaining == 0 {
		in.finish(i, r)
		return nil
	}
	in.add(tasks)
	return nil
}

// scrubSegment verifies segment j of log i. The last segment to finish completes the log's report.
func (in *inspection) scrubSegment(i int, x *shardInspection, j int, next ids.Offset) error {
	got, err := x.scrub(x.report.Segments[j].Base, next)
	if err != nil {
		return fmt.Errorf("%s: %w", x.dir, err)
	}
	x.mu.Lock()
	x.scrubbed[j] = got
	x.remaining--
	last := x.remaining == 0
	x.mu.Unlock()
	if last {
		x.merge(in.opts.VerifyAll)
		in.finish(i, &x.report)
	}
	return nil
}

// reportRecoverable fills in the report for a log that recovery can open.
func (x *shardInspection) reportRecoverable(got *recoveredState) {
	r := &x.report
	for _, a := range got.actions {
		r.Findings = append(r.Findings, Finding{
			Verdict: WouldRepair, File: a.file, Position: a.size, Reason: a.reason, Bytes: a.lost,
		})
	}
	for _, seg := range got.rebuilt {
		r.Findings = append(r.Findings, Finding{
			Verdict: WouldRepair, File: x.path(seg.base, indexSuffix),
			Reason: "index is missing or invalid and would be rebuilt",
		})
	}
	if len(r.Findings) > 0 {
		r.Verdict = WouldRepair
	}
	r.Start, r.End, r.Epoch, r.Producers, r.Scanned = got.start, got.end, got.epochs.latest(),
		got.producers.len(), got.scanned
	r.ProducerIDs = slices.Collect(maps.Keys(got.producers.byID))
	for i, seg := range got.segments {
		r.Bytes += seg.size.Load()
		r.Segments = append(r.Segments, SegmentReport{
			Base: seg.base, End: seg.endOffset(), Bytes: seg.size.Load(), MaxTimestamp: max(-1, seg.maxTimestamp.Load()),
			Compacted: seg.compacted, Sealed: i < len(got.segments)-1,
		})
	}
}

// reportUnrecoverable fills in the report for a log that recovery rejects, using only file names and headers.
func (x *shardInspection) reportUnrecoverable(d *CorruptionError) {
	r := &x.report
	r.Verdict = WouldRefuse
	r.Findings = []Finding{{Verdict: WouldRefuse, File: d.File, Position: d.Position, Reason: d.Reason}}
	r.Scanned = x.scanned
	for i, f := range x.files {
		seg := SegmentReport{
			Base: f.base, End: f.base, Bytes: f.size, MaxTimestamp: -1, Compacted: f.header.compacted,
			Sealed: i < len(x.files)-1,
		}
		if seg.Sealed {
			seg.End = x.files[i+1].base
			if head, err := x.usableIndex(&x.files[i], seg.End); err == nil {
				seg.MaxTimestamp = max(-1, head.maxTimestamp)
			}
		}
		r.Bytes += f.size
		r.Segments = append(r.Segments, seg)
	}
	if n := len(r.Segments); n > 0 {
		r.Start, r.End = max(r.Segments[0].Base, x.entry.Start), r.Segments[n-1].End
	}
}

// merge adds the result of verifying each segment to the log's report. all means that every segment was read in full.
func (x *shardInspection) merge(all bool) {
	r := &x.report
	if all {
		r.Scanned = r.Bytes // recovery and scrubbing together read every byte
	}
	for j, got := range x.scrubbed {
		if got == nil {
			continue
		}
		seg := &r.Segments[j]
		if seg.MaxTimestamp = max(seg.MaxTimestamp, got.maxTimestamp); r.Verdict == WouldRefuse && !seg.Sealed {
			seg.End, r.Epoch = got.end, got.epoch
			r.End = max(r.Start, seg.End)
		}
		if got.regions == 0 {
			continue
		}
		file := x.path(seg.Base, segmentSuffix)
		if r.Verdict == WouldRefuse && r.Findings[0].File == file {
			r.Findings[0].Regions, r.Findings[0].Bytes = got.regions, got.corruptBytes
			continue
		}
		r.Verdict = max(r.Verdict, Damaged)
		r.Findings = append(r.Findings, Finding{
			Verdict: Damaged, File: file, Position: got.position, Reason: got.reason.Error(), Bytes: got.corruptBytes,
			Regions: got.regions,
		})
	}
	if x.hiddenByCheckpoint {
		r.Verdict, r.Findings[0].Verdict = Damaged, Damaged
	}
}
