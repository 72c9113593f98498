package server

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/kafkaproto"
	"github.com/felixlog/felix/metadata"
)

var _ kafkaproto.Groups = (*groups.Coordinator)(nil)

// ensureGroupsTopic creates the internal topic for consumer group state if it does not exist.
func (n *Node) ensureGroupsTopic(ctx context.Context) error {
	if n.controller.Image().TopicByID(metadata.GroupsTopicID) != nil {
		return nil
	}
	topic := metadata.GroupsTopic()
	topic.ReplicationFactor = int16(n.awaitFoundingBrokers(ctx))
	return n.createInternalTopic(ctx, topic)
}

func (n *Node) createInternalTopic(ctx context.Context, topic metadata.NewTopic) error {
	res, err := n.propose(ctx, metadata.CreateTopics{Topics: []metadata.NewTopic{topic}})
	if err == nil && len(res.Items) == 1 {
		err = res.Items[0].Err
	}
	if err != nil && n.controller.Image().TopicByID(topic.ID) == nil { // another node may have created it
		return fmt.Errorf("create %s topic: %w", topic.Name, err)
	}
	return nil
}

// awaitFoundingBrokers waits briefly for the other brokers of a new cluster, and returns how many replicas the groups
// topic can start with. The controller adds missing replicas later, but until then one failure would stop all groups.
func (n *Node) awaitFoundingBrokers(ctx context.Context) int {
	const maxWait, maxReplicas = 2 * time.Second, 3
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	for {
		changed, brokers := n.controller.Changed(), 0
		for _, node := range n.controller.Image().Nodes() {
			if node.Live && node.KafkaHost != "" {
				brokers++
			}
		}
		if brokers >= min(len(n.config.Cluster.Controllers), maxReplicas) || ctx.Err() != nil {
			return min(max(brokers, 1), maxReplicas)
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// openGroups starts the group coordinator. Its shards load once the broker has started.
func (n *Node) openGroups(ctx context.Context, now func() time.Time) error {
	g := &n.config.Groups
	c, err := groups.New(groups.Options{
		Host: n.broker.Projections(), Image: n.broker.Image, HighWatermarks: n.brokers().HighWatermarks,
		Memory: n.memory.Share(budget.GroupMembers), OffsetMemory: n.memory.Share(budget.CommittedOffsets),
		DefaultNamespace:  n.config.Kafka.DefaultNamespace,
		MinSessionTimeout: g.MinSessionTimeout, MaxSessionTimeout: g.MaxSessionTimeout,
		InitialRebalanceDelay: cmp.Or(g.InitialRebalanceDelay, -1),
		MaxGroupSize:          g.MaxSize, MaxGroups: g.MaxGroups,
		OffsetRetention: g.OffsetsRetention, OffsetMetadataMax: g.OffsetMetadataMax,
		CommitTimeout: g.OffsetsCommitTimeout, ExpiryInterval: g.OffsetsRetentionCheck,
		MaxLagSeries: cmp.Or(g.MaxLagSeries, -1),
		Logger:       n.rootLogger, Registerer: n.registry, Now: now, ClusterNow: n.clock.Now,
	})
	if err != nil {
		return fmt.Errorf("create group coordinator: %w", err)
	}
	if err := c.Start(ctx); err != nil {
		return fmt.Errorf("start group coordinator: %w", err)
	}
	n.groups = c
	return nil
}

// closeGroups stops the coordinators while the broker can still write. It must run before the Kafka drain, which
// would otherwise wait for members blocked in a rebalance.
func (n *Node) closeGroups(ctx context.Context) {
	if n.stopMetadataWatch != nil {
		defer n.stopMetadataWatch()
	}
	ctx, cancel := context.WithTimeout(ctx, n.config.Groups.OffsetsCommitTimeout)
	defer cancel()
	if n.txns != nil {
		n.stopTxns()
		n.txns.Close(ctx)
	}
	if n.groups == nil {
		return
	}
	if err := n.groups.Close(ctx); err != nil {
		n.logger.Warn("cannot close group coordinator", zap.Error(err))
	}
}
