package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
)

// fillCache writes n keys, in order, whose values have the given size.
func fillCache(t *testing.T, c *client.Cache, prefix string, n, size int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprintf("%s%04d", prefix, i))
	}
	for chunk := range slices.Chunk(keys, min(256, max(1, 900_000/size))) {
		var puts []client.CacheOp
		for _, key := range chunk {
			puts = append(puts, client.OpPut(key, make([]byte, size), 0))
		}
		_, err := c.Transact(t.Context(), puts...)
		must(t, err)
	}
	return keys
}

// scanRoundTrips returns the keys that a scan yields, and its serial round trips.
func scanRoundTrips(t *testing.T, s *testServer) (keys []string, roundTrips int) {
	const latency = 10 * time.Millisecond
	memnet.Of(t).SetLatency(latency) // applies to new sockets
	c := s.connectOverTCP(testContext(t), memnet.Of(t)).Cache("c")
	start := time.Now()
	for e, err := range c.Scan(t.Context(), "", client.ScanOptions{}) {
		must(t, err)
		keys = append(keys, e.Key)
	}
	return keys, int(time.Since(start) / (2 * latency))
}

func TestScanOfSmallValuesTakesFewRoundTrips(t *testing.T) {
	withCache(t, 1, func(t *testing.T, s *testServer, c *client.Cache) {
		want := fillCache(t, c, "k", 3000, 20)
		if keys, roundTrips := scanRoundTrips(t, s); !slices.Equal(keys, want) || roundTrips > 40 {
			t.Errorf("got %d keys in %d round trips", len(keys), roundTrips)
		}
	})
}

func TestScanOverlapsTheRoundTripsOfShards(t *testing.T) {
	const shards = 48
	withCache(t, shards, func(t *testing.T, s *testServer, c *client.Cache) {
		for i := range 2 * shards {
			must(t, c.Put(t.Context(), fmt.Sprint(i), []byte("v"), 0))
		}
		if keys, roundTrips := scanRoundTrips(t, s); len(keys) != 2*shards || roundTrips > shards {
			t.Errorf("got %d keys in %d round trips", len(keys), roundTrips)
		}
	})
}

func TestScanDoesNotHoldAPageOfLargeValues(t *testing.T) {
	withCache(t, 1, func(t *testing.T, _ *testServer, c *client.Cache) {
		small, large := fillCache(t, c, "a", 300, 1), fillCache(t, c, "b", 150, 10_000)
		last := large[len(large)-1]
		var keys []string
		for e, err := range c.Scan(t.Context(), "", client.ScanOptions{}) {
			must(t, err)
			keys = append(keys, e.Key)
			if e.Key == large[0] { // the scan cannot have read that far, so it must notice the deletion
				_, err := c.Delete(t.Context(), last)
				must(t, err)
			}
		}
		if want := slices.Concat(small, large[:len(large)-1]); !slices.Equal(keys, want) {
			t.Errorf("got %d keys, want the first %d in order", len(keys), len(want))
		}
	})
}

func TestCanceledScanEndsWithAnError(t *testing.T) {
	withCache(t, 1, func(t *testing.T, _ *testServer, c *client.Cache) {
		fillCache(t, c, "k", 1000, 1)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var (
			n    int
			last error
		)
		for _, last = range c.Scan(ctx, "", client.ScanOptions{}) {
			if n++; n == 300 {
				cancel()
			}
		}
		if !errors.Is(last, context.Canceled) {
			t.Errorf("the scan ended with %v after %d entries", last, n)
		}
	})
}
