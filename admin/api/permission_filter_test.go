package api

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/auth"
)

func TestDevTokenPermissionFilter(t *testing.T) {
	r := newFixture(t)
	for _, c := range []struct {
		name, body string
		want       []string
	}{
		{"one_action", `"requested":["stream.publish"]`, []string{"stream.publish:stream:acme/*/*"}},
		{"tenant_alone", `"requested":["tenant.manage"]`, []string{"tenant.manage:tenant:acme"}},
		{"unknown_action", `"requested":["stream.publish","no.such"]`, []string{"stream.publish:stream:acme/*/*"}},
		{
			"one_stream", `"requested":["stream.publish","stream.subscribe"],"resources":["stream:acme/ns/s"]`,
			[]string{"stream.publish:stream:acme/ns/s", "stream.subscribe:stream:acme/ns/s"},
		},
		{
			"one_namespace", `"requested":["stream.publish","ns.manage"],"resources":["namespace:acme/ns"]`,
			[]string{"ns.manage:namespace:acme/ns", "stream.publish:stream:acme/ns/*"},
		},
		{
			"wider_resource", `"requested":["stream.publish"],"resources":["tenant:acme"]`,
			[]string{"stream.publish:stream:acme/*/*"},
		},
		{
			"cache_key", `"requested":["cache.read"],"resources":["cache:acme/ns/c/k*"]`,
			[]string{"cache.read:cache:acme/ns/c/k*"},
		},
		{"cluster", `"resources":["cluster:*"]`, []string{"node.view:cluster:*"}},
		{
			"pairs", `"requested":[],"permissions":["stream.publish:stream:acme/ns/s","node.view:cluster:*","node.manage:cluster:*","stream.publish:stream:other/ns/s","rubbish"]`, []string{"node.view:cluster:*", "stream.publish:stream:acme/ns/s"},
		},
		{
			"wider_pair", `"requested":[],"permissions":["ns.manage:namespace:acme/*"]`,
			[]string{"ns.manage:namespace:acme/*"},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			res := r.bootstrap(devTokenPath, "secret", `{"principal":"p:dev",`+c.body+`}`)
			token, _ := res.body["felix_token"].(string)
			unverified, err := auth.ParseUnverified(token)
			if err != nil {
				t.Fatalf("%s: %v", res, err)
			}
			slices.Sort(unverified.Permissions)
			if diff := cmp.Diff(c.want, unverified.Permissions); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// The intersection of a permission and an object must be contained in both.
func TestIntersectNeverWidens(t *testing.T) {
	perms := []string{
		"tenant.manage:tenant:acme", "ns.manage:namespace:acme/ns", "stream.publish:stream:acme/*/*",
		"stream.publish:stream:acme/ns/*", "stream.manage:stream:acme/ns/s",
		"cache.read:cache:acme/ns/*", "cache.read:cache:acme/ns/c/k*", "cache.read:cache:acme/ns/c/key",
		"group.consume:group:acme/ns/s/*", "group.consume:group:acme/ns/*/*",
		"group.consume:stream:acme/ns/*", "node.view:cluster:*", "node.manage:node:n1", "node.manage:cluster:*",
	}
	objects := []string{
		"tenant:acme", "tenant:other", "namespace:acme/ns", "namespace:acme/*", "namespace:acme/n2", "stream:acme/*/*",
		"stream:acme/ns/*", "stream:acme/ns/s", "stream:acme/ns/t",
		"cache:acme/ns/c", "cache:acme/ns/c/key", "cache:acme/ns/c/k*", "cache:acme/ns/c/x*", "group:acme/ns/s/g",
		"group:acme/ns/s/*", "cluster:*", "node:n1", "node:n2",
	}
	for _, perm := range perms {
		p, err := auth.ParsePermission(perm)
		if err != nil {
			t.Fatal(err)
		}
		for _, object := range objects {
			o, err := auth.ParseObject(object)
			if err != nil {
				t.Fatal(err)
			}
			p.Intersect(o, func(left auth.Permission) {
				if left.Action != p.Action || !p.Object.Contains(left.Object) || !o.Contains(left.Object) {
					t.Errorf("intersect(%s, %s) = %s, which is not contained in both", perm, object, left)
				}
				if _, err := auth.ParsePermission(left.String()); err != nil {
					t.Errorf("intersect(%s, %s): %v", perm, object, err)
				}
			})
		}
	}
}
