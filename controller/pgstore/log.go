package pgstore

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"go.uber.org/zap"

	"github.com/felixlog/felix/controller"
)

// keptEntries is the number of entries that stay in the log although a snapshot covers them.
const keptEntries = 100

var errDiverged = unusable("its log is damaged, or was rolled back and written again")

// cursor identifies a log entry and, through a hash chain, all entries before it.
type cursor struct {
	position uint64
	hash     []byte
}

func (c cursor) next(command []byte) cursor {
	h := sha256.New()
	h.Write(binary.BigEndian.AppendUint64(bytes.Clone(c.hash), c.position))
	h.Write(command)
	return cursor{c.position + 1, h.Sum(nil)}
}

// reader applies the log to a state machine.
type reader struct {
	machine    controller.Machine
	applied    cursor
	snapshotAt uint64 // position of the last snapshot that this instance read or wrote
}

func (r *reader) apply(at cursor, command []byte) (any, error) {
	result, err := r.machine.Apply(at.position, command)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", controller.ErrStopped, err)
	}
	r.applied = at
	return result, nil
}

// catchUp applies the log up to end. It gets further if it reads a newer snapshot.
func (r *reader) catchUp(ctx context.Context, conn *pgx.Conn, end cursor) (err error) {
	if r.applied.position == 0 {
		err = r.readSnapshot(ctx, conn)
	}
	for err == nil && r.applied.position < end.position {
		before := r.applied.position
		if err = r.readEntries(ctx, conn, end.position); err == nil && r.applied.position == before {
			err = r.readSnapshot(ctx, conn)
		}
		if err == nil && r.applied.position == before {
			return unusable("entry %d is missing", before+1)
		}
	}
	if err == nil && r.applied.position == end.position && !bytes.Equal(r.applied.hash, end.hash) {
		return errDiverged
	}
	return err
}

// readEntries applies entries up to position last, or up to a gap.
func (r *reader) readEntries(ctx context.Context, conn *pgx.Conn, last uint64) error {
	rows, err := conn.Query(ctx, `SELECT position, hash, command FROM felix_log
		WHERE position > $1 AND position <= $2 ORDER BY position`, r.applied.position, last)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		var at cursor
		var command []byte
		if err := rows.Scan(&at.position, &at.hash, &command); err != nil || at.position != r.applied.position+1 {
			return err
		}
		if !bytes.Equal(at.hash, r.applied.next(command).hash) {
			return errDiverged
		}
		if _, err := r.apply(at, command); err != nil {
			return err
		}
	}
	return rows.Err()
}

// readSnapshot restores the snapshot if it is newer than the machine's state.
func (r *reader) readSnapshot(ctx context.Context, conn *pgx.Conn) error {
	var at cursor
	var checksum, state []byte
	err := conn.QueryRow(ctx, `SELECT position, hash, checksum, state FROM felix_snapshot WHERE position > $1`,
		r.applied.position).Scan(&at.position, &at.hash, &checksum, &state)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return nil
	case err != nil:
		return err
	case !bytes.Equal(checksum, at.next(state).hash):
		return unusable("its snapshot does not match the checksum")
	}
	if err := r.machine.Restore(bytes.NewReader(state)); err != nil {
		return fmt.Errorf("%w: %w", controller.ErrStopped, err)
	}
	r.applied, r.snapshotAt = at, at.position
	return nil
}

// saveSnapshot replaces the snapshot and trims the log, provided that the log contains the snapshot's last entry.
const saveSnapshot = `WITH saved AS (
		INSERT INTO felix_snapshot (position, hash, checksum, state)
		SELECT position, hash, $3, $4 FROM felix_log WHERE position = $1 AND hash = $2
		ON CONFLICT (singleton) DO UPDATE SET position = $1, hash = $2, checksum = $3, state = $4
		WHERE felix_snapshot.position < $1
		RETURNING position)
	DELETE FROM felix_log WHERE position <= (SELECT position FROM saved) - $5`

// maybeSnapshot starts to write a snapshot in the background if one is due.
func (s *Store) maybeSnapshot(ctx context.Context) {
	at := s.log.applied
	if at.position-s.log.snapshotAt < s.opts.SnapshotEntries || !s.snapshotting.CompareAndSwap(false, true) {
		return
	}
	s.log.snapshotAt = at.position
	write := s.log.machine.Snapshot()
	s.snapshots.Go(func() {
		defer s.snapshotting.Store(false)
		err := s.opts.session(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			var b bytes.Buffer
			err := write(&b)
			if err == nil {
				_, err = conn.Exec(ctx, saveSnapshot, at.position, at.hash, at.next(b.Bytes()).hash, b.Bytes(), keptEntries)
			}
			return err
		})
		if err != nil {
			s.metrics.failures.Inc()
			s.opts.Logger.Warn("metadata snapshot failed", zap.Error(err))
		}
	})
}
