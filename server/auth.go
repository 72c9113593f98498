package server

import (
	"crypto/sha256"
	"crypto/subtle"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/audit"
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
	if action == broker.TransactionWrite {
		return r.grants.AllowedTransactions(r.tenant)
	}
	if int(action) >= len(tokenActions) {
		return false
	}
	a := tokenActions[action]
	if namespace == "" && (action == broker.GroupConsume || action == broker.GroupManage) {
		return r.grants.AllowedKafkaGroup(a, r.tenant, stream)
	}
	return r.grants.Allowed(a, r.tenant, namespace, stream)
}

// staticVerifier verifies SASL PLAIN credentials against the configured users. It stores only digests and compares
// them in constant time, also for unknown users. It is safe for concurrent use.
type staticVerifier struct {
	digests map[string][sha256.Size]byte
}

func newStaticVerifier(users []config.Credential) *staticVerifier {
	v := &staticVerifier{digests: make(map[string][sha256.Size]byte, len(users))}
	for _, u := range users {
		v.digests[u.Tenant] = sha256.Sum256([]byte(u.Password))
	}
	return v
}

// verify checks the password and returns an identity with full access to the tenant named by user.
func (v *staticVerifier) verify(user, password string) (kafkaproto.Identity, error) {
	want, known := v.digests[user]
	got := sha256.Sum256([]byte(password))
	same := subtle.ConstantTimeCompare(got[:], want[:]) == 1
	if !known || !same {
		return kafkaproto.Identity{}, access.ErrBadCredentials
	}
	return kafkaproto.Identity{Caller: kafkaproto.Caller{Tenant: user, Principal: user}}, nil
}
