package storetest

import (
	"context"
	"sync"

	"github.com/felixlog/felix/controller"
)

// Memory is a controller.Store for tests that applies commands synchronously and persists nothing. It does not pass
// the conformance suite, which reopens stores.
type Memory struct {
	mu       sync.Mutex
	m        controller.Machine
	position uint64
	fail     error
}

// OpenMemory is a controller.OpenStore that returns a *Memory.
func OpenMemory(ctx context.Context, m controller.Machine, first [][]byte) (controller.Store, error) {
	s := &Memory{m: m}
	for _, c := range first {
		if _, err := s.Propose(ctx, c); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// Fail makes subsequent Propose and Ready calls return err. Fail(nil) restores normal operation.
func (s *Memory) Fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fail = err
}

// Propose implements controller.Store.
func (s *Memory) Propose(_ context.Context, command []byte) (any, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fail != nil {
		return nil, s.fail
	}
	s.position++
	return s.m.Apply(s.position, command)
}

// Ready implements controller.Store.
func (s *Memory) Ready() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fail
}

// Close does nothing.
func (s *Memory) Close() error { return nil }
