package integration

import (
	"errors"
	"net/http"
	"net/url"
	"testing"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

func TestSupportFindsAJobWithOnlyTheQueuesPermissions(t *testing.T) {
	t.Parallel()
	const queue, object = "/queues/default/images/resize", ":group:default/default/images/resize"
	node := servertest.Start(t)
	stream := node.CreateStream("images", 1)
	c := must[*client.Client](t)(client.Connect(t.Context(), node.ClientConfig()))
	defer c.Close()
	publishValues(t, node, "images", []byte(`{"file":"cat.png"}`), []byte(`{"file":"dog.png"}`), []byte("plain text"))
	q := c.Queue(stream, "resize")
	jobs := must[[]client.Job](t)(q.Poll(t.Context(), 0, client.PollOptions{}))
	testutil.Must(t, q.Reject(t.Context(), jobs[0], errors.New("too large")))

	b := signIn(t, node, "support", createUser(t, node, "support", "group.consume"+object, "group.manage"+object))
	b.get("/queues").want(http.StatusOK, queue)
	b.get(queue+"/dead-letters").want(http.StatusOK, "cat.png", "too large")
	b.get(queue+"/download?job=0:0").want(http.StatusOK, "cat.png")
	search := func(tab, filter string) string { return queue + tab + "?filter=" + url.QueryEscape(filter) }
	b.get(search("/jobs", `value.file contains "dog"`)).want(http.StatusOK, "dog.png", "1 job here could not").without("cat.png")
	b.get(search("/jobs", `value.file contains "dog"`)+"&undecoded=1").want(http.StatusOK, "plain text").without("dog.png")
	b.get(search("/jobs", `error contains "large"`)).want(http.StatusOK, "cat.png").without("dog.png")
	b.get(search("/dead-letters", `value.file = "cat.png"`)).want(http.StatusOK, "cat.png").without(`data-dialog="discard-all"`)
	b.get(search("/dead-letters", `key = "bob"`)).want(http.StatusOK, "No matches").without("cat.png")
	b.get(search("/dead-letters", `key = null`)).want(http.StatusOK, "Matches among 1 dead letter")
	b.get(search("/dead-letters", `key =`)).want(http.StatusOK, "at position").without("No matches")
	// An earlier page has shown the match.
	lastPage := search("/jobs", `value contains "dog"`) + "&cursor=0:2&searching=1"
	b.get(lastPage).want(http.StatusOK, "The search is complete").without("No such jobs")
	b.get(search("/jobs", `key = <b>`)).want(http.StatusOK, "at position 7").without("<b>")

	signInByLink(t, node).get("/streams/default/images/records/0/1").want(http.StatusOK, queue+"/jobs?job=0:1")
}
