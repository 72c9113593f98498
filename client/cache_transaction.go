package client

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
)

// CacheEntry describes a key or a counter after an operation.
type CacheEntry struct {
	Key     string
	Exists  bool
	Value   []byte // set only by reads
	Counter int64
	Version int64         // NoVersion unless it exists
	TTL     time.Duration // the time left, or 0 if it never expires
}

func newCacheEntry(key string, o *wire.CacheOutcome) CacheEntry {
	e := CacheEntry{Key: key, Exists: o.Exists, Value: o.Value, Counter: o.Counter, Version: NoVersion}
	if o.Exists {
		e.Version, e.TTL = clampInt64(o.Version), time.Duration(o.TTLMillis)*time.Millisecond
	}
	return e
}

// CacheOp is an operation for Cache.Transact. Most of the functions that return one correspond to a method of Cache.
type CacheOp struct {
	step   wire.CacheStep
	isRead bool
}

// ttlMillis rounds ttl up to milliseconds. A negative TTL becomes one that the server rejects.
func ttlMillis(ttl time.Duration) uint64 {
	if ttl < 0 {
		return math.MaxUint64
	}
	return (uint64(ttl) + uint64(time.Millisecond) - 1) / uint64(time.Millisecond)
}

// OpGet reads a key.
func OpGet(key string) CacheOp { return CacheOp{wire.CacheStep{Op: wire.OpGet, Key: key}, true} }

// OpCheck is the condition that key has the given version, or does not exist if that is NoVersion.
func OpCheck(key string, version int64) CacheOp {
	if version == NoVersion {
		return CacheOp{wire.CacheStep{Op: wire.OpCheckAbsent, Key: key}, true}
	}
	return CacheOp{wire.CacheStep{Op: wire.OpCheckVersion, Key: key, Version: uint64(version)}, true}
}

// OpPut replaces the value and TTL of key.
func OpPut(key string, value []byte, ttl time.Duration) CacheOp {
	return CacheOp{step: wire.CacheStep{Op: wire.OpPut, Key: key, Value: value, TTLMillis: ttlMillis(ttl)}}
}

// OpPutIf combines OpCheck and OpPut.
func OpPutIf(key string, value []byte, ttl time.Duration, version int64) CacheOp {
	op := OpPut(key, value, ttl)
	op.step.Op = wire.OpPutIfAbsent
	if version != NoVersion {
		op.step.Op, op.step.Version = wire.OpPutIfVersion, uint64(version)
	}
	return op
}

// OpDelete removes key if it exists.
func OpDelete(key string) CacheOp { return CacheOp{step: wire.CacheStep{Op: wire.OpDelete, Key: key}} }

// OpDeleteIf removes key, on the condition that it has the given version.
func OpDeleteIf(key string, version int64) CacheOp {
	return CacheOp{step: wire.CacheStep{Op: wire.OpDeleteIfVersion, Key: key, Version: uint64(version)}}
}

// OpExpire changes the TTL of key if it exists.
func OpExpire(key string, ttl time.Duration) CacheOp {
	return CacheOp{step: wire.CacheStep{Op: wire.OpExpire, Key: key, TTLMillis: ttlMillis(ttl)}}
}

// OpCounter reads a counter.
func OpCounter(key string) CacheOp {
	return CacheOp{wire.CacheStep{Op: wire.OpCounterGet, Key: key}, true}
}

// OpAdd adds delta to a counter. If it creates the counter, that expires after ttl, or never if ttl is 0.
func OpAdd(key string, delta int64, ttl time.Duration) CacheOp {
	return CacheOp{step: wire.CacheStep{Op: wire.OpCounterAdd, Key: key, Delta: delta, TTLMillis: ttlMillis(ttl)}}
}

// OpAddUpTo is OpAdd, on the condition that the sum is at most limit.
func OpAddUpTo(key string, delta, limit int64, ttl time.Duration) CacheOp {
	op := OpAdd(key, delta, ttl)
	op.step.Op, op.step.Limit = wire.OpCounterAddUpTo, limit
	return op
}

// OpExpireCounter changes the TTL of a counter if it exists.
func OpExpireCounter(key string, ttl time.Duration) CacheOp {
	return CacheOp{step: wire.CacheStep{Op: wire.OpCounterExpire, Key: key, TTLMillis: ttlMillis(ttl)}}
}

// OpDeleteCounter removes a counter if it exists.
func OpDeleteCounter(key string) CacheOp {
	return CacheOp{step: wire.CacheStep{Op: wire.OpCounterDelete, Key: key}}
}

// TransactResult is the outcome of Cache.Transact.
type TransactResult struct {
	Applied bool         // all conditions held
	Entries []CacheEntry // if Applied: one for each operation
	Failed  int          // otherwise: the index of the operation whose condition did not hold
}

var errTransactionSteps = &Error{
	Code: CodeInvalidRequest, Class: ClassFatal, Message: "a transaction must have 1 to 256 operations",
}

// Transact executes ops atomically and in order, so each sees the writes of the earlier ones. If a condition does not
// hold, nothing changes; that is not an error. After ErrOutcomeUnknown, all writes were applied or none. After any
// other error, none was.
//
// All keys must be in one shard, so give them the same {tag}. A transaction can have 256 operations, write 1 MiB and
// return 1 MiB. See docs/guides/cache.md.
func (c *Cache) Transact(ctx context.Context, ops ...CacheOp) (TransactResult, error) {
	if len(ops) == 0 || len(ops) > wire.MaxCacheSteps {
		return TransactResult{}, errTransactionSteps
	}
	m, isRead := wire.CacheCall{Steps: make([]wire.CacheStep, len(ops))}, true
	m.Op = wire.OpTransaction
	for i, op := range ops {
		m.Steps[i], isRead = op.step, isRead && op.isRead
	}
	res, err := c.call(ctx, &m, isRead)
	switch {
	case err != nil:
		return TransactResult{}, err
	case !res.Applied && int64(res.FailedStep) < int64(len(ops)):
		return TransactResult{Failed: int(res.FailedStep)}, nil
	case !res.Applied || len(res.Steps) != len(ops):
		err = fmt.Errorf("%w: the result does not match the transaction", ErrProtocol)
		return TransactResult{}, markOutcomeUnknown(ctx, err, isRead)
	}
	entries := make([]CacheEntry, len(ops))
	for i := range ops {
		entries[i] = newCacheEntry(ops[i].step.Key, &res.Steps[i])
	}
	return TransactResult{Applied: true, Entries: entries}, nil
}
