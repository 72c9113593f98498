package api

import (
	"encoding/json"
	"fmt"
	"net/http"
	"runtime"
	"sync"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
)

// A long list response that the client does not read must not be buffered in full.
func TestUnreadListingsUseLimitedMemory(t *testing.T) {
	const streams, callers, maxBytes = 4000, maxGetsPerAccount, 512 << 10
	r := newFixture(t)
	r.createStreams(0, streams)
	admin, began, read := r.adminToken(acme), make(chan struct{}, callers*streams), make(chan struct{})
	heap := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	before := heap()
	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(read)
	for range callers {
		wg.Go(func() {
			r.s.httpAPI.Handler.ServeHTTP(&blockedWriter{http.Header{}, began, read},
				newRequest(http.MethodGet, fmt.Sprintf("%s/streams?limit=%d", nsPath, streams), admin, ""))
		})
	}
	for range callers {
		<-began
	}
	if each := (heap() - before) / callers; each > maxBytes {
		t.Errorf("each request holds %d bytes, want at most %d", each, maxBytes)
	}
}

// A long list uses chunked encoding and arrives complete. A short one has a Content-Length.
func TestLongListingIsChunked(t *testing.T) {
	r := newFixture(t)
	r.createStreams(0, 1500)
	addr := r.serveWithForcedClose()
	for limit, chunked := range map[int]bool{1: false, 1500: true} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet,
			fmt.Sprintf("http://%s%s/streams?limit=%d", addr, nsPath, limit), nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Authorization", "Bearer "+r.adminToken(acme))
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		var out struct {
			Items      []apitypes.Stream `json:"items"`
			NextCursor string            `json:"next_cursor"`
		}
		err = json.NewDecoder(resp.Body).Decode(&out)
		_ = resp.Body.Close()
		if err != nil || len(out.Items) != limit || (out.NextCursor == "") != (limit == 1500) {
			t.Errorf("limit %d: %d items, %v", limit, len(out.Items), err)
		}
		if (resp.ContentLength < 0) != chunked {
			t.Errorf("limit %d: content length %d", limit, resp.ContentLength)
		}
	}
}
