package goclient

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/testutil"
)

const transactionKeys = 4

// cacheWriter sends transactions that each create their own keys and increment the writer's counter.
type cacheWriter struct {
	name       string
	valueBytes int
	outcomes   []error // by transaction
	acked      atomic.Int64
}

func (w *cacheWriter) entry(transaction, i int) (key string, value []byte) {
	key = fmt.Sprintf("%s/%d/%d", w.name, transaction, i)
	return key, bytes.Repeat([]byte(key), 1+w.valueBytes/len(key))
}

// run writes until a transaction fails.
func (w *cacheWriter) run(ctx context.Context, c *client.Cache) {
	for {
		ops := []client.CacheOp{client.OpAdd(w.name, 1, 0)}
		for i := range transactionKeys {
			key, value := w.entry(len(w.outcomes), i)
			ops = append(ops, client.OpPut(key, value, 0))
		}
		_, err := c.Transact(ctx, ops...)
		w.outcomes = append(w.outcomes, err)
		if err != nil {
			return
		}
		w.acked.Add(1)
	}
}

// countKeys returns the number of a transaction's keys that exist.
func (w *cacheWriter) countKeys(t *testing.T, c *client.Cache, transaction int) (n int) {
	t.Helper()
	keys, values := make([]string, transactionKeys), make([][]byte, transactionKeys)
	for i := range keys {
		keys[i], values[i] = w.entry(transaction, i)
	}
	entries, err := c.GetMany(t.Context(), keys...)
	must(t, err)
	for i, e := range entries {
		if !e.Exists {
			continue
		}
		n++
		if !bytes.Equal(e.Value, values[i]) {
			t.Errorf("key %s has the wrong value", e.Key)
		}
	}
	return n
}

func (w *cacheWriter) verify(t *testing.T, c *client.Cache) {
	t.Helper()
	var applied int64
	for transaction, err := range w.outcomes {
		mayExist := err == nil || errors.Is(err, client.ErrOutcomeUnknown)
		if n := w.countKeys(t, c, transaction); n == transactionKeys && mayExist {
			applied++
		} else if n > 0 || err == nil {
			t.Errorf("%s: transaction %d returned %v and has %d of %d keys", w.name, transaction, err, n, transactionKeys)
		}
	}
	if sum, err := c.Counter(t.Context(), w.name); err != nil || sum != applied {
		t.Errorf("%s: counter = %d, %v, want %d", w.name, sum, err, applied)
	}
}

// killDuringWrites kills the server once every writer has made progress, and then stops the writers.
func killDuringWrites(t *testing.T, f *cluster, c *client.Cache, writers []*cacheWriter) {
	t.Helper()
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for _, w := range writers {
		w.acked.Store(0)
		wg.Go(func() { w.run(ctx, c) })
	}
	for _, w := range writers {
		testutil.EventuallyWithin(t, callTimeout, "transactions are acknowledged", func() bool { return w.acked.Load() >= 5 })
	}
	must(t, f.nodes[0].Kill())
}

func TestCacheTransactionsAreAtomicAcrossCrashes(t *testing.T) {
	f := newCluster(t)
	body := []byte(`{"cache": "c", "shards": 1, "durable": true}`)
	if status := f.namespaceAPI(t, http.MethodPost, "/caches", body); status != http.StatusCreated {
		t.Fatalf("create cache: status %d", status)
	}
	var writers []*cacheWriter
	// The larger transactions exceed the size at which the server starts a new batch.
	for i, size := range []int{10, 10, 1000, 5000, 12_000, 40_000, 40_000, 100_000} {
		writers = append(writers, &cacheWriter{name: fmt.Sprint("writer-", i), valueBytes: size})
	}
	for range 6 {
		killDuringWrites(t, f, newNativeClient(t, f).c.Cache("c"), writers)
		must(t, f.nodes[0].Restart(timeoutContext(t)))
	}
	c := newNativeClient(t, f).c.Cache("c")
	for _, w := range writers {
		w.verify(t, c)
	}
}
