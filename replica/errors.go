package replica

import "github.com/felixlog/felix/internal/errcode"

var (
	// ErrClosed is returned to appends and waiters after the replica is closed.
	ErrClosed = errcode.New(errcode.NotLeader, "replica: closed")
	// ErrDeleted is returned to appends and waiters after the stream is deleted.
	ErrDeleted = errcode.New(errcode.UnknownShard, "replica: stream deleted")
	// ErrStopped is returned to appends and waiters after a failed sync.
	ErrStopped = errcode.New(errcode.StorageFailed, "replica: stopped after a failed sync")
	// ErrFencedEpoch means that the caller's leader epoch is older than the replica's (KIP-320).
	ErrFencedEpoch = errcode.New(errcode.FencedEpoch, "replica: leader epoch is older than the current one")
	// ErrUnknownEpoch means that the caller's leader epoch is newer than the replica's (KIP-320).
	ErrUnknownEpoch = errcode.New(errcode.UnknownEpoch, "replica: leader epoch is newer than the current one")
)
