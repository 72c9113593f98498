package replica

import (
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
)

// Store holds a replica's records. It is a *log.Log on disk or a *ring.Ring in memory. All changes go through the
// Replica. Only a *log.Log can be replicated.
type Store interface {
	// Append appends one batch; see log.Log.Append. Calls must not overlap.
	Append(in log.AppendInput) (log.AppendResult, error)
	Bounds() log.Bounds
	// Read reads whole batches below limit; see log.Log.Read.
	Read(from, limit ids.Offset, maxBytes int, firstWhole bool, dst []log.Chunk) ([]log.Chunk, int, error)
	// AdvanceStart raises the log start offset; see log.Log.AdvanceStart.
	AdvanceStart(to ids.Offset) error
	// SetFloor sets the offset that retention must not pass, which is the high watermark.
	SetFloor(ids.Offset)
	// RequestSync and SyncNow sync asynchronously and synchronously.
	RequestSync()
	SyncNow() (ids.Offset, error)
	Close(clean bool) error
	// Delete closes the store and permanently deletes its records.
	Delete() error
}

var _ Store = (*log.Log)(nil)
