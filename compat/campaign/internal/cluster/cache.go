package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/client"
)

const (
	// Clients write to a window of activeKeys keys, which advances every writesPerKey writes. Short histories keep the
	// linearizability check fast.
	activeKeys   = 3
	writesPerKey = 30
	maxTTL       = time.Second
	// fillersPerSegment values of fillerBytes fill a segment of the cache's log.
	fillerBytes       = 48 << 10
	fillersPerSegment = 180
	fillerPrefix      = "filler-" // of their keys
)

// cacheWorkload runs a writer and a reader for each node on a Quorum cache. Old keys are read at random and at the
// end, which detects a deleted or expired key that returns. Large filler values cause regular compactions.
type cacheWorkload struct {
	name     string
	defaults bool // felixctl creates the cache without flags, and it gets no filler values

	*cacheChecker
	counters
	loops

	d                  *deployment
	started            time.Time
	writes             atomic.Int64 // also the source of unique values
	succeeded, unknown atomic.Int64
}

func (w *cacheWorkload) start(ctx context.Context, d *deployment) error {
	w.d, w.cacheChecker, w.started = d, newCacheChecker(), time.Now()
	logf("times in cache histories count from now")
	var err error
	clients := d.clients
	if w.defaults {
		err, clients = d.felixctl(ctx, "cache create %s", w.name), clients[:1]
	} else {
		err = d.create(ctx, "cache", w.name, 2, 3, "Quorum")
	}
	if err != nil {
		return err
	}
	for i, c := range clients {
		cache := c.Cache(w.name)
		// Separate readers keep querying a deposed leader while the writers are blocked on it.
		for j, step := range []func(context.Context, *client.Cache, *rand.Rand) bool{w.write, w.read} {
			name, random := fmt.Sprint([]string{"writer ", "reader "}[j], i), rand.New(rand.NewPCG(d.o.Seed, uint64(2*i+j)))
			w.add(name, 0)
			w.repeat(ctx, 80*time.Millisecond, func(ctx context.Context) {
				if step(ctx, cache, random) {
					w.add(name, 1)
				}
			})
		}
	}
	if w.defaults {
		return nil
	}
	filler, filled := make([]byte, fillerBytes), 0
	w.repeat(ctx, 200*time.Millisecond, func(ctx context.Context) {
		for d.clients[0].Cache(w.name).Put(ctx, fmt.Sprint(fillerPrefix, filled/fillersPerSegment), filler, 0) == nil {
			// The first segment is filled without pauses, so that a short run compacts too.
			if filled++; filled >= fillersPerSegment {
				return
			}
		}
	})
	return nil
}

// keyCount returns the number of keys that may have been written.
func (w *cacheWorkload) keyCount() int64 { return w.writes.Load()/writesPerKey + activeKeys }

func (w *cacheWorkload) read(ctx context.Context, cache *client.Cache, random *rand.Rand) bool {
	key := w.keyCount() - 1 - random.Int64N(activeKeys)
	if random.IntN(4) == 0 {
		key = random.Int64N(w.keyCount())
	}
	return w.call(ctx, cache, key, &cacheOp{kind: []opKind{opGet, opGet, opSum}[random.IntN(3)]}, new(int64)) == nil
}

func (w *cacheWorkload) write(ctx context.Context, cache *client.Cache, random *rand.Rand) bool {
	kinds := []opKind{opPut, opPut, opPutIf, opDelete, opDeleteIf, opAdd}
	key := w.keyCount() - 1 - random.Int64N(activeKeys)
	o := cacheOp{kind: kinds[random.IntN(len(kinds))], value: w.writes.Add(1)}
	if o.kind == opDelete || o.kind == opDeleteIf {
		o.value = 0
	} else if o.kind != opAdd && random.IntN(3) == 0 {
		o.ttl = maxTTL - time.Duration(random.IntN(950))*time.Millisecond
	}
	var version int64
	if o.kind == opPutIf || o.kind == opDeleteIf {
		get := cacheOp{kind: opGet}
		if w.call(ctx, cache, key, &get, &version) != nil || o.kind == opDeleteIf && get.result == 0 {
			return false
		}
		o.expected = get.result
	}
	return w.call(ctx, cache, key, &o, &version) == nil
}

// call executes o and records it in the history.
func (w *cacheWorkload) call(ctx context.Context, cache *client.Cache, n int64, o *cacheOp, version *int64) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	key := fmt.Sprint("key-", n)
	if o.kind == opAdd || o.kind == opSum {
		key = fmt.Sprint("counter-", n)
	}
	o.start = time.Since(w.started)
	complete := w.begin(key, *o)
	err := o.execute(ctx, cache, key, version)
	o.end = time.Since(w.started)
	switch {
	case err == nil || errors.Is(err, client.ErrCacheMiss):
		w.succeeded.Add(1)
		complete(o)
		return nil
	case errors.Is(err, client.ErrOutcomeUnknown) && o.kind != opGet && o.kind != opSum:
		w.unknown.Add(1)
		w.writes.Add(writesPerKey / 4) // each unknown outcome doubles the cost of checking a key
	default:
		complete(nil)
	}
	return err
}

// execute sends o and stores its result. A get sets version, and a conditional write uses it.
func (o *cacheOp) execute(ctx context.Context, cache *client.Cache, key string, version *int64) (err error) {
	var got []byte
	value := strconv.AppendInt(nil, o.value, 10)
	switch o.kind {
	case opGet:
		got, *version, err = cache.GetVersioned(ctx, key)
	case opPut:
		err = cache.Put(ctx, key, value, o.ttl)
	case opDelete:
		got, err = cache.Delete(ctx, key)
	case opPutIf:
		o.applied, _, err = cache.PutIf(ctx, key, value, o.ttl, *version)
	case opDeleteIf:
		o.applied, err = cache.DeleteIf(ctx, key, *version)
	case opAdd:
		o.result, err = cache.Add(ctx, key, o.value)
	case opSum:
		o.result, err = cache.Counter(ctx, key)
	}
	if got != nil {
		if _, err := fmt.Sscan(string(got), &o.result); err != nil {
			o.result = -1 // never written, so the check fails
		}
	}
	return err
}

func (w *cacheWorkload) finish(ctx context.Context) (string, error) {
	var err error
	if !w.defaults {
		err = await(ctx, "a compaction", func(context.Context) error { return w.d.replicas.findCompacted() })
	}
	w.stop()
	cache := w.d.clients[0].Cache(w.name)
	for key := int64(0); key < w.keyCount() && err == nil; key++ {
		err = await(ctx, "the final reads", func(ctx context.Context) error {
			return errors.Join(w.call(ctx, cache, key, &cacheOp{kind: opGet}, new(int64)),
				w.call(ctx, cache, key, &cacheOp{kind: opSum}, nil))
		})
	}
	return fmt.Sprintf("%d operations and %d with unknown outcome", w.succeeded.Load(), w.unknown.Load()), err
}
