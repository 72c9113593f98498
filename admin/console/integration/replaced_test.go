package integration

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/testutil"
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

func TestActionOnAJobSparesATopicThatWasCreatedAgain(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	b, ctx := signInByLink(t, node), t.Context()
	reject := func(q *client.Queue) {
		testutil.Must(t, q.DeadLetter(ctx, must[[]client.Job](t)(q.Poll(ctx, 0, client.PollOptions{MaxJobs: 1}))[0]))
	}
	create := func() *client.Queue {
		stream := node.CreateStream("jobs", 1)
		publishValues(t, node, "jobs", []byte("a"), []byte("b"))
		q := connect(t, node).Queue(stream, "g")
		reject(q)
		return q
	}
	create()
	const path = "/queues/default/jobs/g"
	overview, list := b.get(path), b.get(path+"/dead-letters")
	dialog := b.get(list.href(`href="/console([^"]+)">Discard<`))
	node.CallAPI(http.MethodDelete, streamsPath+"/jobs", nil)
	q := create()
	b.confirmPage(dialog, "discard", "confirm", "0:0").want(http.StatusUnprocessableEntity, "created again")
	b.confirmPage(list, "redrive").want(http.StatusUnprocessableEntity, "created again")
	b.confirmPage(overview, "cancel", "job", "0:1").want(http.StatusUnprocessableEntity, "created again")
	b.get(list.href(`class="mono" href="/console([^"]+)"`)).want(http.StatusBadRequest, "created again")

	// Without the leader's time, as from a server of 0.4.0, only the count tells that there are new dead letters.
	reject(q)
	if n, err := q.DiscardSeen(ctx, 0, client.QueueInfo{DeadLetters: 1}); n != 0 || !errors.Is(err, client.ErrUnsupported) {
		t.Errorf("discarded %d dead letters: %v", n, err)
	}
}
