package controller

import (
	"errors"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// initializeTenant applies c atomically. It returns b, or a new builder if it rolled back.
func (s *state) initializeTenant(b *metadata.Builder, c metadata.InitializeTenant) (*metadata.Builder, error) {
	if err := initialize(b, &c); err != nil {
		return metadata.NewBuilder(s.image), err
	}
	return b, nil
}

// initialize applies c to b. On error, the caller must discard b.
func initialize(b *metadata.Builder, c *metadata.InitializeTenant) error {
	if b.Current().Tenant(c.Name) == nil {
		if err := applyCreateTenant(b, metadata.CreateTenant{Name: c.Name, DisplayName: c.DisplayName}).Err; err != nil {
			return err
		}
	}
	t := *b.Current().Tenant(c.Name)
	if t.Bootstrapped {
		return metadata.Conflictf(metadata.ConflictInitialized, "tenant %s is already initialized", t.Name)
	}
	if err := errors.Join(checkDisplayName(c.DisplayName), checkNewKey(c.Key)); err != nil {
		return err
	}
	if c.DisplayName != "" {
		t.DisplayName = c.DisplayName
	}
	if _, hasKey := t.CurrentKey(); !hasKey {
		if len(t.Keys) >= metadata.MaxSigningKeys {
			return metadata.Conflictf(metadata.ConflictTooManyKeys, "tenant %s has %d signing keys: retire one first",
				t.Name, len(t.Keys))
		}
		if _, duplicate := t.Key(c.Key.ID); duplicate {
			// a bug in the proposer
			return errcode.Newf(errcode.Internal, "tenant %s already has key %s", t.Name, c.Key.ID)
		}
		t = t.WithKey(c.Key.Key(metadata.KeyStaged)).WithCurrentKey(c.Key.ID)
	}
	t.Bootstrapped = true
	b.PutTenant(t)
	for _, i := range c.Issuers {
		if err := putIssuer(b, metadata.PutIssuer{Tenant: t.Name, Issuer: i, Replace: true}); err != nil {
			return err
		}
	}
	for _, p := range c.Policies {
		p.Tenant = t.Name
		if err := putPolicies(b, p).Err; err != nil {
			return err
		}
	}
	for _, g := range c.Groupings {
		g.Tenant = t.Name
		if err := putGrouping(b, g).Err; err != nil {
			return err
		}
	}
	return nil
}
