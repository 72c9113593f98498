package console_test

import (
	"io"
	"net/http"
	"sync"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

func TestStalledUploadsDoNotBlockOtherUsers(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	node.CreateStream("orders", 1)
	publishValues(t, node, "orders", []byte("content"))
	const download, nodeLimit, userLimit = "/streams/default/orders/records/0/0/value", 4, 2
	ann := signIn(t, node, "ann", createUser(t, node, "ann", readStreams))
	var uploads sync.WaitGroup
	var bodies []io.Closer
	for range nodeLimit {
		req := ann.newRequest(http.MethodPost, "/streams")
		body, w := io.Pipe()
		req.Body, req.ContentLength, bodies = body, 1<<20, append(bodies, w)
		uploads.Go(func() {
			if resp, err := ann.client.Do(req); err == nil {
				_ = resp.Body.Close()
			}
		})
	}
	testutil.Eventually(t, "the uploads beyond the user's limit are rejected", func() bool {
		return metric(t, node, `felix_console_rejected_total{reason="limit"}`) == nodeLimit-userLimit
	})
	signInByLink(t, node).get(download).want(http.StatusOK, "content")
	for _, body := range bodies {
		_ = body.Close()
	}
	uploads.Wait()
	testutil.Eventually(t, "ann can download", func() bool { return ann.get(download).body == "content" })
}
