package objectstore

import "context"

type contextKey struct{}

// With returns a context that carries s. A node that starts with it uses s for tiered storage, whatever its settings.
// Tests use it to inject faults.
func With(ctx context.Context, s Store) context.Context {
	return context.WithValue(ctx, contextKey{}, s)
}

// From returns the store that ctx carries, or nil.
func From(ctx context.Context) Store {
	s, _ := ctx.Value(contextKey{}).(Store)
	return s
}
