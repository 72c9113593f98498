package api

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/controller/storetest"
	"github.com/felixlog/felix/internal/audit"
	"github.com/felixlog/felix/metadata"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(statusCoverage{m}) }

// startTime is the initial value of the fixture's fake clock.
var startTime = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// The fixture's tenants: one for operators, two ordinary tenants, and one without signing keys.
const (
	ops   = "ops"
	acme  = "acme"
	other = "other"
	bare  = "bare"
)

// fixture is an API server backed by a real controller with an in-memory store and one live node.
type fixture struct {
	t        *testing.T
	store    *storetest.Memory
	c        *controller.Controller
	s        *Server
	registry *prometheus.Registry
	now      time.Time
}

func newFixture(t *testing.T, change ...func(*Options)) *fixture {
	t.Helper()
	r := &fixture{t: t, registry: prometheus.NewRegistry(), now: startTime}
	var err error
	r.c, err = controller.Open(t.Context(),
		controller.Options{
			Tenant: bare, PendingFeatures: metadata.AllFeatures &^ metadata.GenerationStart,
			Store: func(ctx context.Context, m controller.Machine, first [][]byte) (controller.Store, error) {
				s, err := storetest.OpenMemory(ctx, m, first)
				if err == nil {
					r.store = s.(*storetest.Memory)
				}
				return s, err
			},
		})
	if err != nil {
		t.Fatal(err)
	}
	r.propose(metadata.RegisterNode{ID: "node-1", KafkaHost: "127.0.0.1", KafkaPort: 9092, NativeAddr: "127.0.0.1:5000"})
	for i, name := range []string{ops, acme, other} {
		r.propose(metadata.CreateTenant{Name: name, Key: metadata.KeyFromSeed([]byte(fmt.Sprintf("%032d", i)))})
		r.propose(metadata.CreateNamespace{Tenant: name, Name: "ns"})
	}
	verifier, err := access.New(r.c, func() time.Time { return r.now }).NewVerifier(auth.AudienceControlPlane)
	if err != nil {
		t.Fatal(err)
	}
	opts := Options{
		Controller: r.c, Verifier: verifier, Registerer: r.registry, Now: func() time.Time { return r.now },
		Queues: fakeQueues{}, Shards: &fakeShards{}, Mirrors: fakeMirrors{},
		Backup: fakeBackupSource{},
		Release: func(context.Context, apitypes.Release, bool) apitypes.Released {
			return apitypes.Released{Items: []apitypes.ReleasedItem{}}
		},
		Bootstrap: BootstrapOptions{
			Token: "secret", Previous: "old secret",
			DevTokens: true, Developer: "p:dev", DeveloperPermissions: func(tenant string) ([]auth.Permission, error) {
				return auth.ParsePermissions([]string{"tenant.manage:tenant:" + tenant, "node.view:cluster:*"})
			},
		},
	}
	for _, f := range change {
		f(&opts)
	}
	if r.s, err = New(opts); err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *fixture) propose(cmd metadata.Command) metadata.Result {
	r.t.Helper()
	res, err := r.c.Propose(r.t.Context(), cmd)
	if err == nil {
		err = res.Err
	}
	for _, item := range res.Items {
		if err == nil {
			err = item.Err
		}
	}
	if err != nil {
		r.t.Fatalf("%T: %v", cmd, err)
	}
	return res
}

// claims returns valid control API token claims with the given permissions.
func (r *fixture) claims(tenant string, permissions ...string) auth.Claims {
	r.t.Helper()
	list, err := auth.ParsePermissions(permissions)
	if err != nil {
		r.t.Fatal(err)
	}
	return auth.Claims{
		Tenant: tenant, Principal: "p:test", Audience: auth.AudienceControlPlane, Permissions: list,
		Issued: r.now, Expires: r.now.Add(time.Hour),
	}
}

// sign returns a token for c signed with tenant's current key.
func (r *fixture) sign(c auth.Claims, tenant string) string {
	r.t.Helper()
	k, ok := r.c.Image().Tenant(tenant).CurrentKey()
	if !ok {
		r.t.Fatalf("tenant %s has no key", tenant)
	}
	signer, err := auth.NewSigner(k.ID, k.Seed)
	if err != nil {
		r.t.Fatal(err)
	}
	token, err := auth.Mint(c, signer)
	if err != nil {
		r.t.Fatal(err)
	}
	return token
}

func (r *fixture) token(tenant string, permissions ...string) string {
	r.t.Helper()
	return r.sign(r.claims(tenant, permissions...), tenant)
}

// adminToken returns a token with tenant.manage on the tenant.
func (r *fixture) adminToken(tenant string) string {
	r.t.Helper()
	return r.token(tenant, "tenant.manage:tenant:"+tenant)
}

// operatorToken returns a token with all cluster permissions.
func (r *fixture) operatorToken() string {
	r.t.Helper()
	return r.token(ops, "tenant.manage:cluster:*", "node.view:cluster:*", "node.manage:cluster:*")
}

type testResponse struct {
	status int
	header http.Header
	text   string
	body   map[string]any // set if the body is a JSON object
	list   []any          // set if the body is a JSON array
}

// code returns the error code in the response body.
func (r testResponse) code() string { s, _ := r.body["code"].(string); return s }

func (r testResponse) String() string { return fmt.Sprintf("%d %s", r.status, r.text) }

// send passes req to the API handler and returns the response.
func (r *fixture) send(req *http.Request) testResponse {
	r.t.Helper()
	return r.sendTo(r.s.httpAPI.Handler, req)
}

func (r *fixture) sendTo(h http.Handler, req *http.Request) testResponse {
	r.t.Helper()
	sent, err := io.ReadAll(req.Body)
	if err != nil {
		r.t.Fatal(err)
	}
	req.Body = io.NopCloser(bytes.NewReader(sent))
	w := httptest.NewRecorder()
	h.ServeHTTP(w, req)
	out := testResponse{status: w.Code, header: w.Header(), text: strings.TrimSpace(w.Body.String())}
	if out.text != "" && w.Header().Get("Content-Type") != "application/octet-stream" {
		var to any = &out.body
		if strings.HasPrefix(out.text, "[") {
			to = &out.list
		}
		if err := json.Unmarshal(w.Body.Bytes(), to); err != nil {
			r.t.Fatalf("%s %s returned invalid JSON %q: %v", req.Method, req.URL, out.text, err)
		}
	}
	r.checkAgainstOpenAPI(req, sent, out)
	return out
}

// newRequest builds a request with an optional bearer token and JSON body.
func newRequest(method, path, token, body string) *http.Request {
	req := httptest.NewRequest(method, path, strings.NewReader(body))
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	return req
}

func (r *fixture) do(method, path, token, body string) testResponse {
	r.t.Helper()
	return r.send(newRequest(method, path, token, body))
}

// expect sends a request and fails the test unless the response has the given status.
func (r *fixture) expect(status int, method, path, token, body string) testResponse {
	r.t.Helper()
	res := r.do(method, path, token, body)
	if res.status != status {
		r.t.Errorf("%s %s %.200s: got %s, want %d", method, path, body, res, status)
	}
	return res
}

// counter returns the value of the counter metric with the given label values.
func (r *fixture) counter(name string, labels ...string) float64 {
	r.t.Helper()
	families, err := r.registry.Gather()
	if err != nil {
		r.t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() != name {
			continue
		}
		for _, m := range f.GetMetric() {
			var got []string
			for _, l := range m.GetLabel() {
				got = append(got, l.GetValue())
			}
			if strings.Join(got, ",") == strings.Join(labels, ",") {
				return m.GetCounter().GetValue()
			}
		}
	}
	return 0
}

const nsPath = "/v1/tenants/acme/namespaces/ns"

// checkJSON fails the test unless the response body is equivalent to the JSON in want.
func checkJSON(t *testing.T, got testResponse, want string) {
	t.Helper()
	var a, b any
	if err := json.Unmarshal([]byte(want), &a); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal([]byte(got.text), &b); err != nil {
		t.Fatalf("%q: %v", got.text, err)
	}
	random := cmpopts.IgnoreMapEntries(func(name string, _ any) bool { return name == "topic_id" })
	if diff := cmp.Diff(a, b, random); diff != "" {
		t.Errorf("want -, got +: %s", diff)
	}
}

// tokenFor returns a token that is authorized to call rt.
func (r *fixture) tokenFor(rt *route) string {
	r.t.Helper()
	switch rt.auth {
	case authNone:
		return ""
	case authPathTenant:
		return r.rbacAdminToken(acme)
	default:
		return r.operatorToken()
	}
}

// rbacAdminToken returns a token with tenant.manage and all RBAC permissions on the tenant.
func (r *fixture) rbacAdminToken(tenant string) string {
	r.t.Helper()
	of := ":tenant:" + tenant
	return r.token(tenant, "tenant.manage"+of, "rbac.view"+of, "rbac.policy.manage"+of, "rbac.assignment.manage"+of)
}

// putPolicy stores a policy of acme.
func (r *fixture) putPolicy(subject, action, object string) {
	r.t.Helper()
	r.propose(metadata.PutPolicy{Policy: metadata.Policy{Tenant: acme, Subject: subject, Action: action, Object: object}})
}

// recreateTenant replaces a tenant with a new one of the same name.
func (r *fixture) recreateTenant(name string) {
	r.t.Helper()
	r.propose(metadata.DeleteTenant{Name: name})
	r.propose(metadata.CreateTenant{Name: name, Key: access.NewSigningKey()})
}

// expectAudit fails the test unless action writes exactly the given audit entries. An entry is written as its message,
// followed by its fields other than protocol and address.
func (r *fixture) expectAudit(action func(), want ...string) {
	r.t.Helper()
	core, logs := observer.New(zap.InfoLevel)
	r.s.opts.Audit = audit.New(zap.New(core), nil, r.s.opts.Now)
	action()
	var got []string
	for _, entry := range logs.All() {
		text, values := entry.Message, entry.ContextMap()
		for _, field := range entry.Context {
			if value, ok := values[field.Key]; ok && field.Key != "protocol" && field.Key != "address" {
				text += fmt.Sprintf(" %s=%v", field.Key, value)
			}
		}
		got = append(got, text)
	}
	if !slices.Equal(got, want) {
		r.t.Errorf("got audit entries %q, want %q", got, want)
	}
}

// values returns one field of each item on a page, separated by spaces.
func (r testResponse) values(field string) string {
	items, _ := r.body["items"].([]any)
	var list []string
	for _, item := range items {
		list = append(list, fmt.Sprint(item.(map[string]any)[field]))
	}
	return strings.Join(list, " ")
}
