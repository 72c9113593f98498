// Package mirrortest provides a fake Kafka broker that serves as the source of a mirror in tests.
//
// This package may change in any release; see docs/reference/compatibility.md.
package mirrortest
