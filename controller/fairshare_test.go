package controller

import (
	"fmt"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// A tenant that uses half of a cluster-wide limit cannot grow further, but other tenants can.
func TestTenantFairShare(t *testing.T) {
	const wantKind = errcode.PolicyViolation
	stream := func(tenant string) metadata.Command {
		return metadata.CreateStreams{Streams: []metadata.NewStream{{
			TopicRef: metadata.TopicRef{ID: topicID(len(tenant)), Tenant: tenant, Namespace: "ns", Name: "more"},
			Shards:   1, ReplicationFactor: 1,
		}}}
	}
	rule := func(tenant string, i int) metadata.Policy {
		return metadata.Policy{
			Tenant: tenant, Subject: fmt.Sprintf("p:%05d", i), Object: "tenant:" + tenant, Action: "tenant.manage",
		}
	}
	cases := []struct {
		name   string
		fill   func(b *metadata.Builder) // gives tenant a half of the limit
		create func(tenant string) metadata.Command
	}{
		{
			"namespaces", func(b *metadata.Builder) {
				for i := b.Current().NamespaceCount(); i < metadata.MaxNamespaces/2; i++ {
					b.PutNamespace(metadata.Namespace{Tenant: "a", Name: fmt.Sprintf("n%06d", i)})
				}
			},
			func(tenant string) metadata.Command { return metadata.CreateNamespace{Tenant: tenant, Name: "more"} },
		},
		{
			"streams", func(b *metadata.Builder) {
				for i := range metadata.MaxTopics / 2 {
					_ = b.PutTopic(&metadata.Topic{
						ID: topicID(1000 + i), Tenant: "a", Namespace: "ns",
						Name: fmt.Sprintf("s%06d", i), Consistency: metadata.ConsistencyLeader,
					})
				}
			},
			func(tenant string) metadata.Command {
				return metadata.CreateTopics{Topics: []metadata.NewTopic{{
					ID: topicID(len(tenant)), Tenant: tenant, Namespace: "ns", Name: "more",
					Partitions: 1, ReplicationFactor: 1,
				}}}
			},
		},
		{
			"shards", func(b *metadata.Builder) {
				_ = b.PutTopic(&metadata.Topic{
					ID: topicID(1000), Tenant: "a", Namespace: "ns", Name: "s",
					Partitions: make([]metadata.Partition, metadata.MaxPartitions/2),
				})
			},
			stream,
		},
		{
			"configurations", func(b *metadata.Builder) {
				b.PutNamespace(metadata.Namespace{Tenant: "a", Name: "big"})
				addTopicWithLargeConfig(b, "a", strings.Repeat("x", metadata.MaxOverrideBytes/2048-4))
			},
			stream,
		},
		{
			"caches", func(b *metadata.Builder) {
				for i := range metadata.MaxCaches / 2 {
					b.PutCache(&metadata.Cache{
						ID: topicID(1000 + i), Tenant: "a", Namespace: "ns",
						Name: fmt.Sprintf("c%06d", i), Shards: 1, ReplicationFactor: 1,
					})
				}
			},
			func(tenant string) metadata.Command {
				return metadata.CreateResources{Caches: []metadata.NewCache{{
					TopicRef: metadata.TopicRef{ID: topicID(len(tenant)), Tenant: tenant, Namespace: "ns", Name: "more"},
					Shards:   1, ReplicationFactor: 1,
				}}}
			},
		},
		{
			"rules", func(b *metadata.Builder) {
				for i := 0; b.Current().RuleBytes() < metadata.MaxRuleBytes/2; i++ {
					b.PutGrouping(metadata.Grouping{
						Tenant: "a", User: fmt.Sprintf("%0*d", metadata.MaxSubjectLength, i),
						Role: strings.Repeat("r", 50_000),
					})
				}
			},
			func(tenant string) metadata.Command { return metadata.PutPolicy{Policy: rule(tenant, 1)} },
		},
	}
	for _, tt := range cases {
		t.Run(tt.name, func(t *testing.T) {
			s := newState(metadata.NewImage(nil))
			for _, cmd := range []metadata.Command{
				metadata.Bootstrap{ClusterID: "c", Tenant: "a", Namespace: "ns"},
				metadata.RegisterNode{ID: "n", KafkaHost: "h", KafkaPort: 1},
			} {
				if res := s.applyNext(cmd); res.Err != nil {
					t.Fatal(res.Err)
				}
			}
			b := metadata.NewBuilder(s.image)
			tt.fill(b)
			alone := newState(b.Build(s.image.Version() + 1))
			b = metadata.NewBuilder(alone.image)
			b.PutTenant(metadata.Tenant{Name: "other"})
			b.PutNamespace(metadata.Namespace{Tenant: "other", Name: "ns"})
			s = newState(b.Build(alone.image.Version() + 1))
			guarded := func(s *state, tenant string, cmd metadata.Command) errcode.Kind {
				res := s.applyNext(metadata.Guarded{Tenant: tenant, Command: cmd})
				for _, item := range res.Items {
					if res.Err == nil {
						res.Err = item.Err
					}
				}
				return errcode.Of(res.Err)
			}
			if kind := guarded(alone, "a", tt.create("a")); kind != errcode.OK {
				t.Errorf("single tenant: %v, want OK", kind)
			}
			had := EncodeSnapshot(s.image)
			if kind := guarded(s, "a", tt.create("a")); kind != wantKind {
				t.Errorf("over fair share: %v, want PolicyViolation", kind)
			}
			b = metadata.NewBuilder(s.image)
			if now := EncodeSnapshot(b.Build(s.image.Version() - 1)); string(now) != string(had) {
				t.Error("a rejected command changed the metadata")
			}
			if kind := guarded(s, "other", tt.create("other")); kind != errcode.OK {
				t.Errorf("the other tenant: %v", kind)
			}
			if res := s.applyNext(tt.create("a")); res.Err != nil || len(res.Items) > 0 && res.Items[0].Err != nil {
				t.Errorf("unguarded command: %+v", res)
			}
		})
	}
}
