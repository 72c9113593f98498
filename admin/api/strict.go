package api

import (
	"bytes"
	"encoding/json/v2"
	"maps"
	"net/http"
	"net/url"
	"slices"
)

// upstreamWrites holds the routes other than GET that upstream Felix has too. Its clients may send fields that this
// server does not know. Every other route is strict, so that a misspelt name cannot select a more drastic default.
var upstreamWrites = map[string]bool{
	"POST /internal/bootstrap/tenants/{tenant}/dev-token":  true,
	"POST /internal/bootstrap/tenants/{tenant}/initialize": true,

	"POST /v1/tenants":                                      true,
	"DELETE /v1/tenants/{tenant}":                           true,
	"POST /v1/tenants/{tenant}/token/exchange":              true,
	"POST /v1/tenants/{tenant}/token/refresh":               true,
	"POST /v1/tenants/{tenant}/refresh-tokens/revoke":       true,
	"POST /v1/tenants/{tenant}/signing-keys":                true,
	"POST /v1/tenants/{tenant}/signing-keys/{kid}/activate": true,
	"DELETE /v1/tenants/{tenant}/signing-keys/{kid}":        true,
	"POST /v1/tenants/{tenant}/idp-issuers":                 true,
	"DELETE /v1/tenants/{tenant}/idp-issuers/{issuer}":      true,
	"POST /v1/tenants/{tenant}/rbac/policies":               true,
	"DELETE /v1/tenants/{tenant}/rbac/policies":             true,
	"POST /v1/tenants/{tenant}/rbac/groupings":              true,
	"DELETE /v1/tenants/{tenant}/rbac/groupings":            true,

	"POST /v1/tenants/{tenant}/namespaces":                                true,
	"DELETE /v1/tenants/{tenant}/namespaces/{namespace}":                  true,
	"POST /v1/tenants/{tenant}/namespaces/{namespace}/resources":          true,
	"POST /v1/tenants/{tenant}/namespaces/{namespace}/streams":            true,
	"PATCH /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}":  true,
	"DELETE /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}": true,
	"POST /v1/tenants/{tenant}/namespaces/{namespace}/caches":             true,
	"PATCH /v1/tenants/{tenant}/namespaces/{namespace}/caches/{cache}":    true,
	"DELETE /v1/tenants/{tenant}/namespaces/{namespace}/caches/{cache}":   true,

	"PATCH /v1/nodes/{node}":                                          true,
	"DELETE /v1/nodes/{node}":                                         true,
	"POST /v1/nodes/{node}/drain":                                     true,
	"POST /v1/fleet/features/{feature}/finalize":                      true,
	"POST /v1/shard-moves":                                            true,
	"DELETE /v1/shard-moves/{owner}/{namespace}/{stream}/{shard}":     true,
	"POST /v1/placement/pause":                                        true,
	"POST /v1/placement/resume":                                       true,
	"POST /v1/placement/abandon/{owner}/{namespace}/{stream}/{shard}": true,
}

// isStrict reports whether the route rejects unknown fields and query parameters.
func (rt *route) isStrict() bool {
	return rt.method != http.MethodGet && !upstreamWrites[rt.method+" "+rt.path]
}

// decodeOptions returns the options for decoding the route's request body.
func (rt *route) decodeOptions() json.Options { return json.RejectUnknownMembers(rt.isStrict()) }

// rejectUnusedInput fails if a request to a strict route has input that its handler would never read: an unknown query
// parameter, or a field although the route has no body.
func (c *call) rejectUnusedInput() error {
	rt := c.route
	declares := func(name string) bool {
		return slices.ContainsFunc(rt.query, func(p parameter) bool { return p.name == name })
	}
	// Ignoring this parameter would make the change that the caller only wants to preview.
	switch query := c.request.URL.Query(); {
	case rt.method == http.MethodGet || !query.Has("dry_run"):
	case !declares("dry_run"):
		return badRequest("unknown query parameter dry_run: this route has no dry run")
	case query.Get("dry_run") == "":
		return badRequest("dry_run must be true or false")
	}
	if !rt.isStrict() {
		return nil
	}
	query, err := url.ParseQuery(c.request.URL.RawQuery)
	if err != nil {
		return badRequest("the query string is invalid")
	}
	for _, name := range slices.Sorted(maps.Keys(query)) {
		if !declares(name) {
			return badRequest("unknown query parameter %s", truncate(name))
		}
	}
	if rt.request != nil || c.request.ContentLength == 0 {
		return nil
	}
	text, err := c.readPublicBytes()
	if err != nil {
		return err
	}
	if text = bytes.TrimSpace(text); len(text) == 0 || string(text) == "null" {
		return nil
	}
	return decodeBody(text, &struct{}{}, rt.decodeOptions())
}
