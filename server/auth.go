package server

import (
	"cmp"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/auth/idp"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/audit"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config"
)

// authenticators holds the components that authenticate clients and audit their requests.
type authenticators struct {
	audit     *audit.Log
	access    *access.Authority
	broker    *access.Verifier // for the Kafka and native listeners
	api       *access.Verifier
	providers *idp.Verifier

	signatures *access.Signatures
}

func (a *authenticators) open(
	c *controller.Controller, conf *config.Config, log *audit.Log, now func() time.Time,
) (err error) {
	a.audit, a.access = log, access.New(c, now)
	a.access.UseKafkaRules(conf.Container.Rules)
	a.providers = idp.NewVerifier(idp.Options{
		Algorithms:   idp.SplitAlgorithms(conf.API.OIDCAlgorithms),
		AllowPrivate: conf.API.OIDCAllowPrivate, AllowHTTP: conf.API.OIDCAllowHTTP,
	}, now)
	if a.broker, err = a.access.NewVerifier(auth.AudienceBroker); err != nil {
		return err
	}
	a.api, err = a.access.NewVerifier(auth.AudienceControlPlane)
	return err
}

func (a *authenticators) clients(k *config.KafkaConfig, image func() *metadata.Image) *access.Authenticator {
	static := access.StaticPasswords{}
	for _, u := range k.PlainUsers {
		static[u.Tenant] = sha256.Sum256([]byte(u.Password))
	}
	return &access.Authenticator{
		Image: image, Users: a.access, Tokens: a.broker, Providers: a.providers, Signatures: a.signatures,
		Static:        static,
		DefaultTenant: k.DefaultTenant, DistinguishedName: k.CertificateUser == "dn",
	}
}

// forwardedClients returns the authenticator for the clients of other nodes.
func (n *Node) forwardedClients(now func() time.Time) (*access.Forwarded, error) {
	k := &n.config.Kafka
	f := &access.Forwarded{
		Authenticator: n.auth.clients(k, n.controller.Image), AnonymousTenant: k.AnonymousTenant, Now: now,
	}
	if n.config.Container.NeedsCredentials() {
		f.AnonymousTenant = ""
	}
	// Otherwise tls.client_ca only admits connections, and its certificates name no users.
	byCertificate := func(l config.KafkaListener) bool { return l.Certificates }
	if k.ClientCAFile != "" || slices.ContainsFunc(k.Listeners(), byCertificate) {
		cas, err := n.certs.Trust(cmp.Or(k.ClientCAFile, n.config.TLS.ClientCAFile))
		if err != nil {
			return nil, fmt.Errorf("kafka.client_ca: %w", err)
		}
		f.ClientCAs = cas.Pool
	}
	return f, nil
}

// clientTLS returns the TLS settings of l, or nil if it uses plaintext.
func (n *Node) clientTLS(l config.KafkaListener) (conf *tls.Config, err error) {
	if l.TLS {
		if conf, err = n.certs.Clients(n.listeners.clientAddrs()...); err != nil {
			return nil, err
		}
	}
	if l.Certificates {
		if err := n.certs.RequireClientCA(conf, n.config.Kafka.ClientCAFile); err != nil {
			return nil, fmt.Errorf("kafka.client_ca: %w", err)
		}
	}
	return conf, nil
}

// httpSecurity returns the authenticator and the TLS settings of the HTTP API and the schema registry.
func (n *Node) httpSecurity(users *access.Authenticator) (*access.HTTPAuthenticator, *tls.Config, error) {
	l := n.config.HTTPSecurity()
	accepted := access.HTTPListener{Certificates: l.Certificates, BindCertificates: l.TLS && n.config.TLS.BindSubject}
	if l.Anonymous {
		accepted.AnonymousTenant = n.config.Kafka.AnonymousTenant
	}
	conf, err := n.clientTLS(l)
	return access.NewHTTPAuthenticator(users, accepted), conf, err
}

// warnIfNoSigningKeys logs how to create the first signing key if clients need tokens but no tenant can issue one.
// Otherwise the operator would see only authentication failures.
func (n *Node) warnIfNoSigningKeys() {
	k, s := &n.config.Kafka, &n.services
	byToken := s.native != nil || s.api != nil || s.kafka != nil && k.AnonymousTenant == "" && len(k.PlainUsers) == 0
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
