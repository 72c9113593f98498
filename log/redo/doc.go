// Package redo implements the files of a node's redo log, which makes the new bytes of many segments durable with one
// sync. It knows nothing of open logs: package log decides what to copy, and when the copies are no longer needed. See
// docs/design/redo-log.md for the design and log/FORMAT.md for the layout.
//
// # Terms
//
//   - An entry is a copy of a range of one segment.
//   - A round is the entries that one write and one sync make durable.
//   - A lap is the rounds that are written to one of the two files, from its beginning. It is live until its release.
//   - The kept file holds the entries whose segments could not be synced, after their laps have been released.
//
// # Invariants
//
//   - A round is written only after the previous one has been synced, so a crash can tear only the last one.
//   - A file's header never states a greater length than has been synced, so a shorter file is damaged.
//   - Each lap has a random salt, which every round repeats under its checksum. Neither the rounds of an earlier lap
//     nor the bytes of a client can therefore pass for a round of this one.
//   - After any failed write or sync, a Writer writes nothing more.
//
// # Locking
//
// Writer.ioMu is held across writes and syncs, and precedes Writer.mu, which is not.
//
// This package may change in any release; see docs/reference/compatibility.md.
package redo
