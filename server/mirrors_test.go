package server

import (
	"bytes"
	"encoding/base64"
	"maps"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
	"github.com/felixlog/felix/queue"
	"github.com/felixlog/felix/queue/schedule"
)

func TestQueuePositionsRequireDescribeOnTheTopicAndTheGroup(t *testing.T) {
	s := startSecuredNode(t)
	for _, name := range []string{"visible", "hidden"} {
		s.check(s.queueLister().CreateIfEmpty(t.Context(), ids.ShardID{Topic: s.orders}, name, ""))
	}
	const configs, group = "kafka.describe_configs:kafka-topic:default/orders", "kafka.describe:kafka-group:default/visible"
	s.addUser("default", "configs", configs, group)
	s.addUser("default", "mirror", configs, group, "kafka.describe:kafka-topic:default/orders")
	req := s.request(kmsg.DescribeConfigs, 4, "ConfigNames", metadata.ConfigQueuePositions)
	s.login("configs").want(req, kerr.TopicAuthorizationFailed.Code)

	got := map[string]string{}
	for _, c := range s.login("mirror").want(req, 0).(*kmsg.DescribeConfigsResponse).Resources[0].Configs {
		got[c.Name] = *c.Value
	}
	want := map[string]string{metadata.ConfigQueuePositions: "some", metadata.ConfigQueuePositions + ".visible": "0"}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestSettingsForMirrorsOmitHiddenGroupsAndDeniedDeadLetterTopics(t *testing.T) {
	s := startSecuredNode(t)
	s.login("default").want(s.request(kmsg.CreateTopics, 5, "Topic", "dead"), 0)
	s.apply(metadata.SetTopicConfigs{Topics: []metadata.TopicConfigChange{{
		Topic:   metadata.TopicRef{Tenant: "default", Namespace: "default", Name: "dead"},
		Changes: []kafkaconfig.ConfigChange{{Name: metadata.ConfigAcceptsDeadLetters, Value: "true"}},
	}}})
	s.addUser("default", "eve", "kafka.read:kafka-topic:default/dead") // but not the queue's topic
	image := s.controller.Image()
	eve := access.DeadLetterAuthor(image, &auth.Identity{
		Tenant: "default", Principal: metadata.UserPrefix + "eve", Origin: &auth.Origin{Unrestricted: true},
	}, nil)
	set := func(topic ids.TopicID, group, author, source string, pairs ...string) {
		cmd := metadata.SetGroupConfig{
			Tenant: "default", Topic: topic, Group: group,
			Grant: metadata.DeadLetterGrant{Topic: "dead", Sources: []string{source}, Author: author},
		}
		for pair := range slices.Chunk(pairs, 2) {
			cmd.Changes = append(cmd.Changes, kafkaconfig.ConfigChange{Name: pair[0], Value: pair[1]})
		}
		s.apply(cmd)
	}
	for group, author := range map[string]string{"allowed": "", "revoked": eve, "hidden": ""} {
		set(s.orders, "q-"+group, author, "", metadata.QueueDeadLetterTopic, "dead")
		set(ids.TopicID{}, "g-"+group, author, "orders", metadata.ShareDeadLetterTopic, "dead")
	}
	set(ids.TopicID{}, "ordered", "", "orders", metadata.GroupOrder, "key")
	set(ids.TopicID{}, "elsewhere", "", "other", metadata.GroupOrder, "key", metadata.ShareDeadLetterTopic, "dead")
	permissions := []string{"kafka.describe_configs:kafka-topic:default/orders"}
	for _, group := range []string{"q-allowed", "q-revoked", "g-allowed", "g-revoked", "ordered", "elsewhere"} {
		permissions = append(permissions, "kafka.describe:kafka-group:default/"+group)
	}
	s.addUser("default", "mirror", permissions...)
	for name, want := range map[string]map[string]string{
		metadata.ConfigQueueSettings: {
			"felix.queue.settings": "some", "felix.queue.settings.q-allowed": "dead_letter_topic=dead",
			"felix.queue.settings.q-revoked": "dead_letters_denied=true", "felix.group.order.ordered": "true",
			"felix.group.dead.letters.g-allowed": "true",
		},
		metadata.ConfigGroups: {
			"felix.groups": "some", "felix.groups.g-allowed": "true", "felix.groups.g-revoked": "true",
			"felix.groups.ordered": "true", "felix.groups.elsewhere": "true",
		},
	} {
		got, req := map[string]string{}, s.request(kmsg.DescribeConfigs, 4, "ConfigNames", name)
		for _, c := range s.login("mirror").want(req, 0).(*kmsg.DescribeConfigsResponse).Resources[0].Configs {
			got[c.Name] = *c.Value
		}
		if !maps.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}

func TestQueueStateRequiresReadOnTheTopicAndDescribeOnTheGroup(t *testing.T) {
	s := startSecuredNode(t)
	query := queue.PageQuery{Shard: ids.ShardID{Topic: s.orders}, Group: "workers", Limit: queue.MaxPageEntries}
	s.check(s.queueLister().CreateIfEmpty(t.Context(), query.Shard, query.Group, ""))
	const (
		configs, group = "kafka.describe_configs:kafka-topic:default/orders", "kafka.describe:kafka-group:default/workers"
		describe, read = "kafka.describe:kafka-topic:default/orders", "kafka.read:kafka-topic:default/orders"
	)
	s.addUser("default", "no-read", configs, group, describe)
	s.addUser("default", "no-group", configs, read)
	s.addUser("default", "mirror", configs, group, read)
	name := metadata.ConfigQueueState + "." + query.Text()
	req := s.request(kmsg.DescribeConfigs, 4, "ConfigNames", name)
	s.login("no-read").want(req, kerr.TopicAuthorizationFailed.Code)
	s.login("no-group").want(req, kerr.TopicAuthorizationFailed.Code)
	mirror := s.login("mirror")
	got := mirror.want(req, 0).(*kmsg.DescribeConfigsResponse).Resources[0].Configs
	if len(got) != 1 || got[0].Name != name {
		t.Errorf("got %+v, want the page", got)
	}
	req.(*kmsg.DescribeConfigsRequest).Resources[0].ConfigNames = slices.Repeat([]string{name}, 5)
	mirror.want(req, kerr.InvalidRequest.Code)
}

func TestSchedulePagesRequireReadOnTheTopicAndHaveLimitsForTheRequest(t *testing.T) {
	s := startSecuredNode(t)
	d := &schedule.Definition{Name: "nightly", Timing: schedule.Timing{Cron: "0 2 * * *"}, Value: []byte("close-day")}
	_, err := s.services.queues.Schedules().Put(t.Context(), s.controller.Image().TopicByID(s.orders), d,
		schedule.Author{Principal: "alice", User: "alice"})
	s.check(err)
	const configs = "kafka.describe_configs:kafka-topic:default/orders"
	s.addUser("default", "no-read", configs, "kafka.describe:kafka-topic:default/orders")
	s.addUser("default", "mirror", configs, "kafka.read:kafka-topic:default/orders")
	// Each query has a resource of its own.
	request := func(n int, query string) kmsg.Request {
		req := s.request(kmsg.DescribeConfigs, 4, "ConfigNames", metadata.ConfigSchedules+"."+query)
		list := &req.(*kmsg.DescribeConfigsRequest).Resources
		*list = slices.Repeat(*list, n)
		return req
	}
	half, empty := schedule.PageQuery{MaxBytes: schedule.MaxPageBytes / 2}.Text(), schedule.PageQuery{}.Text()
	s.login("no-read").want(request(1, half), kerr.TopicAuthorizationFailed.Code)
	mirror := s.login("mirror")
	got := mirror.want(request(1, half), 0).(*kmsg.DescribeConfigsResponse).Resources[0].Configs
	page, err := base64.StdEncoding.DecodeString(*got[0].Value)
	if err != nil || !bytes.Contains(page, d.Value) || bytes.Contains(page, []byte("alice")) {
		t.Errorf("got %q, %v; want the schedule without its author", page, err)
	}
	mirror.want(request(1, "2.0.0.0"), kerr.InvalidRequest.Code)
	for query, limit := range map[string]int{half: 2, empty: schedule.MaxPageQueries} {
		mirror.want(request(limit, query), 0)
		mirror.want(request(limit+1, query), kerr.InvalidRequest.Code)
	}
}
