// Package stall defines the one rule for detecting a stall: a transfer is stalled when it has moved
// fewer than a minimum number of bytes for a whole time window.
//
// The server polls a [Detector] for each client, and decides how to handle a stall. [WithPolicy] and [RenewDeadlines]
// apply the rule to code that obeys a context or a connection's deadlines, so that it also finishes on a slow link.
package stall
