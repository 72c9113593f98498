package server

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
)

// shareFields are overrides for securedNode.request.
var shareFields = []any{
	"GroupID", "billing", "GroupIDs", "billing", "MemberID", "m", "SubscribedTopicNames", "orders", "MaxRecords", 1,
	"AcknowledgementBatches", nil, "ForgottenTopicsData", nil,
}

func (s *securedNode) shareRequest(key kmsg.Key, overrides ...any) kmsg.Request {
	return s.request(key, key.Request().MaxVersion(), slices.Concat(shareFields, overrides)...)
}

func (s *securedNode) wantQueuePosition(want ids.Offset) {
	s.t.Helper()
	info, err := s.queueLister().Remote.Describe(s.t.Context(), ids.ShardID{Topic: s.orders}, "billing")
	if err != nil || info.Position != want {
		s.t.Errorf("the queue is at %d, %v; want %d", info.Position, err, want)
	}
}

func TestShareGroupReachesOnlyPermittedQueues(t *testing.T) {
	s := startSecuredNode(t)
	s.addUser("default", "app", "kafka.read:kafka-group:default/billing", "kafka.delete:kafka-group:default/billing")
	owner, app := s.addAdmin("default"), s.login("app")
	owner.want(s.request(kmsg.Produce, 9), 0)
	_, err := s.queueLister().Remote.Seek(t.Context(), ids.ShardID{Topic: s.orders}, "billing", "", 1)
	s.check(err)
	app.want(s.shareRequest(kmsg.ShareGroupHeartbeat), 29)
	app.want(s.shareRequest(kmsg.DescribeShareGroupOffsets), 29)
	joinAndLeave := func(c *kafkaConn) {
		c.want(s.shareRequest(kmsg.ShareGroupHeartbeat), 0)
		c.want(s.shareRequest(kmsg.ShareGroupHeartbeat, "MemberEpoch", -1), 0)
	}

	// A subscriber without Read does not make the queue part of the group, even for an administrator's deletion.
	owner.want(s.request(kmsg.CreateACLs, 3, "Operation", kmsg.ACLOperationDescribe), 0)
	app = s.login("app")
	joinAndLeave(app)
	app.want(s.shareRequest(kmsg.ShareFetch), 29)
	app.want(s.shareRequest(kmsg.AlterShareGroupOffsets), 29)
	owner.want(s.request(kmsg.DeleteGroups, 2), 0)
	s.wantQueuePosition(1)

	joinAndLeave(owner)
	app.want(s.shareRequest(kmsg.DeleteShareGroupOffsets), 29)
	app.want(s.request(kmsg.DeleteGroups, 2), 29)
	s.wantQueuePosition(1)
	s.addUser("default", "blind", "kafka.read:kafka-group:default/billing")
	resp := s.login("blind").want(s.shareRequest(kmsg.DescribeShareGroupOffsets, "Topics", nil), 0)
	if topics := resp.(*kmsg.DescribeShareGroupOffsetsResponse).Groups[0].Topics; len(topics) > 0 {
		t.Errorf("a user without Describe sees %+v", topics)
	}
	owner.want(s.shareRequest(kmsg.AlterShareGroupOffsets), 0)
	if s.logs.FilterField(zap.String("object", "group:billing topic:orders")).FilterFieldKey("request").Len() != 1 {
		t.Error("the seek was not audited")
	}
	owner.want(s.request(kmsg.DeleteGroups, 2), 0)
	s.wantQueuePosition(ids.NoOffset)
}

func TestShareSessionBelongsToItsPrincipal(t *testing.T) {
	s := startSecuredNode(t)
	const group = "kafka.read:kafka-group:default/billing"
	s.addUser("default", "reader", group, "stream.subscribe:stream:default/default/orders")
	s.addUser("default", "blind", group)
	owner, reader, blind := s.addAdmin("default"), s.login("reader"), s.login("blind")
	owner.want(s.shareRequest(kmsg.AlterShareGroupOffsets), 0)
	owner.want(s.request(kmsg.Produce, 9), 0)
	owner.want(s.shareRequest(kmsg.ShareFetch, "MaxWaitMillis", 10_000), 0)
	ack := s.shareRequest(kmsg.ShareAcknowledge,
		"ShareSessionEpoch", 1, "AcknowledgementBatches", true, "AcknowledgeTypes", 1)
	reader.want(ack, 122)
	reader.want(s.shareRequest(kmsg.ShareFetch), 0)
	reader.want(ack, 121)
	blind.want(s.shareRequest(kmsg.ShareFetch), 29)
	blind.want(ack, 29)
	s.wantQueuePosition(0)
	owner.want(ack, 0)
	s.wantQueuePosition(1)
}

func TestShareGroupCountsItsStartBackFromTheClustersTime(t *testing.T) {
	s := startSecuredNode(t)
	owner := s.addAdmin("default")
	owner.want(s.request(kmsg.Produce, 9), 0)
	config := kmsg.NewPtrIncrementalAlterConfigsRequest()
	config.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "billing",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "share.auto.offset.reset", Value: new("by_duration:PT1M")},
		},
	}}
	owner.want(config, 0)
	setClusterTime(s.Node, time.Now().Add(5*time.Minute))
	owner.want(s.shareRequest(kmsg.ShareGroupHeartbeat), 0)
	owner.want(s.shareRequest(kmsg.ShareFetch), 0)
	s.wantQueuePosition(1)
}
