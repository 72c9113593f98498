package integration

import (
	"net/http"
	"slices"
	"testing"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

func TestListReturnsToItsFirstPageWhenTheLastOneEmpties(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	q := connect(t, node).Queue(node.CreateStream("orders", 1), "g")
	publishValues(t, node, "orders", slices.Repeat([][]byte{[]byte("job")}, 23)...)
	for _, job := range must[[]client.Job](t)(q.Poll(t.Context(), 0, client.PollOptions{MaxJobs: 23})) {
		testutil.Must(t, q.DeadLetter(t.Context(), job))
	}
	commitOffsets(t, newProducer(t, node), "billing", 0)
	b := signInByLink(t, node)
	last := b.get("/queues/default/orders/g/dead-letters").href(`rel="next" href="(.*?)"`)
	b.post(last, "action", "redrive", "job", "0:20", "job", "0:21", "job", "0:22").
		want(http.StatusOK, "Returned 3 jobs", "20 dead letters", ">0:0<", ">0:19<").without("No dead letters", "First page")

	for path, want := range map[string]string{
		"/groups?cursor=zzz": ">billing<", "/groups?sort=lag&cursor=50": ">billing<", "/queues?sort=lag&cursor=50": ">g<",
	} {
		b.get(path).want(http.StatusOK, want).without("First page")
	}

	// The lists of the REST API have opaque cursors.
	testutil.Must(t, connect(t, node).Queue(node.CreateStream("zebras", 1), "stripes").Join(t.Context(), 0))
	cursor := page{body: string(node.CallAPI(http.MethodGet, "/v1/tenants/default/queue-groups?limit=1", nil))}.href(`"next_cursor": ?"(.*?)"`)
	b.get("/queues?cursor="+cursor).want(http.StatusOK, ">stripes<", "First page").without(">g<")
	node.CallAPI(http.MethodDelete, streamsPath+"/zebras", nil)
	b.get("/queues?cursor="+cursor).want(http.StatusOK, ">g<").without("First page")
}
