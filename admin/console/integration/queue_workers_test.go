package integration

import (
	"errors"
	"net/http"
	"testing"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/server/servertest"
)

func TestWorkerDoesNotCreateADeletedQueueAgain(t *testing.T) {
	node, ctx := servertest.Start(t), t.Context()
	b, q := signInByLink(t, node), connect(t, node).Queue(node.CreateStream("jobs", 2), "g")
	must[[]client.Job](t)(q.Poll(ctx, 1, client.PollOptions{}))
	b.confirm("/queues/default/jobs/g", "delete", "confirm", "g").want(http.StatusOK, "queue seek")
	for shard := range uint32(2) {
		if _, err := q.Poll(ctx, shard, client.PollOptions{}); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("partition %d: got %v", shard, err)
		}
	}
}
