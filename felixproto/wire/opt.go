package wire

// Opt is an optional value.
type Opt[T any] struct {
	// Value is the zero value when Set is false.
	Value T
	// Set is true if the value is present.
	Set bool
}

// Some returns an Opt that is set to v.
func Some[T any](v T) Opt[T] { return Opt[T]{Value: v, Set: true} }

// Or returns the value if it is set, and fallback otherwise.
func (o Opt[T]) Or(fallback T) T {
	if o.Set {
		return o.Value
	}
	return fallback
}
