package admincmd

import (
	"testing"
)

func TestEnumParseIgnoresCaseAndSeparators(t *testing.T) {
	for _, s := range []string{"AtLeastOnce", "at-least-once", "at_least_once", "ATLEASTONCE"} {
		if got, err := deliveries.parse("delivery", s); err != nil || got != "AtLeastOnce" {
			t.Errorf("%s: got %s, %v", s, got, err)
		}
	}
	if got, err := routings.parse("routing", "jump-hash"); err != nil || got != "jump_hash" {
		t.Errorf("got %s, %v", got, err)
	}
}
