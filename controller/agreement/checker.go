package agreement

import (
	"cmp"
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.uber.org/zap"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

// agreementInterval is how often a node compares its clock and settings with the cluster's.
const agreementInterval = 2 * time.Second

// Checker compares a node with its cluster. Its fields must not change once it is in use.
type Checker struct {
	Controller *controller.Controller
	RPC        *rpc.Endpoint
	Seeds      []controller.Member // the configured controllers; empty on a standalone node
	Clock      *Clock
	Settings   *metadata.NodeSettings // nil unless the node is a broker
	Logger     *zap.Logger
}

// Init publishes the node's retention settings with propose and checks its clock. It must run before the broker starts.
func (c *Checker) Init(
	ctx context.Context, reg prometheus.Registerer,
	propose func(context.Context, metadata.Command) (metadata.Result, error),
) error {
	promauto.With(reg).NewGaugeFunc(prometheus.GaugeOpts{
		Name: "felix_node_clock_offset_seconds", Help: "How far this node's wall clock is ahead of the cluster's time.",
	}, func() float64 { return c.Clock.offset().Seconds() })
	if cmd, needed := c.settingsUpdate(); needed {
		if _, err := propose(ctx, cmd); err != nil {
			return err
		}
	}
	if len(c.Seeds) > 0 {
		c.compareClocks(ctx)
	}
	return nil
}

// Run repeats the checks of Init until ctx is done.
func (c *Checker) Run(ctx context.Context) {
	reported := false
	await.Every(ctx, agreementInterval, func() {
		if len(c.Seeds) > 0 {
			c.compareClocks(ctx)
		}
		problem := c.Problem()
		if problem != "" && !reported {
			c.Logger.Warn("this node disagrees with the cluster", zap.String("problem", problem))
		}
		reported = problem != ""
	})
}

// settingsUpdate returns the command that stores this broker's settings, and whether the metadata needs it.
func (c *Checker) settingsUpdate() (cmd metadata.SetNodeSettings, needed bool) {
	if c.Settings == nil {
		return cmd, false
	}
	cmd, m := metadata.SetNodeSettings{ID: c.RPC.Self().ID, Settings: *c.Settings}, c.Controller.Image()
	self, _ := m.NodeByID(cmd.ID)
	return cmd, self.Settings != cmd.Settings
}

// Problem describes how this node's metadata, clock or settings differ from the cluster's, or returns "".
func (c *Checker) Problem() string {
	if c.Controller.MetadataDiffers() {
		return controller.MetadataDiffersProblem
	}
	if _, checked := c.Clock.Checked(); !checked && len(c.Seeds) > 0 { // see ConfirmCleanup
		return "no other node has confirmed the clock, so retention is suspended; start the other nodes or remove them"
	}
	return cmp.Or(c.Clock.problem(), settingsProblem(c.Controller.Image(), c.RPC.Self().ID))
}

// settingsProblem names a setting of the broker id that no majority of the brokers shares, or returns "".
func settingsProblem(m *metadata.Image, id ids.NodeID) string {
	self, _ := m.NodeByID(id)
	if !self.Settings.Known() {
		return ""
	}
	for _, setting := range []struct {
		name  string
		value func(metadata.NodeSettings) int64
	}{
		{"storage.retention_seconds", func(s metadata.NodeSettings) int64 { return s.RetentionMs }},
		{"storage.retention_bytes", func(s metadata.NodeSettings) int64 { return s.RetentionBytes }},
		{"kafka.offsets_retention_minutes", func(s metadata.NodeSettings) int64 { return s.OffsetRetentionMs }},
	} {
		same, different := 0, 0
		for _, other := range m.Nodes() {
			switch {
			case other.Removed || !other.Settings.Known():
			case setting.value(other.Settings) == setting.value(self.Settings):
				same++
			default:
				different++
			}
		}
		if different >= max(same, 1) {
			return setting.name + " differs between the brokers, so the highest applies; give all of them the same value"
		}
	}
	return ""
}

// ConfirmCleanup implements broker.ClusterOptions.ConfirmCleanup.
func (c *Checker) ConfirmCleanup(ctx context.Context, now time.Time) error {
	// now may be from before the first comparison, or from before the one that exposed a wrong clock.
	if checked, ok := c.Clock.Checked(); !ok || now.Round(0).Sub(checked) > clockTolerance {
		return errClockUnchecked
	}
	return c.Controller.Sync(ctx)
}
