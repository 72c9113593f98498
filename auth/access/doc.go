// Package access authenticates clients against the cluster metadata and keeps their permissions current.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// An [Authority] verifies secrets and tokens for all listeners. Each [auth.Identity] that it returns has a session.
// [auth.Identity.Current] compares the session with the latest metadata image, and derives the permissions again if
// credentials or access rules have changed. Sessions need no registration, goroutine or cleanup.
//
// # Invariants
//
//   - A session that was found to be revoked stays revoked.
//   - A session of a login ends with that login, although it outlasts its token.
//   - Secrets are stored only as SCRAM keys (RFC 5802), which also verify plaintext passwords.
//   - An unknown user causes the same work and the same error as a wrong secret.
//   - A credential that newer metadata could make valid is rejected only after a sync; see [ErrUnconfirmed].
//   - Failed attempts delay only their source address, so an attacker cannot lock out a user elsewhere.
//
// Lock order: session.mu, then grantCache.mu.
package access
