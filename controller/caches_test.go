package controller

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func newTestCache(n int, name string) metadata.NewCache {
	return metadata.NewCache{
		TopicRef: metadata.TopicRef{ID: topicID(n), Tenant: "default", Namespace: "default", Name: name}, Shards: 1,
		ReplicationFactor: 1,
	}
}

func cacheNames(m *metadata.Image, tenant, namespace string) []string {
	names := []string{}
	for c := range m.CachesAfter(tenant, namespace, "") {
		names = append(names, c.Name)
	}
	return names
}

func TestCacheLifecycle(t *testing.T) {
	s := newTestState(t)
	res := s.applyNext(metadata.CreateResources{Caches: []metadata.NewCache{newTestCache(1, "b"), newTestCache(2, "a")}})
	if res.Err != nil || res.Items[0].Err != nil || res.Items[1].Cache.Name != "a" ||
		res.Items[1].Cache.Consistency != metadata.ConsistencyLeader {
		t.Fatalf("%+v", res)
	}
	again := s.applyNext(metadata.CreateResources{Caches: []metadata.NewCache{newTestCache(3, "b")}}).Items[0]
	if !again.Unchanged || again.Cache.ID != topicID(1) {
		t.Errorf("repeated create: %+v", again)
	}
	title := "B"
	if item := s.applyNext(metadata.UpdateCache{Tenant: "default", Namespace: "default", Name: "b", DisplayName: &title}).Items[0]; item.Err != nil ||

		item.Cache.DisplayName != "B" || item.Unchanged {
		t.Errorf("update: %+v", item)
	}
	if item := s.applyNext(metadata.UpdateCache{Tenant: "default", Namespace: "default", Name: "none", DisplayName: &title}).Items[0]; errcode.Of(item.Err) != errcode.ResourceNotFound {
		t.Errorf("update of a missing cache: %+v", item)
	}
	if got := cacheNames(s.image, "default", "default"); !cmp.Equal(got, []string{"a", "b"}) ||
		s.image.CacheCount() != 2 {
		t.Errorf("caches %q", got)
	}
	if err := s.applyNext(metadata.DeleteCache{Tenant: "default", Namespace: "default", Name: "b", ID: topicID(9)}).Err; errcode.Of(err) != errcode.ResourceNotFound {
		t.Errorf("delete with the wrong ID: %v", err)
	}
	if err := s.applyNext(metadata.DeleteCache{Tenant: "default", Namespace: "default", Name: "b", ID: topicID(1)}).Err; err != nil ||

		s.image.CacheCount() != 1 {
		t.Errorf("deleted: %v, %d left", err, s.image.CacheCount())
	}
	s.applyNext(metadata.DeleteNamespace{Tenant: "default", Name: "default"})
	if s.image.CacheCount() != 0 {
		t.Error("a cache outlived its namespace")
	}
}

func TestCreateResourcesIsAtomic(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*metadata.NewCache)
		kind   errcode.Kind
	}{
		"name":        {func(n *metadata.NewCache) { n.Name = "_a" }, errcode.InvalidTopic},
		"namespace":   {func(n *metadata.NewCache) { n.Namespace = "none" }, errcode.ResourceNotFound},
		"shards":      {func(n *metadata.NewCache) { n.Shards = 1025 }, errcode.InvalidPartitions},
		"no_shards":   {func(n *metadata.NewCache) { n.Shards = 0 }, errcode.InvalidPartitions},
		"factor":      {func(n *metadata.NewCache) { n.ReplicationFactor = 8 }, errcode.InvalidReplicationFactor},
		"no_factor":   {func(n *metadata.NewCache) { n.ReplicationFactor = 0 }, errcode.InvalidReplicationFactor},
		"unplaceable": {func(n *metadata.NewCache) { n.ReplicationFactor = 7 }, errcode.InvalidReplicationFactor},
		"title":       {func(n *metadata.NewCache) { n.DisplayName = strings.Repeat("x", 257) }, errcode.InvalidRequest},
		"id":          {func(n *metadata.NewCache) { n.ID = ids.TopicID{} }, errcode.Internal},
		"exists":      {func(n *metadata.NewCache) { n.Name, n.Shards = "have", 2 }, errcode.TopicExists},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestState(t)
			s.applyNext(metadata.CreateResources{Caches: []metadata.NewCache{newTestCache(1, "have")}})
			bad := newTestCache(3, "bad")
			c.change(&bad)
			stream := metadata.NewStream{
				TopicRef: metadata.TopicRef{ID: topicID(5), Tenant: "default", Namespace: "default", Name: "s"},
				Shards:   1, ReplicationFactor: 1,
			}
			res := s.applyNext(metadata.CreateResources{
				Streams: []metadata.NewStream{stream},
				Caches:  []metadata.NewCache{newTestCache(2, "good"), bad, newTestCache(4, "have")},
			})
			if len(res.Items) != 4 || errcode.Of(res.Items[0].Err) != errcode.OperationNotAttempted ||
				errcode.Of(res.Items[1].Err) != errcode.OperationNotAttempted ||
				errcode.Of(res.Items[2].Err) != c.kind || !res.Items[3].Unchanged {
				t.Errorf("%+v", res)
			}
			if s.image.CacheCount() != 1 || s.image.TopicCount() != 0 {
				t.Errorf("%d caches, %d streams", s.image.CacheCount(), s.image.TopicCount())
			}
		})
	}
	s := newTestState(t)
	if res := s.applyNext(metadata.CreateResources{Caches: make([]metadata.NewCache, metadata.MaxCreateResources+1)}); errcode.Of(res.Err) != errcode.InvalidRequest {
		t.Errorf("too many: %+v", res)
	}
}
