package auth

import (
	"strings"
	"testing"
)

func TestAppendKeySet(t *testing.T) {
	keys := []Key{newSigner(t, "k1", 1).Key(), newSigner(t, `k"2`, 2).Key()}
	text := AppendKeySet([]byte("x"), keys)[1:]
	const want = `{"keys":[{"kty":"OKP","crv":"Ed25519","alg":"EdDSA","use":"sig","kid":"k1","x":"iojj3XQJ8ZX9UtstPLpdcspnCb8dlBIb83SIAbQPb1w"}`
	if !strings.HasPrefix(string(text), want) {
		t.Errorf("got %s, want it to begin with %s", text, want)
	}
	if text := string(AppendKeySet(nil, nil)); text != `{"keys":[]}` {
		t.Errorf("got %s for no keys", text)
	}
}
