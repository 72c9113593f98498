package api

import (
	"cmp"
	"context"
	"net/http"
	"reflect"
	"slices"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/metadata"
)

// Mirrors reads the sources and the state of mirrors. In production it is a *mirror.Service.
type Mirrors interface {
	// Validate checks the settings of m without connecting.
	Validate(ctx context.Context, m *metadata.Mirror) error
	// Check connects to the source of m, and sets m.ClusterID if that is empty.
	Check(ctx context.Context, m *metadata.Mirror) (apitypes.MirrorPlan, error)
	Describe(ctx context.Context, image *metadata.Image, mirrors ...*metadata.Mirror) []apitypes.Mirror
}

const (
	// mirrorCheckTimeout is below the default timeout of felixctl, so that the user learns which step has failed.
	mirrorCheckTimeout = 8 * time.Second
	maxMirrorListItems = 64

	codeSourceUnavailable = "source_unavailable"
)

func mirrorRoutes() []route {
	const all, one = "/v1/mirrors", "/v1/mirrors/{mirror}"
	const view, manage = "node.view on cluster:*", "node.manage on cluster:*"
	done, missing := map[int]any{http.StatusNoContent: nil}, []int{http.StatusNotFound}
	conflicts := []int{http.StatusNotFound, http.StatusConflict}
	return []route{
		{
			method: http.MethodGet, path: all, auth: authAnyTenant, perm: view,
			summary: "List mirrors, with the state of their topics", handle: listMirrors,
			responses: map[int]any{http.StatusOK: apitypes.Mirrors{}},
		},
		{
			method: http.MethodPost, path: all, auth: authAnyTenant, perm: manage,
			summary: "Check the connection to another cluster, and start copying its topics", handle: createMirror,
			query:       []parameter{{name: "dry_run", description: "Only list what would be copied.", schema: boolSchema}},
			request:     apitypes.MirrorRequest{},
			responses:   map[int]any{http.StatusCreated: apitypes.MirrorPlan{}, http.StatusOK: apitypes.MirrorPlan{}},
			extraErrors: conflicts,
		},
		{
			method: http.MethodGet, path: one, auth: authAnyTenant, perm: view,
			summary: "Get a mirror, with the state of its topics", handle: getMirror,
			responses: map[int]any{http.StatusOK: apitypes.Mirror{}}, extraErrors: missing,
		},
		{
			method: http.MethodPatch, path: one, auth: authAnyTenant, perm: manage,
			summary: "Change a mirror's settings", handle: patchMirror,
			request: apitypes.MirrorSettings{}, responses: done, extraErrors: conflicts,
		},
		{
			method: http.MethodDelete, path: one, auth: authAnyTenant, perm: manage,
			summary: "Delete a mirror", handle: deleteMirror,
			query: []parameter{{
				name: "delete_topics", description: "Also delete its read-only topics.", schema: boolSchema,
			}},
			responses: done, extraErrors: conflicts,
		},
		{
			method: http.MethodPost, path: one + "/pause", auth: authAnyTenant, perm: manage,
			summary: "Stop contacting the source", handle: pauseMirror, responses: done, extraErrors: missing,
		},
		{
			method: http.MethodPost, path: one + "/resume", auth: authAnyTenant, perm: manage,
			summary: "Resume a paused mirror", handle: resumeMirror, responses: done, extraErrors: missing,
		},
	}
}

// authorizeMirrors checks a permission on the cluster. A tenant's own permissions never suffice, because a mirror makes
// the nodes connect to any address.
func authorizeMirrors(c *call, action auth.Action) error {
	if err := c.authorizeCluster(action); err != nil {
		return err
	}
	if c.server.opts.Mirrors == nil {
		return unavailable()
	}
	return nil
}

func mirrorInPath(c *call, action auth.Action) (*metadata.Mirror, error) {
	if err := authorizeMirrors(c, action); err != nil {
		return nil, err
	}
	if m := c.image.Mirror(c.params["mirror"]); m != nil {
		return m, nil
	}
	return nil, notFound("mirror %s does not exist", truncate(c.params["mirror"]))
}

func listMirrors(c *call) (response, error) {
	if err := authorizeMirrors(c, auth.NodeView); err != nil {
		return response{}, err
	}
	items := c.server.opts.Mirrors.Describe(c.ctx, c.image, slices.Collect(c.image.Mirrors())...)
	return ok(apitypes.Mirrors{Items: items}), nil
}

func getMirror(c *call) (response, error) {
	m, err := mirrorInPath(c, auth.NodeView)
	if err != nil {
		return response{}, err
	}
	return ok(c.server.opts.Mirrors.Describe(c.ctx, c.image, m)[0]), nil
}

func createMirror(c *call) (response, error) {
	var req apitypes.MirrorRequest
	err := c.readBody(&req)
	c.body = apitypes.MirrorRequest{Name: req.Name, TenantID: req.TenantID, MirrorSettings: redacted(req.MirrorSettings)}
	dryRun, queryErr := c.boolQuery("dry_run")
	if err := cmp.Or(queryErr, err, authorizeMirrors(c, auth.NodeManage), required("name", req.Name)); err != nil {
		return response{}, err
	}
	m := metadata.Mirror{Name: req.Name, Tenant: cmp.Or(req.TenantID, c.identity.Tenant)}
	if err := applyMirrorSettings(c, &m, &req.MirrorSettings); err != nil {
		return response{}, err
	}
	if _, res := controller.Execute(c.image, metadata.PutMirror{Mirror: m, Create: true}); res.Err != nil {
		return response{}, res.Err // before connecting, which can take seconds
	}
	plan, err := checkMirror(c, &m)
	if err != nil || dryRun {
		return ok(plan), err
	}
	_, err = c.propose(metadata.PutMirror{Mirror: m, Create: true})
	return created(plan), err
}

func patchMirror(c *call) (response, error) {
	var settings apitypes.MirrorSettings
	err := c.readBody(&settings)
	c.body = redacted(settings)
	old, lookupErr := mirrorInPath(c, auth.NodeManage)
	if err := cmp.Or(err, lookupErr); err != nil {
		return response{}, err
	}
	if settings == (apitypes.MirrorSettings{}) {
		return response{}, badRequest("nothing to change: specify a setting, such as bytes_per_second")
	}
	m := *old
	if err := applyMirrorSettings(c, &m, &settings); err != nil {
		return response{}, err
	}
	// The other settings can change while the source is down.
	if !reflect.DeepEqual(m.Source, old.Source) {
		if _, err := checkMirror(c, &m); err != nil {
			return response{}, err
		}
	}
	return c.execute(metadata.PutMirror{Mirror: m})
}

// redacted returns the settings as the audit log records them.
func redacted(s apitypes.MirrorSettings) apitypes.MirrorSettings {
	// A file of certificates may contain the key too.
	for _, secret := range []**string{&s.CA, &s.Certificate, &s.Key, &s.Password} {
		if *secret != nil {
			*secret = new("(hidden)")
		}
	}
	return s
}

func applyMirrorSettings(c *call, m *metadata.Mirror, s *apitypes.MirrorSettings) error {
	src := &m.Source
	src.Addrs, src.TLS = valueOr(s.Addresses, src.Addrs), valueOr(s.TLS, src.TLS)
	src.CA, src.Certificate, src.Key = valueOr(s.CA, src.CA), valueOr(s.Certificate, src.Certificate), valueOr(s.Key, src.Key)
	src.Mechanism, src.User = valueOr(s.Mechanism, src.Mechanism), valueOr(s.User, src.User)
	src.Password = valueOr(s.Password, src.Password)
	m.Topics, m.ExcludeTopics = valueOr(s.Include, m.Topics), valueOr(s.Exclude, m.ExcludeTopics)
	m.BytesPerSecond = valueOr(s.BytesPerSecond, m.BytesPerSecond)
	switch {
	case m.BytesPerSecond < 0:
		return badRequest("bytes_per_second must not be negative")
	case max(len(src.Addrs), len(m.Topics), len(m.ExcludeTopics)) > maxMirrorListItems:
		return badRequest("addresses, include and exclude can each have at most %d items", maxMirrorListItems)
	}
	if err := c.server.opts.Mirrors.Validate(c.ctx, m); err != nil {
		return badRequest("%s", err)
	}
	return nil
}

func checkMirror(c *call, m *metadata.Mirror) (apitypes.MirrorPlan, error) {
	c.releaseFrom(0) // other requests must not wait for the source
	ctx, cancel := context.WithTimeout(c.request.Context(), mirrorCheckTimeout)
	defer cancel()
	plan, err := c.server.opts.Mirrors.Check(ctx, m)
	if err != nil {
		return plan, newError(http.StatusConflict, codeSourceUnavailable, "%s", err)
	}
	return plan, nil
}

func deleteMirror(c *call) (response, error) {
	m, err := mirrorInPath(c, auth.NodeManage)
	deleteTopics, queryErr := c.boolQuery("delete_topics")
	if err := cmp.Or(err, queryErr); err != nil {
		return response{}, err
	}
	return c.execute(metadata.DeleteMirror{Name: m.Name, DeleteTopics: deleteTopics})
}

func pauseMirror(c *call) (response, error)  { return setMirrorPaused(c, true) }
func resumeMirror(c *call) (response, error) { return setMirrorPaused(c, false) }

func setMirrorPaused(c *call, paused bool) (response, error) {
	m, err := mirrorInPath(c, auth.NodeManage)
	if err != nil {
		return response{}, err
	}
	return c.execute(metadata.PauseMirror{Name: m.Name, Paused: paused})
}
