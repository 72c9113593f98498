package cluster

import (
	"regexp"
	"testing"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

func TestConsecutiveSeedsCoverAllWorkloadsAndFsyncModes(t *testing.T) {
	for kind, test := range map[string]struct {
		thirds thirds
		all    map[string]workload
	}{
		"cluster": {clusterThirds, withIDsAndSchedules(newWorkloads(3))},
		"upgrade": {upgradeThirds, newUpgradeWorkloads(nil)},
	} {
		for name := range test.all {
			for first := range uint64(9) {
				runs, modes := 0, map[string]bool{}
				for i := range uint64(9) {
					o := test.thirds.choose(campaign.Options{Seed: first + i})
					if regexp.MustCompile(o.Workloads).MatchString(name) {
						modes[o.FsyncMode()] = true
						if i < 3 {
							runs++
						}
					}
				}
				if runs != 1 || len(modes) != 3 {
					t.Errorf("%s from seed %d: three seeds run %s %d times, and nine with the modes %v", kind, first, name, runs, modes)
				}
			}
		}
	}
}

func TestFlagsOverrideTheChoiceOfTheSeed(t *testing.T) {
	want := campaign.Options{Seed: 2, Workloads: ".", Fsync: "none"}
	if got := clusterThirds.choose(want); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestThreeSeedsDealEachFaultOnce(t *testing.T) {
	dealt := map[string]bool{}
	for seed := uint64(6); seed < 9; seed++ {
		for _, f := range dealFaults(seed)[:(len(faults)+2)/3] {
			dealt[f.name] = true
		}
	}
	if len(dealt) != len(faults) {
		t.Errorf("got %d of %d faults", len(dealt), len(faults))
	}
}
