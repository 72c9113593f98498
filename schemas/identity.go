package schemas

import (
	"context"
	"net/netip"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

// verifiedClient is the part of an identity that the registry uses. It holds no secret.
type verifiedClient struct {
	Incarnation        uint64
	Principal, Address string
	Permissions        []string
}

var errUntrustedSender = errcode.New(errcode.AuthenticationFailed, "a broker must forward the client's credential")

// setClient adds an authenticated client to req. The leader may be a broker, which could reuse a credential, so only a
// node that the leader does not trust sends it.
func (s *Service) setClient(req *request, client *auth.Identity, credential metadata.ClientCredential) {
	req.Tenant, req.local = client.Tenant, client
	if s.opts.RPC.BrokerOnly() {
		req.Credential = credential
		return
	}
	v := &verifiedClient{Incarnation: client.Incarnation, Principal: client.Principal, Address: client.Address.String()}
	for _, p := range client.Grants.SubjectPermissions(client.Tenant) {
		v.Permissions = append(v.Permissions, p.String())
	}
	req.Verified = v
}

// identify returns the client of req on the leader. ctx must be that of the RPC handler.
func (s *Service) identify(ctx context.Context, req *request) (*auth.Identity, error) {
	switch {
	case req.local != nil:
		return req.local, nil
	case req.Verified == nil:
		return s.opts.Identify(ctx, req.Tenant, req.Credential)
	case rpc.FromBroker(ctx):
		return nil, errUntrustedSender
	default:
		return req.Verified.identity(req.Tenant)
	}
}

func (v *verifiedClient) identity(tenant string) (_ *auth.Identity, err error) {
	// Access rules can grant more permissions than auth.ParsePermissions accepts for a token.
	list := make([]auth.Permission, len(v.Permissions))
	for i, text := range v.Permissions {
		if list[i], err = auth.ParsePermission(text); err != nil {
			return nil, err
		}
	}
	address, _ := netip.ParseAddr(v.Address) // may be unknown
	return &auth.Identity{
		Tenant: tenant, Incarnation: v.Incarnation, Principal: v.Principal, Address: address,
		Grants: auth.NewGrants(tenant, list),
	}, nil
}
