package access

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"net/netip"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
)

// Forwarded authenticates the clients whose requests other nodes forward, with this node's settings. It is safe for
// concurrent use. See docs/design/rpc.md.
type Forwarded struct {
	Authenticator   *Authenticator
	AnonymousTenant string                // empty rejects anonymous clients
	ClientCAs       func() *x509.CertPool // nil rejects client certificates; must not return nil
	Now             func() time.Time
}

// Authenticate relies on nothing that a broker can derive from its metadata and its configuration for other clients.
func (f *Forwarded) Authenticate(
	ctx context.Context, from netip.Addr, tenant string, c *metadata.ClientCredential,
) (id Client, err error) {
	v := f.Authenticator
	switch {
	case c.Token != "":
		return v.VerifyToken(ctx, tenant, c.Token)
	case c.ClientKey != "":
		err = v.Users.withLatest(ctx, func(*metadata.Image) (err error) {
			id.Source, err = v.Users.VerifyClientKey(Attempt{Tenant: tenant, User: c.User, From: from}, c.ClientKey)
			return err
		})
		return id, err
	case c.Signature != "":
		id.Source, err = v.Signatures.Verify(ctx, Attempt{Tenant: tenant, User: c.User, From: from}, c.Signature)
		return id, err
	case c.StaticPassword != "":
		return v.verifyStatic(ctx, from, tenant, c.StaticPassword)
	case c.Certificates != "":
		return f.verifyChain(ctx, []byte(c.Certificates))
	}
	return v.anonymous(f.AnonymousTenant, tenant)
}

// Identify checks a credential that the HTTPAuthenticator of any node has returned.
func (f *Forwarded) Identify(ctx context.Context, tenant string, c metadata.ClientCredential) (*auth.Identity, error) {
	from, _ := netip.ParseAddr(c.Address) // only the sender knows it
	id, err := f.Authenticate(ctx, from, tenant, &c)
	if err != nil {
		return nil, err
	}
	return f.Authenticator.withGrants(&id, from), nil
}

// verifyChain repeats the checks of a TLS handshake, except that the client holds the private key.
func (f *Forwarded) verifyChain(ctx context.Context, der []byte) (Client, error) {
	chain, err := x509.ParseCertificates(der)
	if err != nil || f.ClientCAs == nil {
		return Client{}, cmp.Or(err, errors.New("this controller has no kafka.client_ca"))
	}
	opts := x509.VerifyOptions{
		Roots: f.ClientCAs(), Intermediates: x509.NewCertPool(), CurrentTime: f.Now(),
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	for _, cert := range chain[1:] {
		opts.Intermediates.AddCert(cert)
	}
	if _, err := chain[0].Verify(opts); err != nil {
		return Client{}, err
	}
	return f.Authenticator.verifyCertificateWithLatest(ctx, chain[0])
}
