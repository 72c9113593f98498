package server

import (
	"cmp"
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config"
)

// agreementInterval is how often a node compares its clock and settings with the cluster's.
const agreementInterval = 2 * time.Second

// startAgreement publishes the node's retention settings and checks its clock, now and then periodically. It must run
// before the broker starts.
func (n *Node) startAgreement(ctx context.Context) error {
	promauto.With(n.registry).NewGaugeFunc(prometheus.GaugeOpts{
		Name: "felix_node_clock_offset_seconds", Help: "How far this node's wall clock is ahead of the cluster's time.",
	}, func() float64 { return n.clock.offset().Seconds() })
	if cmd, needed := n.settingsUpdate(); needed {
		if _, err := n.propose(ctx, cmd); err != nil {
			return err
		}
	}
	if n.peers != nil {
		n.compareClocks(ctx)
	}
	n.runFleetTask(ctx, n.monitorAgreement)
	return nil
}

func (n *Node) monitorAgreement(ctx context.Context) {
	ticker := time.NewTicker(agreementInterval)
	defer ticker.Stop()
	for reported := false; ; {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		if n.peers != nil {
			n.compareClocks(ctx)
		}
		if cmd, needed := n.settingsUpdate(); needed { // the metadata version was raised
			_, _ = n.controller.Propose(ctx, cmd) // repeated until the image has the settings
		}
		problem := n.disagreement()
		if problem != "" && !reported {
			n.logger.Warn("this node disagrees with the cluster", zap.String("problem", problem))
		}
		reported = problem != ""
	}
}

// settingsUpdate returns the command that stores this broker's settings, and whether the metadata needs it.
func (n *Node) settingsUpdate() (cmd metadata.SetNodeSettings, needed bool) {
	defaults, m := n.config.TopicDefaults(), n.controller.Image()
	cmd = metadata.SetNodeSettings{ID: ids.NodeID(n.config.NodeID), Settings: metadata.NodeSettings{
		RetentionMs: defaults.RetentionMs, RetentionBytes: defaults.RetentionBytes,
		OffsetRetentionMs: n.config.Groups.OffsetsRetention.Milliseconds(),
	}}
	self, _ := m.NodeByID(cmd.ID)
	stored := self.Settings == cmd.Settings
	return cmd, !stored && n.config.HasRole(config.RoleBroker) && m.MetadataVersion() >= cmd.RequiredVersion()
}

// disagreement describes how this node's clock or settings differ from the cluster's, or returns "".
func (n *Node) disagreement() string {
	return cmp.Or(n.clock.problem(), settingsProblem(n.controller.Image(), ids.NodeID(n.config.NodeID)))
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

// confirmCleanup implements broker.ClusterOptions.ConfirmCleanup.
func (n *Node) confirmCleanup(ctx context.Context, now time.Time) error {
	if a := n.clock.anchor.Load(); a == nil || now.Sub(a.now()) > clockTolerance {
		return errClockUnchecked
	}
	return n.controller.Sync(ctx)
}
