// Package datadir guards a node's data directory. A file lock keeps out other processes, and an identity file keeps
// out nodes with a different ID. The package also writes small files atomically.
package datadir
