package controller

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// findQueuesTimeout limits the search for the queues of all topics of one command.
const findQueuesTimeout = 4 * time.Second

// FindQueues returns the names of a topic's queues, or an error if it may have others. A deleted queue maps to false.
type FindQueues func(context.Context, *metadata.Image, *metadata.Topic) (map[string]bool, error)

// growTopic adds partitions to a topic with Kafka's semantics.
func (s *state) growTopic(b *metadata.Builder, c *metadata.NewPartitions) (*metadata.Topic, error) {
	m := b.Current()
	t, err := findTopic(m, &c.Topic)
	if err != nil {
		return nil, err
	}
	if t.ReadOnly() {
		return nil, errcode.Newf(errcode.PolicyViolation,
			"mirror %s copies the partitions of topic %s: add them on the source",
			t.Mirror.Name, t.FullName())
	}
	next := *t
	if next.Partitions, err = s.morePartitions(m, t, c); err != nil {
		return nil, err
	}
	if !c.Recovered {
		if err := checkKeysMayMove(m, t, c.IdleGroups); err != nil {
			return nil, err
		}
	}
	next.Growths = s.growthsOf(m, t, int32(len(t.Partitions)))
	b.ReplaceTopic(t, &next)
	return &next, nil
}

// growthsOf returns the Growths that t has once it has grown. Its records may have been placed among up to lastCount
// partitions.
func (s *state) growthsOf(m *metadata.Image, t *metadata.Topic, lastCount int32) []metadata.Growth {
	if m.MetadataVersion() < metadata.MetadataV4 {
		return nil
	}
	return t.GrowthsWith(metadata.Growth{FirstCount: int32(len(t.Partitions)), LastCount: lastCount, AtMs: s.nowMs})
}

// checkKeysMayMove returns an error if t has promised something that depends on the partition of a key. A change of the
// order and a first commit are commands too, so neither can race with this check.
func checkKeysMayMove(m *metadata.Image, t *metadata.Topic, idleGroups []string) error {
	if t.HasCommits {
		return metadata.Conflictf(metadata.ConflictKeysFixed, "topic %s stores the state of commits, which could not be "+
			"read after adding partitions: create a topic with more partitions, and commit the state there", t.FullName())
	}
	for _, group := range orderedGroups(m, t) {
		// A queue's own setting shows that it is meant for this topic, even if no worker has created it yet.
		if metadata.QueueConfig(m, t, group).Order() == "" && slices.Contains(idleGroups, group) {
			continue
		}
		return metadata.Conflictf(metadata.ConflictKeysFixed, "queue %.128q keeps the order of each key of topic %s, "+
			"which adding partitions would break: stop the producers, let the queue finish its jobs, turn its order off "+
			"(felixctl queue set --order none), add the partitions, and turn the order on again; a deleted queue keeps its "+
			"order too", group, t.FullName())
	}
	return nil
}

// orderedGroups returns the groups whose queues on t are ordered, whether or not those exist.
func orderedGroups(m *metadata.Image, t *metadata.Topic) (groups []string) {
	for c := range m.GroupConfigs(t.Tenant) {
		concernsTopic := c.Topic == t.ID || c.Topic.IsZero()
		if concernsTopic && c.Order() == metadata.OrderKey && metadata.QueueOrderOf(m, t, c.Group) == metadata.OrderKey {
			groups = append(groups, c.Group)
		}
	}
	return groups
}

// withIdleGroups returns cmd with NewPartitions.IdleGroups, if it adds partitions. The order of a Kafka group covers
// every topic that its author could read, and only the leaders of a topic know whether the group has a queue there.
func (c *Controller) withIdleGroups(ctx context.Context, cmd metadata.Command) metadata.Command {
	switch cmd := cmd.(type) {
	case metadata.Guarded:
		cmd.Command = c.withIdleGroups(ctx, cmd.Command)
		return cmd
	case metadata.CreatePartitions:
		// A Kafka request with a timeout of zero still takes effect.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), findQueuesTimeout)
		defer cancel()
		cmd.Topics = slices.Clone(cmd.Topics)
		for i := range cmd.Topics {
			cmd.Topics[i].IdleGroups = c.idleGroups(ctx, &cmd.Topics[i].Topic)
		}
		return cmd
	default:
		return cmd
	}
}

// idleGroups returns the ordered groups that certainly have no queue on a topic.
func (c *Controller) idleGroups(ctx context.Context, ref *metadata.TopicRef) []string {
	m := c.Image()
	t, err := findTopic(m, ref)
	if err != nil || c.findQueues == nil {
		return nil
	}
	groups := slices.DeleteFunc(orderedGroups(m, t), func(group string) bool {
		return metadata.QueueConfig(m, t, group).Order() != ""
	})
	if len(groups) == 0 {
		return nil
	}
	queues, err := c.findQueues(ctx, m, t)
	if err != nil {
		c.logger.Warn("cannot list the queues of a topic, so every ordered group prevents its growth",
			zap.String("topic", t.FullName()), zap.Error(err))
		return nil
	}
	return slices.DeleteFunc(groups, func(group string) bool { return queues[group] })
}
