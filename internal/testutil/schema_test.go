package testutil

import (
	"maps"
	"testing"
)

func TestSchemaAllowsOnlyAdditionsThatNameAnUnreleasedVersion(t *testing.T) {
	for name, c := range map[string]struct {
		added    Schema
		problems int
	}{
		"field of the next version":   {Schema{"M: b = 200": 2}, 0},
		"field of a new message":      {Schema{"N: a = 1": 0}, 0},
		"field without a version":     {Schema{"M: b = 2": 0}, 1},
		"field of a released version": {Schema{"M: b = 100": 1}, 1},
		"field of an unknown version": {Schema{"M: b = 300": 3}, 1},
		"method without a version":    {Schema{"rpc S.M(A) B": 0}, 1},
	} {
		s := Schema{"M: a = 1": 0}
		maps.Copy(s, c.added)
		if got := s.compare([]string{"M: a = 1"}, 1, 2); len(got) != c.problems {
			t.Errorf("%s: got %q, want %d problems", name, got, c.problems)
		}
	}
	if got := (Schema{}).compare([]string{"M: a = 1"}, 1, 2); len(got) != 1 {
		t.Errorf("got %q for a removed field, want one problem", got)
	}
}
