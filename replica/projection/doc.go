// Package projection runs state machines whose durable state is a shard's log. A node has one [Host], with which each
// service calls [Register]. The host keeps a [Runtime] for each of the service's logs, and notifies it of terms. The
// runtime loads a [Machine] by replaying the log, runs requests against it one at a time, writes their records in
// pipelined batches, applies the records once they are committed, and then replies. See docs/design/projections.md.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
//	err := shards.Do(id, func(m *table, tx *projection.Tx) error {
//		if err := tx.CheckCapacity(); err != nil {
//			return err
//		}
//		old := m.values[string(key)] // committed state
//		if r, ok := tx.Pending(key); ok {
//			old = r.Value // a write that is not committed yet
//		}
//		tx.Put(key, increment(old))
//		tx.Reply(done)
//		return nil
//	})
//
// # Invariants
//
//   - Machine.Apply sees only committed records, each once and in offset order.
//   - A request's records share a batch, so they are committed together or not at all.
//   - A reply reports success only after every record that the request could have seen is committed and applied.
//   - A rejected append discards that batch and all later ones, because they may depend on it.
//   - A machine is discarded when its replica.Term ends or the log fails. Only a [Resumable] machine serves a later
//     term, and only if no other node can have led in between, or if it has applied that node's records as a standby.
//   - The host creates no log except those of an Options.Topic, and no runtime for a log that no service uses.
//   - The runtime is the only writer of its log. Another writer's record causes a reload.
//   - An idle runtime has no goroutine, and no timer unless its machine has a deadline.
//
// # Locking
//
// Each runtime has one lock. Requests, Tx.OnResult hooks and the methods of a loaded machine run under it, so they
// must not block or call the runtime. Log I/O, replies and deferred functions run without it. Host.mu guards
// only the table, and is not held during a call to a runtime.
package projection
