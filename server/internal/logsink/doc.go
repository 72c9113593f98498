// Package logsink writes a node's log, so that a reader that stalls or exits cannot stop the node.
//
// A write waits until its line has reached the output, so that a crash loses nothing. If that takes a second, the sink
// counts as stalled: writes no longer wait, until the reader has caught up. Lines that do not fit the buffer, or that
// the output rejects, are dropped and counted. Lines are never reordered or split.
package logsink
