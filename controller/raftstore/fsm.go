package raftstore

import (
	"context"
	"fmt"
	"io"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/await"
)

// fsm adapts a controller.Machine to raft.FSM. Raft calls Apply, Snapshot and Restore from one goroutine.
type fsm struct {
	machine   controller.Machine
	onFailure func(error) // called once if the machine fails

	mu      sync.Mutex
	applied uint64       // position of the last command applied
	err     error        // the fatal error, if any
	changed await.Signal // broadcast when applied or err changes
}

func newFSM(m controller.Machine, onFailure func(error)) *fsm {
	return &fsm{machine: m, onFailure: onFailure}
}

// applyError is the raft response that carries a fatal Apply error to the proposer.
type applyError struct{ err error }

// Apply applies one committed command.
func (f *fsm) Apply(entry *raft.Log) any {
	if err := f.fatalError(); err != nil {
		return applyError{err}
	}
	res, err := f.machine.Apply(entry.Index, entry.Data)
	if err != nil {
		err = fmt.Errorf("%w: %w", controller.ErrStopped, err)
		f.advance(entry.Index, err)
		f.onFailure(err)
		return applyError{err}
	}
	f.advance(entry.Index, nil)
	return res
}

func (f *fsm) fatalError() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err
}

// advance records the applied position and an optional fatal error, and wakes waiters.
func (f *fsm) advance(position uint64, err error) {
	f.mu.Lock()
	f.applied = max(f.applied, position)
	if err != nil {
		f.err = err
	}
	f.changed.Broadcast()
	f.mu.Unlock()
}

// waitFor blocks until the command at position is applied, the machine fails or ctx is done.
func (f *fsm) waitFor(ctx context.Context, position uint64) error {
	for {
		f.mu.Lock()
		applied, err, changed := f.applied, f.err, f.changed.Next()
		f.mu.Unlock()
		if err != nil || applied >= position {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("raftstore: at entry %d of %d: %w", applied, position, context.Cause(ctx))
		}
	}
}

// Snapshot captures the machine's state. Raft persists it concurrently with later Apply calls.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if err := f.fatalError(); err != nil {
		return nil, err
	}
	return snapshotFunc(f.machine.Snapshot()), nil
}

// Restore replaces the machine's state.
func (f *fsm) Restore(from io.ReadCloser) error {
	defer func() { _ = from.Close() }() // read-only
	return f.machine.Restore(from)
}

// snapshotFunc adapts a function that writes a snapshot to raft.FSMSnapshot.
type snapshotFunc func(io.Writer) error

// Persist writes the snapshot to sink.
func (s snapshotFunc) Persist(sink raft.SnapshotSink) error {
	if err := s(sink); err != nil {
		_ = sink.Cancel() // report the write error instead
		return fmt.Errorf("write snapshot: %w", err)
	}
	return sink.Close()
}

// Release implements raft.FSMSnapshot. It does nothing.
func (s snapshotFunc) Release() {}
