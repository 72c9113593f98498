package simulation

import (
	"slices"
	"testing"
)

func TestMutantsMatchTheSource(t *testing.T) {
	for _, m := range slices.Concat(mutants, clusterMutants) {
		if _, err := m.writeOverlay(t.TempDir()); err != nil {
			t.Error(err)
		}
	}
}
