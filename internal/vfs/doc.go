// Package vfs abstracts the file system so that tests can inject disk faults and simulate crashes. All disk access by
// package log goes through it. Package vfstest has the simulated implementations.
//
// OS uses raw file descriptors and positional I/O. Its files have no finalizer, poller registration or seek offset,
// because a node keeps thousands of them open.
//
// # Invariants
//
//   - WriteAt returns nil only if it wrote every byte; OS continues after a short write. After an error, a prefix may
//     have been written.
//   - A short ReadAt returns an error, which is io.EOF at the end of the file.
//   - Errors are *os.PathError or *os.LinkError wrapping an errno, so errors.Is works with every implementation.
//   - File contents are durable after Sync or Datasync. The file's directory entry is durable only after SyncDir.
//   - O_APPEND is rejected, because it makes pwrite ignore its offset on Linux.
//   - Preallocate does not change the file size, so a file always ends at its last write.
//
// After a failed fsync the kernel may mark dirty pages clean, so the next fsync succeeds without writing them.
//
// # Concurrency
//
// A File is safe for concurrent use, except that Close must not overlap another call: the kernel reuses descriptor
// numbers immediately.
package vfs
