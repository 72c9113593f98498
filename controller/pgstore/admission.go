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

const (
	// restartSilence is how long a process watches a predecessor that has crashed at the same address. It is not zero,
	// because a copy in an isolated network can have that address too.
	restartSilence = 2 * pollInterval
	// outageSilence replaces it if the database has just been unavailable, so that a running node can reconnect.
	outageSilence = 3 * time.Second
)

// lastPoll is the latest poll of a member that has not recorded its departure.
type lastPoll struct {
	addr string
	at   time.Time // by the database's clock
}

// awaitPredecessor returns once no other process uses this node's ID, or an error that wraps
// peer.ErrDuplicateNode. It writes nothing, so a copy of a running node cannot disturb the original. opened is
// when Open was called.
func (s *Store) awaitPredecessor(ctx context.Context, opened time.Time) error {
	conn, err := s.opts.connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	silence := restartSilence
	if time.Since(opened) >= retryDelay {
		silence = outageSilence
	}
	// The silence is measured from now. The age of a poll proves nothing after an outage of the database.
	var previous, since time.Time
	for polls := 0; ; {
		last, err := s.readLastPoll(ctx, conn)
		if errors.Is(err, pgx.ErrNoRows) {
			return nil
		} else if err != nil {
			return err
		}
		if moved := last.addr != s.addr || s.opts.Copied; moved && polls == 0 {
			silence = max(silence, s.opts.Lease)
			s.opts.Logger.Warn("this node last ran at another address or in another directory: waiting for its lease",
				zap.String("address", last.addr), zap.Duration("lease", silence))
		}
		if !last.at.Equal(previous) {
			previous, since = last.at, time.Now()
			polls++
		}
		switch {
		case polls > 2: // one more statement of a killed process can still complete
			return fmt.Errorf("%w: controller %s is running at %s", peer.ErrDuplicateNode, s.opts.Node, last.addr)
		case time.Since(since) >= silence:
			return nil
		}
		if err := await.Sleep(ctx, pollInterval/4); err != nil {
			return err
		}
	}
}

// readLastPoll returns pgx.ErrNoRows if this node is not a member, or has stopped cleanly.
func (s *Store) readLastPoll(ctx context.Context, conn *pgx.Conn) (p lastPoll, err error) {
	ctx, cancel := context.WithTimeout(ctx, s.opts.timeout())
	defer cancel()
	const query = `SELECT addr, seen FROM felix_members WHERE id = $1 AND isfinite(seen)`
	err = conn.QueryRow(ctx, query, s.opts.Node).Scan(&p.addr, &p.at)
	return p, err
}
