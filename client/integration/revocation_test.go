package integration

import (
	"context"
	"encoding/json"
	"errors"
	"iter"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

const tenantPath = "/v1/tenants/default"

// application is a user's client with one of each long-running activity.
type application struct {
	t      *testing.T
	admin  *servertest.Server
	name   string
	secret atomic.Value

	publisher *client.Publisher
	cache     *client.Cache
	queue     *client.Queue
	sub       *client.Subscription
	watch     func() (client.CacheEvent, error, bool)
	steps     int64
}

// startApplication creates a user, a stream and a cache with the same name.
func startApplication(ctx context.Context, t *testing.T, s *servertest.Server, cfg client.Config, name string) *application {
	a := &application{t: t, admin: s, name: name}
	stream := s.CreateStream(name, 1)
	s.CallAPI("POST", tenantPath+"/namespaces/default/caches", map[string]string{"cache": name})
	a.newSecret("/users", apitypes.CreateUserRequest{Name: name, Roles: []string{"role:app"}})
	var err error
	cfg.Token, err = client.NewRenewingToken(client.Credentials{
		URLs: []string{"http://127.0.0.1:1", "http://" + s.Addrs().API}, User: name,
		HTTPClient: s.AdminConfig().HTTPClient,
		Secret:     client.TokenFunc(func(context.Context) (string, error) { return a.secret.Load().(string), nil }),
	})
	must(t, err)
	c, err := client.Connect(ctx, cfg)
	must(t, err)
	t.Cleanup(func() { must(t, c.Close()) })
	a.cache, a.queue = c.Cache(name), c.Queue(stream, "g")
	a.publisher, err = c.NewPublisher(stream, client.PublisherOptions{})
	must(t, err)
	a.sub, err = c.Subscribe(ctx, stream, client.SubscribeOptions{})
	must(t, err)
	next, stop := iter.Pull2(a.cache.Watch(ctx, "k", client.WatchOptions{Current: true}))
	t.Cleanup(stop)
	a.watch = next
	a.step(ctx, t)
	return a
}

func (a *application) newSecret(path string, body any) {
	var out apitypes.UserSecret
	must(a.t, json.Unmarshal(a.admin.CallAPI("POST", tenantPath+path, body), &out))
	a.secret.Store(out.Secret)
}

// retryUnknown repeats a write whose outcome a leadership change has made unknown.
func retryUnknown(ctx context.Context, write func() error) error {
	for {
		if err := write(); !errors.Is(err, client.ErrOutcomeUnknown) || ctx.Err() != nil {
			return err
		}
	}
}

// step writes a value to the stream and the cache, and checks that the subscription and the watch deliver it.
func (a *application) step(ctx context.Context, t *testing.T) {
	t.Helper()
	a.steps++
	value := []byte{byte(a.steps)}
	_, err := a.publisher.Publish(ctx, client.Record{Value: value})
	must(t, errors.Join(err, retryUnknown(ctx, func() error { return a.cache.Put(ctx, "k", value, 0) })))
	if e, err := a.sub.Next(ctx); err != nil || e.Value[0] != value[0] {
		t.Fatalf("step %d: the subscription returned %+v, %v", a.steps, e, err)
	}
	for e := (client.CacheEvent{}); string(e.Value) != string(value); must(t, err) {
		e, err, _ = a.watch()
	}
	_, err = a.queue.Describe(ctx, 0)
	must(t, err)
}

// expectEnd calls revoke while a long poll is waiting, and checks that every activity fails with want.
func (a *application) expectEnd(ctx context.Context, t *testing.T, want error, revoke func()) {
	var wg sync.WaitGroup
	for name, activity := range map[string]func() error{
		"subscription": func() error { _, err := a.sub.Next(ctx); return err },
		"watch":        func() error { _, err, _ := a.watch(); return err },
		"poll":         func() error { _, err := a.queue.Poll(ctx, 0, client.PollOptions{Wait: time.Hour}); return err },
	} {
		wg.Go(func() {
			var err error
			for err == nil {
				err = retryUnknown(ctx, activity)
			}
			if !errors.Is(err, want) {
				t.Errorf("%s of %s: got %v, want %v", name, a.name, err, want)
			}
		})
	}
	revoke()
	wg.Wait()
	testutil.Eventually(t, "writes are rejected", func() bool {
		_, err := a.publisher.Publish(ctx, client.Record{Value: []byte("x")})
		return errors.Is(err, want) && errors.Is(a.cache.Put(ctx, "k", []byte("x"), 0), want)
	})
}

func TestRevocationReachesOpenConnections(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		core, logs := observer.New(zap.InfoLevel)
		c := servertest.StartCluster(t, 3, servertest.WithLogger(zap.New(core)))
		ctx, cancel := context.WithTimeout(memnet.Context(t), 100*time.Second)
		defer cancel()
		s := c.Nodes[2]
		s.CallAPI("POST", tenantPath+"/rbac/policies",
			apitypes.Policy{Subject: "role:app", Action: "ns.manage", Object: "namespace:default/default"})
		rotated := startApplication(ctx, t, s, c.ClientConfig(), "rotated")
		demoted := startApplication(ctx, t, s, c.ClientConfig(), "demoted")

		rotated.newSecret("/users/rotated/secrets", nil)
		s.CallAPI("DELETE", tenantPath+"/users/rotated/secrets/previous", nil)
		rotated.step(ctx, t)
		demoted.expectEnd(ctx, t, client.ErrForbidden, func() {
			s.CallAPI("DELETE", tenantPath+"/rbac/groupings", apitypes.Grouping{User: "user:demoted", Role: "role:app"})
		})
		rotated.step(ctx, t)
		rotated.expectEnd(ctx, t, client.ErrUnauthenticated, func() { s.CallAPI("DELETE", tenantPath+"/users/rotated", nil) })

		native := logs.FilterField(zap.String("protocol", "native"))
		for message, user := range map[string]string{"permission denied": "demoted", "authentication failed": "rotated"} {
			if native.FilterMessage(message).FilterField(zap.String("principal", "user:"+user)).Len() == 0 {
				t.Errorf("the audit log has no %q for %s", message, user)
			}
		}
	})
}

func TestKafkaDenialEndsANativeSubscription(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c := servertest.StartCluster(t, 3)
		ctx, cancel := context.WithTimeout(memnet.Context(t), 100*time.Second)
		defer cancel()
		add := func(subject, action, object string) {
			c.Nodes[2].CallAPI("POST", tenantPath+"/rbac/policies",
				apitypes.Policy{Subject: subject, Action: action, Object: object})
		}
		add("role:app", "ns.manage", "namespace:default/default")
		add("user:*", "deny kafka.all from 192.0.2.1", "kafka-topic:default/*")
		a := startApplication(ctx, t, c.Nodes[2], c.ClientConfig(), "app")
		add("user:*", "deny kafka.all from 127.0.0.0/8", "kafka-topic:default/a*")
		if _, err := a.sub.Next(ctx); !errors.Is(err, client.ErrForbidden) {
			t.Errorf("subscription: got %v, want %v", err, client.ErrForbidden)
		}
		testutil.Eventually(t, "publishes are rejected", func() bool {
			_, err := a.publisher.Publish(ctx, client.Record{Value: []byte("x")})
			return errors.Is(err, client.ErrForbidden)
		})
	})
}
