package server

import (
	"context"
	"net/http"
	"net/netip"
	"slices"
	"sync"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror"
)

// startMirrors starts this node's part of every mirror. A broker must have been started.
func (n *Node) startMirrors(ctx context.Context) {
	service := mirror.New(ctx, mirror.Options{
		Controller: n.controller, Broker: n.broker, RPC: n.rpc,
		Nodes: n.mirrorNodes,
		Leading: func() bool {
			leadership, _ := n.controller.Leadership()
			return leadership.Local
		},
		Gate: n.services.mirrorGate, Groups: n.services.groups, Queues: n.queueLister().Remote,
		LocalQueues: n.services.localQueues, Registry: n.mirrorRegistry,
		Schedules: n.remoteSchedules(),
		FreeBytes: func(ctx context.Context) (int64, bool) { return n.clusterHealth().FreeBytes(ctx) },

		DefaultReplicationFactor: n.seeder.DefaultReplicationFactor,
		MaxBatchBytes:            n.maxStoredDecodedBytes(), Memory: n.memory.Share(budget.MirrorFetches),
		Logger: n.rootLogger, Registerer: n.registry, Now: n.clock.Now,
	})
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var running sync.WaitGroup
	running.Go(func() { service.Run(ctx) })
	n.services.mirrors, n.services.stopMirrors = service, func() {
		cancel()
		running.Wait()
	}
}

// mirrorNodes implements mirror.Options.Nodes.
func (n *Node) mirrorNodes() []rpc.Target {
	nodes := n.brokers().Targets()
	l, _ := n.controller.Leadership()
	if l.Leader != "" && !slices.ContainsFunc(nodes, func(t rpc.Target) bool { return t.ID == l.Leader }) {
		nodes = append(nodes, rpc.Target{ID: l.Leader, Addr: l.Addr})
	}
	return nodes
}

// mirrorRegistry implements mirror.Options.Registry. It sends no credential, so the registry's leader accepts it only
// from a node with a controller's certificate.
func (n *Node) mirrorRegistry(m *metadata.Mirror) http.Handler {
	return n.services.schemaService.Handler(
		func(*http.Request, netip.Addr) (_ *auth.Identity, none metadata.ClientCredential, _ error) {
			tenant := n.controller.Image().Tenant(m.Tenant)
			if tenant == nil {
				return nil, none, errcode.New(errcode.ResourceNotFound, "the mirror's tenant does not exist")
			}
			all := auth.Permission{Action: auth.TenantManage, Object: auth.Object{Kind: auth.TenantObject, Tenant: m.Tenant}}
			return &auth.Identity{
				Tenant: m.Tenant, Incarnation: tenant.Incarnation, Principal: "mirror:" + m.Name,
				Grants: auth.NewGrants(m.Tenant, []auth.Permission{all}),
			}, none, nil
		},
	)
}
