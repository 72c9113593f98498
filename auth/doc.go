// Package auth mints and verifies Felix tokens, parses permissions and makes authorization decisions.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// A token is a JWT signed with one of its tenant's Ed25519 keys (RFC 7515, RFC 7519, RFC 8037). A [Verifier] returns
// the same error message for every invalid token; the specific [Reason] is only for logs and metrics. A token's
// permissions are compiled once into immutable [Grants].
//
// # Invariants
//
//   - Only EdDSA is accepted. Any other algorithm is rejected before keys are fetched.
//   - Base64 decoding is strict. Line breaks and nonzero trailing bits are rejected, so any change to a signature
//     invalidates it.
//   - Every cache hit checks that the signing key is still published, so removing a leaked key takes effect
//     immediately.
//   - Permissions are matched one segment at a time, never as a joined path. A slash, colon or asterisk in a
//     requested name has no special meaning.
//   - Permission syntax is canonical: Permission.String returns exactly the text that was parsed.
//   - One unknown action or malformed object invalidates the whole token.
//   - Permissions on another tenant's objects have no effect.
//   - A grant on specific groups of a stream overrides the access to all its groups that a stream grant implies.
//   - A Kafka ACL that denies overrides every grant, on every protocol. Tokens never carry one; see [Grants.WithACLs].
//   - No error, String method or JSON encoding contains a token, signature or private key.
//
// The package does no I/O except through a [KeySource]. Its only lock guards the token cache and is not held while
// fetching keys.
package auth
