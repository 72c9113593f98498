package server

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/testutil"
)

// isolationCases has, for every API, the error for a user without permissions and for another tenant's administrator.
// Success is expected where the response is filtered or the request applies to the caller's own tenant.
var isolationCases = map[kmsg.Key]struct {
	unprivileged, foreign int16
	byID                  int16 // the first version with topic IDs, which another tenant finds unknown
	overrides             []any // see securedNode.request
}{
	kmsg.Produce:                      {29, 3, 13, nil},
	kmsg.Fetch:                        {29, 3, 13, nil},
	kmsg.ListOffsets:                  {29, 3, 0, nil},
	kmsg.Metadata:                     {29, 3, 0, []any{"TopicID", nil}},
	kmsg.OffsetCommit:                 {30, 3, 10, nil},
	kmsg.OffsetFetch:                  {30, 0, 10, nil},
	kmsg.FindCoordinator:              {30, 0, 0, nil},
	kmsg.JoinGroup:                    {30, 25, 0, []any{"MemberID", "m"}},
	kmsg.Heartbeat:                    {30, 25, 0, nil},
	kmsg.LeaveGroup:                   {30, 25, 0, nil},
	kmsg.SyncGroup:                    {30, 25, 0, []any{"Protocol", "range"}},
	kmsg.DescribeGroups:               {30, 69, 0, nil},
	kmsg.ListGroups:                   {},
	kmsg.ConsumerGroupHeartbeat:       {30, 25, 0, memberHeartbeat},
	kmsg.ConsumerGroupDescribe:        {30, 69, 0, nil},
	kmsg.ShareGroupHeartbeat:          {30, 69, 0, slices.Concat(shareFields, memberHeartbeat)},
	kmsg.ShareGroupDescribe:           {30, 69, 0, shareFields},
	kmsg.StreamsGroupHeartbeat:        {30, 25, 0, memberHeartbeat},
	kmsg.StreamsGroupDescribe:         {30, 69, 0, nil},
	kmsg.ShareFetch:                   {30, 100, 0, shareFields},
	kmsg.ShareAcknowledge:             {30, 123, 0, shareFields},
	kmsg.DescribeShareGroupOffsets:    {30, 0, 0, shareFields},
	kmsg.AlterShareGroupOffsets:       {30, 3, 0, shareFields},
	kmsg.DeleteShareGroupOffsets:      {30, 3, 0, shareFields},
	kmsg.SASLHandshake:                {34, 34, 0, nil},
	kmsg.ApiVersions:                  {0, 0, 0, []any{"ClientSoftwareName", "a", "ClientSoftwareVersion", "1"}},
	kmsg.CreateTopics:                 {29, 0, 0, []any{"ValidateOnly", true}},
	kmsg.DeleteTopics:                 {29, 3, 0, []any{"TopicID", nil}},
	kmsg.DeleteRecords:                {29, 3, 0, []any{"Offset", -1}},
	kmsg.InitProducerID:               {31, 0, 0, nil},
	kmsg.OffsetForLeaderEpoch:         {29, 3, 0, nil},
	kmsg.DescribeACLs:                 {31, 0, 0, []any{"Principal", nil}},
	kmsg.CreateACLs:                   {31, 0, 0, nil},
	kmsg.DeleteACLs:                   {31, 0, 0, []any{"Principal", nil}},
	kmsg.DescribeConfigs:              {29, 3, 0, nil},
	kmsg.AlterConfigs:                 {29, 3, 0, nil},
	kmsg.AlterReplicaLogDirs:          {31, 3, 0, nil},
	kmsg.DescribeLogDirs:              {31, 0, 0, []any{"Topics", nil}},
	kmsg.SASLAuthenticate:             {34, 34, 0, nil},
	kmsg.CreatePartitions:             {29, 3, 0, nil},
	kmsg.CreateDelegationToken:        {61, 61, 0, nil},
	kmsg.RenewDelegationToken:         {61, 61, 0, nil},
	kmsg.ExpireDelegationToken:        {61, 61, 0, nil},
	kmsg.DescribeDelegationToken:      {61, 61, 0, nil},
	kmsg.DeleteGroups:                 {30, 69, 0, nil},
	kmsg.ElectLeaders:                 {31, 3, 0, nil},
	kmsg.IncrementalAlterConfigs:      {29, 3, 0, nil},
	kmsg.AlterPartitionAssignments:    {31, 3, 0, nil},
	kmsg.ListPartitionReassignments:   {31, 0, 0, nil},
	kmsg.OffsetDelete:                 {30, 3, 0, nil},
	kmsg.DescribeClientQuotas:         {31, 0, 0, nil},
	kmsg.AlterClientQuotas:            {31, 0, 0, userQuota},
	kmsg.DescribeUserSCRAMCredentials: {31, 0, 0, nil},
	kmsg.AlterUserSCRAMCredentials:    {31, 0, 0, nil},
	kmsg.DescribeQuorum:               {31, 0, 0, []any{"Topic", "__cluster_metadata"}},
	kmsg.UpdateFeatures:               {31, 95, 0, []any{"Feature", "metadata.version", "UpgradeType", 1}},
	kmsg.DescribeCluster:              {},
	kmsg.DescribeProducers:            {29, 3, 0, nil},
	kmsg.ListConfigResources:          {31, 0, 0, nil},
	kmsg.DescribeTopicPartitions:      {29, 3, 0, nil},
	kmsg.AddPartitionsToTxn:           {53, 3, 0, transactional},
	kmsg.AddOffsetsToTxn:              {53, 49, 0, transactional},
	kmsg.EndTxn:                       {53, 49, 0, transactional},
	kmsg.WriteTxnMarkers:              {31, 3, 0, nil},
	kmsg.TxnOffsetCommit:              {53, 3, 6, transactional},
	kmsg.DescribeTransactions:         {53, 105, 0, transactional},
	kmsg.ListTransactions:             {0, 0, 0, transactional},
}

var userQuota = []any{"Type", "user", "Key", "producer_byte_rate", "Value", 1e9}

var memberHeartbeat = []any{"MemberID", "m", "MemberEpoch", 1, "SubscribedTopicNames", "orders"}

// plantSecrets puts the word "hidden" into every kind of state, and returns a function that reads that state.
func plantSecrets(s *securedNode, owner *kafkaConn) (snapshot func() []byte) {
	for _, req := range []kmsg.Request{
		s.request(kmsg.Produce, 9), s.request(kmsg.CreateTopics, 5, "Topic", "hidden"),
		s.request(kmsg.OffsetCommit, 8, "Metadata", "hidden"), s.request(kmsg.OffsetCommit, 8, "Group", "hidden"),
		s.request(kmsg.CreateACLs, 3, "Principal", "User:hidden"),
		s.request(kmsg.AlterUserSCRAMCredentials, 0, "Name", "hidden"),
		s.request(kmsg.AlterClientQuotas, 1, slices.Concat(userQuota, []any{"Name", "hidden"})...),
		s.txnRequest(kmsg.FindCoordinator, 3),
		s.txnRequest(kmsg.InitProducerID, 4, "TransactionalID", "hidden"),
	} {
		owner.want(req, 0)
	}
	owner.want(s.txnRequest(kmsg.AddPartitionsToTxn, 3, append(owner.initProducer(), "Topic", "hidden")...), 0)
	return func() (all []byte) {
		for _, req := range []kmsg.Request{
			s.request(kmsg.Fetch, 12), s.request(kmsg.Metadata, 9, "Topics", nil), s.request(kmsg.OffsetFetch, 8),
			s.request(kmsg.DescribeACLs, 3, "Principal", nil), s.request(kmsg.DescribeUserSCRAMCredentials, 0),
			s.request(kmsg.DescribeClientQuotas, 1), s.txnRequest(kmsg.DescribeTransactions, 0),
		} {
			state := owner.want(req, 0).AppendTo(nil)
			if all = append(all, state...); !bytes.Contains(state, []byte("hidden")) {
				s.t.Errorf("%T does not show the owner its own state", req)
			}
		}
		return all
	}
}

func TestEveryKafkaAPIEnforcesPermissionsAndTenants(t *testing.T) {
	s := startSecuredNode(t)
	s.addUser("default", "nobody")
	owner, unprivileged, foreign := s.addAdmin("default"), s.login("nobody"), s.addAdmin("other")
	snapshot := plantSecrets(s, owner)
	before := snapshot()
	try := func(req kmsg.Request, codes ...int16) {
		for i, c := range []*kafkaConn{unprivileged, foreign} {
			if resp := c.want(req, codes[i]); bytes.Contains(resp.AppendTo(nil), []byte("hidden")) {
				t.Errorf("%T reveals the owner's state: %+v", req, resp)
			}
		}
	}
	const unknownTopicID = 100
	for _, api := range owner.want(kmsg.NewPtrApiVersionsRequest(), 0).(*kmsg.ApiVersionsResponse).ApiKeys {
		key, version := kmsg.Key(api.ApiKey), api.MaxVersion
		c, listed := isolationCases[key]
		if !listed {
			t.Errorf("%s is served but missing from isolationCases", key.Name())
			continue
		}
		if c.byID != 0 {
			try(s.request(key, version, c.overrides...), c.unprivileged, unknownTopicID)
			version = c.byID - 1
		}
		try(s.request(key, version, c.overrides...), c.unprivileged, c.foreign)
	}
	try(s.request(kmsg.Metadata, 12, "Topic", nil), unknownTopicID, unknownTopicID)
	try(s.request(kmsg.DeleteTopics, 6, "Topic", nil), unknownTopicID, unknownTopicID)
	try(s.request(kmsg.Metadata, 12, "Topics", nil), 0, 0)
	try(s.request(kmsg.DescribeTopicPartitions, 0, "Topics", nil), 0, 0)
	try(s.request(kmsg.IncrementalAlterConfigs, 1, "ResourceType", 4, "ResourceName", ""), 31, 31)
	try(s.request(kmsg.IncrementalAlterConfigs, 1, "ResourceType", 32, "Configs", nil), 30, 0)
	try(s.request(kmsg.DescribeConfigs, 4, "ResourceType", 32), 30, 0)
	if !bytes.Equal(snapshot(), before) {
		t.Error("the owner's state changed")
	}
}

func TestConsumerGroupsRevealOnlyPermittedTopics(t *testing.T) {
	s := startSecuredNode(t)
	s.addUser("default", "app", "stream.subscribe:stream:default/default/orders",
		"kafka.read:kafka-group:default/billing")
	owner, app := s.addAdmin("default"), s.login("app")
	owner.want(s.request(kmsg.CreateTopics, 5, "Topic", "hidden"), 0)
	join := func(id string, regex *string, topics ...string) kmsg.Request {
		return &kmsg.ConsumerGroupHeartbeatRequest{
			Version: 1, Group: "billing", MemberID: id, SubscribedTopicRegex: regex, SubscribedTopicNames: topics,
			RebalanceTimeoutMillis: 60_000, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
		}
	}
	app.want(join("app", nil, "hidden"), 29)
	got := app.want(join("app", new(".*")), 0).(*kmsg.ConsumerGroupHeartbeatResponse).Assignment
	if got == nil || len(got.Topics) != 1 || got.Topics[0].TopicID != s.orders {
		t.Errorf("assigned %+v, want only orders", got)
	}
	app.want(s.request(kmsg.ConsumerGroupDescribe, 1), 0)
	owner.want(join("owner", new(".*")), 0)
	app.want(s.request(kmsg.ConsumerGroupDescribe, 1), 29)
}

func TestStreamsGroupActsWithItsMembersPermissions(t *testing.T) {
	s := startSecuredNode(t)
	s.addUser("default", "app", "stream.subscribe:stream:default/default/orders", "kafka.read:kafka-group:default/billing",
		"kafka.describe:kafka-topic:default/state")
	s.addUser("default", "viewer", "kafka.describe:kafka-group:default/billing", "kafka.describe:kafka-topic:default/orders")
	owner, app := s.addAdmin("default"), s.login("app")
	join := func(changelog string) kmsg.Request {
		none := []kmsg.TaskIDs{}
		return &kmsg.StreamsGroupHeartbeatRequest{
			Group: "billing", MemberID: "m", RebalanceTimeoutMillis: 60_000,
			ActiveTasks: none, StandbyTasks: none, WarmupTasks: none,
			Topology: &kmsg.StreamsGroupHeartbeatRequestTopology{
				Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{
					{SourceTopics: []string{"orders"}, StateChangelogTopics: []kmsg.TopicInfo{{Topic: changelog}}},
				},
			},
		}
	}
	app.want(join("hidden"), 29)
	waitsFor := func(c *kafkaConn, cause string) bool {
		statuses := c.want(join("state"), 0).(*kmsg.StreamsGroupHeartbeatResponse).Status
		return len(statuses) == 1 && strings.Contains(statuses[0].StatusDetail, cause)
	}
	testutil.Eventually(t, "the member learns the cause", func() bool { return waitsFor(app, "could not be created: state") })
	s.wantAudit("permission denied", "user:app", "object", "topic:state")
	describe := s.request(kmsg.StreamsGroupDescribe, 1)
	if got := app.want(describe, 0).(*kmsg.StreamsGroupDescribeResponse).Groups[0]; got.State != "NotReady" {
		t.Errorf("the group is %s", got.State)
	}
	s.login("viewer").want(describe, 29)
	testutil.Eventually(t, "the owner's heartbeat creates the topic", func() bool { return !waitsFor(owner, "") })
}
