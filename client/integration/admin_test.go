package integration

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/server/servertest"
)

func (s *testServer) admin(firstURLs ...string) *client.Admin {
	cfg := s.AdminConfig()
	cfg.URLs = append(firstURLs, cfg.URLs...)
	a, err := client.NewAdmin(cfg)
	must(s.t, err)
	return a
}

func expectError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestAdminManagesTopicByKafkaName(t *testing.T) {
	s := startServer(t)
	a, c, ctx := s.admin(), s.connect(), testContext(t)
	const name = "payments.authorized.v1"
	must(t, a.CreateTopic(ctx, name, client.TopicOptions{Partitions: 3, Configs: map[string]string{"retention.ms": "60000"}}))
	expectError(t, a.CreateTopic(ctx, name, client.TopicOptions{}), client.ErrExists)
	for _, bad := range []string{"", "..", "a b", "a/b/c", "__consumer_offsets"} {
		expectError(t, a.CreateTopic(ctx, bad, client.TopicOptions{}), client.ErrInvalidRequest)
	}
	expectError(t, a.DeleteTopic(ctx, "payments/.."), client.ErrInvalidRequest)
	info, err := a.DescribeTopic(ctx, name)
	if err != nil || info.Name != name || info.Partitions != 3 || info.Replicas != 1 || info.InMemory ||
		len(info.Overrides) != 1 || info.Configs["retention.ms"] != "60000" || info.Configs["cleanup.policy"] != "delete" {
		t.Errorf("got %+v, %v", info, err)
	}

	p, err := c.NewPublisher(client.Stream{Name: name}, client.PublisherOptions{})
	must(t, err)
	_, err = p.Publish(ctx, client.Record{Value: []byte("paid"), Shard: new(uint32)})
	must(t, errors.Join(err, p.Close(ctx)))
	page, err := c.Read(ctx, client.Stream{Namespace: "payments", Name: "authorized.v1"}, 0, client.ReadOptions{})
	if err != nil || len(page.Records) != 1 {
		t.Errorf("read %+v, %v", page, err)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+s.Addrs().Metrics+"/metrics", http.NoBody)
	must(t, err)
	resp, err := s.AdminConfig().HTTPClient.Do(req)
	must(t, err)
	text, err := io.ReadAll(resp.Body)
	must(t, errors.Join(err, resp.Body.Close()))
	if got := regexp.MustCompile(`felix_topic_.*topic="`+name+`"} [1-9]`).FindAll(text, -1); len(got) != 4 {
		t.Errorf("want four positive metrics of the topic, got %q", got)
	}

	must(t, a.DeleteTopic(ctx, name))
	expectError(t, a.DeleteTopic(ctx, name), client.ErrNotFound)
	_, err = a.DescribeTopic(ctx, name)
	expectError(t, err, client.ErrNotFound)
}

func TestAdminManagesCache(t *testing.T) {
	s := startServer(t)
	a, ctx := s.admin(), testContext(t)
	options := client.CacheOptions{Shards: 2, InMemory: true}
	must(t, a.CreateCache(ctx, "web.sessions", options))
	expectError(t, a.CreateCache(ctx, "web.sessions", options), client.ErrExists)
	expectError(t, a.CreateCache(ctx, "default/web.sessions", client.CacheOptions{}), client.ErrExists)
	want := client.CacheInfo{
		Name: "web.sessions", Shards: 2, Replicas: 1, Consistency: "Leader", InMemory: true, Routing: "hash_tag",
	}
	if got, err := a.DescribeCache(ctx, want.Name); err != nil || got != want {
		t.Errorf("got %+v, %v", got, err)
	}
	_, err := s.connect().Cache(want.Name).Get(ctx, "k")
	expectError(t, err, client.ErrCacheMiss)
	must(t, a.DeleteCache(ctx, want.Name))
	_, err = a.DescribeCache(ctx, want.Name)
	expectError(t, err, client.ErrNotFound)
}

func TestAdminRepeatsChangeOnlyIfItWasNotSent(t *testing.T) {
	s, ctx := startServer(t), testContext(t)
	must(t, s.admin("http://127.0.0.1:1").CreateTopic(ctx, "orders", client.TopicOptions{}))
	broken := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer broken.Close()
	expectError(t, s.admin(broken.URL).DeleteTopic(ctx, "orders"), client.ErrOutcomeUnknown)
	_, err := s.admin(broken.URL).DescribeTopic(ctx, "orders")
	must(t, err)
}

func TestMissingNameIsReportedWithinASecond(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c, ctx, missing := startServer(t).connect(), testContext(t), client.Stream{Name: "shop.missing"}
		p, err := c.NewPublisher(missing, client.PublisherOptions{})
		must(t, err)
		for name, call := range map[string]func() (any, error){
			"publish":   func() (any, error) { return p.Publish(ctx, client.Record{}) },
			"subscribe": func() (any, error) { return c.Subscribe(ctx, missing, client.SubscribeOptions{}) },
			"read":      func() (any, error) { return c.Read(ctx, missing, 0, client.ReadOptions{}) },
			"poll":      func() (any, error) { return c.Queue(missing, "workers").Poll(ctx, 0, client.PollOptions{}) },
			"get":       func() (any, error) { return c.Cache("missing").Get(ctx, "k") },
		} {
			start := time.Now()
			if _, err := call(); !errors.Is(err, client.ErrNotFound) || time.Since(start) >= time.Second {
				t.Errorf("%s: got %v after %v", name, err, time.Since(start))
			}
		}
	})
}

func TestAdminCreatesChangesAndListsTopics(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s, ctx := startServer(t), testContext(t)
		admin, c := s.admin(), s.connect()
		unlimited := map[string]string{"retention.ms": "-1"}
		must(t, errors.Join(
			admin.CreateTopic(ctx, "orders", client.TopicOptions{Configs: map[string]string{"retention.bytes": "9000000"}}),
			admin.CreateTopic(ctx, "payments", client.TopicOptions{Partitions: 6, Routing: "modulo", Configs: unlimited}),
			admin.CreateTopic(ctx, "fleet.positions", client.TopicOptions{InMemory: true, Partitions: 2}),
			admin.AddPartitions(ctx, "orders", 3),
			admin.AlterTopicConfigs(ctx, "orders", unlimited, "retention.bytes"),
		))
		for _, name := range []string{"orders", "payments"} {
			info, err := admin.DescribeTopic(ctx, name)
			if err != nil || info.Configs["retention.ms"] != "-1" || info.Overrides["retention.bytes"] != "" {
				t.Errorf("%s: got %v, %v", name, info.Overrides, err)
			}
		}
		topics, err := admin.ListTopics(ctx)
		must(t, err)
		var got []string
		for _, info := range topics {
			got = append(got, fmt.Sprint(info.Name, " ", info.Partitions, " ", info.Routing, " ", info.InMemory))
		}
		if want := []string{"fleet.positions 2 murmur2 true", "orders 3 murmur2 false", "payments 6 modulo false"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		for i := range 20 {
			key, payments := fmt.Append(nil, "key-", i), client.Stream{Name: "payments"}
			published, err1 := c.ShardOf(ctx, payments, key)
			committed, err2 := c.EntityShardOf(ctx, payments, key)
			if must(t, errors.Join(err1, err2)); published != committed {
				t.Errorf("%s is published to shard %d, and committed to %d", key, published, committed)
			}
		}
		for name, err := range map[string]error{
			"fewer partitions": admin.AddPartitions(ctx, "orders", 2),
			"fixed partitions": admin.AddPartitions(ctx, "payments", 7),
			"unknown config":   admin.AlterTopicConfigs(ctx, "orders", nil, "retention"),
			"invalid value":    admin.AlterTopicConfigs(ctx, "orders", map[string]string{"retention.ms": "soon"}),
			"in-memory config": admin.AlterTopicConfigs(ctx, "fleet.positions", unlimited),
			"unknown routing":  admin.CreateTopic(ctx, "x", client.TopicOptions{Routing: "random"}),
			"unknown level":    admin.CreateTopic(ctx, "x", client.TopicOptions{Consistency: "All"}),
		} {
			if !errors.Is(err, client.ErrInvalidRequest) {
				t.Errorf("%s: got %v", name, err)
			}
		}
		err = admin.CreateTopic(ctx, "fleet.positions", client.TopicOptions{InMemory: true, Partitions: 2})
		if !errors.Is(err, client.ErrExists) {
			t.Errorf("got %v for an existing topic", err)
		}

		must(t, admin.CreateCache(ctx, "fleet/kv", client.CacheOptions{Routing: "modulo", Consistency: "Leader", DisplayName: "Cars"}))
		want := client.CacheInfo{Name: "fleet/kv", Shards: 1, Replicas: 1, Consistency: "Leader", Routing: "modulo", DisplayName: "Cars"}
		if caches, err := admin.ListCaches(ctx, "fleet"); err != nil || !slices.Equal(caches, []client.CacheInfo{want}) {
			t.Errorf("got %+v, %v", caches, err)
		}
	})
}

func TestTopicOfAnyRoutingHasQuorumWithThreeReplicas(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		admin := (&testServer{Server: servertest.StartCluster(t, 3).Nodes[0], t: t}).admin()
		for _, routing := range []string{"murmur2", "jump-hash"} {
			for level, want := range map[string]string{"": "Quorum", "auto": "Quorum", "Leader": "Leader"} {
				must(t, admin.CreateTopic(testContext(t), routing+level, client.TopicOptions{Routing: routing, Consistency: level}))
				if info, err := admin.DescribeTopic(testContext(t), routing+level); err != nil || info.Consistency != want {
					t.Errorf("%s: got %+v, %v, want %s", routing, info, err, want)
				}
			}
		}
	})
}
