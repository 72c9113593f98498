package storetest

import (
	"context"
	"errors"
	"testing"
)

func TestHookCanPerformRequestsLate(t *testing.T) {
	m, errTimeout := NewMemory(), errors.New("timeout")
	var late []func() error
	m.SetHook(func(_ context.Context, _ Op, _ string, do func() error) error {
		late = append(late, do)
		return errTimeout
	})
	data, p := []byte("a"), []byte("-")
	putErr, readErr := m.Put(t.Context(), "x", data), m.ReadAt(t.Context(), "x", p, 0)
	if !errors.Is(putErr, errTimeout) || !errors.Is(readErr, errTimeout) || len(m.Objects()) != 0 {
		t.Fatalf("Put: %v, ReadAt: %v, objects: %q", putErr, readErr, m.Objects())
	}
	data[0] = 'b'
	if err := errors.Join(late[0](), late[1]()); err != nil || string(p) != "-" || m.BytesRead() != 0 {
		t.Fatalf("late requests: %v, buffer %q, %d bytes read", err, p, m.BytesRead())
	}
	m.SetHook(nil)
	if err := m.ReadAt(t.Context(), "x", p, 0); err != nil || string(p) != "a" || m.BytesRead() != 1 {
		t.Fatalf("ReadAt = %q, %v, %d bytes read", p, err, m.BytesRead())
	}
}
