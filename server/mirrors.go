package server

import (
	"context"
	"slices"
	"sync"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/mirror"
)

// startMirrors starts this node's part of every mirror. A broker must have been started.
func startMirrors(ctx context.Context, n *Node) {
	service := mirror.New(ctx, mirror.Options{
		Controller: n.controller, Broker: n.broker, RPC: n.rpc,
		Nodes: func() []rpc.Target { return mirrorNodes(n) },
		Leading: func() bool {
			leadership, _ := n.controller.Leadership()
			return leadership.Local
		},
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
func mirrorNodes(n *Node) []rpc.Target {
	nodes := n.brokers().Targets()
	l, _ := n.controller.Leadership()
	if l.Leader != "" && !slices.ContainsFunc(nodes, func(t rpc.Target) bool { return t.ID == l.Leader }) {
		nodes = append(nodes, rpc.Target{ID: l.Leader, Addr: l.Addr})
	}
	return nodes
}
