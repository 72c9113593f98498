package pgstore

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// ErrSuperseded means that the database already holds an import of newer metadata.
var ErrSuperseded = errors.New("newer metadata has already been imported")

// Import fills an empty database with img, which was derived from the metadata of version from. Until a controller has
// used the database, it also replaces an import of the same cluster that is not newer.
func (d Database) Import(ctx context.Context, img *metadata.Image, from uint64) error {
	state := controller.EncodeSnapshot(img)
	at := cursor{position: img.Version() - 1}.next(state)
	return d.exclusively(ctx, func(ctx context.Context, tx pgx.Tx, h *head) error {
		switch {
		case h == nil:
		case h.clusterID != img.ClusterID() || h.beat > 0 || h.halted != "":
			return fmt.Errorf("the database has already been used by cluster %s: create an empty one", h.clusterID)
		case h.importedFrom > from:
			return ErrSuperseded
		}
		var batch pgx.Batch
		batch.Queue(`DELETE FROM felix_head WHERE beat = 0`) // after a concurrent election, the insert fails
		batch.Queue(`DELETE FROM felix_snapshot`)
		batch.Queue(`INSERT INTO felix_head (cluster_id, imported_from, imported_at, position, term, hash)
			VALUES ($1, $2, $3, $3, $3, $4)`, img.ClusterID(), from, at.position, at.hash)
		batch.Queue(`INSERT INTO felix_snapshot (position, hash, checksum, state) VALUES ($1, $2, $3, $4)`,
			at.position, at.hash, at.next(state).hash, state)
		return tx.SendBatch(ctx, &batch).Close()
	})
}

// Export returns the metadata of a stopped cluster, and marks the database so that no controller uses it again. known
// is the last metadata that node has seen. Only the same node can repeat an export.
func (d Database) Export(ctx context.Context, node ids.NodeID, known *metadata.Image) (img *metadata.Image, err error) {
	reason := "its metadata was exported to node " + string(node)
	err = d.exclusively(ctx, func(ctx context.Context, tx pgx.Tx, h *head) (err error) {
		if err := h.checkCluster(known.ClusterID()); err != nil {
			return err
		}
		switch running := h.running(node); {
		case h.halted != "" && h.halted != reason:
			return unusable("%s", h.halted)
		case h.end.position < known.Version():
			return unusable("it has version %d, but this node has seen version %d", h.end.position, known.Version())
		case len(running) > 0:
			return fmt.Errorf("controller %s is running: stop all nodes first", running[0].ID)
		}
		var end cursor
		row := tx.QueryRow(ctx, `UPDATE felix_head SET halted = $1 RETURNING position, hash`, reason)
		if err := row.Scan(&end.position, &end.hash); err != nil {
			return err
		}
		img, err = controller.Replay(func(m controller.Machine) error {
			return (&reader{machine: m}).catchUp(ctx, tx.Conn(), end)
		})
		return err
	})
	return img, err
}
