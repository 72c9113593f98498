package server

import (
	"context"

	"go.uber.org/zap"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
)

// setUpReplication returns the broker's cluster options and makes the logs use a disk watchdog. On a standalone node
// it returns nil.
func (n *Node) setUpReplication() *broker.ClusterOptions {
	c := &n.config.Cluster
	if !c.Enabled() {
		return nil
	}
	watchdog := vfs.NewWatchdog(vfs.OS{})
	n.shared.FS = watchdog
	opts := &broker.ClusterOptions{
		Peers: n.peers, Lease: n.agent, LeaseDuration: n.fleet.options.Timing.Lease(), OnSuspects: n.agent.SetSuspects,
		PingInterval: c.PingInterval, SuspectAfter: c.SuspectAfter, MaxLag: c.ReplicaLagTime,
		MoveBytesPerSecond: int64(c.MoveBytesPerSecond),
		MaxBatchBytes:      int(max(n.config.Kafka.MaxRequestBytes, n.config.MaxBatchDecodedBytes)),
		DiskStalled:        watchdog.Stalled, OnHung: n.suspendClients,
		ConfirmCleanup: n.confirmCleanup,
	}
	if c.SuspectAfter == 0 { // leaders must still notice dead followers
		opts.OnSuspects, opts.SuspectAfter = func([]ids.BrokerID) {}, c.ExpiryTimeout
	}
	return opts
}

// suspendClients makes clients use other brokers while suspended is true.
func (n *Node) suspendClients(suspended bool) {
	if n.kafka != nil {
		n.kafka.SetSuspended(suspended)
	}
	if n.native != nil {
		n.native.SetSuspended(suspended)
	}
}

// handOver moves this node's leaderships to other nodes while its listeners still serve and redirect clients. A value
// from interrupt ends the wait.
func (n *Node) handOver(ctx context.Context, interrupt <-chan struct{}) {
	timeout := n.config.Cluster.HandoffTimeout
	if n.agent == nil || timeout == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	n.wg.Go(func() {
		select {
		case <-interrupt:
			cancel()
		case <-ctx.Done():
		}
	})
	n.logger.Info("handing over leadership", zap.Duration("timeout", timeout))
	if remaining := n.broker.Health().HandOver(ctx); remaining > 0 {
		n.logger.Warn("some shards were not handed over and will fail over", zap.Int("shards", remaining))
	}
}
