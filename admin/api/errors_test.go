package api

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// hangingController is a Controller whose proposals block until their context is done.
type hangingController struct{ Controller }

func (h hangingController) RemoveMember(ctx context.Context, _ ids.NodeID) error {
	_, err := h.Propose(ctx, nil)
	return err
}

func (hangingController) Propose(ctx context.Context, _ metadata.Command) (metadata.Result, error) {
	<-ctx.Done()
	return metadata.Result{}, ctx.Err()
}

// While the metadata store hangs, writes time out with 503, and reads and the liveness probe still succeed.
func TestHangingStoreFailsOnlyWrites(t *testing.T) {
	r := newFixture(t, func(o *Options) {
		o.WriteTimeout = 50 * time.Millisecond
		o.Controller = hangingController{o.Controller}
		o.AdvertiseKafka = func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() }
		o.Ready = func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
		o.readyTimeout = 50 * time.Millisecond
	})
	r.expect(http.StatusServiceUnavailable, http.MethodPost, "/v1/fleet/features/majority_ack/finalize",
		r.token(acme, permNodeManage), "")
	populate(r)
	// Make the requests to drain, move and cancel valid, so that they reach the store.
	r.propose(metadata.RegisterNode{ID: "node-2", MaxMetadataVersion: metadata.MetadataLatest})
	r.propose(metadata.CreateTopics{Topics: []metadata.NewTopic{{
		ID: ids.NewTopicID(), Tenant: acme, Namespace: "ns", Name: "idle", Durable: true, Assignment: [][]ids.BrokerID{{1}},
	}}})
	r.propose(metadata.MoveShards{Moves: []metadata.ShardMove{
		{Topic: r.c.Image().Topic(acme, "ns", "s").ID, From: []ids.BrokerID{1}, To: []ids.BrokerID{2}},
	}})
	for i := range apiRoutes {
		rt := &apiRoutes[i]
		e, exists := endpoints[rt.method+" "+rt.path]
		// The first three propose nothing themselves, and the fixture has finalized every feature.
		noWrite := []string{"releaseAccount", "acceptTierLoss", "takeOverTier", "finalizeFeature"}
		if !exists || rt.responses == nil || slices.Contains(noWrite, rt.operationID()) {
			continue
		}
		missing := rt.operationID() == "createTenant" || rt.operationID() == "createPolicy" ||
			rt.operationID() == "createGrouping"
		path, body := e.expand(rt.path, stagedKey.ID, missing)
		body = strings.ReplaceAll(body, "node-1", "node-2")
		if rt.operationID() == "startMove" { // s is already moving
			body = strings.Replace(body, `"stream":"s"`, `"stream":"idle"`, 1)
		}
		if rt.operationID() == "patchTopicConfigs" { // s is in memory
			path, body = strings.Replace(path, "/s/", "/idle/", 1), `{"set":{"retention.ms":"-1"}}`
		}
		if slices.ContainsFunc(actionRoutes(), func(a route) bool { return a.path == rt.path }) {
			continue // see TestActionsFailWhileTheStoreHangs
		}
		began := time.Now()
		res := r.do(rt.method, path+e.query, r.tokenFor(rt), body)
		if elapsed := time.Since(began); elapsed > 30*time.Second {
			t.Errorf("%s %s took %s", rt.method, path, elapsed)
		}
		switch {
		case rt.method == http.MethodGet && res.status != e.ok:
			t.Errorf("%s %s: %s", rt.method, path, res)
		case rt.method != http.MethodGet &&
			(res.status != http.StatusServiceUnavailable || res.code() != codeUnavailable):
			t.Errorf("%s %s: %s", rt.method, path, res)
		}
	}
	r.expect(http.StatusOK, http.MethodGet, "/v1/system/live", "", "")
	r.expect(http.StatusServiceUnavailable, http.MethodGet, "/v1/system/ready", "", "")
	r.expect(http.StatusOK, http.MethodGet, "/v1/openapi.json", "", "")
}

// stubController is a Controller that handles proposals with a test-supplied function.
type stubController struct {
	Controller
	propose func(metadata.Command) (metadata.Result, error)
}

func (f stubController) Propose(_ context.Context, cmd metadata.Command) (metadata.Result, error) {
	return f.propose(cmd)
}

// A stub injects errors that are hard to trigger: concurrent deletions and large resource limits.
func TestControllerErrorMapping(t *testing.T) {
	gone := errcode.Newf(errcode.ResourceNotFound, "not found")
	full := errcode.Newf(errcode.PolicyViolation, "limit reached")
	for _, c := range []struct {
		method, path, body string
		err                error
		status             int
		code               string
	}{
		{"DELETE", "/v1/tenants/acme", "", gone, 404, codeNotFound},
		{"POST", "/v1/tenants/acme/namespaces", `{"namespace":"n2"}`, gone, 404, codeNotFound},
		{
			"POST", "/v1/tenants/acme/rbac/policies",
			`{"subject":"s","object":"tenant:acme","action":"rbac.view"}`, full, 409, codeLimitExceeded,
		},
		{"POST", "/v1/tenants/acme/rbac/groupings", `{"user":"u","role":"r"}`, full, 409, codeLimitExceeded},
	} {
		r := newFixture(t, func(o *Options) {
			o.Controller = stubController{
				o.Controller, func(metadata.Command) (metadata.Result, error) { return metadata.Result{Err: c.err}, nil },
			}
		})
		token := r.rbacAdminToken(acme)
		if c.method == "DELETE" {
			token = r.operatorToken()
		}
		if res := r.expect(c.status, c.method, c.path, token, c.body); res.code() != c.code {
			t.Errorf("%s %s: %s", c.method, c.path, res)
		}
	}
	r := newFixture(t, func(o *Options) {
		o.Controller = stubController{
			o.Controller, func(metadata.Command) (metadata.Result, error) { return metadata.Result{}, nil },
		}
	})
	if res := r.bootstrap(bootstrapPrefix+"tenants/new/initialize", "secret", `{"display_name":"New","initial_admin_principals":["p:a"]}`); res.status != http.StatusNotFound {
		t.Errorf("tenant deleted during initialization: got %s, want 404", res)
	}
}

// When the store fails, writes return 503 and reads still succeed.
func TestFailedStoreFailsOnlyWrites(t *testing.T) {
	for _, err := range []error{controller.ErrUnknownOutcome, controller.ErrNotController, controller.ErrStopped} {
		r := newFixture(t)
		admin, operator := r.rbacAdminToken(acme), r.operatorToken()
		r.expect(http.StatusCreated, http.MethodPost, nsPath+"/streams", admin, `{"stream":"s"}`)
		r.expect(http.StatusCreated, http.MethodPost, nsPath+"/caches", admin, `{"cache":"s"}`)
		r.store.Fail(err)
		for _, rt := range tenantRoutes {
			want := http.StatusServiceUnavailable
			if rt.method == http.MethodGet {
				want = http.StatusOK
			}
			res := r.expect(want, rt.method, "/v1/tenants/acme"+rt.path, admin, rt.body)
			if want != http.StatusOK && res.code() != codeUnavailable {
				t.Errorf("code %s", res.code())
			}
		}
		r.expect(http.StatusServiceUnavailable, http.MethodPost, "/v1/tenants", operator, `{"tenant_id":"new"}`)
		r.expect(http.StatusServiceUnavailable, http.MethodDelete, "/v1/tenants/acme", operator, "")
		r.expect(http.StatusServiceUnavailable, http.MethodPost, "/v1/placement/pause", operator, "")
		r.expect(http.StatusServiceUnavailable, http.MethodPost, "/v1/placement/resume", operator, "")
		r.expect(http.StatusOK, http.MethodGet, "/v1/system/live", "", "")
	}
}

func TestOpenContainerAcceptsAnAdvertisedAddress(t *testing.T) {
	var got string
	r := newFixture(t, func(o *Options) {
		o.AdvertiseKafka = func(_ context.Context, listeners string) error {
			got = listeners
			return nil
		}
	})
	r.expect(http.StatusNoContent, http.MethodPut, "/v1/system/advertised-listeners", r.token(acme, permNodeManage),
		`{"listeners":"a:1"}`)
	if got != "a:1" {
		t.Errorf("advertised %q", got)
	}
}

func TestErrorMessagesOmitThePackageName(t *testing.T) {
	if got := toAPIError(errcode.New(errcode.InvalidRequest, "controller: bad")).message; got != "bad" {
		t.Errorf("got %q", got)
	}
}

func TestOnlyAFailedChangeMayStillTakeEffect(t *testing.T) {
	r := newFixture(t, func(o *Options) { o.Controller = unsynced{o.Controller} })
	for method, want := range map[string]bool{http.MethodGet: false, http.MethodDelete: true} {
		res := r.do(method, "/v1/tenants/acme/users/nobody", r.rbacAdminToken(acme), "")
		if res.status != http.StatusServiceUnavailable || strings.Contains(res.text, "take effect") != want {
			t.Errorf("%s: got %s", method, res)
		}
	}
}

// unsynced is a controller without a majority.
type unsynced struct{ Controller }

func (unsynced) Sync(context.Context) error { return context.DeadlineExceeded }

func (unsynced) Propose(context.Context, metadata.Command) (metadata.Result, error) {
	return metadata.Result{}, context.DeadlineExceeded
}
