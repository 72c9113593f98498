package server

import (
	"crypto/sha256"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/internal/audit"
	"github.com/felixlog/felix/kafkaproto"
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

func (n *Node) kafkaAuthenticator() *kafkaproto.Authenticator {
	k, static := &n.config.Kafka, kafkaproto.StaticPasswords{}
	for _, u := range k.PlainUsers {
		static[u.Tenant] = sha256.Sum256([]byte(u.Password))
	}
	return &kafkaproto.Authenticator{
		Image: n.controller.Image, Users: n.access, Tokens: n.verifiers.broker, Static: static,
		DefaultTenant: k.DefaultTenant, DistinguishedName: k.CertificateUser == "dn",
	}
}

// warnIfNoSigningKeys logs how to create the first signing key if clients need tokens but no tenant can issue one.
// Otherwise the operator would see only authentication failures.
func (n *Node) warnIfNoSigningKeys() {
	k := &n.config.Kafka
	byToken := n.services.native != nil || n.services.api != nil || n.services.kafka != nil && k.AnonymousTenant == "" && len(k.PlainUsers) == 0
	initialized := func(t *metadata.Tenant) bool { return len(t.Keys) > 0 || t.AdminCreated }
	if !byToken || slices.ContainsFunc(n.controller.Image().Tenants(), initialized) {
		return
	}
	if n.config.API.Bootstrap {
		n.logger.Info("no tenant has a signing key yet; initialize a tenant to issue tokens", zap.String("method", "POST"),
			zap.String("path", "/internal/bootstrap/tenants/{tenant}/initialize"),
			zap.String("bootstrap", n.listeners.addrs.Bootstrap))
		return
	}
	n.logger.Warn("no tenant has a signing key, so token authentication will fail: " +
		"set admin.secret_file, as felix init does, or initialize a tenant with FELIX_BOOTSTRAP_ENABLED")
}
