// Package stall defines the server's one rule for detecting a stalled client: a transfer is stalled when it has moved
// fewer than a minimum number of bytes for a whole time window.
//
// The package has no timers or locks. The caller polls a [Detector] and decides how to handle a stall.
package stall
