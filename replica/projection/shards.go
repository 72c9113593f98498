package projection

import (
	"context"
	"errors"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// Shards gives a service access to its runtimes in a Host. It is safe for concurrent use.
type Shards[M Machine] struct{ service service }

// Register adds a service to h. From Host.Start on, the host loads a machine whenever this node becomes the leader of
// one of the service's logs. It stops the machine when the term ends, the topic is deleted or the host closes.
func Register[M Machine](h *Host, opts Options[M]) *Shards[M] {
	opts = opts.withDefaults()
	s := &Shards[M]{service{
		topic: opts.Topic, selects: opts.Selects, standby: opts.Standby,
		newRuntime: func(id ids.ShardID) hosted { return newRuntime(&h.opts, &opts, id) },
	}}
	h.register(&s.service)
	return s
}

// Runtime returns the runtime of a log, and creates an unloaded one if there is none. It fails with ErrClosed, or with
// an UnknownShard error if the topic does not exist.
func (s *Shards[M]) Runtime(id ids.ShardID) (*Runtime[M], error) {
	state, err := s.service.open(id, s.service.newRuntime)
	r, _ := state.(*Runtime[M])
	return r, err
}

// Do calls Runtime.Do. It returns ErrNotLoaded if the log has no runtime.
func (s *Shards[M]) Do(id ids.ShardID, request func(m M, tx *Tx) error) error {
	if e := s.service.host.lookUp(id); e.owner == &s.service {
		r, _ := e.state.(*Runtime[M])
		return r.Do(request)
	}
	return ErrNotLoaded
}

// Each runs visit as a request on every loaded machine, in no particular order. If it skips a log that this node leads
// or is about to lead, it returns ErrLoading, or ErrUnavailable if all such logs have failed.
func (s *Shards[M]) Each(visit func(m M, tx *Tx)) (incomplete error) {
	// The metadata may name this node as a leader before the host has been notified.
	for _, id := range s.service.topicShards() {
		if _, err := s.Runtime(id); errors.Is(err, ErrClosed) {
			return ErrLoading // a closed service has no runtimes, and must not appear to have no state
		}
	}
	for _, state := range s.service.states() {
		r, _ := state.(*Runtime[M])
		err := r.Do(func(m M, tx *Tx) error {
			visit(m, tx)
			return nil
		})
		if isNotLeader(err) {
			err = r.checkUnloaded()
		}
		// ErrLoading takes precedence, because it tells the caller that a retry will soon see more.
		if err != nil && !errors.Is(incomplete, ErrLoading) {
			incomplete = err
		}
	}
	return incomplete
}

// EachLoaded is like Each, but ignores the logs that are not loaded, and so never opens one.
func (s *Shards[M]) EachLoaded(visit func(m M, tx *Tx)) {
	for _, state := range s.service.states() {
		r, _ := state.(*Runtime[M])
		_ = r.Do(func(m M, tx *Tx) error {
			visit(m, tx)
			return nil
		})
	}
}

// checkUnloaded returns the error for a listing that skips r, or nil if another node is responsible for its log.
func (r *Runtime[M]) checkUnloaded() error {
	switch _, err := r.host.Term(r.id); {
	case err == nil, errcode.Of(err) == errcode.NotReady:
		return ErrLoading
	case isNotLeader(err):
		return nil
	default:
		return ErrUnavailable
	}
}

// Drain rejects further requests and stops calling Tick, while pending writes continue. last runs as the final request
// of each loaded machine.
func (s *Shards[M]) Drain(last func(m M, tx *Tx)) {
	s.service.unregister()
	for _, state := range s.service.states() {
		r, _ := state.(*Runtime[M])
		r.drain(last)
	}
}

// Close rejects further requests, waits for pending writes until ctx is done or they time out, and stops the machines.
// Only a service that must stop before the host needs it. It must not be called from a reply or deferred function.
func (s *Shards[M]) Close(ctx context.Context) { s.service.close(ctx) }
