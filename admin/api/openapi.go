package api

import (
	"bytes"
	"cmp"
	"encoding/json"
	"net/http"
	"reflect"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/invopop/jsonschema"

	"github.com/felixlog/felix/admin/api/apitypes"
)

// parameter documents a query parameter.
type parameter struct {
	name, description string
	schema            map[string]any
	repeated          bool
}

// oneOf lists the alternative body types of a response.
type oneOf []any

// pathParameters holds the OpenAPI description of each path parameter.
var pathParameters = map[string]string{
	"tenant":    "Tenant name.",
	"owner":     "Name of the tenant that owns the shard.",
	"namespace": "Namespace name.",
	"stream":    "Stream name.",
	"group":     "Queue group name.",
	"cache":     "Cache name.",
	"user":      "User name.",
	"issuer":    "Issuer URL, percent-encoded as one segment.",
	"topic":     "Topic ID.",
	"log":       "Shard index, followed by .queue for its queue state.",
	"kid":       "Signing key ID.",
	"node":      "Node ID.",
	"shard":     "Zero-based shard index.",
	"mirror":    "Mirror name.",
	"feature":   "Feature name.",
}

// errorDescriptions holds the OpenAPI description of each error status.
var errorDescriptions = map[int]string{
	http.StatusBadRequest:            "invalid_request: the path, query or body is invalid.",
	http.StatusUnauthorized:          "unauthenticated: the token is missing or invalid, or the tenant does not exist.",
	http.StatusForbidden:             "forbidden: the caller lacks the permission named in the message.",
	http.StatusNotFound:              "The resource does not exist.",
	http.StatusConflict:              "The request conflicts with the current state. The error code gives the reason.",
	http.StatusRequestEntityTooLarge: "too_large: the body exceeds 1 MiB, or 16 KiB in a token request.",
	http.StatusTooManyRequests:       "too_many_attempts: retry after the delay in Retry-After.",
	http.StatusUnsupportedMediaType:  "unsupported_media_type: the body is not application/json.",
	http.StatusServiceUnavailable:    "unavailable or draining: retry later. A write may still take effect.",
}

// openAPIJSON returns the OpenAPI document, generating it on first use.
var openAPIJSON = sync.OnceValue(func() json.RawMessage {
	text, err := marshalDocument(false)
	if err != nil {
		return json.RawMessage("null") // unreachable: the document is static and covered by tests
	}
	return text
})

// marshalDocument generates the OpenAPI document as JSON. If strict is set, responses may not have undeclared fields.
func marshalDocument(strict bool) ([]byte, error) {
	text, err := json.MarshalIndent(newDocument(allRoutes(), strict), "", "  ")
	// The reflector's references follow the JSON Schema layout; OpenAPI keeps definitions elsewhere.
	return bytes.ReplaceAll(text, []byte(`"#/$defs/`), []byte(`"#/components/schemas/`)), err
}

// openAPI serves the OpenAPI document.
func openAPI(*call) (response, error) { return ok(openAPIJSON()), nil }

// documentBuilder builds the OpenAPI document and collects the schemas it references.
type documentBuilder struct {
	schemas jsonschema.Definitions
	strict  bool // forbid undeclared response fields; used by tests
}

// object is a JSON object in the OpenAPI document.
type object = map[string]any

func newDocument(table []route, strict bool) object {
	d := &documentBuilder{schemas: jsonschema.Definitions{}, strict: strict}
	paths := object{}
	for i := range table {
		rt := &table[i]
		item, exists := paths[rt.path].(object)
		if !exists {
			item = object{}
			if list := d.pathParameters(rt); len(list) > 0 {
				item["parameters"] = list
			}
			if rt.isBootstrap() {
				item["servers"] = []any{
					object{
						"url":         "http://127.0.0.1:9095",
						"description": "The bootstrap listener, which is disabled by default.",
					},
				}
			}
			paths[rt.path] = item
		}
		item[strings.ToLower(rt.method)] = d.operation(rt)
	}
	return object{
		"openapi": "3.1.0",
		"info": object{
			"title": "Felix control API", "version": "1",
			"license": object{"name": "Apache License 2.0", "identifier": "Apache-2.0"},
			"description": "Manages streams, caches, tenants, access rules, nodes and shards. " +
				"Requests are checked in this order, and the first failure determines the response: route, " +
				"authentication, body syntax and types, authorization, body values, existence, state. " +
				"Unknown fields are ignored, and null is equivalent to omitting a field.",
		},
		"servers": []any{object{"url": "/"}},
		"paths":   paths,
		"components": object{
			"schemas": d.schemas,
			"securitySchemes": object{
				"token": object{
					"type": "http", "scheme": "bearer",
					"description": "A Felix token with audience felix-controlplane.",
				},
				"user":     object{"type": "http", "scheme": "basic", "description": "A user's name and secret."},
				"provider": object{"type": "http", "scheme": "bearer", "description": "An identity provider's JWT."},
				"bootstrap": object{
					"type": "apiKey", "in": "header", "name": bootstrapHeader,
					"description": "The bootstrap listener's shared secret.",
				},
			},
		},
	}
}

func (d *documentBuilder) pathParameters(rt *route) []any {
	var list []any
	for _, s := range strings.Split(rt.path, "/") {
		name, isName := strings.CutPrefix(s, "{")
		if !isName {
			continue
		}
		name = strings.TrimSuffix(name, "}")
		list = append(list, object{
			"name": name, "in": "path", "required": true, "description": pathParameters[name],
			"schema": object{"type": "string"},
		})
	}
	return list
}

func (d *documentBuilder) operation(rt *route) object {
	op := object{
		"operationId": rt.operationID(), "summary": rt.summary, "responses": d.responses(rt),
		"tags": []string{rt.tag()},
	}
	switch {
	case rt.isBootstrap():
		op["security"] = []any{object{"bootstrap": []string{}}}
	case rt.path == exchangePath:
		op["security"] = []any{object{"user": []string{}}, object{"provider": []string{}}, object{}}
	case rt.auth == authNone:
		op["security"] = []any{}
	default:
		op["security"] = []any{object{"token": []string{}}}
	}
	if rt.needsPermission() {
		op["description"] = "Requires permission " + rt.perm + "."
	}
	if rt.isStrict() {
		op["x-rejects-unknown-fields"] = true
	}
	var list []any
	for _, p := range rt.query {
		entry := object{"name": p.name, "in": "query", "description": p.description, "schema": p.schema}
		if p.repeated {
			entry["schema"] = object{"type": "array", "items": p.schema}
		}
		list = append(list, entry)
	}
	if list != nil {
		op["parameters"] = list
	}
	if rt.request != nil {
		content := d.content(reflect.TypeOf(rt.request), true)
		if rt.path == exchangePath {
			content[formType] = object{"schema": d.schema(reflect.TypeFor[apitypes.ClientCredentials](), false)}
		}
		op["requestBody"] = object{"required": rt.path != exchangePath, "content": content}
	}
	return op
}

func (d *documentBuilder) content(t reflect.Type, isRequest bool) object {
	return object{"application/json": object{"schema": d.schema(t, isRequest)}}
}

func (d *documentBuilder) alternatives(forms oneOf) object {
	var list []any
	for _, f := range forms {
		list = append(list, d.schema(reflect.TypeOf(f), false))
	}
	return object{"application/json": object{"schema": object{"oneOf": list}}}
}

// errorStatuses returns every error status that the route can produce, except for internal errors.
func (rt *route) errorStatuses() []int {
	list := rt.extraErrors
	if rt.auth != authNone {
		list = append([]int{http.StatusUnauthorized}, list...)
	}
	if rt.needsPermission() {
		list = append([]int{http.StatusForbidden}, list...)
	}
	if rt.request != nil {
		list = append([]int{http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType}, list...)
	}
	if rt.request != nil || rt.query != nil || strings.Contains(rt.path, "{") {
		list = append([]int{http.StatusBadRequest}, list...)
	}
	if (rt.method != http.MethodGet || rt.needsSync()) && rt.responses != nil {
		list = append([]int{http.StatusServiceUnavailable}, list...)
	}
	return list
}

func (d *documentBuilder) responses(rt *route) object {
	errorContent := d.content(reflect.TypeFor[apitypes.Error](), false)
	if rt.path == exchangePath {
		errorContent = d.alternatives(oneOf{apitypes.Error{}, apitypes.OAuthError{}})
	}
	out := object{
		"default": object{
			"description": "Other errors: internal (500), method_not_allowed (405) or headers too large (431).",
			"content":     errorContent,
		},
	}
	for _, status := range rt.errorStatuses() {
		out[strconv.Itoa(status)] = object{"description": errorDescriptions[status], "content": errorContent}
	}
	for status, body := range rt.responses {
		entry := object{"description": http.StatusText(status)}
		switch forms := body.(type) {
		case nil:
		case binaryBody:
			entry["content"] = object{binaryType: object{}}
		case oneOf:
			entry["content"] = d.alternatives(forms)
		default:
			entry["content"] = d.content(reflect.TypeOf(body), false)
		}
		out[strconv.Itoa(status)] = entry
	}
	return out
}

// operationID returns the route's OpenAPI operation ID, which is the name of its handler function.
func (rt *route) operationID() string {
	named := rt.named
	if named == nil {
		named = rt.handle
	}
	full := runtime.FuncForPC(reflect.ValueOf(named).Pointer()).Name()
	return full[strings.LastIndexByte(full, '.')+1:]
}

// isBootstrap reports whether the route belongs to the bootstrap listener.
func (rt *route) isBootstrap() bool { return strings.HasPrefix(rt.path, bootstrapPrefix) }

// tag returns the route's OpenAPI tag, which is derived from the last collection name in its path.
func (rt *route) tag() string {
	if rt.isBootstrap() {
		return "bootstrap"
	}
	tag := "api"
	for _, s := range strings.Split(rt.path, "/") {
		switch s {
		case "system", "tenants", "signing-keys", "rbac", "namespaces", "streams", "caches", "nodes",
			"placement", "users", "token", "idp-issuers", "fleet":
			tag = s
		case "shard-moves", "shard-assignments":
			return "placement"
		case "jwks.json":
			tag = "signing-keys"
		}
	}
	return tag
}

// reflector derives JSON schemas from the struct tags in apitypes.
var reflector = jsonschema.Reflector{
	Anonymous:                 true,
	AllowAdditionalProperties: true,
	Namer: func(t reflect.Type) string {
		if strings.HasPrefix(t.Name(), "Page[") {
			return t.Field(0).Type.Elem().Name() + "Page" // Page[Stream] becomes StreamPage
		}
		return t.Name()
	},
	Mapper: func(t reflect.Type) *jsonschema.Schema {
		switch t.Kind() {
		case reflect.Int, reflect.Int64, reflect.Uint64:
			return &jsonschema.Schema{Type: "integer", Format: "int64"}
		case reflect.Interface:
			return &jsonschema.Schema{Type: "object"}
		default:
			return nil
		}
	},
}

// schema returns the JSON schema of t and adds the structs that it references to the document's components.
func (d *documentBuilder) schema(t reflect.Type, isRequest bool) *jsonschema.Schema {
	s := reflector.ReflectFromType(t)
	for name, def := range s.Definitions {
		def = cmp.Or(d.schemas[name], def)
		d.schemas[name] = def
		if isRequest {
			allowNull(def)
		} else if d.strict {
			def.AdditionalProperties = jsonschema.FalseSchema
		}
	}
	s.Version, s.Definitions = "", nil
	return s
}

// allowNull makes the optional properties of s nullable, because requests treat null as absent. It is idempotent.
func allowNull(s *jsonschema.Schema) {
	for p := s.Properties.Oldest(); p != nil; p = p.Next() {
		if v := p.Value; v.OneOf == nil && !slices.Contains(s.Required, p.Key) {
			p.Value = &jsonschema.Schema{Description: v.Description, OneOf: []*jsonschema.Schema{v, {Type: "null"}}}
			v.Description = ""
		}
	}
}
