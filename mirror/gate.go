package mirror

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

const (
	// waiterLifetime is how long a group's turn lasts after its last request, and its admission after it was granted.
	// A later request may follow newer commits on the source, so it waits again.
	waiterLifetime = 15 * time.Second
	// maxWaitAfterStop limits the wait when the source may be gone for good.
	maxWaitAfterStop = 30 * time.Second
	maxWaiters       = 10_000
)

// Gate delays the first local request of a group until a checkpoint has applied that was read after that request. It is
// safe for concurrent use.
type Gate struct {
	image func() *metadata.Image

	mu      sync.Mutex
	waiters map[waiterKey]*waiter
}

type waiterKey struct{ mirror, group string }

type waiter struct {
	ticket         uint64
	since, expires time.Time
	admitted       bool
}

// waitingGroup identifies one wait of a group on one node.
type waitingGroup struct {
	Mirror, Group string
	Ticket        uint64
}

// NewGate returns a Gate for the mirrors in this node's metadata.
func NewGate(image func() *metadata.Image) *Gate {
	return &Gate{image: image, waiters: map[waiterKey]*waiter{}}
}

// Admit returns a CoordinatorLoading error, which clients retry, while a group that has not run on this cluster must
// wait for its offsets. It does not block.
func (g *Gate) Admit(tenant, group string) (err error) {
	for m := range g.image().Mirrors() {
		if m.Tenant != tenant || m.Cutover.FailedOver {
			continue
		}
		// If the patterns cannot be evaluated, waiting is the safe choice.
		selected, matchErr := selectNames(context.Background(), m.Groups, m.ExcludeGroups, []string{group})
		if (matchErr != nil || selected[group]) && !g.admit(m, group) {
			err = errcode.Newf(errcode.CoordinatorLoading,
				"the group waits for mirror %[1]s to copy its offsets: see felixctl mirror describe %[1]s", m.Name)
		}
	}
	return err
}

func (g *Gate) admit(m *metadata.Mirror, group string) bool {
	now, key := time.Now(), waiterKey{m.Name, group}
	g.mu.Lock()
	defer g.mu.Unlock()
	w := g.waiters[key]
	if w == nil && len(g.waiters) >= maxWaiters {
		return false // the next call of waiting makes room
	}
	if w == nil || now.After(w.expires) {
		w = &waiter{ticket: rand.Uint64(), since: now}
		g.waiters[key] = w
	}
	if !w.admitted {
		w.expires = now.Add(waiterLifetime)
		w.admitted = now.Sub(w.since) >= maxWaitAfterStop && sourceMayBeGone(g.image(), m)
	}
	return w.admitted
}

// sourceMayBeGone reports whether a topic has failed over, or all have been promoted. A promotion has copied the offsets
// that matter, and a failover gives up on them.
func sourceMayBeGone(image *metadata.Image, m *metadata.Mirror) bool {
	if m.Cutover.Stops == 0 {
		return false
	}
	topics := m.TopicsIn(image)
	return !slices.ContainsFunc(topics, (*metadata.Topic).ReadOnly) ||
		slices.ContainsFunc(topics, func(t *metadata.Topic) bool { return t.Mirror.FailedOver })
}

// waiting returns the groups that have waited for at least d.
func (g *Gate) waiting(d time.Duration) (list []waitingGroup) {
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.waiters, func(_ waiterKey, w *waiter) bool { return now.After(w.expires) })
	for key, w := range g.waiters {
		if !w.admitted && now.Sub(w.since) >= d {
			list = append(list, waitingGroup{key.mirror, key.group, w.ticket})
		}
	}
	return list
}

// release admits those of the groups that still wait with the same ticket.
func (g *Gate) release(groups []waitingGroup) {
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, in := range groups {
		if w := g.waiters[waiterKey{in.Mirror, in.Group}]; w != nil && w.ticket == in.Ticket && now.Before(w.expires) {
			w.admitted, w.expires = true, now.Add(waiterLifetime)
		}
	}
}
