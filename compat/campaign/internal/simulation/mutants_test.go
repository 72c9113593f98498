package simulation

import (
	"slices"
	"testing"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

func TestMutantsMatchTheSource(t *testing.T) {
	for _, m := range slices.Concat(mutants, clusterMutants) {
		if _, err := campaign.WriteOverlay(t.TempDir(), m.edit()); err != nil {
			t.Errorf("%s: %v", m.name, err)
		}
	}
}
