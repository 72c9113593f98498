//go:build !invariants

package invariant

// Enabled is true in builds that panic on an invariant violation and run expensive checks.
const Enabled = false
