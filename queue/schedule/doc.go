// Package schedule writes a record to a topic at given times. Each such record is a tick of a named schedule. See
// docs/guides/schedules.md for their use, and docs/design/schedules.md for the method.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// A topic's schedules are stored in the queue state log of its partition 0, as FORMAT.md describes. Package queue owns
// that log, and passes the calls of its machine on to a Table.
//
// # Invariants
//
//   - A schedule's progress advances only after its tick is committed, so a crash cannot lose a tick.
//   - A tick whose progress is not stored has an offset at or above the stored mark of its partition. That
//     is searched from there before it gets another tick or one of its schedules changes, so a change of leader repeats
//     no tick. No write that was sent before a search is appended after it.
//   - A schedule's timing and record do not change while its tick is in flight.
//   - A table has at most one task for each partition, and none while no tick is due.
//
// # Locking
//
// A Table is guarded by the lock of its projection.Runtime. zoneCache.mu and fences.mu are leaf locks.
package schedule
