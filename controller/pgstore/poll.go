package pgstore

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// pollHead is a write, because PostgreSQL can expose a commit that its synchronous standby has not confirmed, for
// example after a restart. Once a later commit is confirmed, so are all earlier ones.
const pollHead = `WITH registered AS (
		INSERT INTO felix_members (id, addr, seen)
		SELECT $1, $2, clock_timestamp() FROM felix_head WHERE cluster_id = $3 AND halted = ''
		ON CONFLICT (id) DO UPDATE SET addr = excluded.addr, seen = excluded.seen) ` + selectHead

// step reads the head, applies new entries, and then leads, follows or starts an election.
func (s *Store) step(ctx context.Context) (err error) {
	if s.conn == nil {
		if s.conn, err = s.opts.connect(ctx); err != nil {
			return err
		}
		s.quietSince = time.Now() // the leader may have had the same outage
	}
	h, err := s.poll(ctx)
	if err != nil {
		return err
	}
	if err := s.follow(ctx, h); err != nil {
		return err
	}
	now := time.Now()
	if previous := s.head.Swap(h); previous == nil || previous.beat != h.beat {
		s.quietSince = now
	}
	s.polled.Store(&now)
	s.metrics.position.Set(float64(s.log.applied.position))
	if err := s.updateLeadership(ctx, h); err != nil {
		return err
	}
	if s.problem != "" {
		s.problem = ""
		s.opts.Logger.Info("the metadata in Postgres is available again")
	}
	return nil
}

func (s *Store) poll(ctx context.Context) (*head, error) {
	ctx, done := s.startStatement(ctx)
	defer done()
	return scanHead(s.conn.QueryRow(ctx, pollHead, s.opts.Node, s.addr, s.opts.ClusterID))
}

// follow checks that h continues the log that this node has seen, and applies the new entries.
func (s *Store) follow(ctx context.Context, h *head) error {
	if err := h.checkCluster(s.opts.ClusterID); err != nil {
		return err
	}
	switch seen := max(s.opts.Seen, s.log.applied.position); {
	case h.halted != "":
		return unusable("%s", h.halted)
	case seen > h.end.position:
		return s.halt(ctx, fmt.Sprintf("it was rolled back to version %d, but node %s has seen version %d",
			h.end.position, s.opts.Node, seen))
	case seen > h.importedFrom && seen < h.importedAt:
		return unusable("it was imported from version %d, but this node has seen version %d", h.importedFrom, seen)
	case s.log.applied.position > 0 && s.log.applied.position < h.importedAt:
		return unusable("it was imported while this node was running: restart the node")
	}
	ctx, cancel := context.WithTimeout(ctx, bulkTimeout)
	defer cancel()
	err := s.log.catchUp(ctx, s.conn, h.end)
	if errors.Is(err, errDiverged) {
		return s.halt(ctx, fmt.Sprintf("node %s found that it is damaged or was rolled back", s.opts.Node))
	}
	return err
}

// halt marks the database as unusable. That also stops the instances that have not seen the lost entries, which would
// otherwise issue the same leader epochs again.
func (s *Store) halt(ctx context.Context, reason string) error {
	_, err := s.exec(ctx, `UPDATE felix_head SET halted = $1 WHERE cluster_id = $2`, reason, s.opts.ClusterID)
	return errors.Join(unusable("%s", reason), err)
}

// startStatement returns the context for one statement. If the statement is slow, this instance stops leading: brokers
// cannot renew their leases meanwhile, and only a new term restarts their expiry timers.
func (s *Store) startStatement(ctx context.Context) (_ context.Context, done func()) {
	ctx, cancel := context.WithTimeout(ctx, s.opts.timeout())
	slow := time.AfterFunc(s.opts.LeaderTimeout, s.forgetLeader)
	return ctx, func() {
		cancel()
		if !slow.Stop() {
			s.forgetLeader() // the timer's call may not have run yet
		}
	}
}

// exec runs a statement and reports whether it affected a row.
func (s *Store) exec(ctx context.Context, sql string, args ...any) (bool, error) {
	ctx, done := s.startStatement(ctx)
	defer done()
	tag, err := s.conn.Exec(ctx, sql, args...)
	return err == nil && tag.RowsAffected() > 0, err
}
