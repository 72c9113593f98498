package api

import (
	"net/http"
	"testing"

	"github.com/felixlog/felix/metadata"
)

func TestGetAndListNodes(t *testing.T) {
	r := newFixture(t)
	operator := r.operatorToken()
	one := `{"node":{"node_id":"node-1","broker_id":1,"spec":{"region":"local","client_addr":"127.0.0.1:5000","kafka_addr":"127.0.0.1:9092","labels":{}},
		"status":{"lifecycle":"live","incarnation":1,"features":["dense_offsets","fenced_caches","generation_start","lease_free_reads","majority_ack"]}},"placement":{"eligible":true,"routable":true,"reasons":[]}}`
	checkJSON(t, r.expect(http.StatusOK, http.MethodGet, "/v1/nodes/node-1", operator, ""), one)
	r.expect(http.StatusNotFound, http.MethodGet, "/v1/nodes/node-2", operator, "")
	for query, want := range map[string]bool{
		"": true, "?lifecycle=live": true, "?lifecycle=down": false, "?region=local": true, "?region=x": false,
		"?label=k%3Dv":                 false,
		"?lifecycle=live&region=local": true, "?lifecycle=live&region=x": false,
	} {
		text := `{"items":[]}`
		if want {
			text = `{"items":[` + one + `]}`
		}
		checkJSON(t, r.expect(http.StatusOK, http.MethodGet, "/v1/nodes"+query, operator, ""), text)
	}
	for _, query := range []string{"?lifecycle=dead", "?lifecycle=live&lifecycle=down", "?label=k", "?label=%3Dv"} {
		r.expect(http.StatusBadRequest, http.MethodGet, "/v1/nodes"+query, operator, "")
	}
	r.propose(metadata.RegisterNode{ID: "a-node", KafkaHost: "h", KafkaPort: 1, Rack: "z"})
	items := r.expect(http.StatusOK, http.MethodGet, "/v1/nodes", operator, "").body["items"].([]any)
	if first := items[0].(map[string]any)["node"].(map[string]any); len(items) != 2 || first["node_id"] != "a-node" ||
		first["spec"].(map[string]any)["zone"] != "z" {
		t.Errorf("nodes %v", items)
	}
}
