package projection

import (
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/replica"
)

const (
	// maxDecodedBytes limits the decompressed size of a replayed batch. The runtime itself does not compress.
	maxDecodedBytes = 1 << 30
	// Failed loads are retried with exponential backoff between these limits.
	minLoadBackoff = time.Second
	maxLoadBackoff = 30 * time.Second
)

// Load starts loading in the background if the runtime is unloaded. Call it whenever this node may have become the
// leader. The runtime detects the end of a term by itself.
func (r *Runtime[M]) Load() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.loadAgain = true
	if r.state == stateUnloaded {
		r.startLoadLocked()
	}
}

// Wait calls Load and waits for the load to finish. It returns nil if a machine is loaded, and otherwise the error
// that Do would return, which is ErrLoading if ctx ended first.
func (r *Runtime[M]) Wait(ctx context.Context) error {
	r.Load()
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.state == stateLoading && ctx.Err() == nil {
		r.awaitChangeLocked(ctx)
	}
	return r.err
}

func (r *Runtime[M]) startLoadLocked() {
	r.loadAgain = false
	r.setStateLocked(stateLoading, ErrLoading)
	r.wg.Go(r.load)
}

// load builds a machine from the log and starts serving it. At most one load runs at a time.
func (r *Runtime[M]) load() {
	r.appending.Wait()
	start := r.opts.Now()
	var s *session[M]
	term, err := r.opts.Term()
	if err == nil {
		s = r.newSession(term)
		err = r.replay(s)
	}
	r.mu.Lock()
	if r.state == stateClosed {
		err = ErrClosed
	}
	if err == nil {
		// No append is in progress, so this does not wait for I/O.
		_, err = term.Await(&s.ended)
	}
	if err == nil {
		err = s.machine.Start(&s.Tx)
	}
	if !isNotLeader(err) {
		r.opts.OnLoad(r.opts.Now().Sub(start), err)
	}
	if err == nil {
		r.session = s
		r.setStateLocked(stateReady, nil)
	} else {
		r.loadFailedLocked(s, err)
	}
	r.flushAndUnlock(s)
}

func (r *Runtime[M]) newSession(term *replica.Term) *session[M] {
	s := &session[M]{machine: r.opts.New(term), Tx: Tx{
		term: term, clock: r.opts.Now, timeout: r.opts.CommitTimeout, batchBytes: r.opts.BatchBytes,
		memory: r.opts.Memory.Child(r.opts.MaxPendingBytes),
	}}
	s.head.Notify = func(err error) { r.onHead(s, err) }
	s.ended.Until = replica.Never
	s.ended.Notify = func(err error) {
		r.mu.Lock()
		if s != r.session {
			r.mu.Unlock()
			return
		}
		// The broker may hold its own locks here, so the replies run on another goroutine.
		if s.sent == 0 || !isNotLeader(err) {
			r.unloadLocked(s, err)
			r.writeInBackgroundLocked(s)
		} else if s.resigned = err; !s.writing {
			r.writeInBackgroundLocked(s)
		}
		r.mu.Unlock()
	}
	return s
}

// replay waits until the whole log is committed, and applies it to s's machine.
func (r *Runtime[M]) replay(s *session[M]) error {
	s.next = s.term.Bounds().End
	s.applied = s.next
	if err := awaitCommit(r.ctx, s.term, s.next); err != nil {
		return err
	}
	if slots := r.opts.LoadSlots; slots != nil {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		case <-r.ctx.Done():
			return ErrClosed
		}
	}
	return Replay(r.ctx, s.term, s.machine)
}

func awaitCommit(ctx context.Context, term *replica.Term, end ids.Offset) error {
	result := make(chan error, 1)
	w := &replica.Waiter{Until: end, Notify: func(err error) { result <- err }}
	if waiting, err := term.Await(w); !waiting {
		return err
	}
	term.Commit(false)
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		term.CancelWait(w)
		return ctx.Err()
	}
}

// Replay applies the committed records of a log to m. It stops at the first record that m rejects.
func Replay(ctx context.Context, term *replica.Term, m Machine) error {
	var rec Record
	return term.Scan(ctx, func(batch []byte) error {
		h, err := recordbatch.ParseHeader(batch)
		if err != nil || h.IsControl() || h.RecordCount == 0 {
			return err
		}
		records, err := recordbatch.DecompressRecords(nil, h, batch, maxDecodedBytes)
		if err != nil {
			return err
		}
		it := recordbatch.Records(h, records)
		for it.Next() {
			from := &it.Record
			rec = Record{Offset: ids.Offset(from.Offset), Timestamp: from.Timestamp, Key: from.Key, Value: from.Value}
			if err := m.Apply(nil, &rec); err != nil {
				return fmt.Errorf("apply record at offset %d: %w", rec.Offset, err)
			}
		}
		return it.Err()
	})
}

// loadFailedLocked discards s, which may be nil, and decides when to load again.
func (r *Runtime[M]) loadFailedLocked(s *session[M], err error) {
	if s != nil {
		s.stop(err)
	}
	switch {
	case r.state == stateClosed:
	case !isNotLeader(err):
		r.failures++
		r.opts.Logger.Error("failed to load state from the log", zap.Duration("retry_after", r.backOffLocked()),
			zap.Error(err))
	case r.loadAgain:
		r.startLoadLocked()
	default:
		r.failures = 0
		r.setStateLocked(stateUnloaded, err)
	}
}

// backOffLocked schedules the next load and returns the delay.
func (r *Runtime[M]) backOffLocked() time.Duration {
	delay := min(minLoadBackoff<<min(r.failures-1, 10), maxLoadBackoff)
	r.retryAt = r.opts.Now().Add(delay)
	r.setStateLocked(stateFailed, ErrUnavailable)
	return delay
}

// unloadLocked discards the current session s and schedules a new load, unless the runtime is closed.
func (r *Runtime[M]) unloadLocked(s *session[M], cause error) {
	if s.sent > 0 {
		r.opts.OnWriteFailure()
	}
	r.session = nil
	s.stop(cause)
	switch {
	case r.state == stateClosed:
		r.setStateLocked(stateClosed, ErrClosed) // wakes Close
	case isNotLeader(cause):
		r.startLoadLocked() // a new term may already have begun
	default:
		r.opts.Logger.Warn("failed to write state to the log; reloading", zap.Error(cause))
		if r.failures++; r.failures > 1 {
			r.backOffLocked()
		} else {
			r.startLoadLocked()
		}
	}
}

// stop fails the pending requests and stops the machine.
func (s *session[M]) stop(cause error) {
	if !isNotLeader(cause) && !isRejection(cause) {
		cause = ErrUnavailable // the details may include file paths
	}
	for i, b := range s.batches {
		s.memory.Release(int64(b.bytes))
		b.hooks = nil
		if i < s.sent && !b.isBarrier() {
			s.complete(b, unknownOutcome(cause))
		} else {
			s.complete(b, cause)
		}
	}
	s.batches, s.sent, s.overlay = nil, 0, nil
	s.machine.Stop(&s.Tx, cause)
	s.Defer(func() {
		s.term.CancelWait(&s.ended)
		s.term.CancelWait(&s.head)
	})
}
