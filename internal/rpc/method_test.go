package rpc

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/peer/peertest"
	"github.com/felixlog/felix/internal/testcert"
)

var whoCalls = NewMethod[Empty, []byte]("Console.Certificate", Control, AnyNode)

func nameCaller(_ context.Context, from ids.NodeID, _ Empty) ([]byte, error) {
	return []byte(from), nil
}

func block(ctx context.Context, _ ids.NodeID, _ Empty) ([]byte, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func at(node ids.NodeID) Target { return Target{ID: node, Addr: peertest.Addr(node)} }

// withPair runs test with the endpoints of the nodes "a" and "b".
func withPair(t *testing.T, test func(t *testing.T, a, b *Endpoint)) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.NewNetwork(t)
		test(t, NewEndpoint("a", network.Start("a")), NewEndpoint("b", network.Start("b")))
	})
}

func TestStandaloneNodeCallsItself(t *testing.T) {
	e := NewEndpoint("a", nil)
	whoCalls.Handle(e, nameCaller)
	if got, err := whoCalls.Call(t.Context(), e, at("a"), Empty{}); err != nil || string(got) != "a" {
		t.Errorf("got %q, %v", got, err)
	}
	if _, err := whoCalls.Call(t.Context(), e, at("b"), Empty{}); !errors.Is(err, ErrNotSent) {
		t.Errorf("another node: %v", err)
	}
}

func TestCallReportsWhetherTheHandlerMayHaveRun(t *testing.T) {
	withPair(t, func(t *testing.T, a, b *Endpoint) {
		for _, from := range []*Endpoint{a, b} {
			call := func() error {
				_, err := whoCalls.Call(t.Context(), from, at("b"), Empty{})
				return err
			}
			if err := call(); !errors.Is(err, ErrNoHandler) || !errors.Is(err, ErrNotSent) {
				t.Errorf("without a handler: %v", err)
			}
			time.AfterFunc(time.Second, whoCalls.Handle(b, block))
			if err := call(); !errors.Is(err, ErrNoResponse) {
				t.Errorf("stopped during the call: %v", err)
			}
		}
		whoCalls.Handle(b, func(context.Context, ids.NodeID, Empty) ([]byte, error) { return nil, ErrNotSent })
		if _, err := whoCalls.Call(t.Context(), a, at("b"), Empty{}); err == nil || errors.Is(err, ErrNotSent) {
			t.Errorf("the handler's own call failed: %v", err)
		}
	})
}

func TestBroadcastYieldsEveryNodeAndStopsEarly(t *testing.T) {
	withPair(t, func(t *testing.T, a, b *Endpoint) {
		whoCalls.Handle(a, nameCaller)
		whoCalls.Handle(b, nameCaller)
		got := map[ids.NodeID]string{}
		for r := range whoCalls.Broadcast(t.Context(), a, []Target{at("a"), at("b"), at("down")}, Empty{}) {
			got[r.From.ID] = string(r.Value) + errcode.Of(r.Err).String()
		}
		if want := map[ids.NodeID]string{"a": "aok", "b": "aok", "down": "internal"}; !maps.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		whoCalls.Handle(b, block)
		for r := range whoCalls.Broadcast(t.Context(), a, []Target{at("b"), at("a")}, Empty{}) {
			if r.From.ID == "a" {
				break // must not wait for b
			}
		}
	})
}

func TestFullLaneDoesNotDelayOtherLanes(t *testing.T) {
	withPair(t, func(t *testing.T, a, b *Endpoint) {
		heartbeat := NewMethod[Empty, Empty]("Postgres.Ping", Liveness, AnyNode)
		heartbeat.Handle(b, func(context.Context, ids.NodeID, Empty) (Empty, error) { return Empty{}, nil })
		whoCalls.Handle(b, block)
		for range 1100 { // more than a connection may have in flight
			go whoCalls.Call(t.Context(), a, at("b"), Empty{})
		}
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, err := heartbeat.Call(ctx, a, at("b"), Empty{}); err != nil {
			t.Error(err)
		}
	})
}

func TestBrokerCertificateIsCheckedForEachCall(t *testing.T) {
	ca, network := testcert.NewCA(), peertest.NewNetwork(t)
	start := func(node ids.NodeID, units ...string) *Endpoint {
		cert := ca.Issue(x509.Certificate{
			Subject: pkix.Name{OrganizationalUnit: units}, DNSNames: []string{string(node)}, NotAfter: time.Now().Add(time.Hour),
		})
		return NewEndpoint(node, network.Start(node, func(o *peer.Options) {
			o.Credentials = &peer.Credentials{CAs: ca.Pool(), Certificate: func() (*tls.Certificate, error) { return &cert.TLS, nil }}
		}))
	}
	server, controller, broker := start("s"), start("c"), start("b", peer.BrokerOnlyUnit)
	for _, access := range []Access{AnyNode, ControllersOnly, AnyNode + 1} {
		NewMethod[Empty, []byte](whoCalls.name, Control, access).Handle(server, nameCaller)
		if _, err := whoCalls.Call(t.Context(), controller, at("s"), Empty{}); err != nil {
			t.Errorf("access %d, from a controller: %v", access, err)
		}
		_, err := whoCalls.Call(t.Context(), broker, at("s"), Empty{})
		if access == AnyNode && err != nil || access != AnyNode && !errors.Is(err, errDenied) {
			t.Errorf("access %d, from a broker: %v", access, err)
		}
	}
}
