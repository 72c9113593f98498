package cluster

import (
	"cmp"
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
	// Clients write to a window of activeGroups groups of keys, which advances every writesPerGroup writes. Short
	// histories keep the linearizability check fast.
	activeGroups   = 3
	writesPerGroup = 40
	maxTTL         = time.Second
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
	usesHTTP bool // half of the calls that the HTTP API can make go to that of a random node

	*cacheChecker
	counters
	loops

	d                  *deployment
	started            time.Time
	writes             atomic.Int64
	values             atomic.Int64 // the source of unique values
	transactions       atomic.Int64 // with a known outcome
	overHTTP           atomic.Int64 // calls, likewise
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
	// Without {tag} routing, the clients would still make progress with single keys.
	for group := range int64(activeGroups) {
		read := func(ctx context.Context) error { return w.call(ctx, clients[0].Cache(w.name), group, new(readGroup())) }
		if err := await(ctx, "a transaction", read); err != nil {
			return err
		}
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

// groupCount returns the number of groups that may have been written.
func (w *cacheWorkload) groupCount() int64 { return w.writes.Load()/writesPerGroup + activeGroups }

// readGroup returns a transaction that reads every key of a group.
func readGroup() cacheOp {
	steps := []cacheOp{{kind: opGet}, {kind: opGet, key: 1}, {kind: opSum, key: counterKey}}
	return cacheOp{kind: opTransact, steps: steps}
}

func (w *cacheWorkload) read(ctx context.Context, cache *client.Cache, random *rand.Rand) bool {
	group := w.groupCount() - 1 - random.Int64N(activeGroups)
	if random.IntN(4) == 0 {
		group = random.Int64N(w.groupCount())
	}
	o := readGroup()
	if random.IntN(2) == 0 {
		o = o.steps[random.IntN(groupKeys)]
	}
	return w.call(ctx, cache, group, &o) == nil
}

func (w *cacheWorkload) write(ctx context.Context, cache *client.Cache, random *rand.Rand) bool {
	group := w.groupCount() - 1 - random.Int64N(activeGroups)
	w.writes.Add(1)
	o, read := w.randomWrite(random), readGroup()
	if o.contains(cacheOp.needsVersion) && w.call(ctx, cache, group, &read) != nil {
		return false
	}
	o.expectVersions(read.steps)
	return w.call(ctx, cache, group, &o) == nil
}

// randomWrite returns a single write or a transaction. A transaction may have a condition on a key that it has already
// written, so some fail after a write even without contention.
func (w *cacheWorkload) randomWrite(random *rand.Rand) cacheOp {
	if random.IntN(2) == 0 {
		return w.randomOp(random, []opKind{opPut, opPut, opPutIf, opDelete, opDeleteIf, opExpire},
			[]opKind{opAdd, opAdd, opAdd, opRemove, opExpire})
	}
	o := cacheOp{kind: opTransact, steps: make([]cacheOp, 2+random.IntN(3))}
	for i := range o.steps {
		o.steps[i] = w.randomOp(random, []opKind{opGet, opCheck, opPut, opPut, opPutIf, opRemove, opDeleteIf, opExpire},
			[]opKind{opSum, opAdd, opAddUpTo, opAddUpTo, opRemove, opExpire})
	}
	return o
}

func (w *cacheWorkload) randomOp(random *rand.Rand, valueKinds, counterKinds []opKind) cacheOp {
	o, kinds := cacheOp{key: random.IntN(groupKeys), value: w.values.Add(1)}, valueKinds
	if o.key == counterKey {
		o.expected, kinds = 2*o.value, counterKinds
	}
	o.kind = kinds[random.IntN(len(kinds))]
	if random.IntN(3) == 0 {
		o.ttl = maxTTL - time.Duration(random.IntN(950))*time.Millisecond
	}
	return o
}

// expectVersions sets o's conditions from one read of each key.
func (o *cacheOp) expectVersions(reads []cacheOp) {
	if o.needsVersion() {
		o.expected = reads[o.key].version
	}
	for i := range o.steps {
		o.steps[i].expectVersions(reads)
	}
}

// call executes o and records it in the history.
func (w *cacheWorkload) call(ctx context.Context, cache *client.Cache, group int64, o *cacheOp) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	tag := fmt.Sprintf("{%d}", group)
	o.start = time.Since(w.started)
	complete := w.begin(tag, *o)
	var err error
	if w.usesHTTP && o.hasHTTPRequest() && rand.N(2) == 0 {
		if err = o.executeOverHTTP(ctx, w.d.httpAPI(), w.name, tag); err == nil {
			w.overHTTP.Add(1)
		}
	} else {
		err = o.execute(ctx, cache, tag)
	}
	o.end = time.Since(w.started)
	switch {
	case err == nil || errors.Is(err, client.ErrCacheMiss):
		w.succeeded.Add(1)
		if o.kind == opTransact {
			w.transactions.Add(1)
		}
		complete(o)
		return nil
	case errors.Is(err, client.ErrOutcomeUnknown) && o.contains(cacheOp.isWrite):
		w.unknown.Add(1)
		w.writes.Add(writesPerGroup / 2) // each unknown outcome doubles the cost of checking a group
	default:
		complete(nil)
	}
	return err
}

func (o *cacheOp) arguments(tag string) (key string, value []byte, version int64) {
	return fmt.Sprint(tag, o.key), strconv.AppendInt(nil, o.value, 10), cmp.Or(o.expected, client.NoVersion)
}

// execute sends o and stores its result.
func (o *cacheOp) execute(ctx context.Context, cache *client.Cache, tag string) (err error) {
	var e client.CacheEntry
	key, value, version := o.arguments(tag)
	switch o.kind {
	case opGet:
		e.Value, e.Version, err = cache.GetVersioned(ctx, key)
	case opPut:
		err = cache.Put(ctx, key, value, o.ttl)
	case opDelete:
		e.Value, err = cache.Delete(ctx, key)
	case opPutIf:
		o.applied, _, err = cache.PutIf(ctx, key, value, o.ttl, version)
	case opDeleteIf:
		o.applied, err = cache.DeleteIf(ctx, key, version)
	case opAdd:
		e.Counter, err = cache.AddExpiring(ctx, key, o.value, o.ttl)
	case opSum:
		e.Counter, err = cache.Counter(ctx, key)
	case opRemove:
		_, err = cache.DeleteCounter(ctx, key)
	case opExpire:
		expire := cache.Expire
		if o.key == counterKey {
			expire = cache.ExpireCounter
		}
		err = expire(ctx, key, o.ttl)
		o.applied = err == nil
	default:
		return o.transact(ctx, cache, tag)
	}
	o.setResult(e)
	return err
}

func (o *cacheOp) setResult(e client.CacheEntry) {
	o.result = e.Counter
	if o.kind == opGet && e.Version != client.NoVersion {
		o.version = e.Version
	}
	if e.Value != nil {
		if _, err := fmt.Sscan(string(e.Value), &o.result); err != nil {
			o.result = -1 // never written, so the check fails
		}
	}
}

func (o *cacheOp) transact(ctx context.Context, cache *client.Cache, tag string) error {
	ops := make([]client.CacheOp, len(o.steps))
	for i := range ops {
		ops[i] = o.steps[i].clientOp(tag)
	}
	res, err := cache.Transact(ctx, ops...)
	o.applied, o.result = res.Applied, int64(res.Failed)
	for i, e := range res.Entries {
		step := &o.steps[i]
		step.applied = step.kind != opExpire || e.Exists
		step.setResult(e)
	}
	return err
}

// clientOp converts a step of a transaction.
func (o *cacheOp) clientOp(tag string) client.CacheOp {
	key, value, version := o.arguments(tag)
	get, remove, expire := client.OpGet, client.OpDelete, client.OpExpire
	if o.key == counterKey {
		get, remove, expire = client.OpCounter, client.OpDeleteCounter, client.OpExpireCounter
	}
	switch o.kind {
	case opCheck:
		return client.OpCheck(key, version)
	case opPut:
		return client.OpPut(key, value, o.ttl)
	case opPutIf:
		return client.OpPutIf(key, value, o.ttl, version)
	case opDeleteIf:
		return client.OpDeleteIf(key, version)
	case opAdd:
		return client.OpAdd(key, o.value, o.ttl)
	case opAddUpTo:
		return client.OpAddUpTo(key, o.value, o.expected, o.ttl)
	case opRemove:
		return remove(key)
	case opExpire:
		return expire(key, o.ttl)
	default:
		return get(key)
	}
}

func (w *cacheWorkload) finish(ctx context.Context) (string, error) {
	var err error
	if !w.defaults {
		err = await(ctx, "a compaction", func(context.Context) error { return w.d.replicas.findCompacted() })
	}
	w.stop()
	cache := w.d.clients[0].Cache(w.name)
	for group := int64(0); group < w.groupCount() && err == nil; group++ {
		err = await(ctx, "the final reads", func(ctx context.Context) error {
			return w.call(ctx, cache, group, new(readGroup()))
		})
	}
	return fmt.Sprintf("%d operations (%d transactions, %d over HTTP) and %d with unknown outcome",
		w.succeeded.Load(), w.transactions.Load(), w.overHTTP.Load(), w.unknown.Load()), err
}
