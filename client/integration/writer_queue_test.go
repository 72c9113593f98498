package integration

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/client/internal/testhook"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

// A record that may have been written must not be resent under a new producer ID, which would defeat deduplication.
func TestProducerResetDoesNotDuplicate(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		reject := false
		f.onPublish = func(n int, p *wire.BinaryPublish) publishFault {
			switch {
			case n == 0:
				return publishFault{noAck: true} // stored but not acknowledged
			case n == 1:
				reject = true
				return publishFault{disconnect: true, apply: true} // stored, then disconnected
			case reject:
				return publishFault{reject: overloadedResponse(p.RequestID)} // for longer than DeliveryTimeout
			}
			return publishFault{}
		}
		c := f.connect()
		ctx := testContext(t)
		p, err := c.NewPublisher(testStream, client.PublisherOptions{Ack: client.AckMessage})
		must(t, err)
		out := newPublishResults()
		first := out.callback(0)
		must(t, p.PublishAsync(ctx, client.Record{Value: []byte("a")}, func(a client.Ack, err error) {
			f.withLock(func() { reject = false })
			first(a, err)
		}))
		must(t, p.PublishAsync(ctx, client.Record{Value: []byte("b")}, out.callback(1)))
		must(t, p.Close(ctx))
		for i := range 2 {
			if err := out.errs[i]; err != nil && (!errors.Is(err, client.ErrOutcomeUnknown) || client.Retryable(err)) {
				t.Errorf("record %d is stored; retryable is %v: %v", i, client.Retryable(err), err)
			}
		}
		if got := f.stored(); !slices.Equal(got, []string{"a", "b"}) {
			t.Errorf("stored %v", got)
		}
	})
}

// An error without a retry class may follow a write, so the batch's sequence number must not be reused.
func TestErrorWithoutClassHasUnknownOutcome(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		for _, g := range []client.Guarantee{client.Idempotent, client.AtLeastOnce, client.AtMostOnce} {
			f := newFakeServer(t, "n1")
			f.onPublish = func(n int, p *wire.BinaryPublish) publishFault {
				if n > 0 {
					return publishFault{}
				}
				f.applyLocked(p)
				return publishFault{reject: &wire.PublishError{
					RequestID: p.RequestID,
					Failure:   wire.Failure{Message: "no quorum in time"},
				}}
			}
			p, err := f.connect().NewPublisher(testStream, client.PublisherOptions{Guarantee: g})
			must(t, err)
			ctx := testContext(t)
			if _, err := p.Publish(ctx, client.Record{Value: []byte("a")}); !errors.Is(err, client.ErrOutcomeUnknown) ||
				client.Retryable(err) {
				t.Errorf("guarantee %d: got %v, want an unknown outcome", g, err)
			}
			_, err = p.Publish(ctx, client.Record{Value: []byte("b")})
			must(t, err)
			if got := f.stored(); !slices.Equal(got, []string{"a", "b"}) {
				t.Errorf("guarantee %d: stored %v", g, got)
			}
			must(t, p.Close(ctx))
		}
	})
}

// After a not_leader error without an address, the publisher looks up the new leader.
func TestMovedWithoutAddress(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		for _, g := range []client.Guarantee{client.Idempotent, client.AtLeastOnce, client.AtMostOnce} {
			n1, n2 := newFakeServer(t, "n1"), newFakeServer(t, "n2")
			moved := false
			n1.onPublish = func(_ int, p *wire.BinaryPublish) publishFault {
				if !moved {
					return publishFault{}
				}
				return publishFault{reject: &wire.PublishError{
					RequestID: p.RequestID, Failure: wire.Failure{Message: "moved", Code: "not_leader", Retry: "redirect"},
				}}
			}
			c, ctx := n1.connect(), testContext(t)
			must(t, testhook.Dial(ctx, c, n2.addr))
			p, err := c.NewPublisher(testStream, client.PublisherOptions{Guarantee: g})
			must(t, err)
			_, err = p.Publish(ctx, client.Record{Value: []byte("a")})
			must(t, err)
			owners := []wire.ShardOwner{{Shard: 0, NodeID: "n2", Addr: n2.addr}}
			n1.withLock(func() { moved, n1.owners = true, owners })
			n2.withLock(func() { n2.owners = owners })
			_, err = p.Publish(ctx, client.Record{Value: []byte("b")})
			if g == client.AtMostOnce {
				if !client.Retryable(err) {
					t.Errorf("got %v", err)
				}
				_, err = p.Publish(ctx, client.Record{Value: []byte("b")})
			}
			must(t, err)
			if got := n2.stored(); !slices.Equal(got, []string{"b"}) {
				t.Errorf("guarantee %d: the new leader has stored %v", g, got)
			}
			must(t, p.Close(ctx))
		}
	})
}

// closeTwice calls closeFn twice concurrently and checks that both calls block until it closes release.
func closeTwice(t *testing.T, closeFn func() error, release chan struct{}) {
	t.Helper()
	closed := make(chan error, 2)
	for range 2 {
		go func() { closed <- closeFn() }()
	}
	select {
	case err := <-closed:
		t.Errorf("Close returned early: %v", err)
		closed <- err
	case <-time.After(time.Second):
	}
	close(release)
	must(t, <-closed)
	must(t, <-closed)
}

// An AckNone publisher discovers a leader change by itself, without discarding data sent to the old leader.
func TestAckNoneFollowsLeaderChange(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		n1, n2 := newFakeServer(t, "n1"), newFakeServer(t, "n2")
		c, ctx := n1.connect(), testContext(t)
		must(t, testhook.Dial(ctx, c, n2.addr))
		p, err := c.NewPublisher(testStream, client.PublisherOptions{Guarantee: client.AtMostOnce, Ack: client.AckNone})
		must(t, err)
		_, err = p.Publish(ctx, client.Record{Value: []byte("first")})
		must(t, err)
		owners := []wire.ShardOwner{{Shard: 0, NodeID: "n2", Addr: n2.addr}}
		n1.withLock(func() { n1.owners = owners })
		n2.withLock(func() { n2.owners = owners })
		n, start := 1, time.Now()
		testutil.Eventually(t, "the route is refreshed", func() bool {
			_, err := p.Publish(ctx, client.Record{Value: fmt.Append(nil, n)})
			must(t, err)
			n++
			return len(n2.stored()) > 0
		})
		if got := time.Since(start); got < ackNoneRouteTTL || got > ackNoneRouteTTL+time.Second {
			t.Errorf("followed the leader after %v, want %v", got, ackNoneRouteTTL)
		}
		must(t, p.Close(ctx))
		testutil.Eventually(t, "all records are stored", func() bool { return len(n1.stored())+len(n2.stored()) == n })
	})
}

func TestRedirectToHostNameIsFollowed(t *testing.T) {
	first, second := newFakeServer(t, "n1"), newFakeServer(t, "n2")
	_, port, err := net.SplitHostPort(second.addr)
	must(t, err)
	first.onPublish = func(n int, p *wire.BinaryPublish) publishFault {
		if n == 0 {
			return publishFault{reject: &wire.PublishRefused{
				RequestID: p.RequestID, Reason: wire.RefusedNotLeader,
				NodeID: "n2", Addr: "localhost:" + port,
			}}
		}
		return publishFault{}
	}
	if out := publishAll(t, first.connect(), 3, client.PublisherOptions{}); len(out.errs) != 0 ||
		len(second.stored()) == 0 {
		t.Errorf("%v failed, %d and %d stored", out.errs, len(first.stored()), len(second.stored()))
	}
}

// The delivery timeout fires while a record waits for an acknowledgement, a retry delay or a reconnect.
func TestDeliveryTimeoutInterruptsEveryWait(t *testing.T) {
	for _, tc := range []struct {
		name       string
		publish    func(p *wire.BinaryPublish) publishFault
		serverDown bool // stop the server before publishing
		unknown    bool
	}{
		{"no_ack", func(*wire.BinaryPublish) publishFault { return publishFault{noAck: true} }, false, true},
		{"retry_after", func(p *wire.BinaryPublish) publishFault {
			return publishFault{reject: &wire.PublishError{RequestID: p.RequestID, Failure: wire.Failure{
				Message: "full", Code: "overloaded", Retry: "retry_after", RetryAfterMillis: wire.Some[uint64](3_600_000),
			}}}
		}, false, false},
		{"connection", nil, true, false},
	} {
		for _, g := range []client.Guarantee{client.Idempotent, client.AtLeastOnce} {
			memnet.Run(t, fmt.Sprintf("%s_%d", tc.name, g), func(t *testing.T) {
				f := newFakeServer(t, "n1")
				c := f.connect(func(cfg *client.Config) {
					if tc.serverDown {
						cfg.BackoffMin, cfg.BackoffMax = time.Hour, time.Hour
					}
				})
				ctx := testContext(t)
				p, err := c.NewPublisher(testStream, client.PublisherOptions{Guarantee: g, AckTimeout: time.Hour})
				must(t, err)
				_, err = p.Publish(ctx, client.Record{Value: []byte("0")})
				must(t, err)
				f.withLock(func() { f.onPublish = func(_ int, p *wire.BinaryPublish) publishFault { return tc.publish(p) } })
				if tc.serverDown {
					f.disconnect()
					f.stopTCP()
					must(t, f.tr.Close())
					// This record may be sent before the client notices the disconnect.
					_, err = p.Publish(ctx, client.Record{Value: []byte("1")})
					if !errors.Is(err, client.ErrDeliveryTimeout) {
						t.Errorf("got %v", err)
					}
				}
				for range 2 {
					start := time.Now()
					_, err = p.Publish(ctx, client.Record{Value: []byte("1")})
					var grace time.Duration
					if tc.serverDown {
						grace = time.Second // the random backoff can start a reconnect just before the deadline
					}
					if late := time.Since(start) - deliveryTimeout; late < 0 || late > grace {
						t.Errorf("failed %v after the deadline, want 0 to %v", late, grace)
					}
					if !errors.Is(err, client.ErrDeliveryTimeout) ||
						errors.Is(err, client.ErrOutcomeUnknown) != tc.unknown || client.Retryable(err) == tc.unknown {
						t.Errorf("got %v", err)
					}
				}
				must(t, p.Close(ctx))
			})
		}
	}
}
