// Package servertest runs a real Felix node inside a Go test.
//
// The node listens on free loopback ports, stores its data in a temporary directory and stops when the test ends.
// By default it runs in development mode: Kafka clients need neither TLS nor SASL, and the node issues tokens for
// the native protocol and the control-plane API. See docs/guides/testing-and-embedding.md.
package servertest
