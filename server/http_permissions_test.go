package server

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// httpWith returns a client of the tenant "acme" with a token.
func (n *fixtureNode) httpWith(t *testing.T, token string) testhttp.Client {
	return testhttp.Client{T: t, Addr: n.Addrs().HTTP, Headers: []string{"Authorization: Bearer " + token, "Felix-Tenant: acme"}}
}

// checkHTTPAccess fails the test unless a request is forbidden exactly if it is not allowed.
func checkHTTPAccess(c testhttp.Client, allowed bool, about any, request, body string) {
	c.T.Helper()
	contentType := "application/vnd.kafka.json.v2+json"
	if strings.HasSuffix(request, "/records") || strings.HasSuffix(request, "/batch") {
		contentType = "application/json"
	}
	resp := c.Call(request, body, "Content-Type: "+contentType)
	if forbidden := resp.Status == http.StatusForbidden; forbidden == allowed || resp.Status == http.StatusUnauthorized ||
		resp.Status == 0 || resp.Status >= http.StatusInternalServerError {
		c.T.Errorf("%+v: %s: got %d %s", about, request, resp.Status, resp.Body)
	}
}

func TestHTTPTopicAndCachePermissions(t *testing.T) {
	n := startFixtureNode(t, t.TempDir())
	signer := createTenant(t, n.Node, "acme", 1)
	_, topicErr := n.seeder.Propose(t.Context(), metadata.CreateTopics{Topics: []metadata.NewTopic{{
		ID: ids.TopicID{7, 7}, Tenant: "acme", Namespace: "default", Name: "t", Partitions: 1, ReplicationFactor: 1, Durable: true,
	}}})
	noError(t, topicErr)
	requests := map[string][][2]string{
		"publish": {
			{"POST /topics/t/batch", `{"records":[{"value":null}]}`},
			{"POST /topics/t/records", ""},
			{"POST /topics/t", `{"records":[{}]}`},
			{"POST /topics/t/partitions/0", `{"records":[{}]}`},
			{"PUT /topics/t/schedules/s", `{"cron":"@yearly"}`},
			{"POST /topics/t/schedules/s/pause", ""},
			{"POST /topics/t/schedules/s/resume", ""},
			{"POST /topics/t/schedules/s/run", ""},
			{"DELETE /topics/t/schedules/s", ""},
		},
		"subscribe": {{"GET /topics/t/partitions/0/records", ""}, {"GET /topics/t/schedules", ""}, {"GET /topics/t/schedules/s", ""}},
		// The cache does not exist, which only an authorized client may learn.
		"read":  {{"GET /caches/c/keys/a/k", ""}, {"GET /caches/c/counters/a/k", ""}},
		"write": {{"PUT /caches/c/keys/a/k", ""}, {"DELETE /caches/c/keys/a/k", ""}, {"POST /caches/c/counters/a/k", ""}},
		"other": {{"POST /topics/u/records", ""}, {"GET /topics/u/partitions/0/records", ""}, {"PUT /caches/d/keys/a/k", ""}},
	}
	for permission, allows := range map[string]string{
		"stream.publish:stream:acme/default/t":     "publish",
		"stream.subscribe:stream:acme/default/t":   "subscribe",
		"stream.subscribe:stream:acme/other/t":     "",
		"stream.publish:stream:default/default/t":  "",
		"group.consume:group:acme/default/t/a":     "",
		"cache.read:cache:acme/default/c":          "read",
		"cache.write:cache:acme/default/c":         "write",
		"cache.write:cache:acme/default/c/a/*":     "write",
		"cache.write:cache:acme/default/c/other/*": "",
	} {
		c := n.httpWith(t, mintToken(t, signer, auth.Claims{Tenant: "acme"}, permission))
		for kind, list := range requests {
			for _, r := range list {
				checkHTTPAccess(c, strings.Contains(allows, kind), permission, r[0], r[1])
			}
		}
	}
}

func TestHTTPAddReturnsTheSumOnlyToAReader(t *testing.T) {
	n := startFixtureNode(t, t.TempDir())
	signer := createTenant(t, n.Node, "acme", 1)
	_, err := n.seeder.Propose(t.Context(), metadata.CreateResources{Caches: []metadata.NewCache{{
		TopicRef: metadata.TopicRef{ID: ids.TopicID{7, 7}, Tenant: "acme", Namespace: "default", Name: "c"},
		Shards:   1, ReplicationFactor: 1,
	}}})
	noError(t, err)
	with := func(permissions ...string) testhttp.Client {
		return n.httpWith(t, mintToken(t, signer, auth.Claims{Tenant: "acme"}, permissions...))
	}
	const read, write = "cache.read:cache:acme/default/c", "cache.write:cache:acme/default/c"
	with(write).Expect(200, "{}", "POST /caches/c/counters/k", "")
	with(read, write).Expect(200, `{"value":2}`, "POST /caches/c/counters/k", "")
}

func TestHTTPDenialOfDescribeOnAGroupHidesItsQueueButStopsNoWorker(t *testing.T) {
	f := newAccessFixture(t)
	f.policy("POST", "deny kafka.describe kafka-group:default/own", appUser)
	c := testhttp.Client{T: t, Addr: "app:" + userSecret + "@" + f.Addrs().HTTP}
	c.Expect(200, "", "POST /topics/jobs/queues/own/claim", "")
	for _, path := range []string{"", "/jobs", "/jobs/0/0"} {
		c.Expect(403, "denies Describe", "GET /topics/jobs/queues/own"+path, "")
	}
	c.Expect(200, "ready", "GET /topics/jobs/queues/other", "")
}

func TestHTTPWatcherSeesAQueueButCannotWorkOnIt(t *testing.T) {
	f := newAccessFixture(t)
	f.addUser("default", "watcher", "kafka.read:kafka-topic:default/jobs", "kafka.describe:kafka-group:default/own")
	c := testhttp.Client{T: t, Addr: "watcher:" + userSecret + "@" + f.Addrs().HTTP}
	c.Expect(403, "Describe on the Kafka group", "GET /topics/jobs/queues/other", "")
	c.Expect(200, "ready", "GET /topics/jobs/queues/own", "")
	c.Expect(200, "jobs", "GET /topics/jobs/queues/own/jobs", "")
	c.Expect(403, "group.consume", "POST /topics/jobs/queues/own/claim", "")
	f.policy("POST", "deny kafka.read kafka-group:default/own", "user:watcher")
	c.Expect(403, "", "GET /topics/jobs/queues/own", "")
}

func TestHTTPAutoCreationRequiresItsPermission(t *testing.T) {
	n := startFixtureNode(t, t.TempDir())
	signer := createTenant(t, n.Node, "acme", 1)
	with := func(permissions ...string) testhttp.Client {
		return n.httpWith(t, mintToken(t, signer, auth.Claims{Tenant: "acme"}, permissions...))
	}
	const publish, manage = "stream.publish:stream:acme/default/*", "stream.manage:stream:acme/default/*"
	with(publish).Expect(404, "does not exist", "POST /topics/new/records", "")
	with(manage).Expect(403, "stream.publish", "POST /topics/new/records", "")
	with(publish, manage).Expect(200, `"offset":0`, "POST /topics/new/records", "")
	if n.broker.Image().Topic("default", "default", "new") != nil {
		t.Error("the topic was created in another tenant")
	}
}

func TestLeaderChecksTheHTTPClientsOfABrokerOnlyNode(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c := startSplitCluster(t)
		other := c.addBroker()
		shop := testhttp.Client{T: t, Addr: "shop:" + userSecret + "@" + c.broker.Addrs().HTTP}
		grant := func(action, object string) {
			_, err := c.controller.seeder.Propose(t.Context(), metadata.PutPolicy{Policy: metadata.Policy{
				Tenant: "default", Subject: "user:shop", Action: action, Object: object,
			}})
			c.check(errors.Join(err, c.broker.controller.Sync(t.Context()), other.controller.Sync(t.Context())))
		}
		grant("stream.publish", "stream:default/default/shop")
		grant("group.consume", "group:default/default/shop/q")
		c.request(c.controller, http.StatusCreated, "POST /v1/tenants/default/namespaces/default/streams",
			c.token("admin", auth.AudienceControlPlane), `{"stream":"shop","shards":2,"replication_factor":1,"durable":true}`)
		leaders := map[ids.BrokerID]bool{}
		shop.Expect(200, "", "POST /topics/shop/queues/q/claim", "")
		for _, partition := range []string{"0", "1"} { // none of this requires the permission to read the topic
			written := shop.Expect(200, `"offset":0`, "POST /topics/shop/records?partition="+partition, "v").Body
			shop.Expect(200, "cancelled", "POST /topics/shop/queues/q/cancel", written)
		}
		shop.Expect(200, `"next":null`, "GET /topics/shop/queues/q/dead-letters", "")
		shop.Expect(200, `"next":null`, "GET /topics/shop/queues/q/jobs", "")
		shop.Expect(200, `{"state":"finished","partition":1,"offset":0}`, "GET /topics/shop/queues/q/jobs/1/0", "")
		grant("stream.subscribe", "stream:default/default/shop")
		for p, partition := range []string{"0", "1"} {
			shop.Expect(200, `"value":"v"`, "GET /topics/shop/partitions/"+partition+"/records", "")
			leaders[c.broker.broker.Image().Topic("default", "default", "shop").Partitions[p].Leader] = true
		}
		if !leaders[other.broker.Self()] {
			t.Fatal("no request was forwarded")
		}
		shop.Expect(403, "forbidden", "POST /topics/other/records", "v")
		testhttp.Client{T: t, Addr: c.broker.Addrs().HTTP}.Expect(401, "Basic", "POST /topics/shop/records", "v")
		testhttp.Client{T: t, Addr: "shop:wrong@" + c.broker.Addrs().HTTP}.Expect(401, "", "POST /topics/shop/records", "v")
	})
}
