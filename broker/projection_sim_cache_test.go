package broker

import (
	"cmp"
	"math"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/felixlog/felix/cache"
	"github.com/felixlog/felix/log"
)

// simKeys is the number of cache keys. Key 0 is a counter, and higher keys are written less often.
const simKeys = 12

// cacheCall is a request and its result. Values are unique.
type cacheCall struct {
	req     cache.Request
	res     cache.Result
	unknown bool
}

// cacheEntry is the state of one key. It is zero if the key does not exist.
type cacheEntry struct {
	value   string
	version uint64 // 0 until a response reveals it
	expires bool
	sum     int64
}

// apply returns the state after c, and whether c's result is possible in e.
func (e cacheEntry) apply(c cacheCall) (cacheEntry, bool) {
	exists, op := e.value != "", c.req.Op
	matches := exists && e.version == c.req.Version
	switch {
	case op == cache.CounterAdd, op == cache.CounterGet:
		e.sum += c.req.Delta
		return e, c.res.Counter == e.sum
	case op == cache.Put, op == cache.PutIfAbsent && !exists, op == cache.PutIfVersion && matches:
		written := cacheEntry{value: string(c.req.Value), version: c.res.Version, expires: c.req.TTL > 0}
		return written, c.res.Applied && c.res.Version >= e.version
	case op == cache.Delete:
		return cacheEntry{}, string(c.res.Value) == e.value
	case op == cache.DeleteIfVersion && matches:
		return cacheEntry{}, c.res.Applied
	case e.version == 0:
		e.version = c.res.Version
	}
	return e, !c.res.Applied && c.res.Exists == exists && c.res.Version == e.version &&
		(op != cache.Get || string(c.res.Value) == e.value)
}

// cacheModel lets an entry with a TTL expire at any time, because the clocks differ, but never lets it return.
var cacheModel = porcupine.NondeterministicModel{
	Init: func() []any { return []any{cacheEntry{}} },
	Step: func(state, input, _ any) (next []any) {
		candidates, c := []cacheEntry{state.(cacheEntry)}, input.(cacheCall)
		if candidates[0].expires {
			candidates = append(candidates, cacheEntry{})
		}
		for _, e := range candidates {
			if after, ok := e.apply(c); ok || c.unknown {
				next = append(next, after)
			}
		}
		return next
	},
}

type cacheHistory struct {
	sim *projectionSim

	mu       sync.Mutex
	calls    [simKeys][]porcupine.Operation
	versions [simKeys]uint64 // the last version in a response
}

// call executes and records a request, and reports whether it succeeded.
func (h *cacheHistory) call(p *simProcess, key int, r cache.Request) bool {
	table, err := p.caches.Table(h.sim.cacheID, true)
	if err != nil {
		return false
	}
	h.mu.Lock()
	// The model cannot check a guessed version, which might belong to a put with an unknown outcome.
	r.Key, r.Version = strconv.Itoa(key), cmp.Or(h.versions[key], math.MaxUint64)
	h.mu.Unlock()
	if key == 0 && r.Op == cache.Get {
		r.Op = cache.CounterGet
	} else if key == 0 {
		r.Op, r.Delta = cache.CounterAdd, 1
	}
	start := h.sim.clock.Add(1)
	r.Value = strconv.AppendInt(nil, start, 10)
	res, err := table.Do(h.sim.t.Context(), r)
	op := porcupine.Operation{Input: cacheCall{r, res, err != nil}, Call: start, Return: h.sim.clock.Add(1)}
	if err != nil {
		if op.Return = math.MaxInt64; r.Op.IsRead() || !outcomeUnknown(err) {
			return false
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.calls[key], h.versions[key] = append(h.calls[key], op), res.Version
	return err == nil
}

func (h *cacheHistory) write(p *simProcess, rnd *rand.Rand) {
	ops := []cache.Op{cache.Put, cache.PutIfAbsent, cache.PutIfVersion, cache.Delete, cache.DeleteIfVersion}
	ttl := time.Duration(rnd.IntN(3)) * 100 * time.Millisecond
	h.call(p, rnd.IntN(1+rnd.IntN(simKeys)), cache.Request{Op: ops[rnd.IntN(len(ops))], TTL: ttl})
}

func (h *cacheHistory) read(p *simProcess, rnd *rand.Rand) {
	h.call(p, rnd.IntN(simKeys), cache.Request{Op: cache.Get})
}

// finish reads every key, and counts the run if the leader's log was compacted.
func (h *cacheHistory) finish() {
	s := h.sim
	for key := range simKeys {
		s.onLeader("a read", func(p *simProcess) bool { return h.call(p, key, cache.Request{Op: cache.Get}) })
	}
	s.onLeader("a watch", func(p *simProcess) bool {
		table, err := p.caches.Table(s.cacheID, true)
		s.must(err)
		w, err := table.Watch(s.t.Context(), cache.WatchRequest{Prefix: true})
		if err != nil {
			return false
		}
		if w.Close(); w.Resnapshot {
			s.counts["compacted"]++
		}
		return true
	})
}

func (h *cacheHistory) check(t *testing.T) {
	for key, calls := range h.calls {
		h.sim.counts["cache calls"] += len(calls)
		if !porcupine.CheckOperations(cacheModel.ToModel(), calls) {
			for _, c := range calls {
				t.Logf("%d-%d %v", c.Call, c.Return, c.Input)
			}
			t.Fatalf("the history of key %d is not linearizable", key)
		}
	}
}

func TestExpiredKeyDoesNotReturnUnderASlowerClock(t *testing.T) {
	runCluster(t, log.SyncNone, quorumStream, func(t *testing.T, c *testCluster) {
		s := newProjectionSim(c, 1, nil)
		defer s.close()
		exists := func(r cache.Request) (found bool) {
			s.onLeader("a response", func(p *simProcess) bool {
				table, err := p.caches.Table(s.cacheID, true)
				s.must(err)
				res, err := table.Do(t.Context(), r)
				found = res.Exists
				return err == nil
			})
			return found
		}
		exists(cache.Request{Op: cache.Put, TTL: time.Hour})
		for _, skew := range []time.Duration{-2 * time.Hour, 0} {
			for _, h := range s.hosts {
				h.skew.Store(int64(skew))
			}
			if exists(cache.Request{Op: cache.Get}) {
				t.Errorf("the key exists with a skew of %v", skew)
			}
			s.setUnreachable(1)
		}
	})
}
