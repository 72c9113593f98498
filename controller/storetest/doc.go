// Package storetest provides a conformance suite for controller.Store implementations, and an in-memory store for
// tests.
//
// This package may change in any release; see docs/reference/compatibility.md.
package storetest
