package controller

import (
	"strconv"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// changeSQSQueue applies c to b. On error, the caller must discard b.
func (s *state) changeSQSQueue(b *metadata.Builder, c *metadata.ChangeSQSQueue) error {
	if err := metadata.RequireSQS(b.Current()); err != nil {
		return err
	}
	t, err := s.sqsTopic(b, c)
	if err != nil {
		return err
	}
	existing := metadata.SQSQueueOf(b.Current(), t)
	if c.Action == metadata.DeleteSQSQueue {
		if existing.OwnsTopic() {
			return deleteTopics(b, []metadata.TopicRef{{ID: t.ID}})[0].Err
		}
		b.PutGroupConfig(&metadata.GroupConfig{Tenant: t.Tenant, Topic: t.ID, Group: metadata.SQSGroup})
		return nil
	}
	config, err := c.Resolve(b.Current(), t, s.nowMs)
	if err == nil {
		err = putGroupConfig(b, config)
	}
	if err == nil && c.RetentionSeconds != 0 {
		err = s.setSQSRetention(b, metadata.SQSQueueOf(b.Current(), t), c.RetentionSeconds)
	}
	if err == nil && c.DeadLetterTopic() != "" {
		err = s.connectDeadLetterQueue(b, t, c)
	}
	return err
}

// sqsTopic returns the topic of c, after checking that the action fits it. It creates that of a CreateSQSQueue.
func (s *state) sqsTopic(b *metadata.Builder, c *metadata.ChangeSQSQueue) (*metadata.Topic, error) {
	if metadata.IsReservedTopic(c.Topic.Namespace, c.Topic.Name) {
		return nil, errcode.New(errcode.InvalidTopic, "the name is reserved for a topic of the cluster: choose another")
	}
	if c.Action == metadata.CreateSQSQueue {
		item := s.createTopics(b, []metadata.NewTopic{c.Topic})[0]
		return item.Topic, item.Err
	}
	// The client was authorized for the topic with this name and this ID.
	t := b.Current().Topic(c.Topic.Tenant, c.Topic.Namespace, c.Topic.Name)
	if t == nil || t.ID != c.Topic.ID {
		return nil, metadata.ErrNoSQSQueue
	}
	switch exists := metadata.SQSQueueOf(b.Current(), t) != nil; {
	case c.Action == metadata.AdoptSQSQueue && exists:
		return nil, errcode.Newf(errcode.TopicExists, "queue %s already exists", t.FullName())
	case c.Action != metadata.AdoptSQSQueue && !exists:
		return nil, metadata.ErrNoSQSQueue
	case t.ReadOnly():
		return nil, errcode.Newf(errcode.PolicyViolation,
			"mirror %s copies topic %s: create, change or delete its queue on the source", t.Mirror.Name, t.FullName())
	case c.Action == metadata.AdoptSQSQueue:
		return t, checkAdoption(t)
	case c.Action == metadata.ConfigureSQSQueue, c.Action == metadata.DeleteSQSQueue:
		return t, nil
	}
	return nil, errcode.New(errcode.InvalidRequest, "unknown action on an SQS queue")
}

// checkAdoption returns an error unless t can keep the promises of the SQS queue of its name.
func checkAdoption(t *metadata.Topic) error {
	name := t.FullName()
	switch deduplicates := len(t.Partitions) == 1 && t.Config.IDWindowMs == metadata.SQSDeduplicationMs; {
	case !t.Durable || t.Internal:
		return errcode.Newf(errcode.InvalidRequest, "topic %s exists, but is not durable: choose another name", name)
	case metadata.IsFIFO(name) && t.Config.CleanupCompact:
		return errcode.Newf(errcode.InvalidRequest,
			"topic %s exists, but is compacted, which would drop all but the last message of each group", name)
	case metadata.IsFIFO(name) && !deduplicates:
		return errcode.Newf(errcode.InvalidRequest, "topic %s exists, but a FIFO queue needs one partition and %s=%d",
			name, kafkaconfig.IDWindowMs, metadata.SQSDeduplicationMs)
	}
	return nil
}

const retentionConfig = "retention.ms"

func (s *state) setSQSRetention(b *metadata.Builder, q *metadata.SQSQueue, seconds int64) error {
	switch {
	case q.OwnsTopic():
		return s.setOneConfig(b, q.Topic, retentionConfig, strconv.FormatInt(1000*seconds, 10))
	case seconds != metadata.SQSRetentionSeconds(q.Topic):
		// Other readers may need the records.
		return errcode.Newf(errcode.InvalidConfig, "topic %s is older than its queue, so MessageRetentionPeriod cannot "+
			"change it: omit the attribute, or set %s with felixctl topic set", q.Topic.FullName(), retentionConfig)
	}
	return nil
}

// connectDeadLetterQueue makes sure that the dead letters of the queue on source can reach the queue that c names.
func (s *state) connectDeadLetterQueue(b *metadata.Builder, source *metadata.Topic, c *metadata.ChangeSQSQueue) error {
	name := c.DeadLetterTopic()
	target := b.Current().SQSQueue(source.Tenant, name)
	switch {
	case target == nil:
		return errcode.Newf(errcode.InvalidRequest, "the dead-letter queue %s does not exist: create it first", name)
	case target.FIFO() != metadata.IsFIFO(source.FullName()):
		return errcode.New(errcode.InvalidRequest, "a queue and its dead-letter queue must both be FIFO, or both standard")
	}
	if target.OwnsTopic() && c.OptIn == target.Topic.ID {
		if err := s.setOneConfig(b, target.Topic, metadata.ConfigAcceptsDeadLetters, "true"); err != nil {
			return err
		}
	}
	_, err := metadata.DeadLetterTargetOf(b.Current(), source, metadata.SQSGroup)
	return err
}

func (s *state) setOneConfig(b *metadata.Builder, t *metadata.Topic, name, value string) error {
	_, err := s.setTopicConfig(b, &metadata.TopicConfigChange{
		Topic:   metadata.TopicRef{ID: t.ID},
		Changes: []kafkaconfig.ConfigChange{{Name: name, Op: kafkaconfig.ConfigSet, Value: value}},
	})
	return err
}
