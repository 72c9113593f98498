package api

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// createInBatches creates count streams or caches through the batch endpoint.
func (r *fixture) createInBatches(kind, token string, count int) {
	r.t.Helper()
	for i := 0; i < count; i += metadata.MaxCreateResources {
		var items []string
		for j := i; j < min(i+metadata.MaxCreateResources, count); j++ {
			items = append(items, fmt.Sprintf(`{%q:"s%05d"}`, kind, j))
		}
		r.expect(http.StatusCreated, http.MethodPost, nsPath+"/resources",
			token, fmt.Sprintf(`{"%ss":[%s]}`, kind, strings.Join(items, ",")))
	}
}

// allocatedBytes returns the bytes allocated to serve a request. It takes the minimum of several runs to exclude
// allocations by other goroutines.
func (r *fixture) allocatedBytes(status int, method, path, token string, body func(i int) string) uint64 {
	r.t.Helper()
	least := ^uint64(0)
	for i := range 5 {
		req, w := newRequest(method, path, token, body(i)), httptest.NewRecorder()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		r.s.httpAPI.Handler.ServeHTTP(w, req)
		runtime.ReadMemStats(&after)
		if w.Code != status {
			r.t.Fatalf("%s %s: %d %s", method, path, w.Code, w.Body)
		}
		least = min(least, after.TotalAlloc-before.TotalAlloc)
	}
	return least
}

// Listing a page or creating a resource allocates about as much with 10,000 resources as with 500.
func TestRequestCostIsIndependentOfResourceCount(t *testing.T) {
	testutil.Slow(t)
	r := newFixture(t)
	admin, operator := r.adminToken(acme), r.operatorToken()
	none := func(int) string { return "" }
	costs := func(round string) map[string]uint64 {
		at := func(kind string) string { return "?limit=100&cursor=" + encodeCursor(kind, []string{"s00300"}) }
		out := map[string]uint64{
			"stream": r.allocatedBytes(201, "POST", nsPath+"/streams",
				admin, func(i int) string { return fmt.Sprintf(`{"stream":"z%s%d"}`, round, i) }),
			"cache": r.allocatedBytes(201, "POST", nsPath+"/caches",
				admin, func(i int) string { return fmt.Sprintf(`{"cache":"z%s%d"}`, round, i) }),
		}
		// Measure the first listing after a change, so that per-image caches cannot hide the cost.
		for name, c := range map[string][2]string{
			"streams":       {nsPath + "/streams" + at("streams"), admin},
			"caches":        {nsPath + "/caches" + at("caches"), admin},
			"first streams": {nsPath + "/streams?limit=100", admin},
			"shards": {
				"/v1/shard-assignments?limit=100&cursor=" + encodeCursor("shard-assignments",
					[]string{acme, "ns", "stream", "s00300", "0"}), operator,
			},
			"plan":        {"/v1/placement/plan", operator},
			"replication": {"/v1/placement/replication?limit=100", operator},
		} {
			out[name] = ^uint64(0)
			for range 3 {
				r.propose(metadata.UpdateStream{
					Stream:      metadata.TopicRef{Tenant: acme, Namespace: "ns", Name: "s00001"},
					RetentionMs: new(int64(1 + r.c.Image().Version())),
				})
				req, w := newRequest("GET", c[0], c[1], ""), httptest.NewRecorder()
				var before, after runtime.MemStats
				runtime.ReadMemStats(&before)
				r.s.httpAPI.Handler.ServeHTTP(w, req)
				runtime.ReadMemStats(&after)
				if w.Code != http.StatusOK {
					t.Fatalf("%s: %d %s", c[0], w.Code, w.Body)
				}
				out[name] = min(out[name], after.TotalAlloc-before.TotalAlloc)
			}
		}
		out["show"] = r.allocatedBytes(200, "GET", nsPath+"/streams/s00300", admin, none)
		return out
	}
	r.createInBatches("stream", admin, 500)
	r.createInBatches("cache", admin, 500)
	few := costs("few")
	for i := 500; i < 10_000; i += 100 {
		var cmd metadata.CreateResources
		for j := i; j < i+100; j++ {
			ref := metadata.TopicRef{ID: ids.NewTopicID(), Tenant: acme, Namespace: "ns", Name: fmt.Sprintf("s%05d", j)}
			cmd.Streams = append(cmd.Streams, metadata.NewStream{TopicRef: ref, Shards: 1, ReplicationFactor: 1})
			cmd.Caches = append(cmd.Caches, metadata.NewCache{TopicRef: ref, Shards: 1, ReplicationFactor: 1})
		}
		r.propose(cmd)
	}
	many := costs("many")
	for name, bytes := range many {
		t.Logf("%s: %d bytes with 500 resources, %d with 10,000", name, few[name], bytes)
		if bytes > 2*few[name]+16<<10 {
			t.Errorf("%s allocates %d bytes with 10,000 resources but %d with 500", name, bytes, few[name])
		}
	}
	if n := r.c.Image().TopicCount(); n < 10_000 {
		t.Errorf("%d streams", n)
	}
	seen := 0
	for query := "?limit=1000"; query != ""; {
		res := r.expect(http.StatusOK, http.MethodGet, nsPath+"/streams"+query, admin, "")
		seen += len(res.body["items"].([]any))
		cursor, more := res.body["next_cursor"].(string)
		if query = ""; more {
			query = "?limit=1000&cursor=" + cursor
		}
	}
	if seen != r.c.Image().TopicCount() {
		t.Errorf("listed %d streams, want %d", seen, r.c.Image().TopicCount())
	}
}
