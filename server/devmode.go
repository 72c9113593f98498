package server

import (
	"context"
	"fmt"
	"time"

	"github.com/felixlog/felix/internal/devlink"
	"github.com/felixlog/felix/server/internal/devmode"
)

// startDevMode writes the development credentials and starts renewing them. The listeners must already be bound.
func (n *Node) startDevMode(ctx context.Context, now func() time.Time) error {
	issuer := devmode.NewIssuer(&n.config, n.devKeyring(), now)
	if err := issuer.WriteFiles(ctx, devmode.Addresses(n.addrs), n.config.API.BootstrapToken); err != nil {
		return fmt.Errorf("write development credentials: %w", err)
	}
	renewing, stop := context.WithCancel(context.WithoutCancel(ctx))
	n.stopTokenRenewal = stop
	n.wg.Go(func() { issuer.Renew(renewing, n.logger) })
	return nil
}

// announceDevMode makes a standalone development node known to felixctl until unlink is called, and prints the banner.
func (n *Node) announceDevMode(p Process) (unlink func()) {
	c := &n.config
	standalone := c.Development && c.SharedDevDir == ""
	linked := standalone && devlink.Create(p.Environ, n.addrs.API, devmode.Files{Dir: c.DevDir()}.FelixctlConfig())
	if standalone && c.LogFormat == "text" {
		devmode.PrintBanner(p.Out, Version, devmode.Addresses(n.addrs), c, linked)
	}
	return func() {
		if linked {
			devlink.Remove(p.Environ)
		}
	}
}

// stopDevMode stops token renewal. The token files stay valid until they expire.
func (n *Node) stopDevMode() {
	if n.stopTokenRenewal != nil {
		n.stopTokenRenewal()
	}
}

func (n *Node) devKeyring() devmode.Keyring {
	return devmode.Keyring{Image: n.controller.Image, Propose: n.propose, Sync: n.controller.Sync, Logger: n.logger}
}
