package broker

import (
	"testing"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

func deadLetterCaller(t *testing.T) *Caller {
	t.Helper()
	permissions, err := auth.ParsePermissions([]string{
		"kafka.alter_configs:kafka-group:t/g", "stream.publish:stream:t/dlq/orders", "kafka.read:kafka-topic:t/jobs*",
		"stream.subscribe:stream:t/shop/*", "stream.subscribe:stream:t/default/one", "kafka.read:kafka-topic:t/hr/*",
	})
	if err != nil {
		t.Fatal(err)
	}
	deny, err := auth.ParseRule("deny kafka.read", "kafka-topic:t/shop.secret*")
	if err != nil {
		t.Fatal(err)
	}
	grants := auth.NewGrants("t", permissions).WithACLs(auth.NewACLs("t", []auth.Rule{deny}))
	return KafkaCallerOf(&auth.Identity{Tenant: "t", Grants: grants})
}

func TestReplayIgnoresForwardedDeadLetterGrant(t *testing.T) {
	b, caller := metadata.NewBuilder(metadata.NewImage(nil)), deadLetterCaller(t)
	if err := b.PutTopic(&metadata.Topic{
		ID: ids.NewTopicID(), Tenant: "t", Namespace: "dlq", Name: "orders", Durable: true,
		Overrides: map[string]string{"errors.deadletterqueue.group.enable": "true"},
	}); err != nil {
		t.Fatal(err)
	}
	commit := func(cmd metadata.Command) (metadata.Result, error) {
		config, err := cmd.(metadata.Guarded).Command.(metadata.SetGroupConfig).Resolve(b.Current())
		if err == nil {
			b.PutGroupConfig(config)
		}
		return metadata.Result{}, err
	}
	for topic, denied := range map[string]bool{"dlq.orders": false, "dlq.other": true} {
		res, err := Replay(t.Context(), b.Current(), caller, metadata.SetGroupConfig{
			Group: "g", Grant: metadata.DeadLetterGrant{Topic: topic, Sources: []string{"*"}},
			Changes: []kafkaconfig.ConfigChange{{Name: metadata.ShareDeadLetterTopic, Value: topic}},
		}, false, commit)
		if err != nil || (errcode.Of(res.Err) == errcode.UnauthorizedTopic) != denied {
			t.Fatalf("%s: got %v, %v", topic, res.Err, err)
		}
	}
	for name, want := range map[string]bool{
		"jobs": true, "jobs2.a": true, "shop.a": true, "one": true,
		"one2": false, "shop.secrets": false, "shops.a": false, "hr.pay": false,
	} {
		source := &metadata.Topic{ID: ids.NewTopicID(), Tenant: "t"}
		source.Namespace, source.Name = ids.ParseStreamName(name)
		if got, err := metadata.DeadLetterTargetOf(b.Current(), source, "g"); (got.Topic != nil) != want {
			t.Errorf("%s: got %v, %v, want a target: %t", name, got, err, want)
		}
	}
}
