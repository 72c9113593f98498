package access

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"strings"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
)

// Proposer changes the cluster metadata.
type Proposer interface {
	Image() *metadata.Image
	Propose(ctx context.Context, cmd metadata.Command) (metadata.Result, error)
}

// Admin describes a cluster's first administrator.
type Admin struct {
	Tenant, Name string
	Secret       string // or the result of HashSecret for it
	// Reset restores the user, its secret and its permissions, even if they were changed or deleted.
	Reset bool
}

// EnsureAdmin creates a user with all permissions on an existing tenant and on the cluster. Without Reset it does so
// only once per tenant, so a restart does not undo a rotation or deletion. Several nodes may call it concurrently.
func EnsureAdmin(ctx context.Context, p Proposer, a Admin, now time.Time) (changed bool, err error) {
	m := p.Image()
	if t := m.Tenant(a.Tenant); t != nil && t.AdminCreated && !a.Reset {
		return false, nil
	}
	cmd := metadata.CreateUser{User: metadata.User{Tenant: a.Tenant, Name: a.Name}, FirstAdmin: true, Replace: a.Reset}
	if strings.HasPrefix(a.Secret, hashPrefix) {
		cmd.User.Credentials, err = parseHash(a.Secret, now)
	} else {
		cmd.User.Credentials, err = NewCredentials(m, a.Tenant, a.Name, a.Secret, now)
	}
	if err != nil {
		return false, err
	}
	for _, perm := range append(auth.TenantAdminPermissions(a.Tenant), auth.ClusterAdminPermissions()...) {
		cmd.Policies = append(cmd.Policies, metadata.Policy{Action: perm.Action.String(), Object: perm.Object.String()})
	}
	res, err := p.Propose(ctx, cmd)
	if err := cmp.Or(err, res.Err); err != nil || res.Unchanged {
		return false, err
	}
	return true, EnsureSigningKey(ctx, p, a.Tenant)
}

// EnsureSigningKey creates and activates a signing key if the tenant has no current one.
func EnsureSigningKey(ctx context.Context, p Proposer, tenant string) error {
	if t := p.Image().Tenant(tenant); t != nil {
		if _, ok := t.CurrentKey(); ok {
			return nil
		}
	}
	key := NewSigningKey()
	res, err := p.Propose(ctx, metadata.PutSigningKey{Tenant: tenant, Key: key})
	if err == nil && res.Err == nil {
		res, err = p.Propose(ctx, metadata.ActivateSigningKey{Tenant: tenant, ID: key.ID})
	}
	return cmp.Or(err, res.Err)
}

// NewSigningKey generates a signing key whose ID cannot be mistaken for a command-line flag.
func NewSigningKey() metadata.NewSigningKey {
	for seed := make([]byte, ed25519.SeedSize); ; {
		_, _ = rand.Read(seed) // never fails
		if key := metadata.KeyFromSeed(seed); key.ID[0] != '-' {
			return key
		}
	}
}
