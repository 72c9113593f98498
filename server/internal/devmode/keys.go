package devmode

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
)

// Keyring publishes and retires development keys in the cluster metadata.
type Keyring struct {
	// Image returns the current metadata.
	Image func() *metadata.Image
	// Propose applies a metadata command, and returns an error if it is rejected.
	Propose func(context.Context, metadata.Command) (metadata.Result, error)
	// Sync waits until Image includes the changes that other nodes have made.
	Sync   func(context.Context) error
	Logger *zap.Logger
}

// developmentKey returns the key for seed, with the development prefix on its ID.
func developmentKey(seed []byte) metadata.NewSigningKey {
	k := metadata.KeyFromSeed(seed)
	k.ID = auth.DevelopmentKeyPrefix + k.ID
	return k
}

// hasKey reports whether the tenant has a key with the given seed, under any ID.
func (r Keyring) hasKey(tenant string, seed []byte) bool {
	t := r.Image().Tenant(tenant)
	public := ed25519.NewKeyFromSeed(seed)[ed25519.SeedSize:] // only controllers know the seeds
	return t != nil && slices.ContainsFunc(t.Keys, func(k metadata.SigningKey) bool {
		return bytes.Equal(k.Public, public)
	})
}

// publish adds key to the tenant and retires all earlier development keys, which invalidates their tokens. The key
// becomes the tenant's signing key unless a regular key already is.
func (r Keyring) publish(ctx context.Context, tenant string, key metadata.NewSigningKey) error {
	t := r.Image().Tenant(tenant)
	if t == nil {
		return fmt.Errorf("tenant %s does not exist", tenant)
	}
	if _, ok := t.Key(key.ID); !ok {
		if len(t.Keys) >= metadata.MaxSigningKeys {
			if err := r.retireAll(ctx, key.Seed, key.ID); err != nil {
				return err
			}
			if t = r.Image().Tenant(tenant); t == nil {
				return fmt.Errorf("tenant %s does not exist", tenant)
			}
		}
		if _, err := r.Propose(ctx, metadata.PutSigningKey{Tenant: tenant, Key: key}); err != nil {
			return err
		}
	}
	if k, ok := t.CurrentKey(); !ok || isDevelopmentKey(k, key.Seed) && k.ID != key.ID {
		if _, err := r.Propose(ctx, metadata.ActivateSigningKey{Tenant: tenant, ID: key.ID}); err != nil {
			return err
		}
	}
	return r.retireAll(ctx, key.Seed, key.ID)
}

// isDevelopmentKey reports whether k has the development ID prefix or the development seed.
func isDevelopmentKey(k metadata.SigningKey, seed []byte) bool {
	return strings.HasPrefix(k.ID, auth.DevelopmentKeyPrefix) || len(seed) > 0 && bytes.Equal(k.Seed, seed)
}

// retireAll retires every development key except the one with ID keepID, which may be empty. If a retired key is a
// tenant's signing key, a regular key replaces it.
func (r Keyring) retireAll(ctx context.Context, seed []byte, keepID string) error {
	for _, t := range r.Image().Tenants() {
		// Retire the signing key last, so that there is a free slot for its replacement.
		for _, k := range slices.Backward(t.Keys) {
			if k.ID == keepID || !isDevelopmentKey(k, seed) {
				continue
			}
			if k.State == metadata.KeyCurrent {
				if err := r.replaceSigningKey(ctx, t.Name, seed); err != nil {
					return err
				}
			}
			if _, err := r.Propose(ctx, metadata.RetireSigningKey{Tenant: t.Name, ID: k.ID}); err != nil {
				return err
			}
			r.Logger.Info("development key retired", zap.String("tenant", t.Name), zap.String("kid", k.ID))
		}
	}
	return nil
}

// replaceSigningKey activates a regular key for the tenant. It prefers a staged key and otherwise creates one. A
// tenant at its key limit reuses a previous key.
func (r Keyring) replaceSigningKey(ctx context.Context, tenant string, seed []byte) error {
	t := r.Image().Tenant(tenant)
	if t == nil {
		return fmt.Errorf("tenant %s does not exist", tenant)
	}
	findKey := func(state metadata.KeyState) string {
		for _, k := range t.Keys {
			if k.State == state && !isDevelopmentKey(k, seed) {
				return k.ID
			}
		}
		return ""
	}
	id := findKey(metadata.KeyStaged)
	if id == "" && len(t.Keys) >= metadata.MaxSigningKeys {
		id = findKey(metadata.KeyPrevious)
	}
	if id == "" {
		next := metadata.KeyFromSeed(NewSeed())
		if _, err := r.Propose(ctx, metadata.PutSigningKey{Tenant: tenant, Key: next}); err != nil {
			return err
		}
		id = next.ID
	}
	_, err := r.Propose(ctx, metadata.ActivateSigningKey{Tenant: tenant, ID: id})
	return err
}

// revokeAttempts allows for conflicts with other nodes that start at the same time and revoke the same keys.
const revokeAttempts = 3

// Revoke retires all development keys and deletes the credential files. A node calls it when starting outside
// development mode, because development tokens carry cluster-wide permissions.
func (r Keyring) Revoke(ctx context.Context, files Files) error {
	seed, err := files.ReadSeed()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		// The key can still be found by its ID prefix.
		r.Logger.Warn("cannot read development key", zap.Error(err))
	}
	// Warn first: once the keys and files are gone, a later start cannot know that it is the first.
	if seed != nil || r.hasDevelopmentKey() {
		r.warnOfRemainingAccess()
	}
	for range revokeAttempts {
		if err = r.retireAll(ctx, seed, ""); err == nil {
			break
		}
	}
	if err != nil {
		return fmt.Errorf("retire the development key: %w", err)
	}
	if seed == nil {
		return nil // without a development key, the files may not be ours
	}
	for _, path := range []string{
		files.Token(), files.APIToken(), files.FelixctlConfig(), files.Bootstrap(),
		files.SigningKey(),
	} {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove development credentials: %w", err)
		}
	}
	return nil
}

func (r Keyring) hasDevelopmentKey() bool {
	return slices.ContainsFunc(r.Image().Tenants(), func(t *metadata.Tenant) bool {
		return slices.ContainsFunc(t.Keys, func(k metadata.SigningKey) bool { return isDevelopmentKey(k, nil) })
	})
}

// maxLoggedUsers limits the names in the warning for one tenant.
const maxLoggedUsers = 100

// warnOfRemainingAccess logs the users and identity providers that outlast development mode, in which any client may
// have created them. They are not deleted, because applications may depend on them.
func (r Keyring) warnOfRemainingAccess() {
	image := r.Image()
	for _, t := range image.Tenants() {
		var users, issuers []string
		count := 0
		for u := range image.UsersAfter(t.Name, "") {
			if count++; count <= maxLoggedUsers {
				users = append(users, u.Name)
			}
		}
		for _, issuer := range t.Issuers {
			issuers = append(issuers, issuer.URL)
		}
		if count+len(issuers) > 0 {
			r.Logger.Warn("users and identity providers from development mode remain valid, and anyone may have "+
				"added them; check felixctl user ls and felixctl issuer ls, and remove those that you do not know",
				zap.String("tenant", t.Name), zap.Int("user_count", count), zap.Strings("users", users),
				zap.Strings("issuers", issuers))
		}
	}
}

// NewSeed returns a random Ed25519 seed.
func NewSeed() []byte {
	seed := make([]byte, ed25519.SeedSize)
	_, _ = rand.Read(seed) // never fails
	return seed
}
