package tier

import (
	"strings"
	"testing"
)

func FuzzOwnerNote(f *testing.F) {
	for _, text := range []string{"host", "a\x1b[2J", "a\n", "run this", "\u202e", strings.Repeat("a", 700)} {
		f.Add(ownerNote{Version: 1, Host: text, Address: "a:1"}.encode())
		f.Add(ownerNote{Version: 1, Host: "a", Address: text}.encode())
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		n := parseNote(data)
		text := n.Host + n.Address
		if len(text) > 600 || strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' }) {
			t.Errorf("accepted %q", text)
		}
	})
}
