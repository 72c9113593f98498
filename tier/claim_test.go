package tier

import (
	"bytes"
	"testing"

	"github.com/felixlog/felix/metadata"
)

var testClaim = metadata.Claim{Takeover: 1, Count: 2, Token: 3, AtMs: 4, Released: true}

func TestDamagedClaimIsNeverAccepted(t *testing.T) {
	encoded := encodeClaim(testClaim)
	if got, err := parseClaim(encoded); err != nil || got != testClaim {
		t.Fatalf("got %+v, %v", got, err)
	}
	for i := range encoded {
		flipped := bytes.Clone(encoded)
		flipped[i] ^= 2
		for _, damaged := range [][]byte{flipped, encoded[i+1:], append(encoded[:i:i], 0xff)} {
			if got, err := parseClaim(damaged); err == nil && len(damaged) > 0 {
				t.Errorf("%x was read as %+v", damaged, got)
			}
		}
	}
}

func FuzzParseClaim(f *testing.F) {
	f.Add(encodeClaim(testClaim))
	f.Fuzz(func(t *testing.T, data []byte) {
		if c, err := parseClaim(data); err == nil && !bytes.Equal(encodeClaim(c), data) {
			t.Errorf("%x was read as %+v", data, c)
		}
	})
}
