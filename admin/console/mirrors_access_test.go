package console_test

import (
	"net/http"
	"testing"

	"github.com/felixlog/felix/server/servertest"
)

func TestMirrorsPageRequiresNodeView(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	signIn(t, node, "viewer", createUser(t, node, "viewer", "node.view:cluster:*")).
		get("/mirrors").want(http.StatusOK, "No mirrors yet", "felixctl mirror create")
	signIn(t, node, "reader", createUser(t, node, "reader", "stream.subscribe:stream:default/default/*")).
		get("/mirrors").want(http.StatusForbidden).without("No mirrors yet")
}
