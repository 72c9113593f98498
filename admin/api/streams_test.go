package api

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func TestStreamLifecycle(t *testing.T) {
	r := newFixture(t)
	admin := r.token(acme, "stream.manage:stream:acme/ns/*")
	r.expect(http.StatusNotFound, http.MethodGet, nsPath+"/streams/s", admin, "")
	checkJSON(t, r.expect(http.StatusCreated, http.MethodPost, nsPath+"/streams", admin, `{"stream":"s"}`), `{
		"tenant_id":"acme","namespace":"ns","stream":"s","kind":"Stream","shards":1,"replication_factor":1,"retention":{},
		"consistency":"Leader","delivery":"AtLeastOnce","durable":false,"partitioner":"modulo"}`)
	full := `{"tenant_id":"acme","namespace":"ns","stream":"full","kind":"Queue","shards":4,"replication_factor":1,
		"effective_retention":{"max_age_seconds":60,"max_size_bytes":1048576},
		"retention":{"max_age_seconds":60,"max_size_bytes":1048576},"consistency":"Quorum","delivery":"AtMostOnce","durable":true,"routing":"jump_hash","partitioner":"jump_hash"}`
	checkJSON(t, r.expect(http.StatusCreated, http.MethodPost, nsPath+"/streams", admin, full), full)
	checkJSON(t, r.expect(http.StatusOK, http.MethodGet, nsPath+"/streams/full", admin, ""), full)
	topic := r.c.Image().Topic(acme, "ns", "full")
	if !topic.Durable || topic.KafkaSemantics || topic.Config.RetentionMs != 60_000 ||
		topic.Consistency != metadata.ConsistencyQuorum || topic.ID[6]>>4 != 4 {
		t.Errorf("%+v", topic)
	}

	path := nsPath + "/streams/full"
	for _, c := range []struct {
		name, body string
		status     int
		code       string
	}{
		{"nothing", `{}`, 200, ""},
		{"no_limit", `{"retention":{}}`, 200, ""},
		{"unknown_field", `{"colour":1}`, 200, ""},
		{"same_durable", `{"durable":true}`, 200, ""},
		{"durable", `{"durable":false}`, 409, "durability_fixed"},
		{"durable_and_more", `{"durable":false,"delivery":"AtLeastOnce"}`, 409, "durability_fixed"},
		{"shards", `{"shards":5}`, 400, "invalid_request"},
		{"region", `{"region":"local"}`, 400, "invalid_request"},
		{"zero", `{"retention":{"max_age_seconds":0}}`, 400, "invalid_request"},
		{"bad_enum", `{"delivery":"Once"}`, 400, "invalid_request"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if res := r.expect(c.status, http.MethodPatch, path, admin, c.body); res.code() != c.code {
				t.Errorf("code %q, want %q", res.code(), c.code)
			}
			checkJSON(t, r.do(http.MethodGet, path, admin, ""), full)
		})
	}
	changed := r.expect(http.StatusOK, http.MethodPatch, path, admin,
		`{"retention":{"max_age_seconds":5},"consistency":"Leader","delivery":"AtLeastOnce"}`)
	checkJSON(t, changed, `{"tenant_id":"acme","namespace":"ns","stream":"full","kind":"Queue","shards":4,"replication_factor":1,
		"effective_retention":{"max_age_seconds":5,"max_size_bytes":1048576},
		"retention":{"max_age_seconds":5,"max_size_bytes":1048576},"consistency":"Leader","delivery":"AtLeastOnce","durable":true,"routing":"jump_hash","partitioner":"jump_hash"}`)
	r.expect(http.StatusOK, http.MethodPatch, path, admin, `{"retention":{"max_age_seconds":null,"max_size_bytes":null}}`)
	if got := r.c.Image().Topic(acme, "ns", "full").Retention(); got != (metadata.Retention{}) {
		t.Errorf("retention %+v after it was reset", got)
	}
	r.expect(http.StatusNotFound, http.MethodPatch, nsPath+"/streams/none", admin, `{"delivery":"AtMostOnce"}`)

	r.expect(http.StatusNoContent, http.MethodDelete, path, admin, "")
	r.expect(http.StatusNotFound, http.MethodDelete, path, admin, "")
	r.expect(http.StatusNotFound, http.MethodGet, path, admin, "")
	if !r.c.Image().WasDeleted(topic.ID) {
		t.Error("image has no tombstone for the deleted stream")
	}
	r.expect(http.StatusCreated, http.MethodPost, nsPath+"/streams", admin, full)
	if got := r.c.Image().Topic(acme, "ns", "full").ID; got == topic.ID {
		t.Error("re-created stream reuses the old ID")
	}
}

// Topics created through the Kafka protocol appear as streams and keep their Kafka-only configs.
func TestKafkaTopicsAreStreams(t *testing.T) {
	r := newFixture(t)
	r.propose(metadata.CreateTopics{Topics: []metadata.NewTopic{{
		ID: ids.TopicID{1}, Tenant: acme, Namespace: "ns", Name: "k",
		Partitions: 2, ReplicationFactor: 1, Durable: true, KafkaSemantics: true,
		Overrides: map[string]string{"retention.ms": "1500", "retention.bytes": "-1", "cleanup.policy": "compact"},
	}}})
	r.propose(metadata.CreateTopics{Topics: []metadata.NewTopic{metadata.GroupsTopic()}})
	want := `{"tenant_id":"acme","namespace":"ns","stream":"k","kind":"Stream","shards":2,"replication_factor":1,"retention":{"max_age_seconds":2},
		"effective_retention":{"max_age_seconds":-1,"max_size_bytes":-1},
		"consistency":"Leader","delivery":"AtLeastOnce","durable":true,"partitioner":"murmur2"}`
	checkJSON(t, r.expect(http.StatusOK, http.MethodGet, nsPath+"/streams/k", r.adminToken(acme), ""), want)
	if got := r.c.Image().Topic(acme, "ns", "k").Overrides["cleanup.policy"]; got != "compact" {
		t.Errorf("cleanup.policy %q", got)
	}
	r.expect(http.StatusOK, http.MethodPatch, nsPath+"/streams/k", r.adminToken(acme), `{"delivery":"AtMostOnce"}`)
	if got := r.c.Image().Topic(acme, "ns", "k").Overrides["cleanup.policy"]; got != "compact" {
		t.Errorf("cleanup.policy = %q after an unrelated update", got)
	}
	items := r.expect(http.StatusOK, http.MethodGet, "/v1/shard-assignments", r.operatorToken(),
		"").body["items"].([]any)
	if len(items) != 2 {
		t.Errorf("listed %d shards, want 2 (internal topics must be hidden)", len(items))
	}
}

func TestUpdateKeepsTheLimitThatItDoesNotName(t *testing.T) {
	r := newFixture(t)
	for i, ms := range []string{"-1", "0", "1500"} {
		name := fmt.Sprint("k", i)
		r.propose(metadata.CreateTopics{Topics: []metadata.NewTopic{{
			ID: ids.NewTopicID(), Tenant: acme, Namespace: "ns", Name: name, Partitions: 1, ReplicationFactor: 1,
			Durable: true, KafkaSemantics: true, Overrides: map[string]string{"retention.ms": ms},
		}}})
		for _, body := range []string{`{"retention":{"max_size_bytes":5}}`, `{"retention":{"max_size_bytes":null}}`} {
			r.expect(http.StatusOK, http.MethodPatch, nsPath+"/streams/"+name, r.adminToken(acme), body)
			if got := r.c.Image().Topic(acme, "ns", name).Overrides["retention.ms"]; got != ms {
				t.Errorf("%s changed retention.ms from %s to %q", body, ms, got)
			}
		}
	}
}

func TestCreateStreamValidation(t *testing.T) {
	r := newFixture(t)
	admin := r.adminToken(acme)
	for _, fields := range []string{
		`"shards":0`, `"shards":-1`, `"shards":1025`, `"shards":1e3`, `"shards":1.0`, `"shards":"1"`,
		`"shards":99999999999999999999`, `"shards":true`,
		`"replication_factor":0`, `"replication_factor":8`, `"replication_factor":-1`,
		`"region":""`, `"region":7`,
		`"retention":{"max_age_seconds":0}`, `"retention":{"max_age_seconds":-1}`, `"retention":{"max_size_bytes":0}`,
		`"retention":{"max_age_seconds":9223372036854775807}`,
		`"retention":7`, `"kind":"stream"`, `"kind":"Cache"`, `"kind":""`, `"delivery":"atleastonce"`,
		`"consistency":"leader"`, `"consistency":""`,
		`"routing":"hash"`, `"routing":""`, `"durable":"true"`, `"durable":1`,
	} {
		r.expect(http.StatusBadRequest, http.MethodPost, nsPath+"/streams", admin, `{"stream":"s",`+fields+`}`)
	}
	if r.c.Image().TopicCount() != 0 {
		t.Error("a rejected request created a resource")
	}
	if res := r.expect(http.StatusConflict, http.MethodPost, nsPath+"/streams", admin, `{"stream":"s","durable":true,"replication_factor":2}`); res.code() != codeUnplaceable {
		t.Errorf("two replicas on one node: %s", res)
	}
	if res := r.expect(http.StatusConflict, http.MethodPost, nsPath+"/streams", admin, `{"stream":"s","region":"mars"}`); res.code() != codeRegionNotAllowed {
		t.Errorf("another region: %s", res)
	}
	r.expect(http.StatusCreated, http.MethodPost, nsPath+"/streams",
		admin, `{"stream":"s","shards":1024,"replication_factor":1,"region":"local"}`)
	r.expect(http.StatusCreated, http.MethodPost, nsPath+"/streams", admin,
		`{"stream":"nulls","shards":null,"replication_factor":null,"region":null,"retention":null,"kind":null,"delivery":null,"consistency":null,"routing":null,"durable":null}`)
}

func newThreeBrokerFixture(t *testing.T) *fixture {
	r := newFixture(t, func(o *Options) { o.DefaultReplicationFactor = func() int { return 3 } })
	for _, id := range []ids.NodeID{"node-2", "node-3"} {
		r.propose(metadata.RegisterNode{ID: id, KafkaHost: "127.0.0.1", KafkaPort: 9092, NativeAddr: "127.0.0.1:5000"})
	}
	return r
}

func TestAutoConsistencyFollowsTheReplicas(t *testing.T) {
	r := newThreeBrokerFixture(t)
	for _, kind := range []string{"stream", "cache"} {
		for i, tc := range []struct{ fields, want string }{
			{`"durable":true`, "Leader"},
			{`"durable":true,"consistency":"Auto"`, "Quorum"},
			{`"durable":true,"consistency":"Auto","replication_factor":2`, "Leader"},
			{`"durable":false,"consistency":"Auto"`, "Leader"},
		} {
			body := fmt.Sprintf(`{%q:"n%d",%s}`, kind, i, tc.fields)
			res := r.expect(http.StatusCreated, http.MethodPost, nsPath+"/"+kind+"s", r.adminToken(acme), body)
			if res.body["consistency"] != tc.want {
				t.Errorf("%s: got %s, want %s", body, res, tc.want)
			}
		}
	}
}

func TestInMemoryDataCannotBeReplicated(t *testing.T) {
	r := newThreeBrokerFixture(t)
	admin := r.adminToken(acme)
	for _, kind := range []string{"stream", "cache"} {
		path, inMemory := nsPath+"/"+kind+"s", `{"`+kind+`":"m","durable":false`
		changes := []string{`"consistency":"Quorum"`, `"replication_factor":3`}
		for _, field := range changes {
			r.expect(http.StatusBadRequest, http.MethodPost, path, admin, inMemory+","+field+"}")
		}
		r.expect(http.StatusCreated, http.MethodPost, path, admin, inMemory+"}")
		for _, field := range changes {
			r.expect(http.StatusBadRequest, http.MethodPatch, path+"/m", admin, "{"+field+"}")
		}
	}
}

func TestTenantStreamListSpansNamespaces(t *testing.T) {
	const path = "/v1/tenants/acme/streams"
	r := newFixture(t)
	for tenant, names := range map[string][]string{
		acme: {"ns.orders", "ns.secret", "plain", "shop.orders", "x.y/z"}, ops: {"ns.foreign"},
	} {
		for _, name := range names {
			namespace, stream := ids.ParseStreamName(name)
			base, token := "/v1/tenants/"+tenant+"/namespaces", r.adminToken(tenant)
			r.do(http.MethodPost, base, token, `{"namespace":"`+namespace+`"}`)
			r.expect(http.StatusCreated, http.MethodPost, base+"/"+namespace+"/streams", token,
				`{"stream":"`+stream+`"}`)
		}
	}
	// check follows the cursors. In want, a bar separates the pages.
	check := func(token, query, want string) {
		t.Helper()
		var got []string
		for cursor := ""; len(got) < 10; got = append(got, "|") {
			res := r.expect(http.StatusOK, http.MethodGet, path+"?"+query+cursor, token, "")
			for _, item := range res.body["items"].([]any) {
				s := item.(map[string]any)
				got = append(got, ids.StreamName(s["namespace"].(string), s["stream"].(string)))
			}
			next, _ := res.body["next_cursor"].(string)
			if next == "" {
				break
			}
			cursor = "&cursor=" + next
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%q: got %v, want %s", query, got, want)
		}
	}
	admin := r.adminToken(acme)
	check(admin, "limit=2", "ns.orders ns.secret | plain shop.orders | x.y/z")
	check(admin, "limit=1&search=orders", "ns.orders | shop.orders")
	check(admin, "search=P.Ord", "shop.orders")
	user := r.token(acme, "stream.subscribe:stream:acme/ns/secret", "stream.publish:stream:acme/shop/*")
	check(user, "", "ns.secret shop.orders")
	check(r.token(acme, "cache.read:cache:acme/ns/*"), "", "")
	if res := r.do(http.MethodGet, path, r.adminToken(ops), ""); res.status != 401 && res.status != 403 {
		t.Errorf("another tenant's token: got %s", res)
	}
	r.expect(http.StatusBadRequest, http.MethodGet, path+"?cursor=x", admin, "")

	r.expect(http.StatusCreated, http.MethodPost, rulesPath+"policies", r.rbacAdminToken(acme),
		policyJSON("user:*", "kafka-topic:acme/ns.s*", "deny kafka.describe"))
	check(admin, "", "ns.orders plain shop.orders x.y/z")
	check(user, "", "shop.orders")
}
