package server

import (
	"context"
	"sync"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/txn"
)

// openTransactions starts the transaction service. A broker without a Kafka listener needs it too, because it can become
// the leader of a partition with an open transaction.
func (n *Node) openTransactions(ctx context.Context) {
	opts := txn.ServiceOptions{
		Options: txn.Options{
			Host: n.broker.Projections(), NewProducerID: n.broker.ProducerIDs().AllocateProducerID,
			MaxTimeout: n.config.Groups.TransactionMaxTimeout, IDExpiry: n.config.Groups.TransactionalIDExpiry,
			Memory: n.memory.Share(budget.CommittedOffsets), Logger: n.rootLogger, Registerer: n.registry,
			// Timeouts are stored as wall-clock times, so a step of this node's clock would delay or hasten them.
			Now: n.clock.Now,
		},
		Self: n.broker.Self(), Image: n.controller.Image, Sync: n.controller.Sync,
		EnsureTopic: n.ensureTransactionsTopic, Records: n.broker, RPC: n.rpc,
	}
	if n.groups != nil {
		opts.Offsets = n.groups
	}
	n.txns = txn.NewService(opts)
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var running sync.WaitGroup
	running.Go(func() { n.txns.Run(ctx) })
	n.stopTxns = func() {
		cancel()
		running.Wait()
	}
}

// ensureTransactionsTopic creates the internal topic for transaction state if it does not exist. The controller adds any
// missing replicas later.
func (n *Node) ensureTransactionsTopic(ctx context.Context) error {
	image := n.controller.Image()
	switch {
	case image.TopicByID(metadata.TransactionsTopicID) != nil:
		return nil
	case image.MetadataVersion() < metadata.MetadataV2:
		return txn.ErrNotAvailable
	}
	topic, brokers := metadata.TransactionsTopic(), 0
	for _, node := range image.Nodes() {
		if node.Eligible() && node.KafkaHost != "" {
			brokers++
		}
	}
	topic.ReplicationFactor = int16(min(max(brokers, 1), metadata.GroupsReplicationFactor))
	return n.createInternalTopic(ctx, topic)
}
