package integration

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"testing"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
)

// connectAsUser creates a user with the given permissions, as pairs of an action and an object, and connects.
func (s *testServer) connectAsUser(name string, permissions ...[2]string) *client.Client {
	var user struct{ Secret string }
	must(s.t, json.Unmarshal(s.CallAPI(http.MethodPost, tenantPath+"/users", map[string]any{"name": name}), &user))
	for _, p := range permissions {
		s.CallAPI(http.MethodPost, tenantPath+"/rbac/policies",
			map[string]any{"subject": "user:" + name, "action": p[0], "object": p[1]})
	}
	api := s.AdminConfig()
	token, err := client.NewRenewingToken(client.Credentials{
		URLs: api.URLs, HTTPClient: api.HTTPClient, User: name, Secret: client.StaticToken(user.Secret),
	})
	must(s.t, err)
	return s.connect(func(cfg *client.Config) { cfg.Token = token })
}

func errorOf[T any](_ T, err error) error { return err }

func firstError[T any](seq func(func(T, error) bool)) error {
	for _, err := range seq {
		return err
	}
	return nil
}

// callEverything calls c for a stream and a cache of the given name. It returns the errors by required permission.
func callEverything(ctx context.Context, t *testing.T, c *client.Client, name string) map[string][]error {
	stream, cache, v := client.Stream{Name: name}, c.Cache(name), []byte("v")
	q := c.Queue(stream, "g")
	p, err := c.NewPublisher(stream, client.PublisherOptions{})
	must(t, err)
	return map[string][]error{
		"stream.publish": {
			errorOf(p.Publish(ctx, client.Record{Value: v})), errorOf(c.PublishIf(ctx, stream, 0, nil, v)),
			errorOf(c.Commit(ctx, stream, client.Commit{EntityKey: v, Event: v})),
			errorOf(c.SetSchedule(ctx, stream, client.Schedule{Name: "s", Cron: "0 0 1 1 *"})),
			errorOf(c.DeleteSchedule(ctx, stream, "s")),
		},
		"stream.subscribe": {
			errorOf(c.Subscribe(ctx, stream, client.SubscribeOptions{})),
			errorOf(c.Subscribe(ctx, stream, client.SubscribeOptions{Shards: []uint32{0}})),
			errorOf(c.Bounds(ctx, stream, 0)), errorOf(c.State(ctx, stream, v, "k")),
			errorOf(c.Schedule(ctx, stream, "s")), errorOf(allSchedules(ctx, c, stream, 0)),
		},
		"group.consume": {errorOf(q.Poll(ctx, 0, client.PollOptions{})), q.Ack(ctx, client.Job{}), <-startWork(ctx, q)},
		"group.manage":  {errorOf(q.Delete(ctx, 0))},
		"cache.read": {
			errorOf(cache.Get(ctx, "k")), firstError(cache.Watch(ctx, "k", client.WatchOptions{})),
			firstError(cache.Scan(ctx, "", client.ScanOptions{})),
		},
		"cache.write": {cache.Put(ctx, "k", v, 0)},
		"cache.read and cache.write": {
			errorOf(cache.Transact(ctx, client.OpGet("k"), client.OpDelete("k"))),
			errorOf(cache.Add(ctx, "k", 1)),
			errorOf(cache.Transact(ctx, client.OpAddUpTo("k", 1, 1, 0))),
		},
	}
}

func TestErrorsNameTheObjectAndThePermission(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s, ctx := startServer(t), testContext(t)
		s.CreateStream("orders", 1)
		must(t, s.admin().CreateCache(ctx, "orders", client.CacheOptions{}))
		nobody := s.connectAsUser("nobody", [2]string{"stream.publish", "stream:default/default/other"})
		// This user's lookups succeed, so the requests themselves are denied.
		viewer := s.connectAsUser("viewer", [2]string{"node.view", "cluster:*"})
		for _, test := range []struct {
			c    *client.Client
			name string
		}{{nobody, "orders"}, {nobody, "missing"}, {viewer, "orders"}} {
			for permission, errs := range callEverything(ctx, t, test.c, test.name) {
				for _, err := range errs {
					if !errors.Is(err, client.ErrForbidden) {
						t.Errorf("%s: got %v, want ErrForbidden", permission, err)
					}
					expectErrorText(t, err, "requires permission "+permission+" on ")
					expectErrorText(t, err, test.name)
				}
			}
		}
		expectErrorText(t, errorOf(nobody.Owners(ctx, client.Stream{Name: "shop.orders"})),
			"requires a permission on stream:default/shop/orders")
		for permission, errs := range callEverything(ctx, t, s.connect(), "missing") {
			for _, err := range errs {
				expectNotFound(t, permission, err)
				expectErrorText(t, err, " missing")
			}
		}
	})
}

func TestDenialOfDescribeOnAGroupHidesItsQueueButStopsNoWorker(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s, ctx := startServer(t), testContext(t)
		s.CreateStream("orders", 1)
		c := s.connectAsUser("worker", [2]string{"group.consume", "stream:default/default/orders"},
			[2]string{"deny kafka.describe", "kafka-group:default/hidden"})
		for group, want := range map[string]error{"hidden": client.ErrForbidden, "other": nil} {
			q := c.Queue(client.Stream{Name: "orders"}, group)
			must(t, errorOf(q.Poll(ctx, 0, client.PollOptions{})))
			_, _, jobsErr := q.Jobs(ctx, 0, client.JobsOptions{})
			for _, err := range []error{errorOf(q.Describe(ctx, 0)), errorOf(q.DeadLetters(ctx, 0)), jobsErr} {
				if !errors.Is(err, want) {
					t.Errorf("%s: got %v, want %v", group, err, want)
				}
			}
			if _, err := q.Job(ctx, 0, 0); errors.Is(err, client.ErrForbidden) != (want != nil) {
				t.Errorf("%s: one job: got %v, want %v", group, err, want)
			}
		}
	})
}
