// Package buf provides pooled, reference-counted byte buffers.
//
// Reference counting lets one copy of a producer's batch serve the disk write and all readers of the log's in-memory
// tail. Pooling avoids page faults, which cost 2 to 4 microseconds per 4 KiB of new memory.
//
// A buffer must not be modified once it is shared, and must not be used after its last reference is released. In
// tests, released buffers are overwritten to expose such use. Pool and Ref are safe for concurrent use, and the pool
// acquires no other lock while it holds its own.
//
// The pool does not use sync.Pool, which has no size limit and is emptied by the garbage collector. Free lists are
// LIFO, so the next buffer is the one most likely to be in the CPU cache.
package buf
