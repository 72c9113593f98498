package api

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func TestListAssignments(t *testing.T) {
	r := newFixture(t)
	operator := r.operatorToken()
	r.propose(metadata.RegisterNode{ID: "node-2", KafkaHost: "h", KafkaPort: 1})
	r.propose(metadata.CreateTopics{Topics: []metadata.NewTopic{{
		ID: ids.TopicID{1}, Tenant: other, Namespace: "ns", Name: "b",
		Assignment: [][]ids.BrokerID{{1, 2}, {2, 1}, {2, 1}}, Durable: true,
	}}})
	r.expect(http.StatusCreated, http.MethodPost, nsPath+"/streams",
		r.adminToken(acme), `{"stream":"a","routing":"jump_hash"}`)
	r.propose(metadata.RegisterNode{ID: "node-2", KafkaHost: "h", KafkaPort: 1}) // after an unclean stop
	shards := func(query string) (out []string, cursor string) {
		res := r.expect(http.StatusOK, http.MethodGet, "/v1/shard-assignments"+query, operator, "")
		for _, item := range res.body["items"].([]any) {
			m := item.(map[string]any)
			out = append(out, fmt.Sprint(m["tenant_id"], "/", m["namespace"], "/", m["stream"], "/", m["shard"], " ",
				m["leader"], " ", m["generation"], " ", m["state"]))
		}
		cursor, _ = res.body["next_cursor"].(string)
		return out, cursor
	}
	all, _ := shards("")
	if len(all) != 4 || !strings.HasPrefix(all[0], "acme/ns/a/0 ") || !cmp.Equal(all[1:], []string{
		"other/ns/b/0 node-1 0 active", "other/ns/b/1 node-2 1 active", "other/ns/b/2 node-2 1 active",
	}) {
		t.Errorf("assignments %q", all)
	}
	var paged []string
	for query := "?limit=1"; query != ""; {
		page, cursor := shards(query)
		paged = append(paged, page...)
		if query = ""; cursor != "" {
			query = "?limit=1&cursor=" + cursor
		}
	}
	if !cmp.Equal(paged, all) {
		t.Errorf("with limit=1: got %q", paged)
	}
	if got, _ := shards("?leader=node-2"); !slices.Contains(got, "other/ns/b/1 node-2 1 active") ||
		slices.Contains(got, "other/ns/b/0 node-1 0 active") {
		t.Errorf("leader=node-2: got %q", got)
	}
	if got, _ := shards("?leader=nobody"); len(got) != 0 {
		t.Errorf("unknown leader: got %q, want none", got)
	}
	first := r.do(http.MethodGet, "/v1/shard-assignments?limit=1", operator,
		"").body["items"].([]any)[0].(map[string]any)
	if first["routing"] != "jump_hash" || first["kind"] != "stream" || len(first["replicas"].([]any)) != 1 {
		t.Errorf("%v", first)
	}
}
