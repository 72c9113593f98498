package integration

import (
	"net/http"
	"testing"

	"github.com/felixlog/felix/server/testcluster"
)

func TestDeleteDialogOfATieredTopicNamesTheObjectStore(t *testing.T) {
	t.Parallel()
	c := testcluster.StartTiered(t, 1)
	c.Create("tiered", 1)
	c.Create("local", 1, "remote.storage.enable=false")
	b := signInByLink(t, c.Cluster.Nodes[0])
	b.get("/streams/default/tiered/settings").want(http.StatusOK, "It also deletes", "0 B in the object store")
	b.get("/streams/default/local/settings").want(http.StatusOK, "Delete topic").without("It also deletes")
}
