package integration

import (
	"fmt"
	"html"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/server/servertest"
)

func connect(t *testing.T, node *servertest.Server) *client.Client {
	t.Helper()
	c := must[*client.Client](t)(client.Connect(t.Context(), node.ClientConfig()))
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// collect follows the pager from path, and returns the first group of every match of pattern, and the number of pages.
func (b *browser) collect(path, pattern string) (matches []string, pages int) {
	b.t.Helper()
	for {
		body := b.get(path).want(http.StatusOK).body
		for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(body, -1) {
			matches = append(matches, m[1])
		}
		pages++
		next := regexp.MustCompile(`rel="next" href="/console([^"]+)"`).FindStringSubmatch(body)
		if next == nil {
			return matches, pages
		}
		path = html.UnescapeString(next[1])
	}
}

func TestCaches(t *testing.T) {
	node := servertest.Start(t)
	b, cache := signInByLink(t, node), connect(t, node).Cache("c")
	b.post("/caches", "action", "create", "name", "c", "shards", "3").want(http.StatusOK, "No keys yet")
	put := func(key, value string) {
		t.Helper()
		if err := cache.Put(t.Context(), key, []byte(value), 0); err != nil {
			t.Fatal(err)
		}
	}

	t.Run("keys of all partitions are paged in order", func(t *testing.T) {
		var want []string
		for i := range 110 {
			put(fmt.Sprintf("k%03d", 109-i), "v")
			want = append(want, fmt.Sprintf("k%03d", i))
		}
		put("other", "v")
		if got, pages := b.collect("/caches/default/c?prefix=k", `entry\?key=(\w+)`); !slices.Equal(got, want) || pages != 3 {
			t.Errorf("got %d pages with %v", pages, got)
		}
		b.get("/caches/default/c?cursor=z").want(http.StatusOK, "k000").without("First page")
	})
	t.Run("an edit does not overwrite an unseen change", func(*testing.T) {
		const path = "/caches/default/c/entry?key=shared"
		version := func(p page) string {
			return regexp.MustCompile(`name="version" value="(\d+)"`).FindStringSubmatch(p.body)[1]
		}
		put("shared", "first")
		opened := version(b.get(path))
		put("shared", "theirs")
		failed := b.post(path, "action", "put", "version", opened, "value", "mine").
			want(http.StatusUnprocessableEntity, "has changed since", "theirs", "mine</textarea>")
		b.post(path, "action", "put", "version", version(failed), "value", "mine").want(http.StatusOK).without("theirs")
		b.post("/caches/default/c", "action", "put", "key", "shared", "value", "new").
			want(http.StatusUnprocessableEntity, "already exists")
	})
	t.Run("a large value is truncated and can be downloaded", func(t *testing.T) {
		value := "<script>" + strings.Repeat("x", 64<<10) + "the-end"
		put("large", value)
		b.get("/caches/default/c/entry?key=large").want(http.StatusOK, "Truncated", "too large to edit").without("the-end")
		file := b.get("/caches/default/c/download?key=large").want(http.StatusOK)
		if file.body != value || file.header.Get("Content-Disposition") != "attachment; filename=large" {
			t.Errorf("got %d bytes with %v", len(file.body), file.header)
		}
		b.get("/caches/default/c/download?key=missing").want(http.StatusNotFound)
	})
	t.Run("a cache in memory lists its keys", func(*testing.T) {
		b.post("/caches", "action", "create", "name", "m", "memory", "on").want(http.StatusOK, "hash_tag routing")
		b.post("/caches/default/m", "action", "put", "key", "k", "value", "hello", "ttl", "soon").
			want(http.StatusUnprocessableEntity, "Enter a TTL")
		b.post("/caches/default/m", "action", "put", "key", "k", "value", "hello").want(http.StatusOK, "hello</pre>")
		b.get("/caches/default/m").want(http.StatusOK, "entry?key=k", "hello")
	})
}
