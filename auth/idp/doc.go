// Package idp verifies tokens from OpenID Connect identity providers.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// A provider is contacted only to verify a token, and at most once per 30 seconds. Tenant administrators choose the
// URLs and unauthenticated clients trigger the requests. To prevent server-side request forgery, requests use HTTPS,
// follow no redirects and do not connect to private addresses.
//
// No lock is held during a request to a provider.
package idp
