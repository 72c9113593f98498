// Package controller implements the replicated metadata state machine. Commands are encoded (see FORMAT.md),
// committed to a durable ordered log by a Store, and applied on every node to produce a new cluster.Image.
//
// # Invariants
//
//   - Applying a command is deterministic: it does not depend on time, randomness, map order or node-local config
//     defaults. Nodes that apply the same commands produce byte-identical snapshots.
//   - Commands are validated when applied, so exactly one of two concurrent creations of a name succeeds.
//   - Propose returns after the command is durable, applied locally and visible through Image. After
//     ErrUnknownOutcome the command may still take effect.
//   - An image's version is the log position of the last applied command. It increases monotonically, even across
//     restarts.
//   - A command that cannot be decoded stops the state machine. It is never skipped.
//   - Results are not logged. Each node computes them, and only the proposer reads them.
//   - ValidateOnly commands never reach the store. They are applied to a temporary copy of the latest image.
//
// # Tenants
//
// A tenant's incarnation is the version of the last tenant deletion before its creation. In a cluster that has never
// deleted a tenant it is always 0, which matches data stored before incarnations existed.
//
// Commands from clients are wrapped in cluster.Guarded, because the client's tenant may be deleted before the command
// is applied. Fair-share limits apply only to guarded commands, so that older logs replay to the same state.
//
// # Concurrency
//
// The store's apply goroutine owns the state. Readers load images through an atomic pointer. One mutex guards the
// channel returned by Changed and is never held across a call.
package controller
