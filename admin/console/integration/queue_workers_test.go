package integration

import (
	"net/http"
	"testing"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/server/servertest"
)

func TestQueueWithAnIdleWorkerIsDeletedOnlyByForce(t *testing.T) {
	node, ctx := servertest.Start(t), t.Context()
	b, q := signInByLink(t, node), connect(t, node).Queue(node.CreateStream("jobs", 2), "g")
	const path = "/queues/default/jobs/g"
	must[[]client.Job](t)(q.Poll(ctx, 1, client.PollOptions{}))
	b.post(path, "action", "delete", "confirm", "g").want(http.StatusUnprocessableEntity, "workers", "Proceed anyway")
	if must[client.QueueInfo](t)(q.Describe(ctx, 1)).Position == client.NoOffset {
		t.Errorf("%s: the queue is gone", path)
	}
	b.post(path, "action", "delete", "confirm", "g", "force", "on").want(http.StatusOK)
	if must[client.QueueInfo](t)(q.Describe(ctx, 1)).Position != client.NoOffset {
		t.Errorf("%s: the queue remains", path)
	}
}
