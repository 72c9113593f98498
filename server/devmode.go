package server

import (
	"context"
	"fmt"
	"time"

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

// stopDevMode stops token renewal. The token files stay valid until they expire.
func (n *Node) stopDevMode() {
	if n.stopTokenRenewal != nil {
		n.stopTokenRenewal()
	}
}

func (n *Node) devKeyring() devmode.Keyring {
	return devmode.Keyring{Image: n.controller.Image, Propose: n.propose, Sync: n.controller.Sync, Logger: n.logger}
}
