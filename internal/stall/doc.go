// Package stall detects a stalled transfer: one that has moved fewer than a minimum number of bytes for a whole time
// window. See docs/design/slow-links.md.
//
// The server polls a [Detector] for each client, and decides how to handle a stall. [WithTimeout] and [RenewDeadlines]
// apply the rule to code that obeys a context or a connection's deadlines, so that it also finishes on a slow link.
package stall
