package integration

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/server/servertest"
)

func TestLinksAndTailsNameTheTopicThatTheyWereMadeFor(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	b := signInByLink(t, node)
	for _, name := range []string{"orders", "not.for.kafka"} {
		page := "/streams/default/" + name
		create := func(value string, n int) {
			node.CallAPI(http.MethodPost, streamsPath, map[string]any{"stream": name, "durable": true})
			stream := client.Stream{Namespace: "default", Name: name}
			values := slices.Repeat([][]byte{[]byte(value)}, n)
			must[client.Ack](t)(connect(t, node).PublishIfTo(t.Context(), stream, 0, 0, nil, values...))
		}
		create("old", 60)
		list, tail := b.get(page), b.listen(page+"/tail/events")
		tail.until("Live")
		tail.close()
		node.CallAPI(http.MethodDelete, streamsPath+"/"+name, nil)
		create("new", 70)
		for _, pattern := range []string{`href="/console([^"]+)">Open record`, `href="/console([^"]+)" download`, `rel="next" href="/console([^"]+)"`} {
			if p := b.get(list.href(pattern)); !strings.Contains(p.body, "deleted and created again") {
				t.Errorf("%s: got status %d and %s", p.url, p.status, p.main())
			}
		}
		resumed := b.listen(page+"/tail/events?from="+tail.position).until("Live").want(http.StatusOK, "created again")
		if n := len(resumed.recordIDs()); n != 70 {
			t.Errorf("%s: the tail shows %d records of the new topic, want 70", name, n)
		}
	}
}
