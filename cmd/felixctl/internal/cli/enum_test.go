package cli

import (
	"testing"
)

func TestEnumParseIgnoresCaseAndSeparators(t *testing.T) {
	for _, s := range []string{"JumpHash", "jump-hash", "jump_hash", "JUMPHASH"} {
		if got, err := (Enum{"modulo", "jump_hash"}).Parse("routing", s); err != nil || got != "jump_hash" {
			t.Errorf("%s: got %s, %v", s, got, err)
		}
	}
}
