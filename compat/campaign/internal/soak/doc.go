// Package soak checks for resource leaks under a mixed workload of eleven Kafka clients and the native Go client.
// Run it for at least 20 minutes.
//
// Four clients produce continuously and seven make produce-consume round trips. Group members join, leave and crash,
// and topics are created and deleted. Produced records must be stored once and in order. Clients may fail only during
// a restart or the following 20 s.
//
// The Go client makes round trips over QUIC and TCP. It must leave no goroutines after it is closed.
//
// A run has three phases, separated by a graceful restart and a kill. RSS, heap, goroutines and file descriptors are
// sampled every two seconds. Restarts hide leaks, so the last third of each phase is compared both with its own first
// third and with the end of the first phase.
package soak
