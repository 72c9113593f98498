package pgstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/peer"
)

// restartSilence is the age of a member's last poll from which a process at the same address counts as its restart.
// It is not zero, because a copy in an isolated network can have the same address.
const restartSilence = 2 * pollInterval

// lastPoll is the latest poll of a member that has not recorded its departure.
type lastPoll struct {
	addr string
	at   time.Time     // by the database's clock
	age  time.Duration // likewise
}

// awaitPredecessor returns once no other process uses this node's ID, or an error that wraps
// peer.ErrDuplicateNode. It writes nothing, so a copy of a running node cannot disturb the original.
func (s *Store) awaitPredecessor(ctx context.Context) error {
	conn, err := s.opts.connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	var previous time.Time
	for started, renewals := time.Now(), 0; ; {
		last, err := s.readLastPoll(ctx, conn)
		if errors.Is(err, pgx.ErrNoRows) {
			return nil
		} else if err != nil {
			return err
		}
		if !previous.IsZero() && !last.at.Equal(previous) {
			renewals++
		}
		switch moved := last.addr != s.addr; {
		case renewals > 1: // one statement of a killed process can still complete
			return fmt.Errorf("%w: controller %s is running at %s", peer.ErrDuplicateNode, s.opts.Node, last.addr)
		case !moved && last.age.Abs() >= restartSilence:
			return nil
		case moved && time.Since(started) >= s.opts.Lease:
			// The age of the poll would prove nothing, because the database may just have returned from an outage.
			return nil
		case moved && previous.IsZero():
			s.opts.Logger.Warn("this node last ran at another address: waiting for its lease to end",
				zap.String("address", last.addr), zap.Duration("lease", s.opts.Lease))
		}
		previous = last.at
		if err := await.Sleep(ctx, pollInterval/4); err != nil {
			return err
		}
	}
}

// readLastPoll returns pgx.ErrNoRows if this node is not a member, or has stopped cleanly.
func (s *Store) readLastPoll(ctx context.Context, conn *pgx.Conn) (p lastPoll, err error) {
	ctx, cancel := context.WithTimeout(ctx, s.opts.timeout())
	defer cancel()
	const query = `SELECT addr, seen, clock_timestamp() FROM felix_members WHERE id = $1 AND isfinite(seen)`
	var now time.Time
	err = conn.QueryRow(ctx, query, s.opts.Node).Scan(&p.addr, &p.at, &now)
	p.age = now.Sub(p.at)
	return p, err
}
