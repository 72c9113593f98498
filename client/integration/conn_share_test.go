package integration

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

// moreThanOneConnection exceeds the request streams that a server allows on a connection. Over TCP, it also exceeds
// the sockets that a test server allows to one user.
const moreThanOneConnection = 1100

func TestWatchesOutnumberTheEventStreamsOfAConnection(t *testing.T) {
	withCache(t, 5, func(t *testing.T, s *testServer, _ *client.Cache) {
		ctx, dials := testContext(t), make(chan string, 100)
		c := s.connect(func(cfg *client.Config) {
			cfg.SubscriptionsPerConnection = 2
			cfg.OnConnection = func(addr string, _ error) { dials <- addr }
		})
		stream := s.createStream("orders", 1, true)
		for range 3 {
			var err error
			for _, err = range c.Cache("c").Watch(ctx, "", client.WatchOptions{Prefix: true}) {
				if err == nil { // all shards are watched
					var sub *client.Subscription
					sub, err = c.Subscribe(ctx, stream, client.SubscribeOptions{})
					must(t, err)
					must(t, sub.Close())
				}
				break
			}
			must(t, err)
		}
		if len(dials) != 4 {
			t.Errorf("the client made %d connections, want one for requests and three that are reused for events", len(dials))
		}
	})
}

func TestPublishersOutnumberTheStreamsOfAConnection(t *testing.T) {
	testutil.RequireQUIC(t)
	memnet.Test(t, func(t *testing.T) {
		s, ctx := startServer(t), testContext(t)
		c, stream := s.connect(), s.createStream("orders", 1, false)
		for i := range moreThanOneConnection {
			p, err := c.NewPublisher(stream, client.PublisherOptions{Guarantee: client.AtLeastOnce})
			must(t, err)
			if _, err := p.Publish(ctx, client.Record{Value: []byte("v")}); err != nil {
				t.Fatalf("publisher %d: %v", i, err)
			}
		}
	})
}

func TestWaitingPollsLeaveStreamsForOtherRequests(t *testing.T) {
	testutil.RequireQUIC(t)
	for _, named := range []bool{false, true} {
		t.Run(fmt.Sprint("named=", named), func(t *testing.T) {
			memnet.Test(t, func(t *testing.T) {
				s := startServer(t)
				c := s.connect()
				idle, other := c.Queue(s.createStream("idle", 1, true), "g"), s.createStream("other", 1, true)
				var polls sync.WaitGroup
				defer polls.Wait()
				ctx, cancel := context.WithCancel(testContext(t))
				defer cancel()
				must(t, idle.Join(ctx, 0))
				for i := range moreThanOneConnection {
					o := client.PollOptions{Wait: 20 * time.Second}
					if named {
						o.Consumer = fmt.Sprint("worker-", i)
					}
					polls.Go(func() {
						if _, err := idle.Poll(ctx, 0, o); ctx.Err() == nil {
							t.Errorf("poll %d ended early: %v", i, err)
						}
					})
				}
				time.Sleep(5 * time.Second)
				start := time.Now()
				_, err := c.Commit(ctx, other, testCommit)
				if waited := time.Since(start); err != nil || waited > time.Second {
					t.Errorf("a request took %v: %v", waited, err)
				}
			})
		})
	}
}

func TestNamedConsumerKeepsItsClaimsWhenItsConnectionFills(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s := startServer(t)
		c, stream := s.connect(), s.createStream("jobs", 1, true)
		var polls sync.WaitGroup
		defer polls.Wait()
		ctx, cancel := context.WithCancel(testContext(t))
		defer cancel()
		publishJobs(t, c, stream, 1, 1)
		q, o := c.Queue(stream, "g"), client.PollOptions{Consumer: "worker", Wait: time.Second}
		jobs, err := q.Poll(ctx, 0, o)
		printed(t, "1 <nil>")(len(jobs), err)
		for range 300 {
			polls.Go(func() { _, _ = q.Poll(ctx, 0, client.PollOptions{Wait: 20 * time.Second}) })
		}
		synctest.Wait()
		jobs, err = q.Poll(ctx, 0, o)
		printed(t, "0 <nil>")(len(jobs), err)
	})
}
