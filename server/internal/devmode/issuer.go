package devmode

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/datadir"
)

const (
	// TokenLifetime is the validity period of a development token. Tokens are issued at startup and renewed at half
	// of their lifetime.
	TokenLifetime = 24 * time.Hour
	// renewCheckInterval is how often the issuer checks whether tokens need renewal. It is also the retry delay.
	renewCheckInterval = time.Minute
	// principal is the subject of development tokens.
	principal = auth.DeveloperPrincipal
)

// Issuer writes the development tokens and renews them before they expire.
type Issuer struct {
	files  Files // may be shared with other nodes
	local  Files
	tenant string
	now    func() time.Time
	// sync is Keyring.Sync, or nil if files is not shared.
	sync func(context.Context) error
	// publish makes a key the tenant's only development key. isPublished reports whether the tenant has the key.
	publish     func(context.Context, metadata.NewSigningKey) error
	isPublished func(metadata.NewSigningKey) bool

	key    metadata.NewSigningKey
	minted time.Time // wall-clock time, because the monotonic clock stops while the machine is suspended
}

// NewIssuer returns an issuer of tokens for the anonymous tenant of c.
func NewIssuer(c *config.Config, keys Keyring, now func() time.Time) *Issuer {
	tenant := c.Kafka.AnonymousTenant
	d := &Issuer{
		files: Files{c.DevDir()}, local: Files{c.LocalDevDir()},
		tenant: tenant, now: now,
		publish:     func(ctx context.Context, key metadata.NewSigningKey) error { return keys.publish(ctx, tenant, key) },
		isPublished: func(key metadata.NewSigningKey) bool { return keys.hasKey(tenant, key.Seed) },
	}
	if c.SharedDevDir != "" {
		d.sync = keys.Sync
	}
	return d
}

// EnableBootstrap configures a bootstrap listener on a free loopback port with a random secret. Developers need it to
// get tokens for tenants they create, whose signing keys are not in any file. Those keys and their one-hour tokens
// remain valid after development mode is turned off, but grant nothing outside their tenant.
func EnableBootstrap(c *config.APIConfig) {
	c.Bootstrap, c.BootstrapListen, c.BootstrapToken, c.DevTokens = true, "127.0.0.1:0", rand.Text(), true
}

// Permissions returns the permissions of a development token: full access to the tenant, plus managing nodes and
// tenants.
func Permissions(tenant string) ([]auth.Permission, error) {
	inTenant, err := TenantPermissions(tenant)
	if err != nil {
		return nil, err
	}
	ofCluster, err := auth.ParsePermissions([]string{
		"tenant.manage:cluster:*", "node.view:cluster:*", "node.manage:cluster:*",
	})
	return append(inTenant, ofCluster...), err
}

// TenantPermissions returns permissions for full access to one tenant.
func TenantPermissions(tenant string) ([]auth.Permission, error) {
	return auth.ParsePermissions([]string{
		"tenant.manage:tenant:" + tenant, "rbac.view:tenant:" + tenant, "rbac.policy.manage:tenant:" + tenant,
		"rbac.assignment.manage:tenant:" + tenant,
	})
}

// ensureKey loads the development key and publishes it. If a stored key is missing from the metadata, it was retired
// or its tenant was deleted. Such a key must stay revoked, so ensureKey generates a new one.
func (d *Issuer) ensureKey(ctx context.Context) error {
	seed, created, err := d.files.loadOrCreateSeed()
	if err != nil {
		return err
	}
	if !created && !d.isPublished(metadata.NewSigningKey{Seed: seed}) {
		if seed, err = d.files.createSeed(); err != nil {
			return err
		}
	}
	d.key = developmentKey(seed)
	if err := d.publish(ctx, d.key); err != nil {
		return fmt.Errorf("publish the development key: %w", err)
	}
	return nil
}

// ensureSharedKey is like ensureKey, but lets only one node at a time replace a shared key.
func (d *Issuer) ensureSharedKey(ctx context.Context) error {
	if d.sync == nil {
		return d.ensureKey(ctx)
	}
	if seed, err := d.files.ReadSeed(); err == nil && d.isPublished(metadata.NewSigningKey{Seed: seed}) {
		d.key = developmentKey(seed) // skip the lock, so that a paused node cannot block a restart
		return nil
	}
	return datadir.WithLock(ctx, d.files.Dir, func() error {
		if err := d.sync(ctx); err != nil {
			return err
		}
		return d.ensureKey(ctx)
	})
}

// Mint writes a new token for each audience, publishing the signing key first if necessary.
func (d *Issuer) Mint(ctx context.Context) error {
	if err := d.ensureSharedKey(ctx); err != nil {
		return err
	}
	signer, err := auth.NewSigner(d.key.ID, d.key.Seed)
	if err != nil {
		return err
	}
	permissions, err := Permissions(d.tenant)
	if err != nil {
		return err
	}
	now := d.now()
	for audience, path := range map[string]string{
		auth.AudienceBroker:       d.files.Token(),
		auth.AudienceControlPlane: d.files.APIToken(),
	} {
		token, err := auth.Mint(auth.Claims{
			Tenant: d.tenant, Principal: principal, Audience: audience, Permissions: permissions,
			Issued: now, Expires: now.Add(TokenLifetime),
		}, signer)
		if err != nil {
			return err
		}
		if err := datadir.WriteFileNoSync(path, []byte(token), 0o600); err != nil {
			return err
		}
	}
	d.minted = now.Round(0)
	return nil
}

// needsRenewal reports whether the wall clock has moved by half the token lifetime, in either direction.
func (d *Issuer) needsRenewal() bool {
	age := d.now().Round(0).Sub(d.minted)
	return age >= TokenLifetime/2 || age <= -TokenLifetime/2
}

// Renew keeps the tokens valid until ctx is done. It polls the wall clock because a long timer would pause while the
// machine is suspended.
func (d *Issuer) Renew(ctx context.Context, logger *zap.Logger) {
	t := time.NewTicker(renewCheckInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		if !d.needsRenewal() {
			continue
		}
		if err := d.Mint(ctx); err != nil {
			logger.Error("cannot renew development tokens", zap.String("dir", d.files.Dir), zap.Error(err))
			continue
		}
		logger.Info("development tokens renewed", zap.String("dir", d.files.Dir))
	}
}
