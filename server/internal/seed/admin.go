package seed

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/internal/textfile"
	"github.com/felixlog/felix/metadata"
)

const minAdminSecretLength = 16

// EnsureFirstAdmin creates the configured administrator of a new cluster, or restores it with --reset-admin.
func (s *Seeder) EnsureFirstAdmin(ctx context.Context, now time.Time) error {
	c, m := s.Config.Admin, s.Image()
	if c.SecretFile == "" || !c.Reset && hadAdmin(m, c.Tenant) {
		return nil
	}
	secret, err := readAdminSecret(c.SecretFile)
	if err != nil {
		return err
	}
	if err := s.ensureTenant(ctx, c.Tenant); err != nil {
		return err
	}
	admin := access.Admin{Tenant: c.Tenant, Name: c.User, Secret: secret, Reset: c.Reset}
	changed, err := access.EnsureAdmin(ctx, s, admin, now)
	if err != nil && !c.Reset && s.Image().User(c.Tenant, c.User) != nil {
		return fmt.Errorf("%w: start once with --reset-admin to replace its secret, or set admin.user to another name", err)
	}
	if err != nil || !changed {
		return err
	}
	logger := s.Logger.With(zap.String("tenant", c.Tenant), zap.String("user", c.User))
	if c.Reset {
		logger.Warn("administrator reset; remove --reset-admin before the next start")
	} else {
		logger.Info("first administrator created")
	}
	return nil
}

// hadAdmin reports whether the cluster has had a first administrator. If other tenants are in use but the
// administrator's is missing, it is taken to have been deleted, so that a restart does not revive the initial secret.
func hadAdmin(m *metadata.Image, tenant string) bool {
	missing := m.Tenant(tenant) == nil
	return slices.ContainsFunc(m.Tenants(), func(t *metadata.Tenant) bool {
		return t.AdminCreated || missing && len(t.Keys) > 0
	})
}

func readAdminSecret(path string) (string, error) {
	text, err := textfile.Read(path)
	secret := strings.TrimSpace(string(text))
	if err == nil && len(secret) < minAdminSecretLength {
		err = fmt.Errorf("%s must hold at least %d characters, for example from `openssl rand -hex 16`",
			path, minAdminSecretLength)
	}
	return secret, err
}
