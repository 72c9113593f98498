package broker

import (
	"context"
	"slices"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// ChangeSQSQueue authorizes and applies cmd, which is in effect on this node on return. Of cmd.Topic, it uses only the
// names, the ID of an existing topic, and the replication factor of a new one, where -1 selects the default.
//
// The caller must be the result of KafkaCallerOf. It needs the permission to change the queue's settings, and Kafka's
// permission for each topic that the command creates, changes or deletes. Otherwise the error is UnauthorizedTopic.
func (a *Admin) ChangeSQSQueue(ctx context.Context, caller *Caller, cmd metadata.ChangeSQSQueue) error {
	cmd, err := a.AuthorizeSQSChange(caller, cmd)
	if err != nil {
		return err
	}
	return a.change(ctx, caller, cmd)
}

// AuthorizeSQSChange is the part of ChangeSQSQueue that changes nothing. It returns the command for the controller.
func (a *Admin) AuthorizeSQSChange(caller *Caller, cmd metadata.ChangeSQSQueue) (metadata.ChangeSQSQueue, error) {
	p, isKafkaCaller := caller.Permissions.(kafkaPermissions)
	namespace, stream := cmd.Topic.Namespace, cmd.Topic.Name
	name := ids.TopicName(namespace, stream)
	switch {
	case caller.Permissions != nil && !isKafkaCaller, !caller.Authenticated():
		return cmd, errNotAClientCommand
	case name == "", slices.ContainsFunc(cmd.Settings, isNotSQSSetting):
		return cmd, errNotAClientCommand
	case isKafkaCaller:
		queue := auth.Object{Tenant: caller.Tenant, Namespace: namespace, Name: stream, Leaf: metadata.SQSGroup}
		if denial := p.grants.CheckQueue(auth.ChangeQueueSettings, queue); denial != nil {
			return cmd, errcode.New(errcode.UnauthorizedTopic, "the request "+denial.Reason)
		}
	}
	m := a.metadata.Image()
	if err := metadata.RequireSQS(m); err != nil { // a controller of 0.4.0 would not know the command
		return cmd, err
	}
	// A controller may get these fields from a broker that it does not trust, so they are set again.
	cmd.Author, cmd.OptIn = "", ids.TopicID{}
	if cmd.Action == metadata.CreateSQSQueue {
		cmd.Topic = a.newTopic(caller, &NewTopic{
			Namespace: namespace, Stream: stream, Partitions: 1, ReplicationFactor: cmd.Topic.ReplicationFactor,
			Configs: metadata.SQSTopicConfigs(name),
		})
	} else {
		cmd.Topic = metadata.NewTopic{ID: cmd.Topic.ID, Tenant: caller.Tenant, Namespace: namespace, Name: stream}
	}
	if err := authorizeSQSTopic(m, caller, &cmd); err != nil || cmd.DeadLetterTopic() == "" {
		return cmd, err
	}
	if isKafkaCaller {
		cmd.Author = access.DeadLetterAuthor(m, p.identity, &metadata.Topic{Namespace: namespace, Name: stream})
	}
	return cmd, authorizeRedrive(m, caller, &cmd)
}

func isNotSQSSetting(ch kafkaconfig.ConfigChange) bool {
	return ch.Name != metadata.QueueVisibilityMs && ch.Name != metadata.QueueMaxAttempts &&
		ch.Name != metadata.QueueDeadLetterTopic
}

func missingPermission(action Action, namespace, stream string) error {
	return errcode.Newf(errcode.UnauthorizedTopic, "the request requires the permission %s on %s",
		action, ids.StreamName(namespace, stream))
}

// authorizeSQSTopic checks the permission for what cmd does to the topic of its queue.
func authorizeSQSTopic(m *metadata.Image, caller *Caller, cmd *metadata.ChangeSQSQueue) error {
	namespace, stream := cmd.Topic.Namespace, cmd.Topic.Name
	var action Action
	switch {
	case cmd.Action == metadata.CreateSQSQueue && !caller.MayCreateTopic(namespace, stream):
		return missingPermission(TopicCreate, namespace, stream)
	case cmd.Action == metadata.DeleteSQSQueue:
		action = TopicDelete
	case cmd.Action == metadata.ConfigureSQSQueue && cmd.RetentionSeconds != 0:
		action = TopicAlterConfigs
	default:
		return nil
	}
	// A queue owns its topic from the creation of that topic or never, so a later image cannot differ. The exception is
	// a topic that this node does not know yet.
	q := metadata.SQSQueueOf(m, m.TopicByID(cmd.Topic.ID))
	if leavesTopic := q != nil && !q.OwnsTopic(); leavesTopic || caller.Allowed(action, namespace, stream) {
		return nil
	}
	return missingPermission(action, namespace, stream)
}

// authorizeRedrive checks that a caller who sets a dead-letter queue could also copy the messages by hand. It sets
// cmd.OptIn.
func authorizeRedrive(m *metadata.Image, caller *Caller, cmd *metadata.ChangeSQSQueue) error {
	if !caller.Allowed(StreamSubscribe, cmd.Topic.Namespace, cmd.Topic.Name) {
		return missingPermission(StreamSubscribe, cmd.Topic.Namespace, cmd.Topic.Name)
	}
	// The controller removes white space from the name, which could then be that of another topic.
	if err := metadata.ValidateTopicName(cmd.DeadLetterTopic()); err != nil {
		return err
	}
	namespace, stream := ids.ParseStreamName(cmd.DeadLetterTopic())
	if !caller.Allowed(StreamPublish, namespace, stream) {
		return missingPermission(StreamPublish, namespace, stream)
	}
	// Permission to write is not enough for the opt-in, because the copying outlives that permission.
	if t := metadata.DisabledDeadLetterTopic(m, caller.Tenant, cmd.DeadLetterTopic()); t != nil {
		if !caller.Allowed(TopicAlterConfigs, namespace, stream) {
			return missingPermission(TopicAlterConfigs, namespace, stream)
		}
		cmd.OptIn = t.ID
	}
	return nil
}
