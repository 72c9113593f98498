package simulation

import "testing"

func TestMutantsMatchTheSource(t *testing.T) {
	for _, m := range mutants {
		if _, err := m.writeOverlay(t.TempDir()); err != nil {
			t.Error(err)
		}
	}
}
