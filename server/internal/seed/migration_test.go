package seed

import (
	"fmt"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestMigrationWarnsOfWhatItsStricterRulesAffect(t *testing.T) {
	b := metadata.NewBuilder(metadata.NewImage(nil))
	b.PutTenant(metadata.Tenant{Name: "empty"})
	b.PutTenant(metadata.Tenant{Name: "acme", Issuers: []metadata.Issuer{
		{URL: "https://affected", GroupsClaim: "groups"},
		{URL: "https://allows", GroupsClaim: "groups"},
		{URL: "https://none"},
	}})
	const deny = "deny kafka.read"
	for host, action := range map[string]string{"affected": deny, "allows": "kafka.read", "none": deny} {
		b.PutPolicy(metadata.Policy{
			Tenant: "acme", Subject: "group:https://" + host + "#g", Action: action, Object: "kafka-topic:acme/t",
		})
	}
	for i, durable := range []bool{true, false} {
		testutil.Must(t, b.PutTopic(&metadata.Topic{
			ID: ids.TopicID{byte(i + 1)}, Tenant: "acme", Namespace: "default", Name: fmt.Sprint(i), Durable: durable,
		}))
	}
	b.PutGroupConfig(&metadata.GroupConfig{
		Tenant: "acme", Group: "kafka", Values: map[string]string{metadata.ShareDeadLetterTopic: "dead"},
	})
	b.PutGroupConfig(&metadata.GroupConfig{
		Tenant: "acme", Topic: ids.TopicID{1}, Group: "own", Values: map[string]string{metadata.QueueDeadLetterTopic: "dead"},
	})

	core, logs := observer.New(zap.WarnLevel)
	LogStricterRules(zap.New(core), b.Build(1))
	var got []string
	for _, entry := range logs.All() {
		got = append(got, fmt.Sprint(entry.ContextMap()))
	}
	testutil.ExpectDecoded(t, []string{
		"map[issuer:https://affected tenant:acme]",
		"map[dead_letter_topic:dead group:kafka tenant:acme]",
		"map[tenant:acme topics:1]",
	}, got, nil)
}
