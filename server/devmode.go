package server

import (
	"context"
	"fmt"
	"os"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/devlink"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/config/kafkaimage"
	"github.com/felixlog/felix/server/internal/devmode"
)

// startDevMode writes the development credentials and starts renewing them. The listeners must already be bound.
func (n *Node) startDevMode(ctx context.Context, now func() time.Time) error {
	issuer := devmode.NewIssuer(&n.config, n.seeder.DevKeyring(), now)
	addrs := devmode.Addresses(n.listeners.addrs)
	for _, l := range n.listeners.kafka {
		if l.Name == kafkaimage.ToolsListener {
			addrs.Kafka = l.Advertise
		}
	}
	if err := issuer.WriteFiles(ctx, addrs, n.config.API.BootstrapToken); err != nil {
		return fmt.Errorf("write development credentials: %w", err)
	}
	devlink.Reset(devmode.Files{Dir: n.config.DevDir()}.FelixctlConfig())
	if v := n.controller.Image().MetadataVersion(); v < metadata.MetadataLatest {
		// Developers rarely run cluster status, and would otherwise meet this only as a rejected request.
		n.logger.Warn("an earlier release created this data; new features are off until you run the command",
			zap.Uint32("metadata_version", uint32(v)), zap.String("command", metadata.MetadataLatest.FinalizeCommand()))
	}
	n.services.stopTokenRenewal = n.tasks.start(ctx, func(ctx context.Context) { issuer.Renew(ctx, n.logger) })
	return nil
}

// announceDevMode makes a development node known to felixctl until unlink is called, and prints the banner.
func (n *Node) announceDevMode(p Process) (unlink func()) {
	c, addrs := &n.config, n.Addrs()
	if !c.Development {
		return func() {}
	}
	contextFile := devmode.Files{Dir: c.DevDir()}.FelixctlConfig()
	unlink = devlink.Hold(p.Environ, contextFile)
	linked := devlink.Create(p.Environ, config.Dialable(c.APIListen), contextFile) ||
		devlink.Create(p.Environ, config.Dialable(addrs.API), contextFile)
	switch {
	case c.SharedDevDir != "" || c.LogFormat != "text":
	case c.Open:
		devmode.PrintOpenBanner(p.Out, Version, c)
	default:
		devmode.PrintBanner(p.Out, Version, devmode.Felixctl(os.Args[0]), devmode.Addresses(addrs), c, linked)
	}
	return unlink
}

// warnIfDevModeEnds logs the cause if the data directory last ran in development mode, and now does not.
func warnIfDevModeEnds(l *config.Loaded, logger *zap.Logger) {
	files := devmode.Files{Dir: l.Config.DevDir()}
	if _, err := files.ReadSeed(); err == nil && !l.Config.Development {
		logger.Warn("development mode ends for this data directory, and its tokens are revoked",
			zap.String("cause", l.DevModeDisabledBy))
	}
}
