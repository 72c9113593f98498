package projection

import (
	"context"
	"sync"

	"github.com/felixlog/felix/internal/ids"
)

// View is state that a service derives on demand from a log that clients write. It has no runtime, because it writes
// nothing, and it is not loaded eagerly, because any stream could have one.
type View interface {
	// Release frees the view, which is not returned by Views.Get again. It is called once, without locks.
	Release()
}

// Views gives a service access to its views in a Host. It is safe for concurrent use.
type Views[V View] struct {
	service   service
	releasing sync.WaitGroup // incremented under Host.mu
}

// RegisterViews adds a service with views to h. The host releases a view when the term of its log changes, the topic is
// deleted or the host closes.
func RegisterViews[V View](h *Host) *Views[V] {
	v := &Views[V]{}
	h.register(&v.service)
	return v
}

// Get returns the view of a log. If there is none, it calls create, which must not block. Its errors are those of
// Shards.Runtime.
func (v *Views[V]) Get(id ids.ShardID, create func() V) (view V, _ error) {
	state, err := v.service.open(id, func(id ids.ShardID) hosted { return &hostedView[V]{v, id, create()} })
	if e, ok := state.(*hostedView[V]); ok {
		view = e.view
	}
	return view, err
}

// All returns the views, in no particular order.
func (v *Views[V]) All() (views []V) {
	for _, state := range v.service.states() {
		e, _ := state.(*hostedView[V])
		views = append(views, e.view)
	}
	return views
}

// Close releases the views. Later calls to Get fail.
func (v *Views[V]) Close() {
	v.service.close(context.Background())
	v.releasing.Wait()
}

type hostedView[V View] struct {
	views *Views[V]
	id    ids.ShardID
	view  V
}

func (e *hostedView[V]) termChanged(bool) {
	h := e.views.service.host
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.table[e.id].state == e {
		delete(h.table, e.id)
		e.views.releasing.Go(e.view.Release) // it may wait for a reader
	}
}

func (e *hostedView[V]) close(context.Context) { e.view.Release() }
