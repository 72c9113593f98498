package api

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
)

func FuzzBody(f *testing.F) {
	for _, s := range []string{
		`{"stream":"s","shards":3,"retention":{"max_age_seconds":1},"x":[1,"a",null,true,{"y":[]}]}`, `{"a":1,"a":2}`,
		`[]`, `{`, `{"a":"\ud800"}`, `{"":{}}`, "{\"a\":\"\xff\"}",
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		var b map[string]any
		if err := decodeBody(text, &b); err != nil {
			return
		}
		if !json.Valid(text) {
			t.Errorf("invalid JSON %q was decoded as %v", text, b)
		}
		// An accepted body must survive a round trip.
		again, err := json.Marshal(b)
		if err != nil {
			t.Fatal(err)
		}
		if err := decodeBody(again, new(map[string]any)); err != nil {
			t.Errorf("%q re-encoded as %q: %v", text, again, err)
		}
	})
}

func TestDecodeBodyTypesAndLimits(t *testing.T) {
	nested := func(depth int) string { return `{"x":` + strings.Repeat("[", depth) + strings.Repeat("]", depth) + `}` }
	values := func(n int) string { return `{"x":[` + strings.Repeat("1,", n-3) + `1]}` }
	for body, valid := range map[string]bool{
		` {"shards":5}`:                  true,
		`{"shards":null}`:                true,
		`{"shards":9223372036854775808}`: false,
		`{"shards":1.5}`:                 false,
		`{"shards":"1"}`:                 false,
		`{"shards":[1]}`:                 false,
		`{"retention":"x"}`:              false,
		`{"stream":"\ud800"}`:            false,
		nested(maxDepth):                 true,
		nested(maxDepth + 1):             false,
		values(maxValues):                true,
		values(maxValues + 1):            false,
	} {
		if err := decodeBody([]byte(body), new(apitypes.StreamRequest)); (err == nil) != valid {
			t.Errorf("decodeBody(%.60s) = %v, want valid = %t", body, err, valid)
		}
	}
}

func TestEveryRouteRejectsMalformedBodies(t *testing.T) {
	r, key := newPopulatedFixture(t)
	before := r.c.Image()
	for i := range apiRoutes {
		rt := &apiRoutes[i]
		if rt.request == nil {
			continue
		}
		path, body := endpoints[rt.method+" "+rt.path].expand(rt.path, key, true)
		if rt.auth == authNone {
			body = "{}"
		}
		token := r.tokenFor(rt)
		for _, bad := range []string{
			"[]", "{", "7", `{"a":1,"a":1}`, body + body, strings.Replace(body, "{", `{"x":[{"y":1,"y":2}],`, 1),
		} {
			r.expect(http.StatusBadRequest, rt.method, path, token, bad)
		}
		req := newRequest(rt.method, path, token, body)
		req.Header.Set("Content-Type", "text/plain")
		if res := r.send(req); res.status != http.StatusUnsupportedMediaType {
			t.Errorf("%s %s with text/plain: got %s, want 415", rt.method, path, res)
		}
		r.expect(http.StatusRequestEntityTooLarge, rt.method, path, token,
			strings.Replace(body, "{", `{"x":"`+strings.Repeat("x", maxBodyBytes)+`",`, 1))
	}
	if r.c.Image() != before {
		t.Error("a rejected request changed the metadata")
	}
}

// Duplicate field names are rejected at any depth. Unknown fields are ignored, and names are case-sensitive.
func TestBodyFieldNames(t *testing.T) {
	r := newFixture(t)
	admin := r.adminToken(acme)
	for _, body := range []string{
		`{"stream":"a","stream":"b"}`, `{"stream":"a","retention":{"max_age_seconds":1,"max_age_seconds":2}}`,
		`{"stream":"a","x":[{"y":1,"y":1}]}`,
		`{"stream":"a","str\u0065am":"a"}`,
	} {
		r.expect(http.StatusBadRequest, http.MethodPost, nsPath+"/streams", admin, body)
	}
	r.expect(http.StatusCreated, http.MethodPost, nsPath+"/streams",
		admin, `{"stream":"a","colour":"blue","Shards":7,"more":{"x":[1,{"y":null}]}}`)
	if got := len(r.c.Image().Topic(acme, "ns", "a").Partitions); got != 1 {
		t.Errorf("got %d shards, want 1: field names must be case-sensitive", got)
	}
}

func TestMalformedBodiesAreRejected(t *testing.T) {
	r := newFixture(t)
	admin := r.adminToken(acme)
	for name, body := range map[string]string{
		"empty": "", "text": "stream", "half": `{"stream":`, "list": `["stream"]`, "two": `{"stream":"a"}{}`,
		"trailing": `{"stream":"a"} x`,
		"not_utf8": "{\"stream\":\"a\xff\"}", "single_quotes": `{'stream':'a'}`, "comment": `{"stream":"a"/**/}`,
		"bare_number": "1", "null": "null",
		"deep":        `{"stream":"a","x":` + strings.Repeat("[", 5000) + strings.Repeat("]", 5000) + `}`,
		"many_values": `{"stream":"a","x":[` + strings.Repeat("1,", 20000) + `1]}`, "trailing_comma": `{"stream":"a",}`,
	} {
		t.Run(name, func(t *testing.T) {
			req := newRequest(http.MethodPost, nsPath+"/streams", admin, body)
			req.Header.Set("Content-Type", "application/json")
			if res := r.send(req); res.status != http.StatusBadRequest || res.code() != codeInvalidRequest {
				t.Errorf("got %s, want 400", res)
			}
		})
	}
	for _, kind := range []string{
		"", "text/plain", "application/x-www-form-urlencoded", "application/json; charset=utf-16", "application/json;;",
		"json",
	} {
		req := newRequest(http.MethodPost, nsPath+"/streams", admin, `{"stream":"a"}`)
		req.Header.Set("Content-Type", kind)
		if res := r.send(req); res.status != http.StatusUnsupportedMediaType {
			t.Errorf("content type %q: got %s, want 415", kind, res)
		}
	}
	encoded := newRequest(http.MethodPost, nsPath+"/streams", admin, `{"stream":"a"}`)
	encoded.Header.Set("Content-Encoding", "gzip")
	if res := r.send(encoded); res.status != http.StatusUnsupportedMediaType {
		t.Errorf("an encoded body: got %s, want 415", res)
	}
	big := fmt.Sprintf(`{"stream":"a","x":"%s"}`, strings.Repeat("y", maxBodyBytes))
	r.expect(http.StatusRequestEntityTooLarge, http.MethodPost, nsPath+"/streams", admin, big)
	hidden := newRequest(http.MethodPost, nsPath+"/streams", admin, big)
	hidden.ContentLength = -1 // as with chunked encoding
	if res := r.send(hidden); res.status != http.StatusRequestEntityTooLarge || res.code() != codeTooLarge {
		t.Errorf("oversized chunked body: got %s, want 413", res)
	}
	if r.c.Image().TopicCount() != 0 {
		t.Error("a rejected request created a resource")
	}
	for _, kind := range []string{
		"application/json", "application/json; charset=utf-8", "Application/JSON;charset=UTF-8",
	} {
		req := newRequest(http.MethodPost, nsPath+"/streams", admin, `{"stream":"a"}`)
		req.Header.Set("Content-Type", kind)
		if res := r.send(req); res.status/100 != 2 {
			t.Errorf("content type %q: got %s", kind, res)
		}
	}
}

func TestBodyMayStartWithAByteOrderMark(t *testing.T) {
	var body struct{ Name string }
	if err := decodeBody([]byte("\ufeff"+`{"Name":"a"}`), &body); err != nil || body.Name != "a" {
		t.Errorf("got %+v, %v", body, err)
	}
}
