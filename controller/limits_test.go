package controller

import (
	"fmt"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// At each cluster-wide limit, a creation fails with a clear message and succeeds after a deletion.
func TestClusterLimits(t *testing.T) {
	testutil.Slow(t)
	const wantKind = errcode.PolicyViolation
	cases := []struct {
		name   string
		fill   func(b *metadata.Builder)
		create metadata.Command
		free   metadata.Command // frees capacity
	}{
		{
			"tenants", func(b *metadata.Builder) {
				for i := len(b.Current().Tenants()); i < metadata.MaxTenants; i++ {
					b.PutTenant(metadata.Tenant{Name: fmt.Sprintf("t%06d", i)})
				}
			},
			metadata.CreateTenant{Name: "more"},
			metadata.DeleteTenant{Name: "t000100"},
		},
		{
			"namespaces", func(b *metadata.Builder) {
				for i := b.Current().NamespaceCount(); i < metadata.MaxNamespaces; i++ {
					b.PutNamespace(metadata.Namespace{Tenant: "default", Name: fmt.Sprintf("n%06d", i)})
				}
			},
			metadata.CreateNamespace{Tenant: "default", Name: "more"},
			metadata.DeleteNamespace{Tenant: "default", Name: "n000100"},
		},
		{
			"streams", func(b *metadata.Builder) {
				for i := b.Current().TopicCount(); i < metadata.MaxTopics; i++ {
					if err := b.PutTopic(&metadata.Topic{ID: topicID(i + 100), Tenant: "default", Namespace: "default", Name: fmt.Sprintf("s%06d", i)}); err != nil {
						t.Fatal(err)
					}
				}
			},
			metadata.CreateStreams{Streams: []metadata.NewStream{newTestStream(1, "more")}},
			metadata.DeleteTopics{
				Topics: []metadata.TopicRef{{Tenant: "default", Namespace: "default", Name: "s000100"}},
			},
		},
		{
			"configurations", func(b *metadata.Builder) {
				b.PutNamespace(metadata.Namespace{Tenant: "default", Name: "big"})
				addTopicWithLargeConfig(b, "default", strings.Repeat("x", metadata.MaxOverrideBytes/1024-4))
			},
			metadata.CreateStreams{
				Streams: []metadata.NewStream{
					newTestStream(1, "more", func(n *metadata.NewStream) { n.Retention.Ms = 1000 }),
				},
			},
			metadata.DeleteNamespace{Tenant: "default", Name: "big"},
		},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			s := newTestState(t)
			b := metadata.NewBuilder(s.image)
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
	b := metadata.NewBuilder(s.image)
	b.PutNamespace(metadata.Namespace{Tenant: "default", Name: "big"})
	addTopicWithLargeConfig(b, "default", strings.Repeat("x", metadata.MaxOverrideBytes/1024-4))
	s.image = b.Build(s.image.Version() + 1)
	n := newTestTopic(1, "more")
	n.Namespace, n.CreateNamespace, n.Overrides = "new", true, map[string]string{"retention.ms": "1"}
	item := s.applyNext(metadata.CreateTopics{Topics: []metadata.NewTopic{n}}).Items[0]
	if errcode.Of(item.Err) != errcode.PolicyViolation || item.Topic != nil ||
		s.image.Namespace("default", "new") != nil {
		t.Errorf("%+v, namespace %v", item, s.image.Namespace("default", "new"))
	}
}

// addTopicWithLargeConfig adds a topic with 1024 overrides, each with a 4-byte name and text as its value. It
// bypasses PutTopic, which would reject them.
func addTopicWithLargeConfig(b *metadata.Builder, tenant, text string) {
	t := &metadata.Topic{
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
func commandOrFirstItemError(res metadata.Result) error {
	if res.Err != nil || len(res.Items) == 0 {
		return res.Err
	}
	return res.Items[0].Err
}
