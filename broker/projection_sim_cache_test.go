package broker

import (
	"cmp"
	"fmt"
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

// The keys form groups of two values and a counter. A transaction stays in one group, so each group's history is
// checked separately. Higher groups are written less often.
const (
	simGroups     = 5
	simGroupKeys  = 3
	simCounterKey = 2
)

// simKey returns the index of r's key in its group.
func simKey(r cache.Request) int { return int(r.Key[0] - '0') }

// cacheCall is a request and its result. Values are unique.
type cacheCall struct {
	req     cache.Request
	res     cache.Result
	unknown bool
}

// steps returns the operations on single keys, and their results if those are known.
func (c *cacheCall) steps() ([]cache.Request, []cache.Result) {
	switch {
	case c.req.Op == cache.Transaction:
		return c.req.Steps, c.res.Steps
	case c.unknown:
		return []cache.Request{c.req}, nil
	}
	return []cache.Request{c.req}, []cache.Result{c.res}
}

// cacheEntry is the state of one key. It is zero if the key does not exist.
type cacheEntry struct {
	value   string
	version uint64 // 0 until a response reveals it
	expires bool
	sum     int64
}

func (e cacheEntry) exists() bool { return e != cacheEntry{} }

// satisfies reports whether r's condition holds.
func (e cacheEntry) satisfies(r cache.Request) bool {
	switch r.Op {
	case cache.PutIfAbsent, cache.CheckAbsent:
		return !e.exists()
	case cache.PutIfVersion, cache.DeleteIfVersion, cache.CheckVersion:
		return e.version == r.Version
	case cache.CounterAddUpTo:
		return e.sum+r.Delta <= r.Limit
	default:
		return true
	}
}

// apply returns the state after r, and whether r writes.
func (e cacheEntry) apply(r cache.Request) (cacheEntry, bool) {
	if !e.satisfies(r) {
		return e, false
	}
	expires := r.TTL > 0
	switch r.Op {
	case cache.Put, cache.PutIfAbsent, cache.PutIfVersion:
		return cacheEntry{value: string(r.Value), expires: expires}, true
	case cache.Delete, cache.DeleteIfVersion, cache.CounterDelete:
		return cacheEntry{}, e.exists()
	case cache.CounterAdd, cache.CounterAddUpTo:
		if e.exists() {
			expires = e.expires
		}
		return cacheEntry{sum: e.sum + r.Delta, expires: expires}, true
	case cache.Expire, cache.CounterExpire:
		return cacheEntry{value: e.value, sum: e.sum, expires: expires && e.exists()}, e.exists()
	default:
		return e, false
	}
}

// cacheGroup is the state of a group of keys.
type cacheGroup struct {
	entries [simGroupKeys]cacheEntry
	// Every write must get a version above maxVersion, even after a deletion or expiry. Fencing tokens rely on that.
	maxVersion uint64
}

// observe applies r, and reports whether res is a possible result.
func (g *cacheGroup) observe(r cache.Request, res cache.Result, inTransaction bool) bool {
	before := g.entries[simKey(r)]
	e, written := before.apply(r)
	if written && e.exists() && res.Version <= g.maxVersion {
		return false
	}
	if e.exists() && e.version == 0 {
		e.version = res.Version
	}
	g.entries[simKey(r)], g.maxVersion = e, max(g.maxVersion, e.version)
	value, sum := "", e.sum
	switch {
	case r.Op == cache.Get, r.Op == cache.Delete && !inTransaction:
		value = before.value
	case r.Op == cache.CounterDelete:
		sum = before.sum
	}
	return res.Applied == written && res.Exists == e.exists() && res.Version == e.version &&
		(res.TTL > 0) == e.expires && string(res.Value) == value && res.Counter == sum
}

// after returns the state after c, and whether c's result is possible in g.
func (g *cacheGroup) after(c *cacheCall) (cacheGroup, bool) {
	next, isTransaction := *g, c.req.Op == cache.Transaction
	steps, results := c.steps()
	for i, r := range steps {
		switch e := &next.entries[simKey(r)]; {
		case isTransaction && !e.satisfies(r):
			return *g, !c.unknown && !c.res.Applied && c.res.FailedStep == i
		case results == nil:
			*e, _ = e.apply(r)
		case !next.observe(r, results[i], isTransaction):
			return *g, false
		}
	}
	return next, c.unknown || !isTransaction || c.res.Applied
}

// expiries returns the states that result from the expiry of any subset of c's keys.
func (g *cacheGroup) expiries(c *cacheCall) []cacheGroup {
	states := []cacheGroup{*g}
	steps, _ := c.steps()
	for _, r := range steps {
		for _, s := range states {
			if s.entries[simKey(r)].expires {
				s.entries[simKey(r)] = cacheEntry{}
				states = append(states, s)
			}
		}
	}
	return states
}

// cacheModel lets an entry with a TTL expire at any time, because the clocks differ, but never lets it return.
var cacheModel = porcupine.NondeterministicModel{
	Init: func() []any { return []any{cacheGroup{}} },
	Step: func(state, input, _ any) (next []any) {
		g, c := state.(cacheGroup), input.(*cacheCall)
		if c.unknown {
			next = append(next, g) // saves the search from moving a lost write to the end of the history
		}
		for _, s := range g.expiries(c) {
			if after, ok := s.after(c); ok {
				next = append(next, after)
			}
		}
		return next
	},
}

type cacheHistory struct {
	sim *projectionSim

	mu       sync.Mutex
	calls    [simGroups][]porcupine.Operation
	versions [simGroups][simGroupKeys]uint64 // the last version in a response
}

// call executes and records a request, and reports whether it succeeded.
func (h *cacheHistory) call(p *simProcess, group int, r cache.Request) bool {
	table, err := p.caches.Table(h.sim.cacheID, true)
	if err != nil {
		return false
	}
	start := h.sim.clock.Add(1)
	res, err := table.Do(h.sim.t.Context(), r)
	c := &cacheCall{r, res, err != nil}
	op := porcupine.Operation{Input: c, Call: start, Return: h.sim.clock.Add(1)}
	if err != nil {
		if op.Return = math.MaxInt64; r.IsRead() || !outcomeUnknown(err) {
			return false
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.calls[group] = append(h.calls[group], op)
	steps, results := c.steps()
	for i, res := range results {
		h.versions[group][simKey(steps[i])] = res.Version
	}
	return err == nil
}

// simOps is a choice of operations for each kind of key.
type simOps struct{ value, counter []cache.Op }

var (
	simGets  = simOps{[]cache.Op{cache.Get}, []cache.Op{cache.CounterGet}}
	simReads = simOps{
		[]cache.Op{cache.Get, cache.Get, cache.Get, cache.Stat, cache.CheckAbsent, cache.CheckVersion}, simGets.counter,
	}
	simWrites = simOps{
		[]cache.Op{cache.Put, cache.PutIfAbsent, cache.PutIfVersion, cache.Delete, cache.DeleteIfVersion, cache.Expire},
		[]cache.Op{cache.CounterAdd, cache.CounterAddUpTo, cache.CounterAddUpTo, cache.CounterDelete, cache.CounterExpire},
	}
)

// request returns one of ops with random arguments.
func (h *cacheHistory) request(rnd *rand.Rand, group, key int, ops simOps) cache.Request {
	choices := ops.value
	if key == simCounterKey {
		choices = ops.counter
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return cache.Request{
		Op: choices[rnd.IntN(len(choices))], Key: fmt.Sprintf("%d{%d}", key, group),
		Value: strconv.AppendUint(nil, rnd.Uint64(), 36), TTL: time.Duration(rnd.IntN(3)) * 100 * time.Millisecond,
		Delta: 1 + rnd.Int64N(3), Limit: 4,
		// The model cannot check a guessed version, which might belong to a put with an unknown outcome.
		Version: cmp.Or(h.versions[group][key], math.MaxUint64),
	}
}

// callRandom sends one of ops, or a transaction that mixes them with reads and may use a key repeatedly.
func (h *cacheHistory) callRandom(p *simProcess, rnd *rand.Rand, group int, ops simOps) {
	r := h.request(rnd, group, rnd.IntN(simGroupKeys), ops)
	if rnd.IntN(2) == 0 {
		r = cache.Request{Op: cache.Transaction, Steps: []cache.Request{r}}
		for range 1 + rnd.IntN(3) {
			r.Steps = append(r.Steps, h.request(rnd, group, rnd.IntN(simGroupKeys), []simOps{ops, simReads}[rnd.IntN(2)]))
		}
	}
	h.call(p, group, r)
}

func (h *cacheHistory) write(p *simProcess, rnd *rand.Rand) {
	h.callRandom(p, rnd, rnd.IntN(1+rnd.IntN(simGroups)), simWrites)
}

func (h *cacheHistory) read(p *simProcess, rnd *rand.Rand) {
	h.callRandom(p, rnd, rnd.IntN(simGroups), simReads)
}

// finish reads every key, and counts the run if the leader's log was compacted.
func (h *cacheHistory) finish() {
	s := h.sim
	for group := range simGroups {
		for key := range simGroupKeys {
			s.onLeader("a read", func(p *simProcess) bool { return h.call(p, group, h.request(s.rnd, group, key, simGets)) })
		}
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
	for group, calls := range h.calls {
		h.sim.counts["cache calls"] += len(calls)
		for _, c := range calls {
			if c.Input.(*cacheCall).req.Op == cache.Transaction {
				h.sim.counts["cache transactions"]++
			}
		}
		if verdict := porcupine.CheckOperationsTimeout(cacheModel.ToModel(), calls, time.Minute); verdict != porcupine.Ok {
			for _, c := range calls {
				t.Logf("%d-%d %v", c.Call, c.Return, c.Input)
			}
			t.Fatalf("linearizability of key group %d: %s", group, verdict)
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
