// Package logsample limits log entries whose rate a client or a peer controls.
package logsample
