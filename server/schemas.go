package server

import (
	"context"
	"errors"
	"net/http"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/kafkaproto"
	"github.com/felixlog/felix/schemas"
	"github.com/felixlog/felix/server/internal/config"
)

// bindSchemas binds the schema registry's listener, if it is enabled.
func (ls *listeners) bindSchemas(ctx context.Context) (err error) {
	if ls.config.SchemaRegistryListen == "" {
		return nil
	}
	ls.schemas, err = listen(ctx, ls.config.SchemaRegistryListen)
	switch {
	case err == nil:
		ls.addrs.SchemaRegistry = ls.schemas.Addr().String()
	case ls.config.Development && errors.Is(err, unix.EADDRINUSE):
		ls.logger.Warn("the schema registry is off because its port is in use: choose another with "+
			"--schema-registry-listen", zap.String("address", ls.config.SchemaRegistryListen))
	default:
		return listenError("the schema registry", "schema-registry-listen", err)
	}
	return nil
}

// openSchemas starts the schema registry. A node needs it even without the listener: it may lead the registry's shard,
// and its console reads schemas.
func (n *Node) openSchemas(now func() time.Time) error {
	forwarded, err := n.forwardedChanges(now)
	if err != nil {
		return err
	}
	opts := schemas.Options{
		RPC: n.rpc, Image: n.controller.Image, Sync: n.controller.Sync, EnsureTopic: n.seeder.EnsureSchemasTopic,
		Identify: forwarded.Identify, Memory: n.memory.Share(budget.Schemas), RequestMemory: n.memory.Share(budget.SchemaRequests),
		Audit: n.auth.audit, Logger: n.rootLogger.Named("schemas"), Registerer: n.registry,
	}
	if n.broker != nil {
		opts.Host = n.broker.Projections()
	}
	service := schemas.New(opts)
	n.services.schemaService = service
	if n.broker != nil {
		n.tasks.onStop(service.ServeRelayed())
	}
	users := forwarded.Authenticator
	n.services.localSchemas = service.Handler(kafkaproto.NewHTTPAuthenticator(users, kafkaproto.Listener{}).Authenticate)
	if n.listeners.schemas == nil {
		return nil
	}
	security, err := n.kafkaSecurity(n.config.SchemaRegistrySecurity())
	if err != nil {
		return err
	}
	server := service.NewServer(kafkaproto.NewHTTPAuthenticator(users, security).Authenticate, security.TLSConfig)
	// An anonymous registry relies on the network to keep others out, and a browser is inside that network. One that
	// an operator has opened to other machines may have any name.
	local := n.config.Development || config.IsLoopback(n.listeners.addrs.SchemaRegistry)
	if local && n.config.SchemaRegistrySecurity().Anonymous {
		server.Handler = n.listeners.allowedHosts().Protect(server.Handler)
	}
	ln := connlimit.Listen(n.listeners.schemas, connlimit.Options{Max: n.descriptors.httpConnections})
	n.services.schemas = server
	n.tasks.serve("the schema registry", http.ErrServerClosed, func() error {
		if security.TLSConfig != nil {
			return server.ServeTLS(ln, "", "")
		}
		return server.Serve(ln)
	})
	return nil
}

// closeSchemas closes the registry's listener. It waits only briefly for requests, because clients repeat them.
func (s *services) closeSchemas(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if s.schemas != nil && s.schemas.Shutdown(ctx) != nil {
		_ = s.schemas.Close() // the listener is already closed
	}
}
