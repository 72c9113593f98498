package metadata

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/metadata/kafkaconfig"
)

func TestDeadLetterTargetMustBeUsable(t *testing.T) {
	b := NewBuilder(NewImage(nil))
	topics := []*Topic{
		{Name: "source", Durable: true},
		{Name: "plain", Durable: true},
		{Name: "memory"},
		{Name: "table", Durable: true, Overrides: map[string]string{"cleanup.policy": "compact"}},
		{Name: "typed", Durable: true, Overrides: map[string]string{
			kafkaconfig.KeySchemaValidation: "true", ConfigAcceptsDeadLetters: "true",
		}},
	}
	for i, topic := range topics {
		topic.ID[0], topic.Tenant, topic.Namespace = byte(i+1), "t", "n"
		if err := b.PutTopic(topic); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]string{
		"n.source": "own stream", "n.plain": "not enabled", "n.memory": "not a durable", "n.table": "compacted",
		"plain": "does not exist", "n.typed": "validates schema IDs",
	} {
		values := map[string]string{ShareDeadLetterTopic: name, deadLetterSources: "*"}
		b.PutGroupConfig(&GroupConfig{Tenant: "t", Group: "g", Values: values})
		_, err := DeadLetterTargetOf(b.Current(), topics[0], "g")
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", name, err, want)
		}
	}
	values := map[string]string{QueueDeadLetterTopic: "n.plain"}
	b.PutGroupConfig(&GroupConfig{Tenant: "t", Topic: topics[0].ID, Group: "g", Values: values})
	if got, err := DeadLetterTargetOf(b.Current(), topics[0], "other"); got != (DeadLetterTarget{}) || err != nil {
		t.Errorf("another group: got %v, %v", got, err)
	}
	const command = "felixctl topic set n.plain --set errors.deadletterqueue.group.enable=true"
	got, err := DeadLetterTargetOf(b.Current(), topics[0], "g")
	if got.Topic != nil || err == nil || !strings.Contains(err.Error(), command) {
		t.Errorf("got %v, %v; want an error with %q", got, err, command)
	}
}

func TestDeadLetterSourcesChangeOnlyWithAGrant(t *testing.T) {
	const rejected, set, del = "rejected", kafkaconfig.ConfigSet, kafkaconfig.ConfigDelete
	b := NewBuilder(NewImage(nil))
	values := map[string]string{ShareDeadLetterTopic: "dlq", deadLetterSources: "old"}
	b.PutGroupConfig(&GroupConfig{Tenant: "t", Group: "g", Values: values})
	for _, c := range []struct {
		op                         kafkaconfig.ConfigOp
		name, value, granted, want string
		replace                    bool
	}{
		{set, ShareDeadLetterCopy, "true", "dlq", "new", false},
		{set, ShareDeadLetterCopy, "true", "earlier", rejected, false},
		{set, ShareDeadLetterTopic, "other", "", rejected, false},
		{set, ShareDeadLetterTopic, "__dlq", "__dlq", rejected, false},
		{set, ShareDeadLetterTopic, " ", "", "", false},
		{set, ShareDeliveryLimit, "3", "dlq", "old", false},
		{set, ShareDeliveryLimit, "3", "dlq", "", true},
		{set, deadLetterSources, "*", "dlq", rejected, false},
		{del, deadLetterSources, "", "dlq", "old", false},
	} {
		config, err := SetGroupConfig{
			Tenant: "t", Group: "g", Replace: c.replace, Grant: DeadLetterGrant{c.granted, []string{"new"}, ""},
			Changes: []kafkaconfig.ConfigChange{{Name: c.name, Op: c.op, Value: c.value}},
		}.Resolve(b.Current())
		got := rejected
		if err == nil {
			got = config.Values[deadLetterSources]
		}
		if got != c.want {
			t.Errorf("%+v: got %q, %v", c, got, err)
		}
	}
}
