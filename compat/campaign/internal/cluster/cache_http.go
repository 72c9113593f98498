package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/harness"
)

// httpAPI returns the addresses of the members' HTTP listeners.
func (d *deployment) httpAPI() (api harness.HTTPAPI) {
	for _, n := range d.nodes {
		api = append(api, n.ip+httpPort)
	}
	return api
}

// hasHTTPRequest reports whether the HTTP API has a request with the result that the checker expects of o.
func (o *cacheOp) hasHTTPRequest() bool {
	return slices.Contains([]opKind{opGet, opPut, opPutIf, opAdd, opSum}, o.kind) || o.kind == opDeleteIf && o.expected != 0
}

// executeOverHTTP is like execute, and returns the errors of the Go client.
func (o *cacheOp) executeOverHTTP(ctx context.Context, api harness.HTTPAPI, cache, tag string) error {
	key, body, _ := o.arguments(tag)
	method, path, header := http.MethodGet, "/keys/"+url.PathEscape(key), http.Header{}
	if o.key == counterKey {
		path = "/counters/" + url.PathEscape(key)
	}
	switch o.kind {
	case opPut, opPutIf:
		if method = http.MethodPut; o.ttl > 0 {
			path += fmt.Sprint("?ttl_ms=", o.ttl.Milliseconds())
		}
	case opAdd:
		fields := map[string]int64{"delta": o.value}
		if o.ttl > 0 {
			fields["ttl_ms"] = o.ttl.Milliseconds()
		}
		method = http.MethodPost
		body, _ = json.Marshal(fields) // cannot fail for this type
	case opDeleteIf:
		method, body = http.MethodDelete, nil
	default:
		body = nil
	}
	if o.needsVersion() && o.expected == 0 {
		header.Set("If-None-Match", "*")
	} else if o.needsVersion() {
		header.Set("If-Match", fmt.Sprintf(`"v%d"`, o.expected))
	}
	response, etag, err := api.Do(ctx, method+" /caches/"+cache+path, header, body)
	failure, responded := errors.AsType[*harness.HTTPError](err)
	switch {
	case err == nil:
	case !responded && !errors.Is(err, syscall.ECONNREFUSED), responded && failure.Code == "outcome_unknown":
		return client.ErrOutcomeUnknown
	case responded && (failure.Code == "key_not_found" || failure.Code == "precondition_failed"):
		return nil
	default:
		return err
	}
	var e client.CacheEntry
	if o.applied = o.needsVersion(); o.kind == opGet {
		e.Value = response
		e.Version, err = strconv.ParseInt(strings.Trim(etag, `"v`), 10, 64)
	} else if o.key == counterKey {
		var counter struct{ Value int64 }
		err = json.Unmarshal(response, &counter)
		e.Counter = counter.Value
	}
	o.setResult(e)
	return err
}
