package server

import (
	"maps"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func TestQueuePositionsRequireDescribeOnTheTopicAndTheGroup(t *testing.T) {
	s := startSecuredNode(t)
	for _, name := range []string{"visible", "hidden"} {
		s.check(s.queueLister().Extend(t.Context(), ids.ShardID{Topic: s.orders}, name, ""))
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
