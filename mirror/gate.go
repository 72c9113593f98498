package mirror

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/logsample"
	"github.com/felixlog/felix/metadata"
)

const (
	// waiterLifetime is how long a group's turn lasts after its last request, and its admission after it was granted.
	// A later request may follow newer commits on the source, so it waits again.
	waiterLifetime = 15 * time.Second
	// maxSilence is how long a group waits for a source that does not respond and may be gone for good.
	maxSilence = 30 * time.Second
	// maxWaitingBytes limits the waiters of one mirror on one node. They are sent to the tracker and to the source.
	maxWaitingBytes = 256 << 10
	waiterBytes     = 128 // without its name
)

// Gate delays the first local request of a group until a source snapshot has applied that was read after that
// request. It is safe for concurrent use.
type Gate struct {
	image  func() *metadata.Image
	logger *zap.Logger

	mu      sync.Mutex
	waiters map[waiterKey]*waiter
	bytes   map[string]int       // of the waiters, by mirror
	reached map[string]time.Time // when each mirror's source was last known to respond while a group waited
}

type waiterKey struct{ mirror, group string }

func (k waiterKey) bytes() int { return waiterBytes + len(k.group) }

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
func NewGate(image func() *metadata.Image, logger *zap.Logger) *Gate {
	return &Gate{
		image: image, logger: logsample.New(logger.Named("mirror"), maxWarnings, time.Second),
		waiters: map[waiterKey]*waiter{}, bytes: map[string]int{}, reached: map[string]time.Time{},
	}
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
	if w == nil {
		if g.bytes[m.Name]+key.bytes() > maxWaitingBytes {
			return false // the next call of waiting makes room
		}
		g.bytes[m.Name] += key.bytes()
	}
	if w == nil || now.After(w.expires) {
		w = &waiter{ticket: rand.Uint64(), since: now}
		g.waiters[waiterKey{m.Name, strings.Clone(group)}] = w // the name may be part of a large request
	}
	if !w.admitted {
		w.expires = now.Add(waiterLifetime)
		// A source that responds may have offsets for the group, so the wait then has no limit.
		if min(now.Sub(w.since), now.Sub(g.reached[m.Name])) >= maxSilence && sourceMayBeGone(g.image(), m) {
			w.admitted = true
			g.logger.Warn("a group starts without fresh offsets, because the source does not respond: remove the mirror "+
				"if the source is gone", zap.String("mirror", m.Name), zap.String("group", fmt.Sprintf("%.200s", group)))
		}
	}
	return w.admitted
}

// sourceMayBeGone reports whether all topics have stopped, or one has failed over. A promotion has copied the offsets
// that matter, and a failover gives up on them.
func sourceMayBeGone(image *metadata.Image, m *metadata.Mirror) bool {
	if m.Cutover.Stops == 0 {
		return false
	}
	topics := m.TopicsIn(image)
	return !slices.ContainsFunc(topics, (*metadata.Topic).ReadOnly) ||
		!m.Paused && slices.ContainsFunc(topics, func(t *metadata.Topic) bool { return t.Mirror.FailedOver })
}

// waiting returns the groups that have waited for at least d.
func (g *Gate) waiting(d time.Duration) (list []waitingGroup) {
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.reached, func(_ string, at time.Time) bool { return now.Sub(at) > maxSilence })
	clear(g.bytes)
	for key, w := range g.waiters {
		if now.After(w.expires) {
			delete(g.waiters, key)
			continue
		}
		if g.bytes[key.mirror] += key.bytes(); !w.admitted && now.Sub(w.since) >= d {
			list = append(list, waitingGroup{key.mirror, key.group, w.ticket})
		}
	}
	return list
}

// release admits those of the groups that still wait with the same ticket. The mirror has just read its source.
func (g *Gate) release(mirror string, groups []waitingGroup) {
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.reached[mirror] = now
	for _, in := range groups {
		if w := g.waiters[waiterKey{in.Mirror, in.Group}]; w != nil && w.ticket == in.Ticket && now.Before(w.expires) {
			w.admitted, w.expires = true, now.Add(waiterLifetime)
		}
	}
}
