package controller

import (
	"fmt"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
)

// At each cluster-wide limit, a creation fails with a clear message and succeeds after a deletion.
func TestClusterLimits(t *testing.T) {
	const wantKind = errcode.PolicyViolation
	cases := []struct {
		name   string
		fill   func(b *cluster.Builder)
		create cluster.Command
		free   cluster.Command // frees capacity
	}{
		{
			"tenants", func(b *cluster.Builder) {
				for i := len(b.Current().Tenants()); i < cluster.MaxTenants; i++ {
					b.PutTenant(cluster.Tenant{Name: fmt.Sprintf("t%06d", i)})
				}
			},
			cluster.CreateTenant{Name: "more"},
			cluster.DeleteTenant{Name: "t000100"},
		},
		{
			"namespaces", func(b *cluster.Builder) {
				for i := b.Current().NamespaceCount(); i < cluster.MaxNamespaces; i++ {
					b.PutNamespace(cluster.Namespace{Tenant: "default", Name: fmt.Sprintf("n%06d", i)})
				}
			},
			cluster.CreateNamespace{Tenant: "default", Name: "more"},
			cluster.DeleteNamespace{Tenant: "default", Name: "n000100"},
		},
		{
			"streams", func(b *cluster.Builder) {
				for i := b.Current().TopicCount(); i < cluster.MaxTopics; i++ {
					if err := b.PutTopic(&cluster.Topic{ID: topicID(i + 100), Tenant: "default", Namespace: "default", Name: fmt.Sprintf("s%06d", i)}); err != nil {
						t.Fatal(err)
					}
				}
			},
			cluster.CreateStreams{Streams: []cluster.NewStream{newTestStream(1, "more")}},
			cluster.DeleteTopics{
				Topics: []cluster.TopicRef{{Tenant: "default", Namespace: "default", Name: "s000100"}},
			},
		},
		{
			"configurations", func(b *cluster.Builder) {
				b.PutNamespace(cluster.Namespace{Tenant: "default", Name: "big"})
				addTopicWithLargeConfig(b, "default", strings.Repeat("x", cluster.MaxOverrideBytes/1024-4))
			},
			cluster.CreateStreams{
				Streams: []cluster.NewStream{
					newTestStream(1, "more", func(n *cluster.NewStream) { n.Retention.Ms = 1000 }),
				},
			},
			cluster.DeleteNamespace{Tenant: "default", Name: "big"},
		},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			s := newTestState(t)
			b := cluster.NewBuilder(s.image)
			c.fill(b)
			s.image = b.Build(s.image.Version() + 1)
			res := s.applyNext(c.create)
			if err := commandOrFirstItemError(res); errcode.Of(err) != wantKind || !strings.Contains(err.Error(), "its limit of") {
				t.Errorf("create at the limit: %v", err)
			}
			if err := commandOrFirstItemError(s.applyNext(c.free)); err != nil {
				t.Fatal(err)
			}
			if err := commandOrFirstItemError(s.applyNext(c.create)); err != nil {
				t.Errorf("create after a deletion: %v", err)
			}
		})
	}
}

func TestRejectedTopicCreatesNoNamespace(t *testing.T) {
	s := newTestState(t)
	b := cluster.NewBuilder(s.image)
	b.PutNamespace(cluster.Namespace{Tenant: "default", Name: "big"})
	addTopicWithLargeConfig(b, "default", strings.Repeat("x", cluster.MaxOverrideBytes/1024-4))
	s.image = b.Build(s.image.Version() + 1)
	n := newTestTopic(1, "more")
	n.Namespace, n.CreateNamespace, n.Overrides = "new", true, map[string]string{"retention.ms": "1"}
	item := s.applyNext(cluster.CreateTopics{Topics: []cluster.NewTopic{n}}).Items[0]
	if errcode.Of(item.Err) != errcode.PolicyViolation || item.Topic != nil ||
		s.image.Namespace("default", "new") != nil {
		t.Errorf("%+v, namespace %v", item, s.image.Namespace("default", "new"))
	}
}

// addTopicWithLargeConfig adds a topic with 1024 overrides, each with a 4-byte name and text as its value. It
// bypasses PutTopic, which would reject them.
func addTopicWithLargeConfig(b *cluster.Builder, tenant, text string) {
	t := &cluster.Topic{
		ID: topicID(99), Tenant: tenant, Namespace: "big", Name: "big",
		Config: b.Current().Defaults(), Overrides: map[string]string{},
	}
	for i := range 1024 {
		t.Overrides[fmt.Sprintf("%04d", i)] = text
	}
	b.ReplaceTopic(nil, t)
}

// commandOrFirstItemError returns the error of the whole command or, if it has none, that of item 0. It ignores later
// items.
func commandOrFirstItemError(res cluster.Result) error {
	if res.Err != nil || len(res.Items) == 0 {
		return res.Err
	}
	return res.Items[0].Err
}
