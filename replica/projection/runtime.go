package projection

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/replica"
)

const (
	// minTimerDelay prevents a busy loop if a deadline stays in the past.
	minTimerDelay = time.Millisecond
	// maxTimerDelay limits how late a deadline is noticed after Options.Now has jumped, as when the nodes confirm the
	// time.
	maxTimerDelay = 30 * time.Second
)

// state is the lifecycle state of a Runtime.
type state uint8

const (
	stateUnloaded state = iota // waiting for a term
	stateLoading               // replaying the log
	stateReady                 // serving requests
	stateFailed                // waiting until retryAt to load again
	stateClosed                // finishing pending writes, if there is still a session
)

// Runtime drives the machine for one log across leadership changes. It is safe for concurrent use.
type Runtime[M Machine] struct {
	host      *HostOptions
	opts      *Options[M]
	id        ids.ShardID
	ctx       context.Context // cancelled by drain
	cancel    context.CancelFunc
	wg        sync.WaitGroup // loads, timer callbacks and write loops; incremented under mu
	appending sync.WaitGroup // the append in progress, which the next load must see

	mu        sync.Mutex
	state     state
	err       error        // returned to requests; nil in stateReady
	session   *session[M]  // nil unless a machine is loaded
	suspended *session[M]  // holds a Resumable machine between terms, or nil
	follower  *follower    // nil unless the runtime keeps a standby; set once
	changed   await.Signal // broadcast by setStateLocked
	loadAgain bool         // the term may have changed during the current load
	failures  int          // since the last successful write
	retryAt   time.Time
	timer     *time.Timer // nil until first used
	timerAt   time.Time   // zero if the timer is stopped
}

// session is one machine and its write queue. Work in progress is abandoned when Runtime.session changes.
type session[M Machine] struct {
	Tx
	machine M
	ended   replica.Waiter // for the end of the term
	// resigned is set when the leadership ends while batches are in flight. They may be committed, so the session waits
	// for their results before it is unloaded.
	resigned error
	// replayed is set once the machine reflects the log up to Tx.applied.
	replayed bool
	// inFlight holds the records that were appended but not applied when the machine was suspended.
	inFlight []Record
	standby  standbyPosition

	writing   bool           // the write loop is running
	head      replica.Waiter // for batches[0]
	headState headState
	headErr   error
	encoded   []byte // owned by the write loop
}

func newRuntime[M Machine](host *HostOptions, opts *Options[M], id ids.ShardID) *Runtime[M] {
	r := &Runtime[M]{host: host, opts: opts, id: id, err: ErrNotLoaded}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	if t := host.Topic(id.Topic); opts.Standby && t != nil && t.Durable {
		r.follower = &follower{cancel: func() {}}
	}
	return r
}

// ID returns the ID of the runtime's log.
func (r *Runtime[M]) ID() ids.ShardID { return r.id }

// Do runs request under the runtime's lock and returns its error. It then writes any queued records, on the calling
// goroutine if no write is in progress, but does not wait for their commit.
//
// If no machine is loaded, Do does not run request. It returns ErrNotLoaded, ErrLoading, ErrUnavailable, ErrClosed, or
// the error that explains why this node is not the leader.
func (r *Runtime[M]) Do(request func(m M, tx *Tx) error) error {
	_, err := r.try(request)
	return err
}

// LoadAndDo is like Do, but first loads a machine if there is none, which creates the log if necessary. It returns
// ErrLoading if ctx or Options.LoadTimeout ends first.
func (r *Runtime[M]) LoadAndDo(ctx context.Context, request func(m M, tx *Tx) error) error {
	ran, err := r.try(request)
	if ran {
		return err
	}
	if err := r.awaitLoad(ctx); err != nil {
		return err
	}
	return r.Do(request)
}

func (r *Runtime[M]) try(request func(m M, tx *Tx) error) (ran bool, _ error) {
	r.mu.Lock()
	s, err := r.session, r.err
	if err == nil {
		// The term may have ended before the session was notified. Passing this check does not prove that the node
		// still leads: only the commit or the confirmation that Tx.Reply waits for does.
		err = cmp.Or(s.term.Ended(), s.resigned)
	}
	if err != nil {
		r.mu.Unlock()
		return false, err
	}
	err = request(s.machine, &s.Tx)
	r.flushAndUnlock(s)
	return true, err
}

// drain rejects further requests and stops calling Tick, while pending writes continue. If a machine is loaded and
// last is not nil, last runs as the final request.
func (r *Runtime[M]) drain(last func(m M, tx *Tx)) {
	r.mu.Lock()
	s := r.session
	if r.state == stateReady && last != nil {
		last(s.machine, &s.Tx)
	}
	r.setStateLocked(stateClosed, ErrClosed)
	r.cancel()
	if r.follower != nil {
		r.follower.resetBackoff()
	}
	r.flushAndUnlock(s)
}

// close drains the runtime, waits for pending writes until ctx is done or they time out, stops the machine and waits
// for the runtime's goroutines. It must not be called from a reply or deferred function.
func (r *Runtime[M]) close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, r.opts.CommitTimeout)
	defer cancel()
	r.drain(nil)
	r.mu.Lock()
	for r.session != nil && ctx.Err() == nil {
		r.awaitChangeLocked(ctx)
	}
	s := r.session
	if s != nil {
		r.unloadLocked(s, ErrClosed)
	}
	r.flushAndUnlock(s)
	r.wg.Wait()
	r.discardSuspended(ErrClosed)
}

// setStateLocked sets the state and the error that requests get in it, and wakes the callers of awaitChangeLocked.
func (r *Runtime[M]) setStateLocked(to state, err error) {
	r.state, r.err = to, err
	r.changed.Broadcast()
}

// awaitChangeLocked waits for the next call to setStateLocked, or until ctx is done. It releases the lock while it
// waits.
func (r *Runtime[M]) awaitChangeLocked(ctx context.Context) {
	changed := r.changed.Next()
	r.mu.Unlock()
	select {
	case <-changed:
	case <-ctx.Done():
	}
	r.mu.Lock()
}

// unlock ends the current request, releases the lock and runs the callbacks that s has collected. s may be nil.
func (r *Runtime[M]) unlock(s *session[M]) {
	calls := make([]call, 0, 4)
	if s != nil {
		calls = append(calls, s.calls...)
		clear(s.calls)
		s.calls, s.current, s.admitted, s.now = s.calls[:0], nil, charge{}, time.Time{}
	}
	r.mu.Unlock()
	for _, c := range calls {
		if c.reply != nil {
			c.reply(c.err)
		} else {
			c.deferred()
		}
	}
}

// resetTimerLocked makes the timer fire no later than the earliest deadline, or stops it if there is none.
func (r *Runtime[M]) resetTimerLocked() {
	var next time.Time
	switch {
	case r.state == stateFailed:
		next = r.retryAt
	case r.state == stateReady:
		next = earlier(r.session.replyDeadline(), r.session.machine.Deadline())
	case r.session != nil:
		next = r.session.replyDeadline()
	}
	switch {
	case next.IsZero():
		if !r.timerAt.IsZero() {
			r.timer.Stop()
		}
	case !r.timerAt.IsZero() && !next.Before(r.timerAt):
		return // firing early is harmless, and cheaper than resetting the timer after every request
	case r.timer == nil:
		r.timer = time.AfterFunc(r.delayUntil(next), r.onTimer)
	default:
		r.timer.Reset(r.delayUntil(next))
	}
	r.timerAt = next
}

func (r *Runtime[M]) delayUntil(deadline time.Time) time.Duration {
	return min(max(deadline.Sub(r.opts.Now()), minTimerDelay), maxTimerDelay)
}

// earlier returns the earlier of a and b, ignoring a zero time.
func earlier(a, b time.Time) time.Time {
	switch {
	case a.IsZero():
		return b
	case b.IsZero(), a.Before(b):
		return a
	}
	return b
}

// onTimer handles load retries, reply timeouts and the machine's deadline.
func (r *Runtime[M]) onTimer() {
	r.mu.Lock()
	r.timerAt = time.Time{}
	if r.state == stateFailed && !r.opts.Now().Before(r.retryAt) {
		r.startLoadLocked()
	}
	s := r.session
	if s != nil {
		r.wg.Add(1)
		defer r.wg.Done()
		for _, b := range s.batches {
			if !s.Now().Before(b.deadline) {
				// Only the replies fail. The batch stays queued, because it may still commit, and later batches depend
				// on its offsets and its contents.
				s.complete(b, ErrTimeout)
			}
		}
		at := s.machine.Deadline()
		due := !at.IsZero() && !s.Now().Before(at)
		if due && r.state == stateReady {
			s.machine.Tick(&s.Tx)
		}
	}
	r.flushAndUnlock(s)
}
