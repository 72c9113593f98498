package api

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func streamName(i int) string { return fmt.Sprintf("s%04d", i) }

// createStreams creates a stream named streamName(i) for each i in [from, limit).
func (r *fixture) createStreams(from, limit int) {
	r.t.Helper()
	for i := from; i < limit; i += metadata.MaxCreateStreams {
		var cmd metadata.CreateStreams
		for j := i; j < min(i+metadata.MaxCreateStreams, limit); j++ {
			cmd.Streams = append(cmd.Streams, metadata.NewStream{
				TopicRef: metadata.TopicRef{ID: ids.NewTopicID(), Tenant: acme, Namespace: "ns", Name: streamName(j)},
				Shards:   1, ReplicationFactor: 1,
			})
		}
		r.propose(cmd)
	}
}

// pageOfStreams fetches one page and returns its stream names and the next cursor.
func (r *fixture) pageOfStreams(token, cursor string, limit int) (names []string, next string) {
	r.t.Helper()
	query := fmt.Sprintf("?limit=%d", limit)
	if cursor != "" {
		query += "&cursor=" + cursor
	}
	res := r.expect(http.StatusOK, http.MethodGet, nsPath+"/streams"+query, token, "")
	for _, item := range res.body["items"].([]any) {
		names = append(names, item.(map[string]any)["stream"].(string))
	}
	next, _ = res.body["next_cursor"].(string)
	return names, next
}

// listAllStreams fetches every page and returns the stream names. It calls between after each page but the last.
func (r *fixture) listAllStreams(token string, limit int, between func(page int, names []string)) []string {
	r.t.Helper()
	var all []string
	cursor := ""
	for page := 0; ; page++ {
		names, next := r.pageOfStreams(token, cursor, limit)
		all = append(all, names...)
		if next == "" {
			return all
		}
		if len(names) != limit {
			r.t.Fatalf("page %d has %d streams of %d and is not the last", page, len(names), limit)
		}
		cursor = next
		between(page, names)
	}
}

func TestStreamPagination(t *testing.T) {
	testutil.Slow(t)
	r := newFixture(t)
	r.createStreams(0, 2500)
	var want []string
	for i := range 2500 {
		want = append(want, streamName(i))
	}
	admin := r.adminToken(acme)
	for _, limit := range []int{1, 999, 1000, 2499, 2500, 2501} {
		pages := 1
		got := r.listAllStreams(admin, limit, func(int, []string) { pages++ })
		if !cmp.Equal(got, want) {
			t.Errorf("limit %d: %d streams, sorted %t, want 2500", limit, len(got), slices.IsSorted(got))
		}
		if full := (2500 + limit - 1) / limit; pages != full {
			t.Errorf("limit %d: %d pages, want %d", limit, pages, full)
		}
	}
	if names, next := r.pageOfStreams(admin, "", defaultLimit); len(names) != 1000 || next == "" {
		t.Errorf("%d streams", len(names))
	}
	res := r.expect(http.StatusOK, http.MethodGet, nsPath+"/streams", admin, "")
	if n := len(res.body["items"].([]any)); n != defaultLimit {
		t.Errorf("without a limit the page has %d streams", n)
	}
}

// A stream that exists throughout a listing appears exactly once, even if others are created and deleted around the
// cursor.
func TestPaginationWithConcurrentChanges(t *testing.T) {
	for _, limit := range []int{1, 7, 100} {
		r := newFixture(t)
		r.createStreams(0, 300)
		churn := func(page int, names []string) {
			last := names[len(names)-1]
			var i int
			if _, err := fmt.Sscanf(last, "s%04d", &i); err != nil {
				return // a stream created by this function
			}
			create := func(name string) {
				r.propose(metadata.CreateStreams{Streams: []metadata.NewStream{{
					TopicRef: metadata.TopicRef{ID: ids.NewTopicID(), Tenant: acme, Namespace: "ns", Name: name},
					Shards:   1, ReplicationFactor: 1,
				}}})
			}
			remove := func(i int) {
				if r.c.Image().Topic(acme, "ns", streamName(i)) != nil {
					r.propose(metadata.DeleteTopics{
						Topics: []metadata.TopicRef{{Tenant: acme, Namespace: "ns", Name: streamName(i)}},
					})
				}
			}
			create(fmt.Sprintf("a%04d", page)) // before the cursor
			create(fmt.Sprintf("z%04d", page)) // after the cursor
			switch page % 3 {
			case 0:
				remove(i) // the cursor's own key
			case 1:
				remove(max(0, i-3))
			default:
				if (i+3)%5 == 0 {
					remove(i + 3)
				}
			}
		}
		seen := map[string]int{}
		got := r.listAllStreams(r.adminToken(acme), limit, func(page int, names []string) {
			if page < 60 {
				churn(page, names)
			}
		})
		for _, name := range got {
			seen[name]++
		}
		for i := range 300 {
			exists := r.c.Image().Topic(acme, "ns", streamName(i)) != nil
			if n := seen[streamName(i)]; n > 1 || exists && n != 1 {
				t.Errorf("limit %d: stream %d listed %d times; still exists: %t", limit, i, n, exists)
			}
		}
		if !slices.IsSorted(got) {
			t.Errorf("limit %d: out of order", limit)
		}
		for _, name := range got {
			if strings.HasPrefix(name, "a") {
				t.Errorf("limit %d: listed %s, which sorts before the cursor", limit, name)
			}
		}
	}
}

// A caller who may see only 1% of the streams still gets full pages.
func TestPagesAreFilledAfterFiltering(t *testing.T) {
	r := newFixture(t)
	r.createStreams(0, 2500)
	var perms, want []string
	for i := 0; i < 2500; i += 100 {
		perms = append(perms, "stream.manage:stream:acme/ns/"+streamName(i))
		want = append(want, streamName(i))
	}
	token := r.token(acme, perms...)
	for _, limit := range []int{1, 10, 24, 25, 1000} {
		if got := r.listAllStreams(token, limit, func(int, []string) {}); !cmp.Equal(got, want) {
			t.Errorf("limit %d: got %v", limit, got)
		}
	}
	elsewhere := r.token(acme, "stream.manage:stream:acme/ns/none")
	if names, next := r.pageOfStreams(elsewhere, "", 1000); len(names) != 0 || next != "" {
		t.Errorf("token for a nonexistent stream listed %v", names)
	}
	r.expect(http.StatusForbidden, http.MethodGet, nsPath+"/streams", r.token(acme, "stream.manage:stream:acme/n2/*"),
		"")
}

// A policy may name a cache key that contains NUL, and that key ends up in the cursor.
func TestCursorAllowsAnyCharacter(t *testing.T) {
	r := newFixture(t)
	admin := r.rbacAdminToken(acme)
	for i := range 3 {
		r.expect(http.StatusCreated, http.MethodPost, rulesPath+"policies", admin,
			fmt.Sprintf(`{"subject":"p:u","object":"cache:acme/ns/c/\u0000%d","action":"cache.read"}`, i))
	}
	cursor := ""
	for i := range 3 {
		res := r.expect(http.StatusOK, http.MethodGet, rulesPath+"policies?limit=1"+cursor, admin, "")
		items, _ := res.body["items"].([]any)
		next, more := res.body["next_cursor"].(string)
		if len(items) != 1 || more != (i < 2) {
			t.Fatalf("page %d: %s", i, res)
		}
		cursor = "&cursor=" + next
	}
}

func TestCursorRoundTrip(t *testing.T) {
	for _, key := range [][]string{
		{"a"}, {""}, {"a", "b", "stream", "c", "0"}, {"p:u", "cache:t/n/c/\x00", "cache.read"},
	} {
		got, ok := parseCursor("k", encodeCursor("k", key))
		if !ok || !cmp.Equal(got, key) {
			t.Errorf("%q: %q, %t", key, got, ok)
		}
		if _, ok := parseCursor("l", encodeCursor("k", key)); ok {
			t.Errorf("%q: cursor accepted by a different endpoint", key)
		}
	}
}

func FuzzCursor(f *testing.F) {
	f.Add(encodeCursor("streams", []string{"s"}))
	f.Add("")
	f.Add("AAAA")
	f.Add(encodeCursor("streams", []string{"s"}) + "\n")
	f.Fuzz(func(t *testing.T, cursor string) {
		key, ok := parseCursor("streams", cursor)
		if ok && encodeCursor("streams", key) != cursor {
			t.Errorf("%q has the key %q, whose cursor is %q", cursor, key, encodeCursor("streams", key))
		}
	})
}

func BenchmarkListLastPage(b *testing.B) {
	m := metadata.NewBuilder(metadata.NewImage(nil))
	m.PutTenant(metadata.Tenant{Name: acme})
	m.PutNamespace(metadata.Namespace{Tenant: acme, Name: "ns"})
	for i := range 10_000 {
		if err := m.PutTopic(&metadata.Topic{ID: ids.TopicID{byte(i), byte(i >> 8)}, Tenant: acme, Namespace: "ns", Name: streamName(i), Partitions: make([]metadata.Partition, 1)}); err != nil {
			b.Fatal(err)
		}
	}
	image := m.Build(1)
	b.ReportAllocs()
	for b.Loop() {
		n := 0
		for range streamsAfter(image, acme, "ns", page{after: []string{"s9900"}}) {
			n++
		}
		if n != 99 {
			b.Fatal(n)
		}
	}
}

func TestLimitAndCursorValidation(t *testing.T) {
	r := newFixture(t)
	admin, operator := r.adminToken(acme), r.operatorToken()
	r.expect(http.StatusCreated, http.MethodPost, nsPath+"/resources",
		admin, `{"streams":[{"stream":"a"},{"stream":"b"}]}`)
	cursor, _ := r.expect(http.StatusOK, http.MethodGet, nsPath+"/streams?limit=1", admin,
		"").body["next_cursor"].(string)
	if cursor == "" {
		t.Fatal("no cursor")
	}
	paged := map[string]string{
		"/v1/tenants": operator, "/v1/nodes": operator, "/v1/shard-assignments": operator,
		"/v1/tenants/acme/namespaces": admin, nsPath + "/streams": admin,
	}
	shard := encodeCursor("shard-assignments", []string{acme, "ns", "stream", "a", "x"})
	for path, token := range paged {
		for _, query := range []string{
			"limit=0", "limit=10001", "limit=-1", "limit=x", "limit=", "limit=1.0", "limit=01", "limit=+1",
			"limit=1&limit=1", "limit=99999999999999999999",
			"cursor=", "cursor=x", "cursor=%00", "cursor=AAAA", "cursor=" + shard, "cursor=" + cursor + "=",
			"cursor=" + cursor + "&cursor=" + cursor, "limit=%zz",
		} {
			r.expect(http.StatusBadRequest, http.MethodGet, path+"?"+query, token, "")
		}
		for _, query := range []string{"limit=1", "limit=10000", "other=1"} {
			r.expect(http.StatusOK, http.MethodGet, path+"?"+query, token, "")
		}
		if path != nsPath+"/streams" {
			// another endpoint's cursor
			r.expect(http.StatusBadRequest, http.MethodGet, path+"?cursor="+cursor, token, "")
		}
	}
}

// This test covers several page sizes, filtering by permission, and changes on both sides of the cursor.
func TestCacheAndNamespacePagination(t *testing.T) {
	r := newFixture(t)
	var cachePerms, namespacePerms, few []string
	for i := range 1000 {
		name := fmt.Sprintf("s%04d", i)
		r.propose(metadata.CreateNamespace{Tenant: acme, Name: name})
		r.propose(metadata.CreateResources{Caches: []metadata.NewCache{{
			TopicRef: metadata.TopicRef{ID: ids.NewTopicID(), Tenant: acme, Namespace: "ns", Name: name}, Shards: 1,
			ReplicationFactor: 1,
		}}})
		if i%100 == 7 {
			few = append(few, name)
			cachePerms, namespacePerms = append(cachePerms, "cache.manage:cache:acme/ns/"+name),
				append(namespacePerms, "ns.manage:namespace:acme/"+name)
		}
	}
	for _, kind := range []struct {
		path, field string
		admin, few  string
		all         int
		create      func(name string) metadata.Command
		remove      func(name string) metadata.Command
	}{
		{
			nsPath + "/caches", "cache", r.adminToken(acme), r.token(acme, cachePerms...), 1000,
			func(name string) metadata.Command {
				return metadata.CreateResources{Caches: []metadata.NewCache{{
					TopicRef: metadata.TopicRef{ID: ids.NewTopicID(), Tenant: acme, Namespace: "ns", Name: name},
					Shards:   1, ReplicationFactor: 1,
				}}}
			},
			func(name string) metadata.Command {
				return metadata.DeleteCache{
					Tenant: acme, Namespace: "ns", Name: name, ID: r.c.Image().Cache(acme, "ns", name).ID,
				}
			},
		},
		{
			"/v1/tenants/acme/namespaces", "namespace", r.adminToken(acme), r.token(acme, namespacePerms...), 1001,
			func(name string) metadata.Command { return metadata.CreateNamespace{Tenant: acme, Name: name} },
			func(name string) metadata.Command { return metadata.DeleteNamespace{Tenant: acme, Name: name} },
		},
	} {
		walk := func(token string, limit int, between func(page int, last string)) (names []string) {
			for page, cursor := 0, ""; ; page++ {
				res := r.expect(http.StatusOK, http.MethodGet, fmt.Sprintf("%s?limit=%d%s", kind.path, limit, cursor),
					token, "")
				items := res.body["items"].([]any)
				for _, item := range items {
					names = append(names, item.(map[string]any)[kind.field].(string))
				}
				next, more := res.body["next_cursor"].(string)
				if !more {
					return names
				}
				if len(items) != limit {
					t.Fatalf("%s: page %d with limit %d has %d items", kind.path, page, limit, len(items))
				}
				between(page, names[len(names)-1])
				cursor = "&cursor=" + next
			}
		}
		nothing := func(int, string) {}
		for _, limit := range []int{99, 999, 1000, 1001} {
			if got := walk(kind.admin, limit, nothing); len(got) != kind.all || !slices.IsSorted(got) {
				t.Errorf("%s with limit %d: %d items, sorted %t", kind.path, limit, len(got), slices.IsSorted(got))
			}
		}
		for _, limit := range []int{1, 9, 10, 11} {
			if got := walk(kind.few, limit, nothing); !slices.Equal(got, few) {
				t.Errorf("%s with limit %d: %v", kind.path, limit, got)
			}
		}
		gone := map[string]bool{}
		got := walk(kind.admin, 37, func(page int, last string) {
			r.propose(kind.create(fmt.Sprintf("a%04d", page)))
			r.propose(kind.create(fmt.Sprintf("z%04d", page)))
			if strings.HasPrefix(last, "s") && page%2 == 0 {
				r.propose(kind.remove(last)) // the cursor's own key
				gone[last] = true
			}
		})
		seen := map[string]int{}
		for _, name := range got {
			seen[name]++
		}
		for i := range 1000 {
			if name := fmt.Sprintf("s%04d", i); seen[name] != 1 {
				t.Errorf("%s: %s listed %d times; deleted: %t", kind.path, name, seen[name], gone[name])
			}
		}
		if len(gone) < 5 || !slices.IsSorted(got) {
			t.Errorf("%s: %d deleted, sorted %t", kind.path, len(gone), slices.IsSorted(got))
		}
	}
}
