package pgstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"go.uber.org/zap"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/await"
)

const (
	// pollInterval is the time between polls of the head row, and between the heartbeats of an idle leader.
	pollInterval = 200 * time.Millisecond
	// maxPollAge is the time without a successful poll after which an instance is not ready.
	maxPollAge = 2 * time.Second
	// retryDelay is the time between attempts to open the store or to listen for notifications.
	retryDelay = time.Second
)

// errUnavailable omits the cause, because clients may see it.
var errUnavailable = fmt.Errorf("%w and is not in sync with one: check Postgres and the server log",
	controller.ErrNotController)

// Store implements controller.Store and controller.Group as one of the instances that share a database.
type Store struct {
	opts    Options
	addr    string
	metrics *metrics

	// These fields are owned by the run goroutine.
	conn       *pgx.Conn // nil after a failure
	log        reader
	maxTerm    uint64    // the highest term seen
	confirmed  uint64    // the value of writes at the last successful one
	quietSince time.Time // since when the head has been seen not to change
	problem    string    // the last error that was logged

	leader       controller.LeaderSignal
	head         atomic.Pointer[head]      // from the last successful poll
	polled       atomic.Pointer[time.Time] // the time of that poll
	writes       atomic.Uint64             // counts the writes that this instance has started as a leader
	resigned     atomic.Bool
	isolated     atomic.Bool // most of the running members are unreachable
	snapshotting atomic.Bool

	requests  chan func(context.Context)
	wake      chan struct{}
	lifetime  context.Context // its cause is ErrClosed or wraps ErrStopped
	cancel    context.CancelCauseFunc
	wg        sync.WaitGroup
	snapshots sync.WaitGroup
}

// run polls the database and executes requests until the store is closed or has failed.
func (s *Store) run(lifetime context.Context) {
	// Statements in flight and the departure get one timeout to complete.
	ctx, cancel := context.WithCancel(context.WithoutCancel(lifetime))
	defer cancel()
	context.AfterFunc(lifetime, func() { time.AfterFunc(s.opts.timeout(), cancel) })
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for lifetime.Err() == nil {
		select {
		case request := <-s.requests:
			request(ctx)
		case <-tick.C:
			s.handleError(ctx, s.step(ctx))
		case <-s.wake:
			s.handleError(ctx, s.step(ctx))
		case <-lifetime.Done():
		}
	}
	s.handleError(ctx, s.leave(ctx))
	s.disconnect(ctx)
	s.snapshots.Wait()
}

// handleError gives up the connection and the leadership, unless err is nil.
func (s *Store) handleError(ctx context.Context, err error) {
	if err == nil {
		return
	}
	s.disconnect(ctx)
	s.metrics.failures.Inc()
	if errors.Is(err, controller.ErrStopped) {
		s.cancel(err)
	}
	if err.Error() != s.problem {
		s.problem = err.Error()
		s.opts.Logger.Error("the metadata in Postgres is unavailable", zap.Error(err))
	}
}

func (s *Store) disconnect(ctx context.Context) {
	s.forgetLeader()
	if s.conn != nil {
		ctx, cancel := context.WithTimeout(ctx, pollInterval)
		defer cancel()
		_ = s.conn.Close(ctx) // no transaction is open
		s.conn = nil
	}
}

// asLeader calls f on the run goroutine if this instance leads in term. An error from f ends the term.
func (s *Store) asLeader(ctx context.Context, term uint64, f func(context.Context) error) error {
	l, changed := s.Leadership()
	if err := context.Cause(s.lifetime); err != nil {
		return err
	} else if !l.Local || l.Term != term {
		return controller.ErrNotController
	}
	done := make(chan error, 1)
	request := func(ctx context.Context) {
		err := error(controller.ErrNotController)
		if current, _ := s.Leadership(); current == l {
			err = f(ctx)
		}
		if !errors.Is(err, controller.ErrNotController) {
			if s.handleError(ctx, err); err != nil && !errors.Is(err, controller.ErrStopped) {
				err = controller.ErrUnknownOutcome
			}
		}
		done <- err
	}
	select {
	case s.requests <- request:
	case <-changed:
		return controller.ErrNotController
	case <-ctx.Done():
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", controller.ErrUnknownOutcome, context.Cause(ctx))
	}
}

const appendEntry = `WITH head AS (
		UPDATE felix_head SET beat = beat + 1, position = position + 1, hash = $4 WHERE ` + stillLeads + `
		RETURNING position, pg_notify('felix', ''))
	INSERT INTO felix_log (position, hash, command) SELECT position, $4, $5 FROM head`

// Propose implements controller.Store.
func (s *Store) Propose(ctx context.Context, command []byte) (any, error) {
	var result any
	l, _ := s.Leadership()
	err := s.asLeader(ctx, l.Term, func(ctx context.Context) (err error) {
		at := s.log.applied.next(command)
		if err := s.write(ctx, l.Term, appendEntry, at.hash, command); err != nil {
			return err
		}
		if result, err = s.log.apply(at, command); err == nil {
			s.maybeSnapshot(ctx)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return result, nil
}

// Ready implements controller.Store. An instance is ready while it knows a leader and can write to the database.
func (s *Store) Ready() error {
	if err := context.Cause(s.lifetime); err != nil {
		return err
	}
	if l, _ := s.Leadership(); l.Leader == "" || !l.Local && time.Since(*s.polled.Load()) > maxPollAge {
		return errUnavailable
	}
	return nil
}

// Close implements controller.Store. If this instance leads, another one takes over immediately.
func (s *Store) Close() error {
	s.cancel(controller.ErrClosed)
	s.wg.Wait()
	return nil
}

// listen makes a follower poll as soon as the head changes. Without notifications, it lags by at most pollInterval.
func (s *Store) listen(ctx context.Context) {
	for ok := true; ok; ok = await.Sleep(ctx, retryDelay) == nil {
		conn, err := s.opts.connect(ctx)
		if err != nil {
			continue // the run goroutine reports outages
		}
		for _, err = conn.Exec(ctx, "LISTEN felix"); err == nil; _, err = conn.WaitForNotification(ctx) {
			if l, _ := s.Leadership(); !l.Local {
				select {
				case s.wake <- struct{}{}:
				default:
				}
			}
		}
		_ = conn.Close(ctx) // it has already failed
	}
}
