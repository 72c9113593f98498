package server_test

import (
	"bytes"
	"errors"
	"iter"
	"net/http"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

const cachesPath = "/v1/tenants/default/namespaces/default/caches"

func openCache(t *testing.T, s *servertest.Server, name string, durable bool) *client.Cache {
	t.Helper()
	s.CallAPI(http.MethodPost, cachesPath, map[string]any{"cache": name, "shards": 2, "durable": durable})
	c, err := client.Connect(memnet.Context(t), s.ClientConfig())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c.Cache(name)
}

func putKey(t *testing.T, c *client.Cache, key string, value []byte, ttl time.Duration) int64 {
	t.Helper()
	applied, version, err := c.PutIf(t.Context(), key, value, ttl, client.NoVersion)
	if !applied {
		t.Fatalf("PutIf(%q) was not applied: %v", key, err)
	}
	return version
}

func TestCacheAcrossRestart(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s, ctx := servertest.Start(t), t.Context()
		disk, memory := openCache(t, s, "disk", true), openCache(t, s, "memory", false)
		large := bytes.Repeat([]byte("x"), 200_000)
		version, stale := putKey(t, disk, "large", large, 0), putKey(t, memory, "large", large, 0)
		next, stop := iter.Pull2(disk.Watch(ctx, "w", client.WatchOptions{Prefix: true}))
		defer stop()
		wantEvent := func(kind client.CacheEventKind, key string) {
			t.Helper()
			if e, err, _ := next(); e.Kind != kind || e.Key != key {
				t.Fatalf("got event %+v, %v; want %s %q", e, err, kind, key)
			}
		}
		wantEvent(client.CacheReady, "")
		putKey(t, disk, "w1", nil, 0)
		wantEvent(client.CachePut, "w1")

		s.Restart()
		disk, memory = openCache(t, s, "disk", true), openCache(t, s, "memory", false)
		start := time.Now().Truncate(time.Millisecond) // the precision of expiry times
		putKey(t, disk, "w2", nil, time.Minute)
		wantEvent(client.CachePut, "w2")
		wantEvent(client.CacheDelete, "w2")
		if got := time.Since(start); got < time.Minute || got > time.Minute+time.Second {
			t.Errorf("the key expired after %v, want a minute", got)
		}
		if got, v, err := disk.GetVersioned(ctx, "large"); !bytes.Equal(got, large) || v != version {
			t.Errorf("got %d bytes at version %d, %v; want %d at %d", len(got), v, err, len(large), version)
		}
		if got, err := disk.Delete(ctx, "large"); !bytes.Equal(got, large) {
			t.Errorf("Delete returned %d bytes, %v", len(got), err)
		}
		putKey(t, memory, "large", nil, 0)
		if applied, err := memory.DeleteIf(ctx, "large", stale); applied || err != nil {
			t.Errorf("DeleteIf with a version from before the restart = %v, %v", applied, err)
		}
	})
}

func TestCachePipelinedResponsesReachTheirCallers(t *testing.T) {
	c, ctx := openCache(t, servertest.Start(t), "c", true), t.Context()
	var wg sync.WaitGroup
	var sums sync.Map
	for i := range 200 {
		wg.Go(func() {
			key := strconv.Itoa(i)
			if err := c.Put(ctx, key, []byte(key), 0); err != nil {
				t.Error(err)
			}
			if err := c.Put(ctx, key, nil, -1); !errors.Is(err, client.ErrInvalidRequest) {
				t.Errorf("Put with a negative TTL: %v", err)
			}
			if got, err := c.Get(ctx, key); string(got) != key {
				t.Errorf("Get(%s) = %q, %v", key, got, err)
			}
			sum, err := c.Add(ctx, "0", 1)
			if _, repeated := sums.LoadOrStore(sum, nil); repeated || sum < 1 || sum > 200 {
				t.Errorf("Add = %d, %v; want a distinct sum from 1 to 200", sum, err)
			}
		})
	}
	wg.Wait()
}

func TestConcurrentLargePutsExceedingFrameMemory(t *testing.T) {
	s := servertest.Start(t, servertest.WithSetting("FELIX_MEMORY_BUDGET_BYTES", "134217728"))
	c, value := openCache(t, s, "c", false), make([]byte, 530_000)
	var wg sync.WaitGroup
	for range 12 {
		wg.Go(func() {
			if err := c.Put(t.Context(), "k", value, 0); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
}

func TestDeletedCacheLeavesNoData(t *testing.T) {
	s := servertest.Start(t)
	for _, path := range []string{cachesPath + "/c", "/v1/tenants/default/namespaces/default"} {
		pattern := filepath.Join(s.DataDir(), "shards", "????????-????-4*") // topics with a random ID
		putKey(t, openCache(t, s, "c", true), "k", nil, 0)
		if dirs, _ := filepath.Glob(pattern); len(dirs) != 1 {
			t.Fatalf("got directories %v, want one", dirs)
		}
		s.CallAPI(http.MethodDelete, path, nil)
		testutil.Eventually(t, "the cache's files are removed", func() bool {
			dirs, _ := filepath.Glob(pattern)
			return len(dirs) == 0
		})
	}
}

// The client must not resume at its old offset, which would mix the contents of two caches.
func TestCacheWatchEndsWhenCacheIsRecreated(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s := servertest.Start(t)
		c := openCache(t, s, "c", true)
		putKey(t, c, "k", nil, 0)
		next, stop := iter.Pull2(c.Watch(t.Context(), "k", client.WatchOptions{Current: true}))
		defer stop()
		next() // the current value; the watch now blocks on delivering CacheReady
		s.CallAPI(http.MethodDelete, cachesPath+"/c", nil)
		putKey(t, openCache(t, s, "c", true), "k", nil, time.Millisecond)
		next()
		if e, err, _ := next(); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("got %+v, %v; want ErrNotFound", e, err)
		}
	})
}

func TestRecreatedCacheIsEmpty(t *testing.T) {
	s := servertest.Start(t)
	for range 2 {
		c := openCache(t, s, "c", true)
		putKey(t, c, "k", nil, 0) // applies only if the key is absent
		if sum, err := c.Add(t.Context(), "k", 1); sum != 1 {
			t.Errorf("Add = %d, %v; want 1", sum, err)
		}
		s.CallAPI(http.MethodDelete, cachesPath+"/c", nil)
	}
}
