package api

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/testutil"
)

const openAPIDocument = "../../docs/reference/openapi.json"

//go:generate go test -count=1 -run ^TestOpenAPIDocument$ . -rewrite

// The checked-in and the served OpenAPI documents both match the route table.
func TestOpenAPIDocument(t *testing.T) {
	text := append(bytes.Clone(openAPIJSON()), '\n')
	testutil.Golden(t, openAPIDocument, string(text))
	r := newFixture(t)
	checkJSON(t, r.expect(http.StatusOK, http.MethodGet, "/v1/openapi.json", "", ""), string(text))
}

func TestOpenAPIIsValid(t *testing.T) {
	doc, err := openapi3.NewLoader().LoadFromData(openAPIJSON())
	if err != nil {
		t.Fatal(err)
	}
	if err := doc.Validate(t.Context()); err != nil {
		t.Error(err)
	}
	if !doc.IsOpenAPI31OrLater() {
		t.Errorf("version %s", doc.OpenAPI)
	}
	operations := map[string]bool{}
	for path, item := range doc.Paths.Map() {
		for method, op := range item.Operations() {
			if operations[op.OperationID] {
				t.Errorf("%s %s: duplicate operation ID %s", method, path, op.OperationID)
			}
			operations[op.OperationID] = true
		}
	}
	if len(operations) != len(allRoutes()) {
		t.Errorf("%d operations for %d routes", len(operations), len(allRoutes()))
	}
}

// Every route has the descriptions that the OpenAPI document needs.
func TestRoutesAreDescribed(t *testing.T) {
	all := allRoutes()
	for i := range all {
		rt := &all[i]
		if rt.responses == nil && len(rt.extraErrors) == 0 {
			t.Errorf("%s %s declares no responses", rt.method, rt.path)
		}
		if rt.summary == "" || (rt.auth != authNone) != (rt.perm != "") {
			t.Errorf("%s %s: summary %q, auth mode %d, permission %q", rt.method, rt.path, rt.summary, rt.auth, rt.perm)
		}
		for _, s := range strings.Split(rt.path, "/") {
			if name, ok := strings.CutPrefix(s, "{"); ok && pathParameters[strings.TrimSuffix(name, "}")] == "" {
				t.Errorf("%s: path parameter %s has no description", rt.path, s)
			}
		}
	}
}

// strictSchemas returns a schema compiler for a variant of the OpenAPI document that forbids undeclared response
// fields.
var strictSchemas = sync.OnceValues(func() (*jsonschema.Compiler, error) {
	text, err := marshalDocument(true)
	if err != nil {
		return nil, err
	}
	doc, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	c := jsonschema.NewCompiler()
	return c, c.AddResource("openapi.json", doc)
})

var schemas = schemaTracker{compiled: map[string]*jsonschema.Schema{}, seen: map[string]bool{}}

// schemaTracker caches compiled schemas and records which responses the tests have observed.
type schemaTracker struct {
	mu       sync.Mutex
	compiled map[string]*jsonschema.Schema
	seen     map[string]bool // responses observed by tests, such as "GET /v1/nodes 200"
}

// markSeen records that a test received status from rt.
func (a *schemaTracker) markSeen(rt *route, status int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.seen[fmt.Sprint(rt.method, " ", rt.path, " ", status)] = true
}

// validateJSON validates text against the schema at the given JSON pointer components of the OpenAPI document.
func validateJSON(text []byte, place ...string) error {
	for i, s := range place {
		place[i] = strings.NewReplacer("~", "~0", "/", "~1").Replace(s)
	}
	at := "openapi.json#/" + strings.NewReplacer("{", "%7B", "}", "%7D", "*", "%2A").Replace(strings.Join(place, "/"))
	c, err := strictSchemas()
	if err != nil {
		return err
	}
	schemas.mu.Lock()
	defer schemas.mu.Unlock()
	s := schemas.compiled[at]
	if s == nil {
		if s, err = c.Compile(at); err != nil {
			return err
		}
		schemas.compiled[at] = s
	}
	v, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
	if err != nil {
		return err
	}
	return s.Validate(v)
}

// checkAgainstOpenAPI validates a response against the OpenAPI document. If the request succeeded, it validates the
// request body too.
func (r *fixture) checkAgainstOpenAPI(req *http.Request, sent []byte, res testResponse) {
	r.t.Helper()
	if req.Method == http.MethodHead {
		return
	}
	table := r.s.api
	if strings.HasPrefix(req.URL.Path, bootstrapPrefix) {
		table = r.s.bootstrap
	}
	rt, _, _, err := table.find(req)
	// sent to the other listener
	elsewhere := res.status == http.StatusNotFound && strings.Contains(res.text, apitypes.NoRouteMessage)
	if err != nil || elsewhere {
		if err := validateJSON([]byte(res.text), "components", "schemas", "Error"); err != nil {
			r.t.Errorf("%s %s: %s: %v", req.Method, req.URL.Path, res, err)
		}
		return
	}
	status := strconv.Itoa(res.status)
	schemas.markSeen(rt, res.status)
	body, success := rt.responses[res.status]
	method := strings.ToLower(rt.method)
	switch _, binary := body.(binaryBody); {
	case binary != (res.header.Get("Content-Type") == binaryType):
		r.t.Errorf("%s %s: wrong content type for %s", rt.method, rt.path, res)
	case binary:
	case success && body == nil:
		if res.text != "" {
			r.t.Errorf("%s %s: %s has a body", rt.method, rt.path, res)
		}
	case success || slices.Contains(rt.errorStatuses(), res.status):
		if err := validateJSON([]byte(res.text), "paths", rt.path, method, "responses", status, "content", "application/json", "schema"); err != nil {
			r.t.Errorf("%s %s: %s: %v", rt.method, rt.path, res, err)
		}
	case res.status == http.StatusInternalServerError:
		if err := validateJSON([]byte(res.text), "components", "schemas", "Error"); err != nil {
			r.t.Errorf("%s %s: %s: %v", rt.method, rt.path, res, err)
		}
	default:
		r.t.Errorf("%s %s: undocumented response %s", rt.method, rt.path, res)
	}
	if success && rt.request != nil && !hasForm(req) && (len(sent) > 0 || rt.path != exchangePath) {
		if err := validateJSON(sent, "paths", rt.path, method, "requestBody", "content", "application/json", "schema"); err != nil {
			r.t.Errorf("%s %s accepted %s, which violates the schema: %v", rt.method, rt.path, sent, err)
		}
	}
}

// statusCoverage wraps testing.M to fail a full test run unless every documented status was observed.
type statusCoverage struct{ m *testing.M }

// Run runs the tests and then checks status coverage.
func (d statusCoverage) Run() int {
	code := d.m.Run()
	run := flag.Lookup("test.run").Value.String()
	if code != 0 || run != "" && run != "." || flag.Lookup("test.list").Value.String() != "" ||
		flag.Lookup("test.skip").Value.String() != "" || flag.Lookup("test.fuzz").Value.String() != "" ||
		len(schemas.seen) == 0 {
		return code
	}
	all := allRoutes()
	for i := range all {
		rt := &all[i]
		statuses := rt.errorStatuses()
		for status := range rt.responses {
			statuses = append(statuses, status)
		}
		slices.Sort(statuses)
		for _, status := range statuses {
			if name := fmt.Sprint(rt.method, " ", rt.path, " ", status); !schemas.seen[name] {
				fmt.Fprintf(os.Stderr, "no test covers the documented response %s\n", name)
				code = 1
			}
		}
	}
	return code
}

// This test calls every route over a real connection and validates the responses against the OpenAPI document.
func TestNetworkResponsesMatchOpenAPI(t *testing.T) {
	for _, missing := range []bool{false, true} {
		r, key := newPopulatedFixture(t)
		addr := r.serve()
		// Run deletions last, children before parents.
		var last []*route
		for i := range apiRoutes {
			if rt := &apiRoutes[i]; rt.method == http.MethodDelete {
				last = append(last, rt)
			} else {
				r.callOverNetwork(addr, rt, key, missing)
			}
		}
		slices.SortStableFunc(last, func(a, b *route) int { return len(b.path) - len(a.path) })
		for _, rt := range last {
			r.callOverNetwork(addr, rt, key, missing)
		}
	}
}

func (r *fixture) callOverNetwork(addr string, rt *route, key string, missing bool) {
	r.t.Helper()
	path, body := endpoints[rt.method+" "+rt.path].expand(rt.path, key, missing)
	if strings.HasSuffix(path, "/delete") { // the later routes need the resource
		path += "?dry_run=true"
	}
	token := r.tokenFor(rt)
	req, err := http.NewRequestWithContext(r.t.Context(), rt.method, "http://"+addr+path, strings.NewReader(body))
	if err != nil {
		r.t.Fatal(err)
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	if rt.path == exchangePath {
		req.SetBasicAuth("app", r.createUser("app"))
	}
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	transport := &http.Transport{DisableKeepAlives: true}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		r.t.Fatalf("%s %s: %v", rt.method, path, err)
	}
	text, err := io.ReadAll(resp.Body)
	if err = errors.Join(err, resp.Body.Close()); err != nil {
		r.t.Fatalf("%s %s: %v", rt.method, path, err)
	}
	res := testResponse{status: resp.StatusCode, header: resp.Header, text: strings.TrimSpace(string(text))}
	if kind := resp.Header.Get("Content-Type"); res.text != "" && kind != "application/json" && kind != binaryType {
		r.t.Errorf("%s %s: content type %q", rt.method, path, kind)
	}
	if res.status >= http.StatusInternalServerError && rt.responses != nil ||
		!missing && res.status == http.StatusUnauthorized {
		r.t.Errorf("%s %s: %s", rt.method, path, res)
	}
	r.checkAgainstOpenAPI(req, []byte(body), res)
}

// Every documented body field is rejected if it has the wrong type, or if it is required and missing.
func TestDocumentedFieldsAreValidated(t *testing.T) {
	r, key := newPopulatedFixture(t)
	for i := range apiRoutes {
		rt := &apiRoutes[i]
		if rt.request == nil {
			continue
		}
		path, good := endpoints[rt.method+" "+rt.path].expand(rt.path, key, true)
		token := r.tokenFor(rt)
		if rt.auth == authNone {
			good = "{}"
		}
		for _, f := range reflect.VisibleFields(reflect.TypeOf(rt.request)) {
			if f.Anonymous {
				continue // its fields are listed too
			}
			name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
			var values map[string]any
			if err := json.Unmarshal([]byte(good), &values); err != nil {
				t.Fatal(err)
			}
			values[name] = [][]int{{1}}
			bad, _ := json.Marshal(values)
			r.expect(http.StatusBadRequest, rt.method, path, token, string(bad))
			if options == "" {
				delete(values, name)
				bad, _ = json.Marshal(values)
				r.expect(http.StatusBadRequest, rt.method, path, token, string(bad))
			}
		}
	}
}

func TestDocumentedQueryParametersAreValidated(t *testing.T) {
	r, key := newPopulatedFixture(t)
	for i := range apiRoutes {
		rt := &apiRoutes[i]
		path, _ := endpoints[rt.method+" "+rt.path].expand(rt.path, key, false)
		for _, p := range rt.query {
			bad := p.name + "=%00&" + p.name + "=" // both repeated and malformed
			r.expect(http.StatusBadRequest, rt.method, path+"?"+bad, r.tokenFor(rt), "")
		}
	}
}
