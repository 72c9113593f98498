package metadata

import (
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
)

// User limits, enforced by the controller. Users also count toward MaxRuleBytes.
const (
	MaxUserNameLength = 255
	MaxSaltLength     = 256
	MinIterations     = 4096  // RFC 7677
	MaxIterations     = 16384 // as in Kafka
)

// UserPrefix starts the principal of every user, so that a user cannot be named after a role or group.
const UserPrefix = "user:"

// Mechanism is a SCRAM hash function. The values are persisted and equal Kafka's (KIP-554).
type Mechanism uint8

// The SCRAM mechanisms.
const (
	ScramSHA256 Mechanism = 1
	ScramSHA512 Mechanism = 2
)

// Mechanisms lists all SCRAM mechanisms.
var Mechanisms = [...]Mechanism{ScramSHA256, ScramSHA512}

// KeyBytes returns the size of the mechanism's keys, or 0 if the mechanism is unknown.
func (m Mechanism) KeyBytes() int {
	if m > ScramSHA512 {
		return 0
	}
	return 32 * int(m)
}

// String returns the SASL mechanism name.
func (m Mechanism) String() string { return fmt.Sprintf("SCRAM-SHA-%d", 8*m.KeyBytes()) }

// Credential is the salted hash of a secret for one mechanism (RFC 5802).
type Credential struct {
	// ID is random. Sessions and tokens refer to it, so they do not survive the re-creation of their user.
	// The IDs of credentials that were generated from one secret are equal up to a dot.
	ID         string
	Mechanism  Mechanism
	Salt       []byte
	Iterations int
	StoredKey  []byte
	ServerKey  []byte
	Created    int64 // Unix seconds
}

// SameSecret reports whether c and o are known to be hashes of one secret.
func (c Credential) SameSecret(o Credential) bool { return c.SecretID() == o.SecretID() }

// SecretID returns the part of the ID that the credentials of one secret share.
func (c Credential) SecretID() string {
	id, _, _ := strings.Cut(c.ID, ".")
	return id
}

// Format prints only the ID, to keep the keys out of logs.
func (c Credential) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "credential "+c.ID) }

// User is a service account in a tenant. A stored User is immutable.
type User struct {
	Tenant string
	Name   string
	// Credentials is ordered from oldest to newest. During a rotation, a mechanism has two credentials. They share a
	// salt and iteration count, because a SCRAM server sends these before it knows which secret the client has.
	Credentials []Credential
	// SessionEpoch changes when the user is created or a secret is revoked, but not when a password is set. It never
	// repeats. Retained lists the IDs of the credentials that the user had when the epoch began.
	SessionEpoch string   `rpc:"-"`
	Retained     []string `rpc:"-"`
	// Incarnation distinguishes the user from an earlier one of the same name. It is empty if the user was created before
	// metadata version 4.
	Incarnation string `rpc:"-"`

	Owner string `rpc:"-"` // see Builder.ActAs
}

// Principal returns the name of the user in access rules and tokens.
func (u *User) Principal() string { return UserPrefix + u.Name }

// CredentialsFor returns the user's credentials for m, oldest first. A nil user has none.
func (u *User) CredentialsFor(m Mechanism) []Credential {
	if u == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(u.Credentials), func(c Credential) bool { return c.Mechanism != m })
}

// Rotation returns the older and the newer credential of each mechanism that has two.
func (u *User) Rotation() (previous, next []Credential) {
	for _, m := range Mechanisms {
		if list := u.CredentialsFor(m); len(list) > 1 {
			previous, next = append(previous, list[0]), append(next, list[1])
		}
	}
	return previous, next
}

// HasCredential reports whether the user exists and has the credential.
func (u *User) HasCredential(id string) bool {
	return u != nil && slices.ContainsFunc(u.Credentials, func(c Credential) bool { return c.ID == id })
}

// KeepsSession reports whether a connection that authenticated with a credential during epoch may stay open.
func (u *User) KeepsSession(epoch, credential string) bool {
	return u != nil && (epoch == u.SessionEpoch || slices.Contains(u.Retained, credential))
}

// Bytes returns the user's size, as counted toward MaxRuleBytes. It includes the largest possible credentials, so
// that a rotation never fails for lack of space.
func (u *User) Bytes() int { return len(u.Tenant) + len(u.Name) + 2<<10 }

func (u *User) compareKey(o *User) int { return compareNames(u.Tenant, o.Tenant, u.Name, o.Name) }

// User returns the named user, or nil if it does not exist.
func (m *Image) User(tenant, name string) *User {
	u, _ := m.users.get(&User{Tenant: tenant, Name: name})
	return u
}

// UsersAfter iterates over a tenant's users whose names sort after name.
func (m *Image) UsersAfter(tenant, name string) iter.Seq[*User] {
	from := ascend(m.users, &User{Tenant: tenant, Name: name}, false)
	return takeWhile(from, func(u *User) bool { return u.Tenant == tenant })
}

// AccessVersion increases whenever tenants, signing keys, issuers, users, access rules or revocations change, and when
// a login is deleted. A new or refreshed login affects no session that exists. The value is local to a node.
func (m *Image) AccessVersion() uint64 { return m.accessVersion }

func (b *Builder) accessChanged() bool {
	return b.ownTenants || b.m.policies != b.base.policies || b.m.groupings != b.base.groupings ||
		b.m.users != b.base.users || b.m.revocations != b.base.revocations || b.deletedLogin
}

// PutUser adds or replaces a user.
func (b *Builder) PutUser(u *User) { replaceRule(b, &b.m.users, u) }

// DeleteUser removes a user if it exists. It leaves the user's access rules.
func (b *Builder) DeleteUser(u *User) { deleteRule(b, &b.m.users, u) }

// CreateUser atomically creates a user and its access rules. It fails if the user exists.
type CreateUser struct {
	User     User
	Policies []Policy // Tenant and Subject are ignored
	Roles    []string
	// FirstAdmin makes the command succeed without effect if the tenant has had a first administrator before.
	FirstAdmin bool
	// Replace overwrites the credentials of an existing user, even with FirstAdmin.
	Replace bool
}

// AlterCredentials atomically changes a user's credentials, in the order of its fields.
//
// Set and Add close no connection. Delete, RetireOld and DiscardNew close every connection whose credential the user no
// longer has, including one that an earlier Set replaced.
type AlterCredentials struct {
	Tenant, Name string
	Create       bool         // create the user if it does not exist
	Delete       []Mechanism  // remove all credentials of these mechanisms; fails if there are none
	RetireOld    bool         // keep only the newest credential of each mechanism
	DiscardNew   bool         // undo the Add of a rotation in progress
	Set          []Credential // replace the secrets of the same mechanism, which removes them for all mechanisms
	Add          []Credential // keep the current credential valid too; fails if a rotation is in progress
}

// DeleteUser removes a user, its role assignments and its policies, except for denials.
type DeleteUser struct{ Tenant, Name string }

func (CreateUser) command()       {}
func (AlterCredentials) command() {}
func (DeleteUser) command()       {}
