package cluster

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

type opKind string

const (
	opGet      opKind = "get"
	opPut      opKind = "put"
	opDelete   opKind = "delete"
	opPutIf    opKind = "put-if"
	opDeleteIf opKind = "delete-if"
	opAdd      opKind = "add"
	opSum      opKind = "sum"
	opExpire   opKind = "expire"
	opRemove   opKind = "remove" // a delete that returns nothing
	opCheck    opKind = "check"
	opAddUpTo  opKind = "add-up-to"
	opTransact opKind = "transact"
)

// A group is two values and a counter with the same {tag}. Each transaction stays in one group.
const (
	groupKeys  = 3
	counterKey = 2
)

const (
	// never is the end time of an operation whose outcome is unknown. It may take effect at any later time.
	never = time.Duration(math.MaxInt64 / 2)
	// expirySlack allows for rounding, and for the latency with which a node whose clock has stepped reads the others.
	expirySlack = 100 * time.Millisecond
)

// cacheOp is a call or a step of a transaction, and its result. Values are unique positive numbers. The value 0 and the
// version 0 stand for a missing key.
type cacheOp struct {
	kind     opKind
	key      int   // index in the group
	value    int64 // to put or add
	expected int64 // the condition: a version that an earlier get returned, or the limit of a sum
	ttl      time.Duration
	steps    []cacheOp // of a transaction; they have results only if it was applied

	start, end time.Duration // since the workload started
	result     int64         // the value read or deleted, the sum, or the index of the step that failed
	version    int64         // that a get returned
	applied    bool          // whether the conditions held, or the key of an expire existed
}

func (o cacheOp) String() string {
	if o.end == never {
		return fmt.Sprintf("%v-unknown %s", o.start, o.describe())
	}
	return fmt.Sprintf("%v-%v %s", o.start, o.end, o.describe())
}

func (o cacheOp) describe() string {
	lines := []string{fmt.Sprintf("%s(key %d, value %d, expected %d, ttl %v) = %d, version %d, %t",
		o.kind, o.key, o.value, o.expected, o.ttl, o.result, o.version, o.applied)}
	for _, step := range o.steps {
		lines = append(lines, step.describe())
	}
	return strings.Join(lines, "\n    ")
}

// contains reports whether f is true for o or, if that is a transaction, for one of its steps.
func (o cacheOp) contains(f func(cacheOp) bool) bool {
	if o.kind == opTransact {
		return slices.ContainsFunc(o.steps, f)
	}
	return f(o)
}

func (o cacheOp) isWrite() bool { return o.kind != opGet && o.kind != opSum && o.kind != opCheck }

func (o cacheOp) needsVersion() bool {
	return o.kind == opPutIf || o.kind == opDeleteIf || o.kind == opCheck
}

// keyState is the state of a key or counter. A value with a TTL expires between the two times.
type keyState struct {
	value                 int64
	version               int64 // 0 until a get reveals it
	mayExpire, mustExpire time.Duration
}

// satisfies reports whether o's condition holds.
func (s keyState) satisfies(o cacheOp) bool {
	switch {
	case o.kind == opAddUpTo:
		return s.value+o.value <= o.expected
	case !o.needsVersion():
		return true
	case o.expected == 0:
		return s.value == 0 && o.kind != opDeleteIf
	}
	return s.version == o.expected
}

// store returns the state of a key to which o has written value.
func (o cacheOp) store(value int64) keyState {
	if o.ttl == 0 || value == 0 {
		return keyState{value: value}
	}
	return keyState{value: value, mayExpire: o.start + o.ttl - expirySlack, mustExpire: o.end + o.ttl + expirySlack}
}

// apply returns the state after o, and whether o's result is possible in s.
func (s keyState) apply(o cacheOp) (keyState, bool) {
	if !s.satisfies(o) {
		return s, !o.applied
	}
	switch o.kind {
	case opPut:
		return o.store(o.value), true
	case opPutIf:
		return o.store(o.value), o.applied
	case opDelete:
		return keyState{}, o.result == s.value
	case opDeleteIf:
		return keyState{}, o.applied
	case opRemove:
		return keyState{}, true
	case opExpire:
		return o.store(s.value), o.applied == (s.value != 0)
	case opCheck:
		return s, true
	case opAdd, opAddUpTo:
		if s.value == 0 {
			return o.store(o.value), o.result == o.value
		}
		s.value += o.value
		return s, o.result == s.value
	default:
		s.version = cmp.Or(s.version, o.version)
		return s, o.result == s.value && o.version == s.version
	}
}

type groupState [groupKeys]keyState

// apply returns the state after o, and whether o's result is possible in g.
func (g groupState) apply(o cacheOp) (next groupState, possible bool) {
	next, possible = g, o.applied
	if o.kind != opTransact {
		next[o.key], possible = g[o.key].apply(o)
	}
	for i, step := range o.steps {
		if !next[step.key].satisfies(step) {
			return g, !o.applied && o.result == int64(i)
		}
		step.start, step.end = o.start, o.end
		after, ok := next[step.key].apply(step)
		next[step.key], possible = after, possible && ok
	}
	return next, possible
}

// expiries returns the states that o can find, given that its keys may or must have expired.
func (g groupState) expiries(o cacheOp) []groupState {
	states := []groupState{g}
	for key, s := range g {
		if s.mustExpire == 0 || o.end < s.mayExpire || !o.contains(func(step cacheOp) bool { return step.key == key }) {
			continue
		}
		for i := range len(states) {
			if o.start <= s.mustExpire {
				states = append(states, states[i])
			}
			states[i][key] = keyState{}
		}
	}
	return states
}

// groupModel is the sequential specification of one group.
var groupModel = porcupine.NondeterministicModel{
	Init: func() []any { return []any{groupState{}} },
	Step: func(state, input, _ any) (next []any) {
		g, o := state.(groupState), input.(cacheOp)
		if o.end == never {
			next = append(next, g) // saves the search from moving a lost write to the end of the history
		}
		for _, s := range g.expiries(o) {
			if after, ok := s.apply(o); ok || o.end == never {
				next = append(next, after)
			}
		}
		return next
	},
}

// cacheChecker verifies that the history of each group is linearizable. It is safe for concurrent use.
type cacheChecker struct {
	campaign.Violations

	mu      sync.Mutex
	history map[string][]*cacheOp
	changed map[string]bool // groups with results since the last check
}

func newCacheChecker() *cacheChecker {
	return &cacheChecker{history: map[string][]*cacheOp{}, changed: map[string]bool{}}
}

// begin records a call, whose outcome is unknown until complete is called with its result. A nil result means that
// the call had no effect.
func (c *cacheChecker) begin(group string, o cacheOp) (complete func(result *cacheOp)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	o.end, o.steps = never, slices.Clone(o.steps) // the caller stores results in its steps
	c.history[group] = append(c.history[group], &o)
	return func(result *cacheOp) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.changed[group] = true
		if result != nil {
			o = *result
		} else {
			c.history[group] = slices.DeleteFunc(c.history[group], func(other *cacheOp) bool { return other == &o })
		}
	}
}

func (c *cacheChecker) check() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	for group := range c.changed {
		var ops []porcupine.Operation
		for _, o := range c.history[group] {
			if o.end != never || o.contains(cacheOp.isWrite) {
				ops = append(ops, porcupine.Operation{Input: *o, Call: int64(o.start), Return: int64(o.end)})
			}
		}
		if verdict := porcupine.CheckOperationsTimeout(groupModel.ToModel(), ops, time.Minute); verdict != porcupine.Ok {
			var text strings.Builder
			for _, o := range ops {
				fmt.Fprint(&text, "\n  ", o.Input)
			}
			c.Failf("linearizability of group %s: %s%s", group, verdict, &text)
		}
	}
	clear(c.changed)
	return c.Failures()
}
