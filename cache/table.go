package cache

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
)

// Limits on requests.
const (
	MaxKeyBytes = 4096
	MaxTTL      = 100 * 365 * 24 * time.Hour
)

// loadTimeout is how long a request waits for its shard to load.
const loadTimeout = 5 * time.Second

var (
	errKeyTooLong = errcode.Newf(errcode.InvalidRequest, "cache: the key exceeds %d bytes", MaxKeyBytes)
	errOverflow   = errcode.New(errcode.InvalidRequest, "cache: the counter would overflow")
	errNotDurable = errcode.New(errcode.InvalidRequest, "cache: counters and watches require a durable cache")
	errDiskFull   = errcode.New(errcode.Overloaded, "cache: the disk is full")
	errNoMemory   = errcode.New(errcode.LimitExceeded,
		"cache: its creator's share of durable_caches memory is full: delete keys or raise memory_budget_bytes")
	errNoSnapshotMemory = errcode.New(errcode.Overloaded,
		"cache: the durable_caches memory for watch snapshots is full: retry later or raise memory_budget_bytes")
	errValueLost = errcode.New(errcode.StorageFailed, "cache: an indexed record is missing from the log")
	// errNeedValue interrupts a request that needs a value from the log.
	errNeedValue = errors.New("cache: value is not in memory")
	// errNeedWrite interrupts a read that has to delete an expired entry.
	errNeedWrite = errors.New("cache: the expiry is not in the log")
)

// Op is a cache operation.
type Op uint8

// The operations. Counters and values have separate key spaces. The numbers appear in requests between nodes.
const (
	Get Op = iota
	Put
	PutIfAbsent
	PutIfVersion
	Delete
	DeleteIfVersion
	CounterGet
	CounterAdd
)

// IsRead reports whether o never changes the cache.
func (o Op) IsRead() bool { return o == Get || o == CounterGet }

// Request is an operation on one key.
type Request struct {
	Op      Op
	Key     string
	Value   []byte        // for puts
	TTL     time.Duration // for puts; 0 means no expiry
	Version uint64        // for PutIfVersion and DeleteIfVersion
	Delta   int64         // for CounterAdd
	// MaxBytes, if positive, limits the value that Get or Delete returns. See Result.NeedBytes.
	MaxBytes int
}

// Result is the outcome of a Request.
type Result struct {
	Applied bool   // the request changed the key
	Exists  bool   // the key exists after the request
	Version uint64 // valid if Exists
	Value   []byte // the value that Get found or Delete removed, or nil; read-only
	Counter int64
	// NeedBytes is the size of a value that exceeds Request.MaxBytes. If it is set, the request was not executed.
	NeedBytes int
}

// Table is a handle to one shard of a cache. It is safe for concurrent use.
type Table struct {
	store   *Store
	runtime *projection.Runtime[*machine]
	durable bool
}

// Do executes r and waits until its result is committed and this node's leadership is confirmed. After an
// Unacknowledged, LeadershipLost or StorageFailed error, a write may still have been applied.
func (t Table) Do(ctx context.Context, r Request) (Result, error) {
	res, err := t.do(ctx, &r)
	if t.count(r.Op, res, err); err != nil {
		return Result{}, err
	}
	if res.Applied && !t.durable {
		t.store.reclaim()
	}
	return res, nil
}

// count records the outcome of a request in the metrics.
func (t Table) count(op Op, res Result, err error) {
	switch m := &t.store.metrics; {
	case err != nil:
		m.failures.Inc()
	case res.Applied:
		m.writes.Inc()
	case !op.IsRead() || res.NeedBytes > 0:
	case res.Exists:
		m.hits.Inc()
	default:
		m.misses.Inc()
	}
}

func (t Table) do(ctx context.Context, r *Request) (res Result, err error) {
	key, err := t.validate(r)
	if err != nil {
		return res, err
	}
	var loaded loadedValue
	appliedOnly := r.Op.IsRead()
	for ctx.Err() == nil {
		err = t.transact(ctx, appliedOnly, func(m *machine, tx *projection.Tx) (err error) {
			res, err = m.execute(tx, r, key, appliedOnly, &loaded)
			return err
		})
		if errors.Is(err, errNeedWrite) {
			appliedOnly, loaded = false, loadedValue{}
			continue
		}
		if !errors.Is(err, errNeedValue) {
			return res, err
		}
		t.store.metrics.logReads.Inc()
		at := loaded.item.offset
		_, err = readPage(ctx, loaded.term, at, at+1, 1, func(r record) { loaded.value = bytes.Clone(r.value) })
		if err != nil {
			return res, err
		}
	}
	return res, context.Cause(ctx)
}

// validate checks r and returns its record key.
func (t Table) validate(r *Request) ([]byte, error) {
	limit := t.store.opts.MaxValueBytes
	if !t.durable {
		limit = min(limit, int(t.store.ephemeral.Limit()/2))
	}
	switch {
	case len(r.Key) > MaxKeyBytes:
		return nil, errKeyTooLong
	case len(r.Value) > limit:
		return nil, errcode.Newf(errcode.InvalidRequest, "cache: the value exceeds %d bytes", limit)
	case r.Op != CounterGet && r.Op != CounterAdd:
		return []byte(valueSpace + r.Key), nil
	case !t.durable:
		return nil, errNotDurable
	}
	return []byte(counterSpace + r.Key), nil
}

// transact runs f once, loading the shard if necessary, and waits until everything that f saw is committed.
// appliedOnly promises that f neither writes nor reads pending records.
func (t Table) transact(ctx context.Context, appliedOnly bool, f func(*machine, *projection.Tx) error) error {
	done := make(chan error, 1)
	err := t.runtime.LoadAndDo(ctx, func(m *machine, tx *projection.Tx) error {
		if err := f(m, tx); err != nil {
			return err
		}
		replyWhenCommitted(tx, appliedOnly, func(err error) { done <- err })
		return nil
	})
	if err != nil {
		return err
	}
	return <-done // the runtime enforces the commit timeout
}

// replyWhenCommitted calls reply once everything that a request saw is committed and the leadership is confirmed.
func replyWhenCommitted(tx *projection.Tx, appliedOnly bool, reply func(error)) {
	if appliedOnly {
		tx.Confirm(reply)
	} else {
		tx.Reply(reply)
	}
}

// loadedValue is a value that is read from the log, without the lock, between two attempts at a request.
type loadedValue struct {
	term  *replica.Term
	item  *item
	value []byte
}

// valueOf returns an item's value, or errNeedValue after pointing l at the item.
func (l *loadedValue) valueOf(term *replica.Term, it *item) ([]byte, error) {
	switch {
	case it.value() != nil:
		return it.value(), nil
	case l.item != it:
		*l = loadedValue{term: term, item: it}
		return nil, errNeedValue
	case l.value == nil:
		return nil, errValueLost
	}
	return l.value, nil
}

// current returns the entry on which op acts, or nil. It may be expired and, unless appliedOnly is set, uncommitted.
func (m *machine) current(tx *projection.Tx, op Op, key []byte, appliedOnly bool, loaded *loadedValue) *item {
	if op == Get && loaded.value != nil && loaded.term == m.term && loaded.item.liveAt(tx.Now()) {
		return loaded.item // it was current during this request; starting over could starve a read of a busy key
	}
	if !appliedOnly {
		if r, ok := tx.Pending(key); ok {
			if r.Value == nil {
				return nil
			}
			pending, _ := decodeRecord(&r) // this machine encoded it
			return newItem(pending, true)
		}
	}
	return m.items.find(key)
}

// execute decides a request and queues its record, if any.
func (m *machine) execute(
	tx *projection.Tx, r *Request, key []byte, appliedOnly bool, loaded *loadedValue,
) (res Result, err error) {
	if r.Op == Put {
		return m.put(tx, key, r.Value, r.TTL)
	}
	it := m.current(tx, r.Op, key, appliedOnly, loaded)
	if it != nil && !it.liveAt(tx.Now()) {
		// A shard that does not rely on clocks commits an expiry before revealing it. Otherwise the entry would return
		// under a leader with a slower clock.
		if r.Op != PutIfAbsent && m.table.durable && !m.term.Confirmed() {
			if appliedOnly {
				return res, errNeedWrite
			}
			tx.Put(key, nil)
			m.table.store.metrics.expirations.Inc()
		}
		it = nil
	}
	if it != nil {
		res.Exists, res.Version = true, m.version(it.offset)
		if r.Op == CounterGet || r.Op == CounterAdd {
			res.Counter = int64(binary.BigEndian.Uint64(it.value()))
		}
		if r.Op == Get || r.Op == Delete {
			if r.MaxBytes > 0 && int(it.size) > r.MaxBytes {
				return Result{NeedBytes: int(it.size)}, nil
			}
			if res.Value, err = loaded.valueOf(m.term, it); err != nil {
				return res, err
			}
		}
	}
	// Upstream clients get only the offset from a watch event, and may use it as the version.
	matches := it != nil && (r.Version == res.Version || m.table.durable && r.Version == uint64(it.offset))
	return m.write(tx, r, key, res, matches)
}

// write queues the record for r if its condition holds. before describes the key's current entry, and matches reports
// whether r.Version refers to it.
func (m *machine) write(tx *projection.Tx, r *Request, key []byte, before Result, matches bool) (Result, error) {
	switch {
	case r.Op == PutIfAbsent && !before.Exists, r.Op == PutIfVersion && matches:
		return m.put(tx, key, r.Value, r.TTL)
	case r.Op == Delete && before.Exists, r.Op == DeleteIfVersion && matches:
		tx.Put(key, nil)
		return Result{Applied: true, Value: before.Value}, nil
	case r.Op == CounterAdd:
		sum := before.Counter + r.Delta
		if (sum < before.Counter) != (r.Delta < 0) {
			return Result{}, errOverflow
		}
		res, err := m.put(tx, key, binary.BigEndian.AppendUint64(nil, uint64(sum)), 0)
		res.Counter = sum
		return res, err
	}
	return before, nil
}

func (m *machine) put(tx *projection.Tx, key, value []byte, ttl time.Duration) (Result, error) {
	t, size, expires := m.table, indexBytes(key, ttl > 0), int64(0)
	if ttl > 0 {
		expires = tx.Now().Add(ttl).UnixMilli()
	}
	switch err := cmp.Or(tx.CheckCapacity(), m.checkQuota(key, value)); {
	case err != nil:
		return Result{}, err
	case t.durable && t.store.opts.DiskFull():
		return Result{}, errDiskFull
	case t.durable && size > m.index.Available() && !m.index.Admit(size-m.items.find(key).indexBytes()):
		return Result{}, errNoMemory
	}
	offset := tx.Put(key, encodeValue(value, expires, m.lastBase()))
	return Result{Applied: true, Exists: true, Version: m.version(offset)}, nil
}
