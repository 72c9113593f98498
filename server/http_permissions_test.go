package server

import (
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/metadata"
)

// HTTPClient calls one node's HTTP API. The tests of package server_test use it too.
type HTTPClient struct {
	T       *testing.T
	Addr    string   // may start with "USER:SECRET@"
	Headers []string // of every request, as "Name: value"
}

// HTTPResponse is the result of a request. Its status is 0 if there was no response.
type HTTPResponse struct {
	Status int
	Header http.Header
	Body   string
}

// Call sends a request such as "GET /path".
func (c HTTPClient) Call(request, body string, headers ...string) HTTPResponse {
	method, path, _ := strings.Cut(request, " ")
	req, err := http.NewRequestWithContext(c.T.Context(), method, "http://"+c.Addr+path, strings.NewReader(body))
	if err != nil {
		panic(err)
	}
	for _, h := range append(headers, c.Headers...) {
		name, value, _ := strings.Cut(h, ": ")
		req.Header.Add(name, value)
	}
	dialer := network.DialerOr(memnet.Context(c.T), &net.Dialer{})
	resp, err := (&http.Transport{DisableKeepAlives: true, DialContext: dialer.DialContext}).RoundTrip(withBasicAuth(req))
	if err != nil {
		return HTTPResponse{Body: err.Error()}
	}
	defer func() { _ = resp.Body.Close() }()
	data, err := io.ReadAll(resp.Body)
	if err != nil {
		return HTTPResponse{Body: err.Error()}
	}
	return HTTPResponse{resp.StatusCode, resp.Header, string(data)}
}

func withBasicAuth(req *http.Request) *http.Request {
	if secret, ok := req.URL.User.Password(); ok {
		req.SetBasicAuth(req.URL.User.Username(), secret)
	}
	return req
}

// Expect is Call, and fails the test unless the response has the status and contains the text.
func (c HTTPClient) Expect(status int, text, request, body string, headers ...string) HTTPResponse {
	c.T.Helper()
	resp := c.Call(request, body, headers...)
	if resp.Status != status || !strings.Contains(resp.Body, text) {
		c.T.Fatalf("%.200s %.200s: got %d %.500s, want %d with %q", request, body, resp.Status, resp.Body, status, text)
	}
	return resp
}

// HTTPRecord is a record or a job in a response.
type HTTPRecord struct {
	Receipt                    string
	Attempt, Partition, Offset int
	Key, Value                 *string
}

// Records returns the records or the jobs of a response.
func (r HTTPResponse) Records() []HTTPRecord {
	var body struct{ Records, Jobs []HTTPRecord }
	_ = json.Unmarshal([]byte(r.Body), &body) // another body has none
	return append(body.Records, body.Jobs...)
}

// httpWith returns a client of the tenant "acme" with a token.
func (n *fixtureNode) httpWith(t *testing.T, token string) HTTPClient {
	return HTTPClient{t, n.Addrs().HTTP, []string{"Authorization: Bearer " + token, "Felix-Tenant: acme"}}
}

// checkAccess fails the test unless a request is forbidden exactly if it is not allowed.
func (c HTTPClient) checkAccess(allowed bool, about any, request, body string) {
	c.T.Helper()
	resp := c.Call(request, body, "Content-Type: application/vnd.kafka.json.v2+json")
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
			{"POST /topics/t/records", ""}, {"POST /topics/t", `{"records":[{}]}`}, {"POST /topics/t/partitions/0", `{"records":[{}]}`},
		},
		"subscribe": {{"GET /topics/t/partitions/0/records", ""}},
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
				c.checkAccess(strings.Contains(allows, kind), permission, r[0], r[1])
			}
		}
	}
}

func TestHTTPAutoCreationRequiresItsPermission(t *testing.T) {
	n := startFixtureNode(t, t.TempDir())
	signer := createTenant(t, n.Node, "acme", 1)
	with := func(permissions ...string) HTTPClient {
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
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c := startSplitCluster(t)
		other := c.addBroker()
		shop := HTTPClient{T: t, Addr: "shop:" + userSecret + "@" + c.broker.Addrs().HTTP}
		for _, action := range []string{"stream.publish", "stream.subscribe"} {
			_, err := c.controller.seeder.Propose(t.Context(), metadata.PutPolicy{Policy: metadata.Policy{
				Tenant: "default", Subject: "user:shop", Action: action, Object: "stream:default/default/shop",
			}})
			c.check(errors.Join(err, c.broker.controller.Sync(t.Context()), other.controller.Sync(t.Context())))
		}
		c.request(c.controller, http.StatusCreated, "POST /v1/tenants/default/namespaces/default/streams",
			c.token("admin", auth.AudienceControlPlane), `{"stream":"shop","shards":2,"replication_factor":1,"durable":true}`)
		leaders := map[ids.BrokerID]bool{}
		for p, partition := range []string{"0", "1"} {
			shop.Expect(200, `"offset":0`, "POST /topics/shop/records?partition="+partition, "v")
			shop.Expect(200, `"value":"v"`, "GET /topics/shop/partitions/"+partition+"/records", "")
			leaders[c.broker.broker.Image().Topic("default", "default", "shop").Partitions[p].Leader] = true
		}
		if !leaders[other.broker.Self()] {
			t.Fatal("no request was forwarded")
		}
		shop.Expect(403, "forbidden", "POST /topics/other/records", "v")
		HTTPClient{T: t, Addr: c.broker.Addrs().HTTP}.Expect(401, "Basic", "POST /topics/shop/records", "v")
		HTTPClient{T: t, Addr: "shop:wrong@" + c.broker.Addrs().HTTP}.Expect(401, "", "POST /topics/shop/records", "v")
	})
}
