package controller

import (
	"context"
	"io"

	"github.com/felixlog/felix/internal/errcode"
)

// Store is an ordered, durable log of commands with snapshots. Implementations pass the suite in storetest.
type Store interface {
	// Propose appends a command and returns the result of the local Machine.Apply. On success the command is durable
	// and applied locally. ErrUnknownOutcome means that it may still take effect, and ErrNotController means that it
	// never will. Concurrent calls are applied in unspecified order.
	Propose(ctx context.Context, command []byte) (any, error)
	// Ready returns an error if local state shows that Propose would fail. It does not block.
	Ready() error
	// Close stops the store and releases its resources. Acknowledged commands remain durable. Close is idempotent.
	Close() error
}

// Machine is the state machine to which a Store applies commands. Its methods are never called concurrently, but the
// function returned by Snapshot may run concurrently with them.
type Machine interface {
	// Apply applies the command at a log position. Positions increase but may have gaps. An error is fatal: the store
	// applies no more commands and fails all proposals.
	Apply(position uint64, command []byte) (any, error)
	// Snapshot captures the current state and returns a function that writes it.
	Snapshot() func(io.Writer) error
	// Restore replaces the state with a snapshot.
	Restore(io.Reader) error
}

var (
	// ErrUnknownOutcome means that a command may or may not take effect, because the wait was canceled or leadership
	// was lost.
	ErrUnknownOutcome = errcode.New(errcode.QuorumTimeout, "controller: command outcome is unknown")
	// ErrNotController means that this node is not the leader of the metadata log.
	ErrNotController = errcode.New(errcode.NotController, "controller: this node is not the metadata log leader")
	// ErrClosed is returned for proposals after the store is closed.
	ErrClosed = errcode.New(errcode.NotController, "controller: closed")
	// ErrDiskFull means that a command was not applied because it could not be stored. It can be retried.
	ErrDiskFull = errcode.New(errcode.StorageFailed, "controller: the disk is full; free some space and retry")
	// ErrStopped is returned for proposals after a disk failure or a log entry that could not be applied.
	ErrStopped = errcode.New(errcode.StorageFailed, "controller: stopped by an earlier error")
)
