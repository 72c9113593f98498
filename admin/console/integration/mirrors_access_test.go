package integration

import (
	"net/http"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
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

func TestCopyIsMarkedAndOffersNoChangeThatMustFail(t *testing.T) {
	t.Parallel()
	source, node := servertest.Start(t), servertest.Start(t)
	source.CreateStream("orders", 1)
	req := apitypes.MirrorRequest{Name: "old"}
	req.Addresses = &[]string{source.Addrs().Kafka}
	node.CallAPI(http.MethodPost, "/v1/mirrors", req)
	b, path := signInByLink(t, node), "/streams/default/orders"
	b.await("/streams", "read-only")
	b.get(path).want(http.StatusOK, "read-only").without(path + "/publish")
	b.get(path+"/publish").want(http.StatusOK, "read-only", "<strong>old</strong>").without("Publish record")
	b.get(path+"/trim?before=end").want(http.StatusOK, "read-only").without("Preview")
	b.get(path+"/settings").want(http.StatusOK, "config=min.insync.replicas", "Delete topic").
		without("Add partitions", "Trim records", "config=retention.ms", "config=felix.mirror")

	node.CallAPI(http.MethodPost, "/v1/mirrors/old/failover", struct{}{})
	b.await(path+"/publish", "Publish record").without("read-only")
}
