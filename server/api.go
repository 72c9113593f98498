package server

import (
	"context"
	"fmt"
	"time"

	"github.com/felixlog/felix/admin/action"
	"github.com/felixlog/felix/admin/api"
	"github.com/felixlog/felix/admin/backup/archive"
	"github.com/felixlog/felix/admin/console/brokers"
	"github.com/felixlog/felix/admin/release"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/devmode"
)

var _ api.Controller = (*controller.Controller)(nil)

// serveAPI starts serving the control-plane API, if it has a listener or brokers can relay requests to it.
func (n *Node) serveAPI(consoleBrokers, apiBrokers *brokers.Client, now func() time.Time) error {
	l := &n.listeners
	isController := n.config.HasRole(config.RoleController)
	servesBrokers := isController && n.peers != nil
	if l.api == nil && l.bootstrap == nil && !servesBrokers {
		return nil
	}
	conf, err := n.certs.API()
	if err != nil {
		return err
	}
	c := &n.config.API
	bootstrapTLS, err := n.certs.Bootstrap()
	if err != nil {
		return err
	}
	web, err := n.openConsole(consoleBrokers, n.clock.Corrected) // its sessions renew their tokens before they expire
	if err != nil {
		return fmt.Errorf("create the console: %w", err)
	}
	var developer string
	if n.config.Development {
		developer = auth.DeveloperPrincipal
	}
	leaders := leader.Client{RPC: n.rpc, Image: n.controller.Image}
	opts := api.Options{
		Controller: n.controller, Verifier: n.auth.api, TLS: conf,
		DefaultReplicationFactor: n.seeder.DefaultReplicationFactor,
		DefaultPartitions:        n.config.Kafka.DefaultPartitions,
		MaxConnections:           n.descriptors.httpConnections,
		Ready:                    func(context.Context) error { return n.controller.Ready() },
		RPC:                      n.rpc,
		Reports:                  n.clusterHealth().Reports,
		Disks:                    n.clusterHealth().Disks,
		Accounts:                 n.clusterHealth().Accounts,
		CheckTier:                n.clusterHealth().CheckTier,
		TakeOverTier:             n.clusterHealth().TakeOverTier,
		Usage:                    n.brokers().TenantUsage,
		MoveLimits:               n.config.Cluster.MoveLimits, Lost: n.liveness.mover.Lost,

		SchemaRejections: n.schemaRejections, SchemaRegistryOff: l.schemas == nil,

		Mirrors: n.services.mirrors, Queues: n.queueLister(), Console: web, QueueDefaults: n.config.Queues.Defaults(),
		Release: release.Cluster{Client: leaders}.Release, UserSchedules: release.Cluster{Client: leaders}.Schedules,
		Shards: action.Cluster{Client: leaders}, Kafka: apiBrokers.Connect,
		Access: n.auth.access, Audit: n.auth.audit, Providers: n.auth.providers,
		TokenTTL: c.TokenTTL, RefreshTokenTTL: c.RefreshTokenTTL,
		Bootstrap: api.BootstrapOptions{
			Token: c.BootstrapToken, Previous: c.BootstrapPrevious, DevTokens: c.DevTokens, TLS: bootstrapTLS,
			APIURL:    n.listeners.apiURL(),
			Developer: developer, DeveloperPermissions: devmode.TenantPermissions,
		},
		Logger: n.rootLogger, Registerer: n.registry, Now: now, ClusterNow: n.clock.Now, LatestNow: n.clock.Latest,
	}
	if n.config.Open && len(n.listeners.kafka) > 0 {
		opts.AdvertiseKafka = (&advertiser{seeder: n.seeder, logger: n.logger, listeners: n.listeners}).advertise
	}
	if n.config.Development {
		opts.Hosts = new(n.listeners.allowedHosts())
	}
	if isController {
		opts.Backup = &archive.Source{Controller: n.controller, RPC: n.rpc, Development: n.config.Development}
	} else {
		opts.CallLeader = n.controller.CallLeader
	}
	server, err := api.New(opts)
	if err != nil {
		return fmt.Errorf("create API server: %w", err)
	}
	n.services.api = server
	if servesBrokers {
		n.tasks.onStop(server.ServeRelayed())
	}
	if l.api != nil {
		n.tasks.serve("the API", api.ErrServerClosed, func() error { return server.Serve(l.api) })
	}
	if l.bootstrap != nil {
		n.tasks.serve("bootstrap", api.ErrServerClosed, func() error { return server.ServeBootstrap(l.bootstrap) })
	}
	return nil
}
