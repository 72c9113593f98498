package access

import (
	"crypto/sha256"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
)

func TestStaticVerifier(t *testing.T) {
	v := StaticPasswords{"acme": sha256.Sum256([]byte("secret")), "other": sha256.Sum256([]byte("word"))}
	tests := []struct {
		name, user, password string
		want                 bool
	}{
		{"right", "acme", "secret", true},
		{"second", "other", "word", true},
		{"wrong", "acme", "word", false},
		{"empty", "acme", "", false},
		{"unknown", "nobody", "secret", false},
		{"unknown_empty", "", "", false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			id, err := v.verify(tt.user, tt.password)
			if (err == nil) != tt.want {
				t.Fatalf("got %v, want success %v", err, tt.want)
			}
			if !tt.want {
				if errcode.Of(err) != errcode.AuthenticationFailed {
					t.Errorf("got kind %v, want AuthenticationFailed", errcode.Of(err))
				}
				return
			}
			if id.Source.Tenant != tt.user || !id.Expires.IsZero() {
				t.Errorf("got %+v, want tenant %s and no expiry", id, tt.user)
			}
		})
	}
}
