package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/admin/api"
	"github.com/felixlog/felix/admin/backup/archive"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/idp"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/server/internal/certs"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/devmode"
)

var _ api.Controller = (*controller.Controller)(nil)

// apiListeners holds the control-plane API and bootstrap listeners. A disabled listener is nil.
type apiListeners struct{ api, bootstrap net.Listener }

// close releases the ports after a failed startup.
func (l apiListeners) close() error {
	return errors.Join(closeListener(l.api), closeListener(l.bootstrap))
}

// bindAPI binds the API and bootstrap listeners, if enabled.
func (n *Node) bindAPI(ctx context.Context) (l apiListeners, err error) {
	if n.config.APIListen != "" {
		if l.api, err = listen(ctx, n.config.APIListen); err != nil {
			return l, listenError("the API", "api-listen", err)
		}
		n.addrs.API = l.api.Addr().String()
	}
	if b := &n.config.API; b.Bootstrap {
		if l.bootstrap, err = listen(ctx, b.BootstrapListen); err != nil {
			return l, errors.Join(fmt.Errorf("listen for bootstrap (FELIX_BOOTSTRAP_BIND_ADDR): %w", err), l.close())
		}
		n.addrs.Bootstrap = l.bootstrap.Addr().String()
	}
	return l, nil
}

// serveAPI starts serving the control-plane API on the listeners from bindAPI.
func (n *Node) serveAPI(l apiListeners, now func() time.Time) error {
	if l.api == nil && l.bootstrap == nil {
		return nil
	}
	conf, err := n.apiTLS(now)
	if err != nil {
		return err
	}
	c := &n.config.API
	bootstrapTLS, err := certs.BootstrapConfig(c)
	if err != nil {
		return err
	}
	if bootstrapTLS != nil {
		n.watchCert(bootstrapTLS, c.BootstrapCertFile, c.BootstrapKeyFile, n.metrics.certificate.WithoutExpiry(), now)
	}
	web, err := n.openConsole(now)
	if err != nil {
		return fmt.Errorf("create the console: %w", err)
	}
	var developer string
	if n.config.Development {
		developer = auth.DeveloperPrincipal
	}
	server, err := api.New(api.Options{
		Controller: n.controller, Verifier: n.verifiers.api, TLS: conf, Region: c.Region,
		DefaultReplicationFactor: n.defaultReplicationFactor,
		MaxConnections:           n.descriptors.httpConnections,
		Ready:                    func(context.Context) error { return n.controller.Ready() },
		Backup: &archive.Source{
			Controller: n.controller, RPC: n.rpc, HasSigningKeys: n.config.HasRole(config.RoleController),
		},
		Reports:    n.collectReports,
		Usage:      n.brokers().TenantUsage,
		MoveLimits: n.config.Cluster.MoveLimits, Lost: n.fleet.mover.Lost,

		Queues: n.queueLister(), Console: web,
		ReadyTimeout: c.ReadyTimeout, ReadyCache: c.ReadyCache,
		Access: n.access, Audit: n.audit,
		Providers: idp.Options{
			Algorithms: idp.SplitAlgorithms(c.OIDCAlgorithms), AllowPrivate: c.OIDCAllowPrivate, AllowHTTP: c.OIDCAllowHTTP,
		},
		TokenTTL: c.TokenTTL, RefreshTokenTTL: c.RefreshTokenTTL,
		Bootstrap: api.BootstrapOptions{
			Token: c.BootstrapToken, Previous: c.BootstrapPrevious, DevTokens: c.DevTokens, TLS: bootstrapTLS,
			APIURL:    n.apiURL(),
			Developer: developer, DeveloperPermissions: devmode.TenantPermissions,
		},
		Logger: n.rootLogger, Registerer: n.registry, Now: now,
	})
	if err != nil {
		return fmt.Errorf("create API server: %w", err)
	}
	n.api = server
	serve := func(name string, ln net.Listener, run func(net.Listener) error) {
		if ln == nil {
			return
		}
		n.wg.Go(func() {
			if err := run(ln); !errors.Is(err, api.ErrServerClosed) {
				n.failed <- fmt.Errorf("listen for %s: %w", name, err)
			}
		})
	}
	serve("the API", l.api, server.Serve)
	serve("bootstrap", l.bootstrap, server.ServeBootstrap)
	return nil
}

// apiURL returns the API's base URL, with a wildcard host replaced by loopback, or "" if the API is disabled.
func (n *Node) apiURL() string {
	switch {
	case n.addrs.API == "":
		return ""
	case n.config.TLS.APICertFile != "":
		return "https://" + config.Dialable(n.addrs.API)
	default:
		return "http://" + config.Dialable(n.addrs.API)
	}
}

// drainAPI stops the API server, waiting up to timeout for requests in flight.
func (n *Node) drainAPI(ctx context.Context, timeout time.Duration) error {
	if n.api == nil {
		return nil
	}
	n.closeConsole()
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errDrainDeadline)
	defer cancel()
	err := n.api.Close(ctx)
	if err == nil {
		return nil
	}
	n.metrics.drainForced.WithLabelValues(subsystemAPI).Inc()
	n.logger.Warn("API requests aborted", zap.Error(err))
	return errors.Join(ErrForced, err)
}
