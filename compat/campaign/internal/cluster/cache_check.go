package cluster

import (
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
)

const (
	// never is the end time of an operation whose outcome is unknown. It may take effect at any later time.
	never = time.Duration(math.MaxInt64 / 2)
	// expirySlack allows for rounding and for the difference between the wall clock and the monotonic clock.
	expirySlack = 20 * time.Millisecond
)

// cacheOp is one call and its result. Values are unique positive numbers, so that a value identifies a version.
// The value 0 stands for a missing key.
type cacheOp struct {
	kind     opKind
	value    int64 // to put or add
	expected int64 // the value whose version is the condition
	ttl      time.Duration

	start, end time.Duration // since the workload started
	result     int64         // the value read or deleted, or the sum
	applied    bool          // whether the condition held
}

func (o cacheOp) String() string {
	s := fmt.Sprintf("%v %s(value %d, expected %d, ttl %v)", o.start, o.kind, o.value, o.expected, o.ttl)
	if o.end == never {
		return s + " unknown"
	}
	return fmt.Sprintf("%s = %d, %t at %v", s, o.result, o.applied, o.end)
}

// keyState is the state of a key or counter. A value with a TTL expires between the two times.
type keyState struct {
	value                 int64
	mayExpire, mustExpire time.Duration
}

// apply returns the state after o, and whether o's result is possible in s.
func (s keyState) apply(o cacheOp) (keyState, bool) {
	written := keyState{value: o.value}
	if o.ttl > 0 {
		written.mayExpire, written.mustExpire = o.start+o.ttl-expirySlack, o.end+o.ttl+expirySlack
	}
	switch o.kind {
	case opPut:
		return written, true
	case opDelete:
		return keyState{}, o.result == s.value
	case opPutIf, opDeleteIf:
		if s.value != o.expected {
			return s, !o.applied
		}
		return written, o.applied
	case opAdd:
		return keyState{value: s.value + o.value}, o.result == s.value+o.value
	default:
		return s, o.result == s.value
	}
}

// keyModel is the sequential specification of one key.
var keyModel = porcupine.NondeterministicModel{
	Init: func() []any { return []any{keyState{}} },
	Step: func(state, input, _ any) (next []any) {
		s, o := state.(keyState), input.(cacheOp)
		try := func(s keyState) {
			if after, ok := s.apply(o); ok || o.end == never {
				next = append(next, after)
			}
		}
		if s.mustExpire == 0 || o.start <= s.mustExpire {
			try(s)
		}
		if s.mustExpire != 0 && o.end >= s.mayExpire {
			try(keyState{})
		}
		return next
	},
}

// cacheChecker verifies that the history of each key is linearizable. It is safe for concurrent use.
type cacheChecker struct {
	campaign.Violations

	mu      sync.Mutex
	history map[string][]*cacheOp
	changed map[string]bool // keys with results since the last check
}

func newCacheChecker() *cacheChecker {
	return &cacheChecker{history: map[string][]*cacheOp{}, changed: map[string]bool{}}
}

// begin records a call, whose outcome is unknown until complete is called with its result. A nil result means that
// the call had no effect.
func (c *cacheChecker) begin(key string, o cacheOp) (complete func(result *cacheOp)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	o.end = never
	c.history[key] = append(c.history[key], &o)
	return func(result *cacheOp) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.changed[key] = true
		if result != nil {
			o = *result
		} else {
			c.history[key] = slices.DeleteFunc(c.history[key], func(other *cacheOp) bool { return other == &o })
		}
	}
}

func (c *cacheChecker) check() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key := range c.changed {
		var ops []porcupine.Operation
		for _, o := range c.history[key] {
			ops = append(ops, porcupine.Operation{Input: *o, Call: int64(o.start), Return: int64(o.end)})
		}
		if verdict := porcupine.CheckOperationsTimeout(keyModel.ToModel(), ops, time.Minute); verdict != porcupine.Ok {
			var text strings.Builder
			for _, o := range ops {
				fmt.Fprint(&text, "\n  ", o.Input)
			}
			c.Failf("linearizability of key %s: %s%s", key, verdict, &text)
		}
	}
	clear(c.changed)
	return c.Failures()
}
