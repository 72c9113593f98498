// Package server runs a Felix node. A Go program embeds one with [Start], and the felix command calls [Main]. Tests
// should use package servertest.
//
// The package only wires the components together and manages their lifecycle. Startup locks the data directory, binds
// the listeners, and opens the journal, controller, broker and protocol servers, in that order. Shutdown reverses it.
// Node.open, Node.openData and Node.startBroker list the steps, and Node.close, services.drain and Node.closeData undo
// them.
//
// Killing the process is safe at any point; a graceful shutdown also completes requests in flight and tells the next
// startup that no data was lost.
//
// Invariants:
//   - Only one node uses a data directory at a time.
//   - The clean-shutdown marker is written only after every log closed without error, and is consumed before the next
//     write.
//   - The ready file is written atomically once the node serves, and removed when shutdown begins.
//   - No work runs during package initialization, so that startup takes milliseconds.
package server
