package access

import (
	"testing"
	"time"
)

func FuzzParseHash(f *testing.F) {
	hash, err := HashSecret("secret")
	if _, parseErr := parseHash(hash, time.Time{}); err != nil || parseErr != nil {
		f.Fatal(err, parseErr)
	}
	f.Add(hash)
	f.Add(hash[:len(hash)-4])
	f.Fuzz(func(t *testing.T, text string) {
		list, _ := parseHash(text, time.Time{})
		for _, c := range list {
			if size := c.Mechanism.KeyBytes(); len(c.StoredKey) != size || len(c.ServerKey) != size {
				t.Errorf("the keys of %s have the wrong size", c.Mechanism)
			}
		}
	})
}
