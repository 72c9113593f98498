package server

import (
	"context"
	"crypto/x509"
	"errors"
	"net/netip"
	"strings"

	"github.com/xdg-go/scram"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/kafkaproto"
	"github.com/felixlog/felix/metadata"
)

// kafkaVerifier verifies the credentials of Kafka clients.
type kafkaVerifier struct {
	image             func() *metadata.Image
	users             *access.Authority
	tokens            *access.Verifier
	static            *staticVerifier
	defaultTenant     string
	distinguishedName bool // a certificate's whole subject is the user name
}

func (n *Node) newKafkaVerifier() *kafkaVerifier {
	k := &n.config.Kafka
	return &kafkaVerifier{
		image: n.controller.Image, users: n.access, tokens: n.verifiers.broker, static: newStaticVerifier(k.PlainUsers),
		defaultTenant: k.DefaultTenant, distinguishedName: k.CertificateUser == "dn",
	}
}

// attempt parses a user name, which is "TENANT/NAME" or a name in the default tenant.
func (v *kafkaVerifier) attempt(from netip.Addr, user string) access.Attempt {
	if tenant, name, ok := strings.Cut(user, "/"); ok {
		return access.Attempt{Tenant: tenant, User: name, From: from}
	}
	return access.Attempt{Tenant: v.defaultTenant, User: user, From: from}
}

// VerifyPlain accepts a user and its secret, or a tenant and either a token or its static password. A connection
// outlives such a token, because most clients cannot change their password.
func (v *kafkaVerifier) VerifyPlain(
	ctx context.Context, from netip.Addr, user, password string,
) (id kafkaproto.Identity, err error) {
	if _, malformed := auth.ParseUnverified(password); malformed == nil {
		id.Source, err = v.tokens.Verify(ctx, user, password)
		return id, err
	}
	if _, static := v.static.digests[user]; static {
		if id, err = v.verifyStatic(ctx, from, user, password); !errors.Is(err, access.ErrBadCredentials) {
			return id, err
		}
	}
	source, err := v.users.VerifyPassword(ctx, v.attempt(from, user), password)
	return kafkaproto.Identity{Source: source}, err
}

func (v *kafkaVerifier) verifyStatic(
	ctx context.Context, from netip.Addr, tenant, password string,
) (id kafkaproto.Identity, err error) {
	t := v.image().Tenant(tenant)
	if t == nil { // the tenant was deleted, and the next startup recreates it
		return id, access.ErrBadCredentials
	}
	err = v.users.LimitGuesses(ctx, access.Attempt{Tenant: tenant, From: from}, func() (err error) {
		id, err = v.static.verify(tenant, password)
		return err
	})
	id.Caller.Incarnation = t.Incarnation
	return id, err
}

// KeyFactors implements kafkaproto.SCRAMVerifier.
func (v *kafkaVerifier) KeyFactors(user string, m metadata.Mechanism) scram.KeyFactors {
	at := v.attempt(netip.Addr{}, user)
	return access.KeyFactors(v.image(), at.Tenant, at.User, m)
}

// VerifyProof implements kafkaproto.SCRAMVerifier.
func (v *kafkaVerifier) VerifyProof(
	ctx context.Context, from netip.Addr, user string, m metadata.Mechanism, proves func(metadata.Credential) bool,
) (id kafkaproto.Identity, err error) {
	id.Source, err = v.users.VerifyProof(ctx, v.attempt(from, user), m, proves)
	return id, err
}

// verifyToken returns an identity that expires with the token.
func (v *kafkaVerifier) verifyToken(ctx context.Context, tenant, token string) (id kafkaproto.Identity, err error) {
	if id.Source, err = v.tokens.Verify(ctx, tenant, token); err == nil {
		id.Expires = id.Source.Expires
	}
	return id, err
}

// verifyCertificate returns the user that a verified certificate names. As in Kafka, the user need not exist.
func (v *kafkaVerifier) verifyCertificate(cert *x509.Certificate) (id kafkaproto.Identity, err error) {
	at := v.attempt(netip.Addr{}, cert.Subject.CommonName)
	if v.distinguishedName {
		at = access.Attempt{Tenant: v.defaultTenant, User: cert.Subject.String()}
	}
	if at.User == "" {
		return id, errcode.New(errcode.AuthenticationFailed, "the certificate's subject names no user")
	}
	id.Source, err = v.users.Identify(at.Tenant, metadata.UserPrefix+at.User, auth.Origin{})
	if err == nil && id.Source.Origin.RevokedAt >= max(1, cert.NotBefore.Unix()) {
		err = errcode.New(errcode.AuthenticationFailed, "the user was revoked after the certificate was issued")
	}
	return id, err
}
