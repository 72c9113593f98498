package broker

import (
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// sqsCluster has the SQS queues "owned", "dead" and "adopted", and the topic "plain". Its commands come from a broker
// that the controller does not trust.
type sqsCluster struct {
	t     *testing.T
	image *metadata.Image
}

func newSQSCluster(t *testing.T) *sqsCluster {
	c := &sqsCluster{t, metadata.NewImage(nil)}
	for _, cmd := range []metadata.Command{
		metadata.Bootstrap{ClusterID: "c", Tenant: "t", Namespace: "default"},
		metadata.FinalizeMetadataVersion{Version: metadata.MetadataV4},
		metadata.RegisterNode{ID: "node", KafkaHost: "h", KafkaPort: 1},
	} {
		res, _ := c.commit(cmd)
		testutil.Must(t, res.Err)
	}
	for _, name := range []string{"plain", "adopted"} {
		res, _ := c.commit(metadata.CreateTopics{Topics: []metadata.NewTopic{{
			ID: ids.NewTopicID(), Tenant: "t", Namespace: "default", Name: name, Partitions: 1, ReplicationFactor: 1, Durable: true,
		}}})
		testutil.Must(t, res.Items[0].Err)
	}
	root := &Caller{Tenant: "t"}
	testutil.Must(t, c.replay(root, c.command(metadata.CreateSQSQueue, "owned")))
	testutil.Must(t, c.replay(root, c.command(metadata.CreateSQSQueue, "dead")))
	testutil.Must(t, c.replay(root, c.command(metadata.AdoptSQSQueue, "adopted")))
	return c
}

func (c *sqsCluster) commit(cmd metadata.Command) (res metadata.Result, _ error) {
	c.image, res = controller.Execute(c.image, cmd)
	return res, nil
}

func (c *sqsCluster) command(a metadata.SQSAction, name string) metadata.ChangeSQSQueue {
	cmd := metadata.ChangeSQSQueue{Action: a, Topic: metadata.NewTopic{Namespace: "default", Name: name, ReplicationFactor: 1}}
	if t := c.image.Topic("t", "default", name); t != nil {
		cmd.Topic.ID = t.ID
	}
	return cmd
}

func (c *sqsCluster) replay(caller *Caller, cmd metadata.ChangeSQSQueue) error {
	res, err := Replay(c.t.Context(), c.image, caller, cmd, false, c.commit)
	testutil.Must(c.t, err)
	return res.Err
}

// sqsCaller has permissions of the form "ACTION:NAME". They are on the queue, the stream or the Kafka topic of that name.
func sqsCaller(t *testing.T, permissions ...string) *Caller {
	var list []string
	for _, p := range permissions {
		switch action, name, _ := strings.Cut(p, ":"); {
		case strings.HasPrefix(action, "group."):
			list = append(list, action+":group:t/default/"+name+"/sqs")
		case strings.HasPrefix(action, "kafka."):
			list = append(list, action+":kafka-topic:t/"+name)
		default:
			list = append(list, action+":stream:t/default/"+name)
		}
	}
	parsed, err := auth.ParsePermissions(list)
	testutil.Must(t, err)
	return KafkaCallerOf(&auth.Identity{Tenant: "t", Principal: "user:app", Grants: auth.NewGrants("t", auth.Expand(parsed))})
}

func redrive(cmd metadata.ChangeSQSQueue, target string) metadata.ChangeSQSQueue {
	cmd.Settings = []kafkaconfig.ConfigChange{{Name: metadata.QueueDeadLetterTopic, Op: kafkaconfig.ConfigSet, Value: target}}
	return cmd
}

func TestChangeOfAnSQSQueueNeedsEachOfItsPermissions(t *testing.T) {
	c := newSQSCluster(t)
	before := c.image
	retention := func(cmd metadata.ChangeSQSQueue) metadata.ChangeSQSQueue {
		cmd.RetentionSeconds = 7 * 24 * 60 * 60
		return cmd
	}
	for _, tt := range []struct {
		cmd   metadata.ChangeSQSQueue
		needs []string
	}{
		{retention(c.command(metadata.CreateSQSQueue, "new")), []string{"group.manage:new", "kafka.create:new"}},
		{retention(c.command(metadata.AdoptSQSQueue, "plain")), []string{"group.manage:plain"}},
		{c.command(metadata.ConfigureSQSQueue, "owned"), []string{"group.manage:owned"}},
		{retention(c.command(metadata.ConfigureSQSQueue, "owned")), []string{"group.manage:owned", "kafka.alter_configs:owned"}},
		{retention(c.command(metadata.ConfigureSQSQueue, "adopted")), []string{"group.manage:adopted"}},
		{c.command(metadata.DeleteSQSQueue, "owned"), []string{"group.manage:owned", "kafka.delete:owned"}},
		{c.command(metadata.DeleteSQSQueue, "adopted"), []string{"group.manage:adopted"}},
		{redrive(c.command(metadata.ConfigureSQSQueue, "owned"), "dead"), []string{
			"group.manage:owned", "stream.subscribe:owned", "stream.publish:dead", "kafka.alter_configs:dead",
		}},
	} {
		c.image = before
		for i, lacking := range tt.needs {
			caller := sqsCaller(t, slices.Delete(slices.Clone(tt.needs), i, i+1)...)
			if err := c.replay(caller, tt.cmd); errcode.Of(err) != errcode.UnauthorizedTopic || c.image != before {
				t.Errorf("%v without %s: got %v", tt.needs, lacking, err)
			}
		}
		if err := c.replay(sqsCaller(t, tt.needs...), tt.cmd); err != nil {
			t.Errorf("%v: %v", tt.needs, err)
		}
	}
	if target, err := metadata.DeadLetterTargetOf(c.image, c.image.Topic("t", "default", "owned"), "sqs"); err != nil || target.Topic == nil {
		t.Errorf("got the dead-letter target %+v, %v", target, err)
	}
	// The topic has opted in now.
	testutil.Must(t, c.replay(sqsCaller(t, "group.manage:adopted", "stream.subscribe:adopted", "stream.publish:dead"),
		redrive(c.command(metadata.ConfigureSQSQueue, "adopted"), "dead")))
}

func TestBrokerCannotWidenTheChangeOfAnSQSQueue(t *testing.T) {
	c := newSQSCluster(t)
	caller := sqsCaller(t, "group.manage:adopted", "group.manage:new", "kafka.create:new", "kafka.delete:adopted",
		"stream.subscribe:adopted", "stream.publish:*")
	owned, dead := c.image.Topic("t", "default", "owned"), c.image.Topic("t", "default", "dead")
	change := func(a metadata.SQSAction, name string, edit func(*metadata.ChangeSQSQueue)) metadata.ChangeSQSQueue {
		cmd := c.command(a, name)
		edit(&cmd)
		return cmd
	}
	for name, cmd := range map[string]metadata.ChangeSQSQueue{
		"the ID of another topic": change(metadata.DeleteSQSQueue, "adopted", func(cmd *metadata.ChangeSQSQueue) { cmd.Topic.ID = owned.ID }),
		"another setting": change(metadata.ConfigureSQSQueue, "adopted", func(cmd *metadata.ChangeSQSQueue) {
			cmd.Settings = []kafkaconfig.ConfigChange{{Name: metadata.QueueOrder, Op: kafkaconfig.ConfigSet, Value: "key"}}
		}),
		"ownership": change(metadata.ConfigureSQSQueue, "adopted", func(cmd *metadata.ChangeSQSQueue) {
			cmd.Attributes = map[string]string{"OwnsTopic": "true"}
		}),
		"an opt-in": change(metadata.ConfigureSQSQueue, "adopted", func(cmd *metadata.ChangeSQSQueue) {
			*cmd = redrive(*cmd, "dead")
			cmd.OptIn = dead.ID
		}),
		"an unknown action":   c.command(9, "adopted"),
		"a second adoption":   c.command(metadata.AdoptSQSQueue, "adopted"),
		"a name with a space": redrive(c.command(metadata.ConfigureSQSQueue, "adopted"), " dead"),
	} {
		if err := c.replay(caller, cmd); err == nil || c.image.TopicByID(owned.ID) == nil ||
			c.image.TopicByID(dead.ID).Config.AcceptsDeadLetters {
			t.Errorf("%s: got %v", name, err)
		}
	}
	testutil.Must(t, c.replay(caller, change(metadata.CreateSQSQueue, "new", func(cmd *metadata.ChangeSQSQueue) {
		cmd.Topic.Tenant, cmd.Topic.Internal, cmd.Topic.Partitions = "other", true, 7
	})))
	if created := c.image.Topic("t", "default", "new"); created == nil || created.Internal || len(created.Partitions) != 1 {
		t.Errorf("created %+v", created)
	}
	for _, other := range []*Caller{{}, CallerOf(&auth.Identity{Tenant: "t", Grants: auth.NewGrants("t", nil)})} {
		if err := c.replay(other, c.command(metadata.DeleteSQSQueue, "adopted")); err == nil {
			t.Errorf("%+v has deleted a queue", other)
		}
	}
}

func TestBrokerThatLacksATopicRequiresThePermissionToDeleteIt(t *testing.T) {
	c := newSQSCluster(t)
	stale := c.image
	testutil.Must(t, c.replay(&Caller{Tenant: "t"}, c.command(metadata.CreateSQSQueue, "new")))
	res, err := Replay(t.Context(), stale, sqsCaller(t, "group.manage:new"), c.command(metadata.DeleteSQSQueue, "new"), false, c.commit)
	if err != nil || errcode.Of(res.Err) != errcode.UnauthorizedTopic {
		t.Errorf("got %v, %v", res.Err, err)
	}
}

func TestDeletionOfAnAdoptedSQSQueueRemovesOnlyItsSettings(t *testing.T) {
	c := newSQSCluster(t)
	testutil.Must(t, c.replay(&Caller{Tenant: "t"}, c.command(metadata.DeleteSQSQueue, "adopted")))
	if topic := c.image.Topic("t", "default", "adopted"); topic == nil || metadata.QueueConfig(c.image, topic, "sqs").IsSet() {
		t.Errorf("got the topic %+v, or its settings", topic)
	}
}

func TestControllerRejectsAChangeOfAnSQSQueueAsAWhole(t *testing.T) {
	c := newSQSCluster(t)
	res, _ := c.commit(metadata.CreateTopics{Topics: []metadata.NewTopic{{
		ID: ids.NewTopicID(), Tenant: "t", Namespace: "default", Name: "memory", Partitions: 1, ReplicationFactor: 1,
	}}})
	testutil.Must(t, res.Items[0].Err)
	invalid := func(edit func(*metadata.ChangeSQSQueue)) metadata.ChangeSQSQueue {
		cmd := c.command(metadata.ConfigureSQSQueue, "owned")
		cmd.Attributes = map[string]string{metadata.SQSDelaySeconds: "901"}
		edit(&cmd)
		return cmd
	}
	unnamed := c.command(metadata.CreateSQSQueue, "a.b") // Kafka would take this for another namespace
	for want, cmd := range map[string]metadata.ChangeSQSQueue{
		"queue does not exist": c.command(metadata.ConfigureSQSQueue, "missing"),
		"does not exist":       c.command(metadata.DeleteSQSQueue, "plain"),
		"not durable":          c.command(metadata.AdoptSQSQueue, "memory"),
		"from 0 to 900":        invalid(func(cmd *metadata.ChangeSQSQueue) { cmd.RetentionSeconds = 60 }),
		"for DelaySeconds":     invalid(func(cmd *metadata.ChangeSQSQueue) { *cmd = redrive(*cmd, "dead") }),
		"cannot make":          unnamed,
	} {
		if err := c.replay(&Caller{Tenant: "t"}, cmd); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestSQSDeadLetterQueueThatWasReplacedMeanwhileNeedsItsOwnOptIn(t *testing.T) {
	c, root := newSQSCluster(t), &Caller{Tenant: "t"}
	testutil.Must(t, c.replay(root, redrive(c.command(metadata.ConfigureSQSQueue, "owned"), "dead")))
	stale := c.image
	testutil.Must(t, c.replay(root, c.command(metadata.DeleteSQSQueue, "dead")))
	testutil.Must(t, c.replay(root, c.command(metadata.CreateSQSQueue, "dead")))
	caller := sqsCaller(t, "group.manage:adopted", "stream.subscribe:adopted", "stream.publish:dead")
	res, err := Replay(t.Context(), stale, caller, redrive(c.command(metadata.ConfigureSQSQueue, "adopted"), "dead"), false, c.commit)
	if err != nil || res.Err == nil || c.image.Topic("t", "default", "dead").Config.AcceptsDeadLetters {
		t.Errorf("got %v, %v", res.Err, err)
	}
}
