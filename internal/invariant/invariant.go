package invariant

import "testing"

// Enabled is true in a test binary. It is not a build tag, because the tests would then have to compile every package
// again after a build.
var Enabled = testing.Testing()

// Violation is the error for a failed assertion. Clients see it as an internal error.
type Violation struct {
	// Condition describes the condition that should have been true.
	Condition string
}

// Error returns the condition with a fixed prefix that is easy to find in logs.
func (v *Violation) Error() string { return "invariant broken: " + v.Condition }

// Check returns nil if ok is true. Otherwise it returns a *Violation that describes condition, or panics with it if
// Enabled is true.
func Check(ok bool, condition string) error {
	if ok {
		return nil
	}
	return fail(condition)
}

// fail panics with a Violation if Enabled is set, and otherwise returns it.
func fail(condition string) error {
	v := &Violation{Condition: condition}
	if Enabled {
		panic(v)
	}
	return v
}
