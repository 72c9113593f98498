package cli

import (
	"testing"
)

func TestEscapeUnprintable(t *testing.T) {
	tests := []struct{ name, in, want string }{
		{"plain", "häm & sons", "häm & sons"},
		{"escape", "\x1b[31mred", `\x1b[31mred`},
		{"tab", "a\tb", `a\tb`},
		{"bad_utf8", "\xff", `\xff`},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := EscapeUnprintable(tt.in); got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}
