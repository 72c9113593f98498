package cluster

import (
	"strings"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

// thirds divides the names of a campaign's workloads. Together they would overload two cores, and the run would mostly
// test its own timeouts.
type thirds [3][]string

// choose returns o with the workloads and the fsync mode of its seed, unless o already names them. Any three consecutive
// seeds cover all workloads.
func (t thirds) choose(o campaign.Options) campaign.Options {
	if o.Workloads == "" {
		o.Workloads = "^(" + strings.Join(t[o.Seed%3], "|") + ")$"
	}
	// The default mode also repeats every three seeds, so each workload would only ever run with one mode. With this
	// shift, nine consecutive seeds cover all pairs.
	o.Fsync = campaign.Options{Fsync: o.Fsync, Seed: o.Seed + o.Seed/3}.FsyncMode()
	return o
}
