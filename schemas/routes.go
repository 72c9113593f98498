package schemas

import (
	"bytes"
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/textfile"
	"github.com/felixlog/felix/schemas/format"
)

const maxSubjectBytes = 512

// endpoint is one method and path of the API.
type endpoint struct {
	method, path string
	// actions are alternative permissions on the subject. If there are none, the handler checks each subject it reveals.
	actions []auth.Action
	// handle returns a value to encode as JSON, or the body as []byte.
	handle func(*call) (any, error)
}

var (
	read   = []auth.Action{auth.SchemaRead}
	write  = []auth.Action{auth.SchemaWrite}
	manage = []auth.Action{auth.SchemaManage}
	// A lookup or a compatibility check reveals no more than a registration would.
	readOrWrite = []auth.Action{auth.SchemaRead, auth.SchemaWrite}
	anyAction   = []auth.Action{auth.SchemaRead, auth.SchemaWrite, auth.SchemaManage}
)

var endpoints = []endpoint{
	{"GET", "schemas/ids/{id}", nil, getByID},
	{"GET", "schemas/ids/{id}/schema", nil, onlyText(getByID)},
	{"GET", "schemas/ids/{id}/subjects", nil, listSubjectsOfID},
	{"GET", "schemas/ids/{id}/versions", nil, listVersionsOfID},
	{"GET", "schemas/guids/{id}", nil, getByGUID},
	{"GET", "schemas/types", nil, constant([]format.Type{format.JSON, format.Protobuf, format.Avro})},
	{"GET", "schemas", nil, listSchemas},
	{"GET", "subjects", nil, listSubjects},
	{"GET", "subjects/{subject}/versions", read, listVersions},
	{"GET", "subjects/{subject}/versions/{version}", read, getVersion},
	{"GET", "subjects/{subject}/versions/{version}/schema", read, onlyText(getVersion)},
	{"GET", "subjects/{subject}/versions/{version}/referencedby", read, listReferrers},
	{"POST", "subjects/{subject}", readOrWrite, lookUp},
	{"POST", "subjects/{subject}/versions", write, register},
	{"POST", "subjects/{subject}/archive", write, importArchived},
	{"POST", "subjects/{subject}/versions/{version}/archive", manage, archiveVersion},
	{"POST", "compatibility/subjects/{subject}/versions", readOrWrite, checkCompatibility},
	{"POST", "compatibility/subjects/{subject}/versions/{version}", readOrWrite, checkCompatibility},
	{"DELETE", "subjects/{subject}", manage, deleteSubject},
	{"DELETE", "subjects/{subject}/versions/{version}", manage, deleteVersion},
	{"GET", "config", nil, levelSetting.get},
	{"GET", "config/{subject}", anyAction, levelSetting.get},
	{"PUT", "config", manage, putConfig},
	{"PUT", "config/{subject}", []auth.Action{auth.SchemaManage, auth.SchemaWrite}, putConfig},
	{"DELETE", "config", manage, levelSetting.reset},
	{"DELETE", "config/{subject}", manage, levelSetting.reset},
	{"GET", "mode", nil, modeSetting.get},
	{"GET", "mode/{subject}", anyAction, modeSetting.get},
	{"PUT", "mode", manage, putMode},
	{"PUT", "mode/{subject}", manage, putMode},
	{"DELETE", "mode", manage, modeSetting.reset},
	{"DELETE", "mode/{subject}", manage, modeSetting.reset},
	{"GET", "", nil, constant(struct{}{})},
}

func constant(v any) func(*call) (any, error) { return func(*call) (any, error) { return v, nil } }

// call is one run of a request on a snapshot.
type call struct {
	*registry
	ctx     context.Context //nolint:containedctx // request-scoped
	service *Service
	client  *auth.Identity
	worker  workerSlot

	subject, version, id string // path parameters; empty if the path lacks them
	query                url.Values
	body                 []byte

	changes     []change
	reparseTime time.Duration // spent in currentParseError, which a list calls for each schema
}

// run computes the response to req and the changes that it depends on. There are no changes after an error.
func (s *Service) run(
	ctx context.Context, client *auth.Identity, req *request, r *registry,
) (_ response, _ []change, err error) {
	c := &call{registry: r, ctx: ctx, service: s, client: client, worker: s.workerFor(client.Tenant), body: req.Body}
	defer c.worker.release()
	defer func() {
		if p := recover(); p != nil { // nothing has been changed, so a parser's bug need not stop the node
			s.peerLog.Error("handler panicked", zap.Any("panic", p), zap.StackSkip("stack", 1))
			err = newError(codeInternal, "internal error: see the log of the registry's leader")
		}
	}()
	e, err := c.route(req.Method, req.URI)
	if err == nil && e.actions != nil {
		err = c.require(c.subject, e.actions...)
	}
	if err != nil {
		return response{}, nil, err
	}
	result, err := e.handle(c)
	if err != nil {
		return response{}, nil, err
	}
	body, encoded := result.([]byte)
	if !encoded {
		body, _ = json.Marshal(result) // results hold only plain data
	}
	return response{http.StatusOK, body}, c.changes, nil
}

// route finds the endpoint of a request and sets c's parameters. Unlike http.ServeMux it does not clean the path,
// because any segment can be a subject.
func (c *call) route(method, uri string) (*endpoint, error) {
	path, query, _ := strings.Cut(uri, "?")
	c.query, _ = url.ParseQuery(query) // a malformed parameter is ignored like an unknown one
	segments := strings.Split(strings.Trim(path, "/"), "/")
	code := codeNoRoute
	for i := range endpoints {
		e := &endpoints[i]
		pattern := strings.Split(e.path, "/")
		if !slices.EqualFunc(pattern, segments, func(p, s string) bool { return p == s || strings.HasPrefix(p, "{") }) {
			continue
		}
		if e.method == method {
			return e, c.bind(pattern, segments)
		}
		code = codeBadMethod
	}
	return nil, newError(code, "%.16s %.128s is not part of this registry's API", method, path)
}

func (c *call) bind(pattern, segments []string) error {
	for i, name := range pattern {
		text, _ := url.PathUnescape(segments[i]) // an error leaves it empty, which is invalid for every parameter
		switch name {
		case "{subject}":
			if err := checkSubject(text); err != nil {
				return err
			}
			c.subject = text
		case "{version}":
			c.version = text
		case "{id}":
			c.id = text
		}
	}
	return nil
}

func checkSubject(name string) error {
	switch {
	case name == "" || len(name) > maxSubjectBytes || !utf8.ValidString(name) ||
		strings.ContainsFunc(name, unicode.IsControl):
		return newError(codeBadSubject, "a subject must have 1 to %d bytes of UTF-8, and no control character",
			maxSubjectBytes)
	case strings.HasPrefix(name, ":.") || strings.HasPrefix(name, allContexts):
		return errContext
	}
	return nil
}

// allContexts is the wildcard for contexts. There is only the default one.
const allContexts = ":*:"

var errContext = newError(codeBadSubject, "contexts are not supported: use tenants to separate registries")

// may reports whether the client has a permission on a subject, or on all subjects if it is empty.
func (c *call) may(a auth.Action, subject string) bool {
	return c.client.Grants.AllowedSubject(a, c.client.Tenant, subject)
}

// require fails unless the client has one of the permissions.
func (c *call) require(subject string, actions ...auth.Action) error {
	if slices.ContainsFunc(actions, func(a auth.Action) bool { return c.may(a, subject) }) {
		return nil
	}
	object := auth.Object{Kind: auth.SubjectObject, Tenant: c.client.Tenant, Leaf: subject, Prefix: subject == ""}
	return c.deny(actions[0], object.String())
}

func (c *call) deny(a auth.Action, object string) error {
	c.service.opts.Audit.Denied(actorOf(c.client), a.String(), object)
	return newError(codeForbidden, "%s permission on %s is required", a, object)
}

func (c *call) flag(name string) bool { return strings.EqualFold(c.query.Get(name), "true") }

// decodeBody parses the request's JSON object into v. It rejects the object if it uses one of the unsupported fields.
func (c *call) decodeBody(v any, unsupported ...string) error {
	if err := c.worker.acquire(c.ctx); err != nil {
		return err
	}
	body, err := textfile.ToUTF8(c.body)
	if err != nil {
		return newError(codeBadRequest, "invalid request body: %v", err)
	}
	var fields map[string]json.RawMessage
	for _, into := range []any{&fields, v} {
		if err := json.Unmarshal(body, into); err != nil {
			return newError(codeBadRequest, "invalid request body: %.200v", err)
		}
	}
	if !jsontext.Value(body).IsValid(jsontext.AllowDuplicateNames(true)) { // Unmarshal has replaced a character
		return newError(codeBadRequest, "invalid request body: a string has an unpaired surrogate, which UTF-8 cannot store")
	}
	for _, name := range unsupported {
		if !isUnset(fields[name]) {
			return newError(codeNotPermitted, "this registry does not support %.64q", name)
		}
	}
	return nil
}

// isUnset reports whether a JSON field is absent or has no content. Clients serialize unused metadata and rule sets as
// objects whose members are null or empty.
func isUnset(field json.RawMessage) bool {
	var members map[string]json.RawMessage
	if json.Unmarshal(field, &members) != nil {
		return isEmpty(field) || slices.Contains([]string{"", "false", `""`}, string(field))
	}
	for _, member := range members {
		if !isEmpty(member) {
			return false
		}
	}
	return true
}

// isEmpty reports whether a JSON value is null, an empty object or an empty array.
func isEmpty(value json.RawMessage) bool {
	var compact bytes.Buffer
	return json.Compact(&compact, value) == nil && slices.Contains([]string{"null", "{}", "[]"}, compact.String())
}

// put records a change that is charged to the client.
func (c *call) put(k key, v value) {
	v.User = c.client.Owner().User
	c.changes = append(c.changes, change{k, &v})
}

func (c *call) delete(k key) { c.changes = append(c.changes, change{key: k}) }

// page applies the offset and limit parameters. The result is not nil, so it is encoded as an array.
func page[T any](c *call, list []T) []T {
	offset, _ := strconv.Atoi(c.query.Get("offset"))
	list = list[min(max(offset, 0), len(list)):]
	if limit, _ := strconv.Atoi(c.query.Get("limit")); limit > 0 {
		list = list[:min(limit, len(list))]
	}
	if list == nil {
		return []T{}
	}
	return list
}

// mapped returns the result of f for each version.
func mapped[E, T any](list []E, f func(E) T) []T {
	out := make([]T, len(list))
	for i, v := range list {
		out[i] = f(v)
	}
	return out
}
