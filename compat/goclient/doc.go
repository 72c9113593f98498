// Package goclient tests the Felix Go client against the Felix binary.
//
// A test whose behaviour both protocols support runs twice through the testClient interface: with the Go client over
// the native protocol, and with franz-go over the Kafka protocol. Interoperability tests write with one and read with
// the other.
//
// Tests share a single-node cluster unless they kill it or need special settings. They run only against Felix.
// FELIX_BIN selects the binary (see package harness).
package goclient
