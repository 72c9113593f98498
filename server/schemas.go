package server

import (
	"context"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/schemas"
	"github.com/felixlog/felix/schemas/serde"
)

// bindSchemas binds the schema registry's listener, if it is enabled.
func (ls *listeners) bindSchemas(ctx context.Context) (err error) {
	ls.schemas, ls.addrs.SchemaRegistry, err = ls.bindOptional(ctx, "the schema registry", "schema_registry.listen",
		"schema-registry-listen", ls.config.SchemaRegistryListen)
	return err
}

// startSchemaValidator starts the broker's cache of registered schema IDs.
func (n *Node) startSchemaValidator(ctx context.Context) *schemas.Validator {
	v := schemas.NewValidator(schemas.ValidatorOptions{
		RPC: n.rpc, Image: n.controller.Image, Sync: n.controller.Sync, Logger: n.rootLogger.Named("schemas"),
		Registerer: n.registry,
	})
	n.tasks.run(ctx, v.Run)
	return v
}

func (n *Node) schemaRejections(ctx context.Context, topic ids.TopicID) apitypes.SchemaRejections {
	return apitypes.SchemaRejections(n.brokers().SchemaRejections(ctx, topic))
}

// openSchemas starts the schema registry. A node needs it even without the listener: it may lead the registry's shard,
// and its console reads schemas.
func (n *Node) openSchemas(now func() time.Time) error {
	forwarded, err := n.forwardedClients(now)
	if err != nil {
		return err
	}
	opts := schemas.Options{
		RPC: n.rpc, Image: n.controller.Image, Sync: n.controller.Sync, EnsureTopic: n.seeder.EnsureSchemasTopic,
		Identify: forwarded.Identify, Memory: n.memory.Share(budget.Schemas),
		RequestMemory: n.memory.Share(budget.HTTPRequests),
		Audit:         n.auth.audit, Logger: n.rootLogger.Named("schemas"), Registerer: n.registry,
	}
	if n.broker != nil {
		opts.Host, opts.Alone = n.broker.Projections(), n.broker.Leaders().Alone
	}
	service := schemas.New(opts)
	n.services.schemaService = service
	if n.broker != nil {
		n.tasks.onStop(service.ServeRelayed())
	}
	n.services.schemaSlots = serde.NewSlots()
	n.tasks.onStop(n.services.schemaSlots.Close)
	users := forwarded.Authenticator
	n.services.localSchemas = service.Handler(access.NewHTTPAuthenticator(users, access.HTTPListener{}).Authenticate)
	if n.listeners.schemas == nil {
		return nil
	}
	clients, conf, err := n.httpSecurity(users)
	if err != nil {
		return err
	}
	server := service.NewServer(clients.Authenticate, conf)
	n.services.schemas = n.serveApplications("the schema registry", server, n.listeners.schemas,
		connlimit.Options{Max: n.descriptors.httpConnections})
	return nil
}
