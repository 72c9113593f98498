package api

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
)

func TestBatchCreateIsAtomic(t *testing.T) {
	r := newFixture(t)
	admin := r.token(acme, "stream.manage:stream:acme/ns/*")
	path := nsPath + "/resources"
	res := r.expect(http.StatusCreated, http.MethodPost, path, admin,
		`{"streams":[{"stream":"a"},{"stream":"b","shards":2}]}`)
	if got := summarizeBatch(res); got != "a:created b:created" {
		t.Errorf("got %s", got)
	}
	if got := summarizeBatch(r.expect(http.StatusCreated, http.MethodPost, path, admin, `{"streams":[{"stream":"a"},{"stream":"c"}]}`)); got != "a:unchanged c:created" {
		t.Errorf("got %s", got)
	}
	if got := summarizeBatch(r.expect(http.StatusOK, http.MethodPost, path, admin, `{"streams":[{"stream":"a"},{"stream":"c"}]}`)); got != "a:unchanged c:unchanged" {
		t.Errorf("got %s", got)
	}
	for _, c := range []struct {
		body   string
		status int
		index  any
	}{
		{`{"streams":[{"stream":"d"},{"stream":"b","shards":3}]}`, 409, 1.},
		{`{"streams":[{"stream":"d"},{"stream":"e","shards":0}]}`, 400, 1.},
		{`{"streams":[{"stream":"d"},{}]}`, 400, 1.},
		{`{"streams":[{"stream":"d"},7]}`, 400, nil},
		{`{"caches":[{"cache":"c","shards":"1"}],"streams":[{"stream":"d"}]}`, 400, 1.},
		{`{"streams":[]}`, 400, nil},
		{`{}`, 400, nil},
		{`{"streams":{}}`, 400, nil},
		{`{"streams":[{"stream":"d"}],"caches":[{"cache":"c","shards":0}]}`, 403, 1.}, // the token lacks cache.manage
		{`{"streams":[` + strings.Repeat(`{"stream":"d"},`, 256) + `{"stream":"d"}]}`, 400, nil},
	} {
		res := r.expect(c.status, http.MethodPost, path, admin, c.body)
		if got := res.body["index"]; got != c.index {
			t.Errorf("%.80s: index %v, want %v", c.body, got, c.index)
		}
	}
	narrow := r.token(acme, "stream.manage:stream:acme/ns/d")
	if res := r.expect(http.StatusForbidden, http.MethodPost, path, narrow, `{"streams":[{"stream":"d"},{"stream":"a"}]}`); res.body["index"] != 1. {
		t.Errorf("index %v", res.body["index"])
	}
	if r.c.Image().Topic(acme, "ns", "d") != nil || r.c.Image().TopicCount() != 3 {
		t.Error("failed batch created a stream")
	}
	var many []string
	for i := range 256 {
		many = append(many, fmt.Sprintf(`{"stream":"m%d"}`, i))
	}
	r.expect(http.StatusCreated, http.MethodPost, path, admin, `{"streams":[`+strings.Join(many, ",")+`]}`)
}

// summarizeBatch formats the items of a batch response as space-separated "stream:result" pairs.
func summarizeBatch(r testResponse) string {
	var out []string
	list, _ := r.body["items"].([]any)
	for _, item := range list {
		m := item.(map[string]any)
		out = append(out, fmt.Sprintf("%v:%v", m["stream"].(map[string]any)["stream"], m["result"]))
	}
	return strings.Join(out, " ")
}

// When clients create the same resource concurrently, exactly one gets 201.
func TestConcurrentIdenticalCreates(t *testing.T) {
	const callers = 8
	r := newFixture(t)
	for _, c := range []struct {
		name, path, token, body string
		others                  int
	}{
		{"stream", nsPath + "/streams", r.rbacAdminToken(acme), `{"stream":"s","shards":3}`, 200},
		{"cache", nsPath + "/caches", r.rbacAdminToken(acme), `{"cache":"s","shards":3}`, 200},
		{
			"resources", nsPath + "/resources", r.rbacAdminToken(acme),
			`{"streams":[{"stream":"a"},{"stream":"b"}],"caches":[{"cache":"a"}]}`, 200,
		},
		{"namespace", "/v1/tenants/acme/namespaces", r.rbacAdminToken(acme), `{"namespace":"n2"}`, 409},
		{"tenant", "/v1/tenants", r.operatorToken(), `{"tenant_id":"new"}`, 409},
		{
			"policy", rulesPath + "policies",
			r.rbacAdminToken(acme), policyJSON("role:r", "tenant:acme", "rbac.view"), 200,
		},
		{"grouping", rulesPath + "groupings", r.rbacAdminToken(acme), `{"user":"p:u","role":"role:r"}`, 200},
	} {
		t.Run(c.name, func(t *testing.T) {
			var wg sync.WaitGroup
			statuses := make([]int, callers)
			for i := range callers {
				wg.Go(func() {
					w := httptest.NewRecorder()
					r.s.httpAPI.Handler.ServeHTTP(w, newRequest(http.MethodPost, c.path, c.token, c.body))
					statuses[i] = w.Code
				})
			}
			wg.Wait()
			made := 0
			for _, s := range statuses {
				switch s {
				case http.StatusCreated:
					made++
				case c.others:
				default:
					t.Errorf("status %d", s)
				}
			}
			if made != 1 {
				t.Errorf("%d requests got 201, want 1: %v", made, statuses)
			}
		})
	}
}

// When two clients create one stream with different settings, the loser gets 409 and the winner's settings are kept.
func TestConcurrentConflictingCreates(t *testing.T) {
	r := newFixture(t)
	admin := r.rbacAdminToken(acme)
	for round := range 20 {
		var wg sync.WaitGroup
		var statuses [2]int
		for i := range statuses {
			wg.Go(func() {
				w := httptest.NewRecorder()
				body := fmt.Sprintf(`{"stream":"s%d","shards":%d}`, round, i+1)
				r.s.httpAPI.Handler.ServeHTTP(w, newRequest(http.MethodPost, nsPath+"/streams", admin, body))
				statuses[i] = w.Code
			})
		}
		wg.Wait()
		shards := len(r.c.Image().Topic(acme, "ns", fmt.Sprint("s", round)).Partitions)
		if want := [2]int{201, 409}; statuses != want && statuses != [2]int{409, 201} || statuses[shards-1] != 201 {
			t.Errorf("statuses %v, %d shards", statuses, shards)
		}
	}
}

func TestResourceNameValidation(t *testing.T) {
	r := newFixture(t)
	admin, operator := r.adminToken(acme), r.operatorToken()
	long := strings.Repeat("x", 129)
	for _, name := range []string{"", ".a", "-a", "_a", "a b", "a/b", "ä", "a:b", "*", long, "$system", "a\\u0000"} {
		r.expect(http.StatusBadRequest, http.MethodPost, "/v1/tenants",
			operator, fmt.Sprintf(`{"tenant_id":"%s"}`, name))
		r.expect(http.StatusBadRequest, http.MethodPost, "/v1/tenants/acme/namespaces",
			admin, fmt.Sprintf(`{"namespace":"%s"}`, name))
		r.expect(http.StatusBadRequest, http.MethodPost, nsPath+"/caches", admin, fmt.Sprintf(`{"cache":"%s"}`, name))
	}
	for _, name := range []string{"", ".", "..", "a b", "a/b", "ä", "a:b", "*", strings.Repeat("x", 247), "a\\u0000"} {
		r.expect(http.StatusBadRequest, http.MethodPost, nsPath+"/streams", admin, fmt.Sprintf(`{"stream":"%s"}`, name))
		r.expect(http.StatusBadRequest, http.MethodPost, nsPath+"/resources",
			admin, fmt.Sprintf(`{"streams":[{"stream":"good"},{"stream":"%s"}]}`, name))
	}
	for _, name := range []string{"_a", "-a", "...", "a.b", strings.Repeat("x", 246)} {
		r.expect(http.StatusCreated, http.MethodPost, nsPath+"/streams", admin, fmt.Sprintf(`{"stream":"%s"}`, name))
	}
	for _, body := range []string{`{}`, `{"stream":null}`, `{"stream":1}`, `{"stream":["s"]}`} {
		r.expect(http.StatusBadRequest, http.MethodPost, nsPath+"/streams", admin, body)
	}
	if r.c.Image().Topic(acme, "ns", "good") != nil {
		t.Error("batch with an invalid name created a stream")
	}
}

// Repeating a stream creation returns 200, or 409 if the settings differ. Tenants and namespaces always return 409.
func TestRepeatedCreate(t *testing.T) {
	r := newFixture(t)
	admin, operator := r.adminToken(acme), r.operatorToken()
	first := r.expect(http.StatusCreated, http.MethodPost, nsPath+"/streams", admin, `{"stream":"s","shards":3}`)
	again := r.expect(http.StatusOK, http.MethodPost, nsPath+"/streams",
		admin, `{"stream":"s","shards":3,"durable":false,"kind":"Stream"}`)
	if first.text != again.text {
		t.Errorf("first create: %s; second create: %s", first, again)
	}
	for _, fields := range []string{
		`"shards":4`, `"shards":3,"durable":true`, `"shards":3,"delivery":"AtMostOnce"`,
		`"shards":3,"retention":{"max_size_bytes":1}`, `"shards":3,"routing":"jump_hash"`,
	} {
		if res := r.expect(http.StatusConflict, http.MethodPost, nsPath+"/streams", admin, `{"stream":"s",`+fields+`}`); res.code() != codeExists {
			t.Errorf("code %s", res.code())
		}
	}
	r.expect(http.StatusCreated, http.MethodPost, "/v1/tenants", operator, `{"tenant_id":"new","display_name":"New"}`)
	r.expect(http.StatusConflict, http.MethodPost, "/v1/tenants", operator, `{"tenant_id":"new","display_name":"New"}`)
	r.expect(http.StatusConflict, http.MethodPost, "/v1/tenants", operator, `{"tenant_id":"new"}`)
	r.expect(http.StatusCreated, http.MethodPost, "/v1/tenants/acme/namespaces", admin, `{"namespace":"n2"}`)
	r.expect(http.StatusConflict, http.MethodPost, "/v1/tenants/acme/namespaces", admin, `{"namespace":"n2"}`)
}

// One concurrent create gets 201, those with the same settings get 200, and the rest get 409.
func TestConcurrentMixedCreates(t *testing.T) {
	r := newFixture(t)
	admin := r.adminToken(acme)
	var wg sync.WaitGroup
	statuses := make([]int, 40)
	for i := range statuses {
		wg.Go(func() {
			statuses[i] = r.do(http.MethodPost, nsPath+"/streams",
				admin, fmt.Sprintf(`{"stream":"s","shards":%d}`, 1+i%2)).status
		})
	}
	wg.Wait()
	count := map[int]int{}
	for _, s := range statuses {
		count[s]++
	}
	if count[http.StatusCreated] != 1 || count[http.StatusOK] != 19 || count[http.StatusConflict] != 20 {
		t.Errorf("statuses %v", count)
	}
}
