package integration

import (
	"net/http"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/server/servertest"
)

func TestTopicPageShowsSchemaValidationAndItsRejections(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	s.CreateStream("plain", 1)
	s.CallAPI(http.MethodPost, "/v1/tenants/default/namespaces/default/topics", apitypes.TopicRequest{
		Stream: "orders", Configs: map[string]string{"confluent.value.schema.validation": "true"},
	})
	b := signInByLink(t, s)
	b.get("/streams/default/plain").want(http.StatusOK, "plain").without("validates schemas", "rejected")
	b.get("/streams/default/orders").
		want(http.StatusOK, "validates schemas", "Values require a schema of the subject orders-value", "rejected 0 writes").
		without("Keys require", "The last was")
	testhttp.Client{T: t, Addr: s.Addrs().HTTP}.Expect(400, "no schema ID", "POST /topics/orders/records", "tea")
	b.get("/streams/default/orders").want(http.StatusOK, "rejected 1 write ", "UTC: the value has no schema ID")
	b.post("/streams/default/orders/publish", "value", "tea", "action", "publish", "schema", "raw", "key-schema", "raw").
		want(http.StatusUnprocessableEntity, "validates schema IDs")
}
