package schemas

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/peer/peertest"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/internal/testcert"
	"github.com/felixlog/felix/metadata"
)

func TestOnlyBrokersForwardCredentials(t *testing.T) {
	client := identity(t, "t", "schema.read:subject:t/a*", "schema.write:subject:t/b")
	client.Incarnation, client.Address = 7, netip.MustParseAddr("192.0.2.1")
	credential := metadata.ClientCredential{User: "u", ClientKey: "secret"}
	identify := func(context.Context, string, metadata.ClientCredential) (*auth.Identity, error) { return client, nil }

	ca, network := testcert.NewCA(), peertest.NewNetwork(t)
	start := func(node ids.NodeID, units ...string) *Service {
		cert := ca.Issue(x509.Certificate{
			Subject: pkix.Name{OrganizationalUnit: units}, DNSNames: []string{string(node)},
			NotAfter: time.Now().Add(time.Hour),
		})
		load := func() (*tls.Certificate, error) { return &cert.TLS, nil }
		peers := network.Start(node, func(o *peer.Options) {
			o.BrokerMayDial, o.Credentials = rpc.BrokerMayDial, &peer.Credentials{CAs: ca.Pool, Certificate: load}
		})
		return &Service{opts: Options{RPC: rpc.NewEndpoint(node, peers), Identify: identify}}
	}
	leader, controller, broker := start("l", peer.BrokerOnlyUnit), start("c"), start("b", peer.BrokerOnlyUnit)
	executeMethod.Handle(leader.opts.RPC, func(ctx context.Context, _ ids.NodeID, req request) (response, error) {
		got, err := leader.identify(ctx, &req)
		if err == nil && !reflect.DeepEqual(got, client) {
			t.Errorf("the leader sees another identity: %+v", req.Verified)
		}
		return response{Body: []byte(req.Credential.ClientKey)}, err
	})
	send := func(author, sender *Service) (response, error) {
		var req request
		author.setClient(&req, client, credential)
		return executeMethod.Call(t.Context(), sender.opts.RPC, rpc.Target{ID: "l", Addr: peertest.Addr("l")}, req)
	}
	for sender, want := range map[*Service]string{controller: "", broker: "secret"} {
		if got, err := send(sender, sender); err != nil || string(got.Body) != want {
			t.Errorf("the leader received the key %q, want %q: %v", got.Body, want, err)
		}
	}
	if _, err := send(controller, broker); errcode.Of(err) != errcode.AuthenticationFailed {
		t.Errorf("a broker claimed an identity: %v", err)
	}
}
