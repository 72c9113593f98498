// Package controller implements the replicated metadata state machine. The leader executes commands against the latest
// metadata.Image and commits the resulting changes to a Store (see FORMAT.md). Every node, including the leader,
// applies those changes to produce the next image. Other nodes forward their commands to the leader; see
// docs/design/controller.md.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// # Invariants
//
//   - Applying a log entry does not depend on naming rules, limits, placement or node-local config defaults. Nodes
//     that apply the same entries store the same state.
//   - An entry applies only to the image that it was computed from, so exactly one of two concurrent creations of a
//     name succeeds.
//   - Propose returns after the change is durable, applied locally and visible through Image. After ErrUnknownOutcome
//     the command may still take effect.
//   - An image's version is the log position of the last applied entry. It increases monotonically, even across
//     restarts.
//   - An entry that cannot be decoded stops the state machine. It is never skipped.
//   - ValidateOnly commands never reach the store.
//
// # Tenants
//
// A tenant's incarnation is the version of the last tenant deletion before its creation, or 0 if there was none.
//
// Commands from clients are wrapped in metadata.Guarded, because the client's tenant may be deleted before the command
// is executed. Fair-share limits apply only to guarded commands, so they never reject those of the nodes.
//
// # Concurrency
//
// The store's apply goroutine owns the state. Readers load images through an atomic pointer. One commit goroutine runs
// while proposals are queued. The controller's mutex is never held across a blocking call.
package controller
