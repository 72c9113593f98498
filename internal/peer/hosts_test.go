package peer_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/testutil"
)

// names is a name server whose records and delay a test can change.
type names struct {
	t *testing.T

	mu    sync.Mutex
	ips   map[string]string
	delay time.Duration
}

func newNames(t *testing.T, delay time.Duration) *names {
	n := &names{t: t, ips: map[string]string{}, delay: delay}
	memnet.Of(t).SetResolver(func(ctx context.Context, host string) ([]string, error) {
		n.mu.Lock()
		ip, delay := n.ips[host], n.delay
		n.mu.Unlock()
		if err := await.Sleep(ctx, delay); err != nil || ip == "" {
			return nil, &net.DNSError{Name: host, Err: "no such host"}
		}
		return []string{ip}, nil
	})
	return n
}

func (n *names) set(host, ip string, delay time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.ips[host], n.delay = ip, delay
}

// start runs a node at ip, which advertises its ID as its host name.
func (n *names) start(node ids.NodeID, cluster, ip string) *peer.Transport {
	n.t.Helper()
	ln, err := memnet.Of(n.t).Listen(n.t.Context(), "tcp", ip+":5001")
	testutil.Must(n.t, err)
	tr, err := peer.Serve(ln, peer.Options{
		Node: node, ClusterID: cluster, Advertise: string(node) + ":5001", AllowUnauthenticated: true,
		Network: memnet.Of(n.t),
	})
	testutil.Must(n.t, err)
	n.t.Cleanup(func() { _ = tr.Close() })
	tr.Handle("echo", echo)
	return tr
}

// dialB connects to node b within the two seconds that a caller such as Raft allows.
func dialB(t *testing.T, from *peer.Transport) error {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	c, err := from.Dial(ctx, "b", "b:5001", "echo")
	if err == nil {
		_ = c.Close()
	}
	return err
}

func TestLookupOutlivesTheDialThatStartedIt(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		dns := newNames(t, 0)
		a := dns.start("a", "", "127.0.0.1")
		dns.start("b", "", "127.0.0.2")
		dns.set("b", "127.0.0.2", 5*time.Second)
		for range 2 {
			if err := dialB(t, a); !network.IsLookupError(err) {
				t.Fatalf("got %v, want an error that names the lookup", err)
			}
		}
		testutil.Must(t, dialB(t, a))
	})
}

func TestCallNamesThePendingLookup(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		a := newNames(t, time.Hour).start("a", "", "127.0.0.1")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := a.Call(ctx, "b", "b:5001", "echo", nil); !network.IsLookupError(err) || !errors.Is(err, peer.ErrNotSent) {
			t.Errorf("got %v", err)
		}
	})
}

func TestPreviousAddressIsUsedUntilThereIsANewAnswer(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		dns := newNames(t, 0)
		a, b := dns.start("a", "one", "127.0.0.1"), dns.start("b", "one", "127.0.0.2")
		dns.set("a", "127.0.0.1", 0)
		dns.set("b", "127.0.0.2", 0)
		testutil.Must(t, dialB(t, a))

		dns.set("b", "", 0)
		testutil.Must(t, dialB(t, a))
		if got := a.Notices(); len(got) != 1 || !strings.Contains(got[0], "lookup b: no such host") {
			t.Errorf("got the notices %q", got)
		}
		dns.set("b", "", time.Hour)
		testutil.Must(t, dialB(t, a))

		// A node that was told of a wrong cluster would stop, although the address is only out of date.
		testutil.Must(t, b.Close())
		dns.start("b", "two", "127.0.0.2")
		dns.start("b", "one", "127.0.0.3")
		if err := dialB(t, a); !network.IsLookupError(err) || peer.IsMisconfigured(err) {
			t.Errorf("got %v, want the failed lookup as the cause", err)
		}

		dns.set("b", "127.0.0.3", 0)
		testutil.Within(t, time.Minute, func() error { return dialB(t, a) })
		if got := a.Notices(); got != nil {
			t.Errorf("got the notices %q", got)
		}
	})
}

func TestNodeThatHasConnectedCanBeDialedDuringAnOutage(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		dns := newNames(t, 0)
		a, b := dns.start("a", "", "127.0.0.1"), dns.start("b", "", "127.0.0.2")
		dns.set("b", "127.0.0.2", 0)
		_, err := b.Call(t.Context(), "a", "127.0.0.1:5001", "echo", nil)
		testutil.Must(t, err)
		synctest.Wait()
		dns.set("b", "", time.Hour)
		testutil.Must(t, dialB(t, a))
	})
}

func TestDuplicateIsFoundDespiteASlowLookup(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		dns := newNames(t, 0)
		dns.set("a", "127.0.0.1", 20*time.Second)
		original, duplicate := dns.start("a", "", "127.0.0.1"), dns.start("a", "", "127.0.0.2")
		testutil.Must(t, original.CheckAdvertisedAddr(t.Context()))
		if err := duplicate.CheckAdvertisedAddr(t.Context()); !errors.Is(err, peer.ErrDuplicateNode) {
			t.Errorf("got %v, want ErrDuplicateNode", err)
		}
	})
}
