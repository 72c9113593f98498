package api

import (
	"net/http"
	"testing"
)

func TestTopicGainsPartitionsAndChangesConfigs(t *testing.T) {
	const namespace = "/v1/tenants/acme/namespaces/shop"
	r := newFixture(t)
	token := r.adminToken(acme)
	r.expect(201, http.MethodPost, namespace+"/topics", token, `{"stream":"t","configs":{"retention.bytes":"9000000"}}`)
	r.expect(200, http.MethodPost, namespace+"/streams/t/partitions", token, `{"count":5}`)
	r.expect(200, http.MethodPatch, namespace+"/streams/t/configs", token,
		`{"set":{"retention.ms":"-1"},"reset":["retention.bytes"]}`)
	topic := r.c.Image().Topic(acme, "shop", "t")
	if len(topic.Partitions) != 5 || topic.Config.RetentionMs != -1 || topic.Overrides["retention.bytes"] != "" {
		t.Errorf("got %d partitions and %v", len(topic.Partitions), topic.Overrides)
	}
}
