package access

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

func TestDeadLettersWaitWhileTheirAuthorReadsOnlyTheTarget(t *testing.T) {
	for _, c := range []struct {
		topic          ids.TopicID
		setting, other string
	}{
		{ids.TopicID{1}, metadata.QueueDeadLetterTopic, metadata.QueueMaxAttempts},
		{ids.TopicID{}, metadata.ShareDeadLetterTopic, metadata.ShareDeliveryLimit},
	} {
		b := metadata.NewBuilder(metadata.NewImage(nil))
		for i, name := range []string{"source", "dead"} {
			if err := b.PutTopic(&metadata.Topic{
				ID: ids.TopicID{byte(i + 1)}, Tenant: "t", Namespace: ids.DefaultNamespace, Name: name, Durable: true,
				Overrides: map[string]string{metadata.ConfigAcceptsDeadLetters: "true"},
			}); err != nil {
				t.Fatal(err)
			}
		}
		rule := func(subject, action, topic string) metadata.Policy {
			p := metadata.Policy{Tenant: "t", Subject: subject, Action: action, Object: "kafka-topic:t/" + topic}
			b.PutPolicy(p)
			return p
		}
		set := func(id *auth.Identity, name, value string) {
			m := b.Current()
			id.Grants = New(nil, nil).grantsOf(m, id)
			author := DeadLetterAuthor(m, id, m.TopicByID(c.topic))
			config, err := metadata.SetGroupConfig{
				Tenant: "t", Group: "g", Topic: c.topic, Changes: []kafkaconfig.ConfigChange{{Name: name, Value: value}},
				Grant: metadata.DeadLetterGrant{Topic: "dead", Sources: id.Grants.ReadableTopics(), Author: author},
			}.Resolve(m)
			if err != nil {
				t.Fatal(err)
			}
			b.PutGroupConfig(config)
		}
		wantWait := func(when string, want bool) {
			got, err := New(nil, nil).DeadLetterTarget(b.Current(), b.Current().TopicByID(ids.TopicID{1}), "g")
			warns := err != nil && strings.Contains(err.Error(), "retention")
			if warns != want || (got.Topic == nil) != want {
				t.Errorf("%s, %s: got %v, %v", c.setting, when, got, err)
			}
		}
		user := &metadata.User{Tenant: "t", Name: "eve"}
		b.PutUser(user)
		eve, bob := unrestricted("t", user.Principal()), unrestricted("t", metadata.UserPrefix+"bob")
		readTarget := rule(auth.AllUsers, "kafka.read", "dead")
		for _, version := range []metadata.MetadataVersion{metadata.MetadataV1, metadata.MetadataV2} {
			b.SetMetadataVersion(version)
			readSource := rule(eve.Principal, "kafka.read", "source")
			set(eve, c.setting, "dead")
			wantWait("permitted", false)
			b.DeletePolicy(readSource)
			wantWait("revoked", version == metadata.MetadataV2)
		}
		b.DeletePolicy(readTarget)
		wantWait("reads neither", false)
		b.PutPolicy(readTarget)
		b.DeleteUser(user)
		wantWait("deleted", false)
		b.PutUser(user)

		rule(bob.Principal, "kafka.read", "source")
		set(bob, c.other, "3")
		wantWait("another setting changed", true)
		set(bob, c.setting, "dead")
		wantWait("taken over", false)
		rule(bob.Principal, "deny kafka.read", "source")
		wantWait("denied", true)

		eve.Origin.Issuer, eve.Origin.Groups = "https://idp", []string{"ops"}
		rule(auth.GroupSubject("https://idp", "ops"), "kafka.read", "source")
		set(eve, c.setting, "dead")
		wantWait("permitted through a group", false)
	}
}
