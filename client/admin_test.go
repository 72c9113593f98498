package client_test

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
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
