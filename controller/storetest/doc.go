// Package storetest provides a conformance suite for controller.Store implementations, and an in-memory store for
// tests.
package storetest
