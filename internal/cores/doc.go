// Package cores lets a test choose the number of cores from which a node derives its replication connections. Tests
// would otherwise use a single connection per peer on a small machine and under the race detector, unlike a real
// server. See docs/design/replication.md.
package cores
