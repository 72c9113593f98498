package controller

import (
	"bytes"
	"context"
	"sync"

	"github.com/felixlog/felix/metadata"
)

// Replay passes an empty state machine to load, which must feed it a stored snapshot and log entries. It returns the
// resulting metadata image.
func Replay(load func(Machine) error) (*metadata.Image, error) {
	c := newController(Options{}.withDefaults())
	if err := load(machine{c}); err != nil {
		return nil, err
	}
	return c.state.image, nil
}

// Draft opens a store that starts from base, or as a new cluster if base is nil, and persists nothing. Repair tools
// use it to prepare an image with ordinary commands.
func Draft(base *metadata.Image) OpenStore {
	return func(ctx context.Context, m Machine, first [][]byte) (Store, error) {
		s := &draftStore{machine: m}
		if base != nil {
			s.position = base.Version()
			return s, m.Restore(bytes.NewReader(EncodeSnapshot(base)))
		}
		for _, entry := range first {
			if _, err := s.Propose(ctx, entry); err != nil {
				return nil, err
			}
		}
		return s, nil
	}
}

type draftStore struct {
	mu       sync.Mutex
	machine  Machine
	position uint64
}

// Propose implements Store.
func (s *draftStore) Propose(_ context.Context, entry []byte) (any, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.position++
	return s.machine.Apply(s.position, entry)
}

// Ready implements Store.
func (*draftStore) Ready() error { return nil }

// Close implements Store.
func (*draftStore) Close() error { return nil }
