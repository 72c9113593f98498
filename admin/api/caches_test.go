package api

import (
	"strings"
	"testing"
)

func TestCreateCacheValidation(t *testing.T) {
	r := newFixture(t)
	admin := r.adminToken(acme)
	path := nsPath + "/caches"
	for _, fields := range []string{
		`"shards":0`, `"shards":-1`, `"shards":1025`, `"shards":1.5`, `"replication_factor":0`,
		`"replication_factor":8`, `"consistency":"quorum"`, `"consistency":""`,
		`"display_name":"` + strings.Repeat("x", 257) + `"`,
	} {
		r.expect(400, "POST", path, admin, `{"cache":"c",`+fields+`}`)
	}
	for _, name := range []string{
		".a", "-a", "_a", "a b", "a/b", "ä", "*", "a:b", strings.Repeat("x", 129), "a\\u0000",
	} {
		r.expect(400, "POST", path, admin, `{"cache":"`+name+`"}`)
		r.expect(400, "POST", nsPath+"/resources",
			admin, `{"streams":[{"stream":"good"}],"caches":[{"cache":"good"},{"cache":"`+name+`"}]}`)
	}
	if res := r.expect(409, "POST", path, admin, `{"cache":"c","replication_factor":2}`); res.code() != codeUnplaceable {
		t.Errorf("two replicas on one node: %s", res)
	}
	if m := r.c.Image(); m.CacheCount() != 0 || m.TopicCount() != 0 {
		t.Error("a rejected request created a resource")
	}
	r.expect(201, "POST", path, admin,
		`{"cache":"nulls","shards":null,"replication_factor":null,"consistency":null,"display_name":null,"more":[{}]}`)
	r.expect(200, "POST", path, admin, `{"cache":"nulls","shards":1,"consistency":"Leader"}`)
	for _, fields := range []string{`"shards":2`, `"consistency":"Quorum"`, `"display_name":"N"`} {
		if res := r.expect(409, "POST", path, admin, `{"cache":"nulls",`+fields+`}`); res.code() != codeExists {
			t.Errorf("%s: %s", fields, res)
		}
	}
}

func TestCacheRoutingIsFixedAtCreation(t *testing.T) {
	r := newFixture(t)
	admin, path := r.adminToken(acme), nsPath+"/caches"
	r.expect(400, "POST", nsPath+"/streams", admin, `{"stream":"s","routing":"hash_tag"}`)
	r.expect(400, "POST", path, admin, `{"cache":"c","routing":"jump_hash"}`)
	r.expect(201, "POST", path, admin, `{"cache":"c","routing":"hash_tag"}`)
	r.expect(200, "POST", path, admin, `{"cache":"c"}`)
	r.expect(409, "POST", path, admin, `{"cache":"c","routing":"modulo"}`)
	r.expect(400, "PATCH", path+"/c", admin, `{"routing":"modulo"}`)
	r.expect(201, "POST", path, admin, `{"cache":"plain"}`)
	r.expect(200, "POST", path, admin, `{"cache":"plain","routing":"modulo"}`)
}
