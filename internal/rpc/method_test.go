package rpc

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"maps"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/peer/peertest"
	"github.com/felixlog/felix/internal/testcert"
)

var whoCalls = NewMethod[Empty, []byte]("Console.Certificate", Control)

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
		heartbeat := NewMethod[Empty, Empty]("Postgres.Ping", Liveness)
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
			o.BrokerMayDial = BrokerMayDial
			o.Credentials = &peer.Credentials{CAs: ca.Pool, Certificate: func() (*tls.Certificate, error) { return &cert.TLS, nil }}
		}))
	}
	server, controller, broker := start("s"), start("c"), start("b", peer.BrokerOnlyUnit)
	whoCalls.Handle(server, func(ctx context.Context, _ ids.NodeID, _ Empty) ([]byte, error) {
		return strconv.AppendBool(nil, FromBroker(ctx)), nil
	})
	for caller, want := range map[*Endpoint]string{controller: "false", broker: "true"} {
		if got, err := whoCalls.Call(t.Context(), caller, at("s"), Empty{}); string(got) != want {
			t.Errorf("FromBroker for %s: got %s, %v", caller.node, got, err)
		}
	}
	for _, name := range []string{"Backup.Read", "Controller.RemoveMember", "Raft.Join", "Not.InTheTable"} {
		request := append([]byte{byte(len(name))}, name...)
		if _, err := controller.call(t.Context(), at("s"), Control, request); !errors.Is(err, ErrNoHandler) {
			t.Errorf("%s from a controller: %v", name, err)
		}
		if _, err := broker.call(t.Context(), at("s"), Control, request); !errors.Is(err, errDenied) {
			t.Errorf("%s from a broker: %v", name, err)
		}
	}
}

func TestAccessListsExactlyTheMethods(t *testing.T) {
	unused := maps.Clone(access)
	for services, i := schema().Services(), 0; i < services.Len(); i++ {
		for methods, k := services.Get(i).Methods(), 0; k < methods.Len(); k++ {
			name := string(services.Get(i).Name() + "." + methods.Get(k).Name())
			if _, listed := access[name]; !listed {
				t.Errorf("decide in access.go whether a broker may call %s", name)
			}
			delete(unused, name)
		}
	}
	for name := range unused {
		if strings.Contains(name, ".") {
			t.Errorf("%s is not a method", name)
		}
	}
}
