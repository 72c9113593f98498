package console_test

import (
	"net/http"
	"testing"

	"github.com/felixlog/felix/server/servertest"
)

func TestFailedFormKeepsItsInput(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	node.CreateStream("orders", 2)
	b := signInByLink(t, node)
	b.get("/streams").want(http.StatusOK, "orders", `<td class="num">0</td>`)
	b.post("/streams", "action", "create", "name", "<b>x", "shards", "7").
		want(http.StatusUnprocessableEntity, `value="<b>x"`, `value="7"`, "data-open", "only letters").without("<b>x")
}
