// Package brokers connects a node's console to the brokers of its cluster.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// A console reaches the Kafka front end through a pipe or the peer listener, and always authenticates with its user's
// token. It therefore works whatever the Kafka listeners' addresses, certificates and authentication methods are.
package brokers
