package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/controller/liveness"
	"github.com/felixlog/felix/controller/raftstore"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config"
)

const (
	proposeRetryDelay = 100 * time.Millisecond
	// resignTimeout is short because the other controllers may be stopping too.
	resignTimeout = time.Second
)

// register creates the configured tenants, registers this node and creates the internal topics. It returns the node's
// broker ID. A node without the broker role does not register.
func (n *Node) register(ctx context.Context) (ids.BrokerID, error) {
	if err := n.ensureTenants(ctx); err != nil || !n.config.HasRole(config.RoleBroker) {
		return ids.NoBroker, err
	}
	cmd := metadata.RegisterNode{
		ID:    ids.NodeID(n.config.NodeID),
		Clean: n.clean, MaxMetadataVersion: metadata.MetadataLatest,
		NativeAddr: n.nativeAddress(), Rack: n.config.Cluster.Zone,
		Expiry: n.config.Cluster.ExpiryTimeout, LeaseReads: n.config.Cluster.QuorumReads == "lease",
	}
	if err := n.advertiseKafka(&cmd); err != nil {
		return ids.NoBroker, err
	}
	n.describeMembership(&cmd)
	res, err := n.propose(ctx, cmd)
	if err != nil {
		return ids.NoBroker, fmt.Errorf("register the node: %w", err)
	}
	n.recordIncarnation(res.Node.Incarnation)
	if n.peers != nil {
		n.agent = liveness.NewAgent(res.Node, n.fleet.options)
	}
	return res.Node.Broker, n.ensureGroupsTopic(ctx)
}

// propose applies a metadata command. It returns an error if the proposal fails or the command is rejected. In a
// cluster it retries until the controllers have a leader, so cmd must be idempotent.
func (n *Node) propose(ctx context.Context, cmd metadata.Command) (metadata.Result, error) {
	res, err := n.controller.Propose(ctx, cmd)
	for n.peers != nil && (errors.Is(err, controller.ErrNotController) || errors.Is(err, controller.ErrUnknownOutcome)) {
		if await.Sleep(ctx, proposeRetryDelay) != nil {
			return res, ctx.Err()
		}
		n.logger.Warn("waiting for a majority of the controllers", zap.Error(err))
		res, err = n.controller.Propose(ctx, cmd)
	}
	if err == nil {
		err = res.Err
	}
	return res, err
}

// ensureTenants creates the anonymous tenant and the tenants of static SASL users, each with the default namespace.
func (n *Node) ensureTenants(ctx context.Context) error {
	names := make([]string, 0, len(n.config.Kafka.PlainUsers)+1)
	if t := n.config.Kafka.AnonymousTenant; t != "" {
		names = append(names, t)
	}
	for _, u := range n.config.Kafka.PlainUsers {
		names = append(names, u.Tenant)
	}
	for _, name := range names {
		if err := n.ensureTenant(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// ensureTenant creates a tenant and its default namespace, unless they exist.
func (n *Node) ensureTenant(ctx context.Context, name string) error {
	if n.controller.Image().Tenant(name) == nil {
		if _, err := n.propose(ctx, metadata.CreateTenant{Name: name}); err != nil {
			return fmt.Errorf("create tenant %s: %w", name, err)
		}
	}
	if n.controller.Image().Namespace(name, n.config.Kafka.DefaultNamespace) == nil {
		cmd := metadata.CreateNamespace{Tenant: name, Name: n.config.Kafka.DefaultNamespace}
		if _, err := n.propose(ctx, cmd); err != nil {
			return fmt.Errorf("create namespace %s of tenant %s: %w", cmd.Name, name, err)
		}
	}
	return nil
}

// openController starts the controller on its metadata store. A single member elects itself immediately. In a
// cluster it waits for a majority of the controllers.
func (n *Node) openController(ctx context.Context) error {
	node := ids.NodeID(n.config.NodeID)
	var seeds []controller.Member
	for _, c := range n.config.Cluster.Controllers {
		seeds = append(seeds, controller.Member{ID: ids.NodeID(c.ID), Addr: c.Addr})
	}
	var store controller.OpenStore
	switch {
	case !n.config.HasRole(config.RoleController):
	case n.config.Postgres.Backend == config.BackendPostgres:
		store = n.postgresOpener(seeds)
	default:
		store = raftstore.Opener(raftstore.Options{
			Dir: n.path("raft"), Node: node, Peers: n.peers, Seeds: seeds, ClusterID: n.membership.ClusterID,
			RPC: n.rpc, Reserve: n.reserve, Logger: n.rootLogger, Registerer: n.registry,
		})
	}
	c, err := controller.Open(ctx, controller.Options{
		Store: store, Node: node, Peers: n.peers, RPC: n.rpc, Seeds: seeds, ClusterID: n.membership.ClusterID,
		// A new cluster starts with the anonymous tenant.
		Tenant: n.config.Kafka.AnonymousTenant, Namespace: n.config.Kafka.DefaultNamespace,
		Memory:   n.memory.Share(budget.Metadata),
		Defaults: n.config.TopicDefaults(), PendingFeatures: n.config.Cluster.PendingFeatures,
		Logger: n.rootLogger, Registerer: n.registry,
	})
	if err != nil {
		return fmt.Errorf("open controller: %w", err)
	}
	n.controller = c
	n.startFleet(ctx)
	return n.recordCluster()
}

// resignController transfers the leadership of the controllers, so that they need no election when this node stops.
func (n *Node) resignController(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, resignTimeout)
	defer cancel()
	if err := n.controller.Resign(ctx); err != nil {
		n.logger.Info("cannot transfer the controller leadership", zap.Error(err))
	}
}

func (n *Node) defaultReplicationFactor() int {
	return defaultReplicas(&n.config.Cluster, n.controller.Image())
}

// defaultReplicas returns the default replication factor. Unless it is configured, it is 3 if the cluster is meant to
// have three brokers, and otherwise 1. Brokers that are down count, so that an outage cannot lower it.
func defaultReplicas(c *config.ClusterConfig, m *metadata.Image) int {
	brokers, registeredControllers := 0, 0
	for _, n := range m.Nodes() {
		if !n.Removed {
			brokers++
		}
		if slices.ContainsFunc(c.Controllers, func(c config.Controller) bool { return c.ID == string(n.ID) }) {
			registeredControllers++
		}
	}
	// If one controller is also a broker, expect the same of those that have not started yet.
	if registeredControllers > 0 {
		brokers += len(c.Controllers) - registeredControllers
	}
	if brokers >= 3 {
		return cmp.Or(c.DefaultReplicationFactor, 3)
	}
	return cmp.Or(c.DefaultReplicationFactor, 1)
}

// watchMetadata passes each new metadata image to the group coordinator and then to the Kafka server, until
// stopMetadataWatch is called. This order lets pending group requests of a deleted tenant get a response before their
// connections close.
func (n *Node) watchMetadata(ctx context.Context) {
	follow, cancel := context.WithCancel(context.WithoutCancel(ctx))
	n.stopMetadataWatch = cancel
	n.wg.Go(func() {
		for {
			changed := n.broker.Leaders().LeadershipChanged()
			img := n.controller.Image()
			if n.groups != nil {
				n.groups.Apply(img)
			}
			if n.kafka != nil {
				n.kafka.Apply(img)
			}
			select {
			case <-follow.Done():
				return
			case <-changed:
			}
		}
	})
}
