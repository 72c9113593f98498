package server

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"strings"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/audit"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/kafkaproto"
	"github.com/felixlog/felix/server/internal/config"
)

// verifiers holds one token verifier per audience.
type verifiers struct {
	broker *access.Verifier // Kafka and native listeners
	api    *access.Verifier
}

// openAccess creates the components that authenticate clients and audit their requests.
func (n *Node) openAccess(now func() time.Time) (err error) {
	n.audit = audit.New(n.rootLogger, n.registry, now)
	n.access = access.New(n.controller, now)
	if n.verifiers.broker, err = n.access.NewVerifier(auth.AudienceBroker); err != nil {
		return err
	}
	n.verifiers.api, err = n.access.NewVerifier(auth.AudienceControlPlane)
	return err
}

// callerOf converts a verified identity to a broker.Caller.
func callerOf(id *auth.Identity) *broker.Caller {
	return &broker.Caller{
		Tenant: id.Tenant, Incarnation: id.Incarnation, Principal: id.Principal,
		Permissions:    tokenPermissions{tenant: id.Tenant, grants: id.Grants},
		ManagesCluster: id.Grants.AllowedCluster(auth.NodeManage),
	}
}

// tokenPermissions adapts a token's grants to the broker's authorization interface.
type tokenPermissions struct {
	tenant string
	grants *auth.Grants
}

var _ broker.Permissions = tokenPermissions{}

// tokenActions maps each broker action to the corresponding token action.
var tokenActions = [...]auth.Action{
	broker.StreamPublish: auth.StreamPublish, broker.StreamSubscribe: auth.StreamSubscribe,
	broker.StreamManage:    auth.StreamManage,
	broker.NamespaceManage: auth.NamespaceManage, broker.TenantManage: auth.TenantManage,
	broker.GroupConsume: auth.GroupConsume, broker.GroupManage: auth.GroupManage,
}

// Allowed reports whether the token permits action on a resource in its own tenant.
func (r tokenPermissions) Allowed(action broker.Action, namespace, stream string) bool {
	if int(action) >= len(tokenActions) {
		return false
	}
	a := tokenActions[action]
	if namespace == "" && (action == broker.GroupConsume || action == broker.GroupManage) {
		return r.grants.AllowedKafkaGroup(a, r.tenant, stream)
	}
	return r.grants.Allowed(a, r.tenant, namespace, stream)
}

// kafkaVerifier verifies SASL PLAIN credentials. The user name is the tenant. The password is either the tenant's
// configured password or a token.
type kafkaVerifier struct {
	image            func() *cluster.Image
	static           *staticVerifier
	tokens           *access.Verifier
	bindCertificates bool // require the client certificate to match the principal
}

var _ kafkaproto.Verifier = (*kafkaVerifier)(nil)

// VerifyPlain returns the authenticated identity. As on the native listener, a token is verified only during
// authentication, and the connection stays open after it expires.
func (v *kafkaVerifier) VerifyPlain(ctx context.Context, user, password string) (kafkaproto.Identity, error) {
	id, err := v.static.VerifyPlain(ctx, user, password)
	if err == nil {
		t := v.image().Tenant(user)
		if t == nil {
			// The tenant was deleted. The next startup recreates it.
			return kafkaproto.Identity{}, errBadCredentials
		}
		id.Caller.Incarnation = t.Incarnation
		if v.bindCertificates {
			id.CheckCertificate = (&auth.Identity{Principal: user}).CheckCertificate
		}
		return id, nil
	}
	if strings.Count(password, ".") != 2 { // not a JWT, so report a wrong password
		return kafkaproto.Identity{}, err
	}
	token, err := v.tokens.Verify(ctx, user, password)
	if err != nil {
		return kafkaproto.Identity{}, err
	}
	out := kafkaproto.Identity{Caller: *callerOf(token)}
	if v.bindCertificates {
		out.CheckCertificate = token.CheckCertificate
	}
	return out, nil
}

// staticVerifier verifies SASL PLAIN credentials against the configured users. It stores only digests and compares
// them in constant time, also for unknown users. It is safe for concurrent use.
type staticVerifier struct {
	digests map[string][sha256.Size]byte
}

var _ kafkaproto.Verifier = (*staticVerifier)(nil)

// errBadCredentials covers both an unknown user and a wrong password, so that responses do not reveal which tenants
// exist.
var errBadCredentials = errcode.New(errcode.AuthenticationFailed, "user name or password is wrong")

func newStaticVerifier(users []config.Credential) *staticVerifier {
	v := &staticVerifier{digests: make(map[string][sha256.Size]byte, len(users))}
	for _, u := range users {
		v.digests[u.Tenant] = sha256.Sum256([]byte(u.Password))
	}
	return v
}

// VerifyPlain checks the password and returns an identity with full access to the tenant named by user.
func (v *staticVerifier) VerifyPlain(_ context.Context, user, password string) (kafkaproto.Identity, error) {
	want, known := v.digests[user]
	got := sha256.Sum256([]byte(password))
	same := subtle.ConstantTimeCompare(got[:], want[:]) == 1
	if !known || !same {
		return kafkaproto.Identity{}, errBadCredentials
	}
	return kafkaproto.Identity{Caller: kafkaproto.Caller{Tenant: user, Principal: user}}, nil
}
