package controller

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// createUser applies c to b. On error, the caller must discard b.
func createUser(b *metadata.Builder, c metadata.CreateUser) metadata.Result {
	u := &c.User
	t, err := findTenant(b.Current(), u.Tenant)
	switch {
	case err != nil:
		return metadata.Result{Err: err}
	case c.Replace:
	case c.FirstAdmin && t.AdminCreated:
		return metadata.Result{Unchanged: true}
	case b.Current().User(u.Tenant, u.Name) != nil:
		return metadata.Result{Err: metadata.Conflictf(metadata.ConflictExists, "user %s already exists", u.Name)}
	}
	if c.FirstAdmin {
		marked := *t
		marked.AdminCreated = true
		b.PutTenant(marked)
	}
	beginSessionEpoch(u)
	err = putUser(b, u)
	for _, p := range c.Policies {
		p.Tenant, p.Subject = u.Tenant, u.Principal()
		err = cmp.Or(err, putPolicies(b, p).Err)
	}
	for _, role := range c.Roles {
		err = cmp.Or(err, putGrouping(b, metadata.Grouping{Tenant: u.Tenant, User: u.Principal(), Role: role}).Err)
	}
	return metadata.Result{Err: err}
}

func alterCredentials(b *metadata.Builder, c metadata.AlterCredentials) error {
	old, err := findUser(b.Current(), c.Tenant, c.Name)
	if err != nil && (!c.Create || b.Current().Tenant(c.Tenant) == nil) {
		return err
	}
	u := &metadata.User{Tenant: c.Tenant, Name: c.Name}
	for _, m := range c.Delete {
		if len(old.CredentialsFor(m)) == 0 {
			return errcode.Newf(errcode.ResourceNotFound, "user %.64q has no %s credential", c.Name, m)
		}
	}
	c.Set = reuseUnchanged(old, c.Set)
	revoked := revokedSecrets(old, &c)
	for _, m := range metadata.Mechanisms {
		if slices.ContainsFunc(c.Set, func(set metadata.Credential) bool { return set.Mechanism == m }) {
			continue
		}
		for _, have := range old.CredentialsFor(m) {
			if !slices.Contains(c.Delete, m) && !slices.ContainsFunc(revoked, have.SameSecret) {
				u.Credentials = append(u.Credentials, have)
			}
		}
	}
	u.Credentials = slices.Concat(u.Credentials, c.Set, c.Add)
	hadSecret := old != nil && len(old.Credentials) > 0
	if hadSecret {
		u.SessionEpoch, u.Retained = old.SessionEpoch, old.Retained
	}
	// The first secret also begins an epoch. The epoch of a user without secrets contains no random ID, so a deleted
	// user of the same name may have had it too, and its connections would stay open.
	if !hadSecret || len(c.Delete) > 0 || c.RetireOld || c.DiscardNew {
		beginSessionEpoch(u)
	}
	return putUser(b, u)
}

// beginSessionEpoch revokes the connections of every credential that u no longer has.
func beginSessionEpoch(u *metadata.User) {
	u.Retained = convert(u.Credentials, func(c metadata.Credential) string { return c.ID })
	// A counter would repeat when the user is recreated. Credential IDs are random.
	sum := sha256.Sum256([]byte(u.SessionEpoch + strings.Join(u.Retained, ",")))
	u.SessionEpoch = hex.EncodeToString(sum[:16])
}

// reuseUnchanged substitutes the stored credential for each one in list that u already has, so its tokens stay valid.
func reuseUnchanged(u *metadata.User, list []metadata.Credential) []metadata.Credential {
	return convert(list, func(c metadata.Credential) metadata.Credential {
		for _, have := range u.CredentialsFor(c.Mechanism) {
			sameKeys := bytes.Equal(have.StoredKey, c.StoredKey) && bytes.Equal(have.ServerKey, c.ServerKey)
			if sameKeys && bytes.Equal(have.Salt, c.Salt) && have.Iterations == c.Iterations {
				return have
			}
		}
		return c
	})
}

// revokedSecrets returns a credential for each secret of u that c revokes.
func revokedSecrets(u *metadata.User, c *metadata.AlterCredentials) (revoked []metadata.Credential) {
	switch previous, next := u.Rotation(); {
	case c.RetireOld:
		revoked = previous
	case c.DiscardNew:
		revoked = next
	}
	for _, set := range c.Set {
		revoked = append(revoked, slices.DeleteFunc(u.CredentialsFor(set.Mechanism), set.SameSecret)...)
	}
	return revoked
}

// putUser validates and stores a user.
func putUser(b *metadata.Builder, u *metadata.User) error {
	if err := cmp.Or(checkUserName(u.Name), checkCredentials(u)); err != nil {
		return err
	}
	if old := b.Current().User(u.Tenant, u.Name); old != nil {
		// Its size does not depend on its credentials, so it can change them even at the limit.
		u.Incarnation = old.Incarnation
		b.PutUser(u)
		return nil
	}
	if err := checkRuleBytes(b.Current(), u.Bytes()); err != nil {
		return err
	}
	if b.Current().MetadataVersion() >= metadata.MetadataV4 {
		u.Incarnation = u.SessionEpoch // the first epoch derives from random IDs
	}
	b.PutUser(u)
	return nil
}

// checkUserName rejects names that would be ambiguous in a URL path, after a tenant or in HTTP basic authentication.
func checkUserName(name string) error {
	if len(name) > metadata.MaxUserNameLength || strings.ContainsAny(name, `/\:*`) || name == "." || name == ".." {
		return errcode.Newf(errcode.InvalidRequest,
			`a user name must have at most %d bytes, must not contain / \ : or *, and must not be . or ..`,
			metadata.MaxUserNameLength)
	}
	return checkSubject("user name", name)
}

func checkCredentials(u *metadata.User) error {
	for _, c := range u.Credentials {
		n, same := c.Mechanism.KeyBytes(), u.CredentialsFor(c.Mechanism)
		switch {
		case n == 0 || len(c.StoredKey) != n || len(c.ServerKey) != n || c.ID == "" || len(c.ID) > maxKeyIDLength:
			return errcode.Newf(errcode.InvalidRequest, "the credential is malformed")
		case len(c.Salt) == 0 || len(c.Salt) > metadata.MaxSaltLength:
			return errcode.Newf(errcode.InvalidRequest, "the salt must have 1 to %d bytes", metadata.MaxSaltLength)
		case c.Iterations < metadata.MinIterations || c.Iterations > metadata.MaxIterations:
			return errcode.Newf(errcode.InvalidRequest, "the iteration count must be %d to %d",
				metadata.MinIterations, metadata.MaxIterations)
		case len(same) > 2:
			return metadata.Conflictf(metadata.ConflictTooManyKeys,
				"user %s already has two secrets: finish or cancel the rotation first", u.Name)
		case !bytes.Equal(c.Salt, same[0].Salt) || c.Iterations != same[0].Iterations:
			return metadata.Conflictf(metadata.ConflictExists, "user %s was changed concurrently: try again", u.Name)
		}
	}
	return nil
}

func deleteUser(b *metadata.Builder, c metadata.DeleteUser) error {
	u, err := findUser(b.Current(), c.Tenant, c.Name)
	if err != nil {
		return err
	}
	b.DeleteUser(u)
	for _, p := range slices.Collect(b.Current().PoliciesOf(u.Tenant, u.Principal())) {
		// A certificate can still have this name, and would gain access through the ACLs for all users.
		if r, _ := auth.ParseRule(p.Action, p.Object); !r.Deny {
			b.DeletePolicy(*p)
		}
	}
	for _, g := range slices.Collect(b.Current().RolesOf(u.Tenant, u.Principal())) {
		b.DeleteGrouping(*g)
	}
	return nil
}

func findUser(m *metadata.Image, tenant, name string) (*metadata.User, error) {
	u := m.User(tenant, name)
	if u == nil {
		return nil, errcode.Newf(errcode.ResourceNotFound, "user %.64q does not exist", name)
	}
	return u, nil
}
