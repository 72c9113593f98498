package metadata

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

// No fmt verb or JSON encoding exposes a key seed, even through an enclosing struct.
func TestSeedsAreNotLeaked(t *testing.T) {
	seed := []byte(strings.Repeat("S", 32))
	k := KeyFromSeed(seed)
	tenant := Tenant{Name: "t", Keys: []SigningKey{k.Key(KeyCurrent)}}
	create := CreateTenant{Name: "t", Key: k}
	marks := []string{"SSS", "83 83", "0x53", "5353", "U1NT"}
	for _, v := range []any{
		tenant, &tenant, tenant.Keys, &tenant.Keys[0], k, create, PutSigningKey{Tenant: "t", Key: k},
	} {
		for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%x", "%q", "%d"} {
			text := fmt.Sprintf(verb, v)
			for _, m := range marks {
				if strings.Contains(text, m) {
					t.Errorf("%s of %T leaks the seed: %s", verb, v, text)
				}
			}
		}
		if b, err := json.Marshal(v); err == nil {
			t.Errorf("marshaling %T succeeded, want an error: %s", v, b)
		}
	}
	if len(k.ID) != 16 || KeyFromSeed(seed).ID != k.ID {
		t.Errorf("id %q", k.ID)
	}
}
