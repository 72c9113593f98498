package api

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/felixlog/felix/admin/api/apitypes"
)

// route describes one API endpoint.
type route struct {
	method  string
	path    string // template such as "/v1/tenants/{tenant}"; each parameter matches one segment
	auth    authMode
	perm    string // required permission, for documentation only
	summary string // OpenAPI summary
	handle  func(*call) (response, error)
	named   any // the function after which the operation is named, if that is not handle

	// These fields feed the OpenAPI document, which tests validate responses against.
	query       []parameter
	request     any         // zero value of the request body type, or nil if there is no body
	responses   map[int]any // zero value of the body type for each success status, or nil for no body
	extraErrors []int       // error statuses beyond those that errorStatuses infers

	segments []string
}

// noPermission is the perm of a route that accepts any valid token and returns only what the caller may see.
const noPermission = "none"

func (rt *route) needsPermission() bool { return rt.perm != "" && rt.perm != noPermission }

// router matches requests to routes. It is immutable.
type router struct {
	routes []route
}

func newRouter(table []route) *router {
	r := &router{routes: slices.Clone(table)}
	for i := range r.routes {
		r.routes[i].segments = strings.Split(strings.TrimPrefix(r.routes[i].path, "/"), "/")
	}
	return r
}

// find returns the route and path parameters for r, treating HEAD as GET. It fails with 400 for an unsafe path, 404
// for an unknown path, or 405 together with the allowed methods.
func (t *router) find(r *http.Request) (*route, map[string]string, []string, error) {
	segments, err := splitPath(r.URL)
	if err != nil {
		return nil, nil, nil, err
	}
	method := r.Method
	if method == http.MethodHead {
		method = http.MethodGet
	}
	var methods []string
	for i := range t.routes {
		rt := &t.routes[i]
		params, ok := rt.match(segments)
		if !ok {
			continue
		}
		if rt.method == method {
			return rt, params, nil, nil
		}
		methods = append(methods, rt.method)
	}
	if len(methods) > 0 {
		slices.Sort(methods)
		return nil, nil, methods, newError(http.StatusMethodNotAllowed, codeMethodNotAllowed,
			"method %.16q is not allowed", r.Method)
	}
	return nil, nil, nil, notFound(apitypes.NoRouteMessage)
}

func (rt *route) match(segments []string) (map[string]string, bool) {
	if len(segments) != len(rt.segments) {
		return nil, false
	}
	var params map[string]string
	for i, want := range rt.segments {
		name, isName := strings.CutPrefix(want, "{")
		switch {
		case !isName && want != segments[i], isName && segments[i] == "":
			return nil, false
		case isName:
			if params == nil {
				params = map[string]string{}
			}
			params[strings.TrimSuffix(name, "}")] = segments[i]
		}
	}
	return params, true
}

// maxSegments limits the number of path segments. No route has this many.
const maxSegments = 16

// splitPath splits a path and percent-decodes each segment once. To prevent path traversal, it rejects ".", ".." and
// segments that contain a slash or NUL.
func splitPath(u *url.URL) ([]string, error) {
	raw := strings.SplitN(strings.TrimPrefix(u.EscapedPath(), "/"), "/", maxSegments+1)
	if len(raw) > maxSegments {
		return nil, notFound(apitypes.NoRouteMessage)
	}
	out := make([]string, len(raw))
	for i, s := range raw {
		decoded, err := url.PathUnescape(s)
		switch {
		case err != nil, !utf8.ValidString(decoded):
			return nil, badRequest("path segment %d is not valid percent-encoded UTF-8", i+1)
		case i == 4 && out[3] == "idp-issuers" && strings.Contains(decoded, "://") && !strings.Contains(decoded, "\x00"):
			// An issuer is a URL.
		case strings.ContainsAny(decoded, "/\x00"), decoded == ".", decoded == "..":
			return nil, badRequest("path segment %d must not be '.' or '..' or contain a slash or NUL", i+1)
		}
		out[i] = decoded
	}
	return out, nil
}
