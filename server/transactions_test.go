package server

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/controller/agreement"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
)

// transactional holds the overrides for requests about the transactional ID pay-1.
var transactional = []any{
	"TransactionalID", "pay-1", "TransactionalIDs", "pay-1", "TransactionID", "pay-1", "CoordinatorKey", "pay-1",
	"CoordinatorType", 1, "TransactionTimeoutMillis", 600_000, "StateFilters", nil, "ProducerIDFilters", nil,
}

func (s *securedNode) txnRequest(key kmsg.Key, version int16, overrides ...any) kmsg.Request {
	return s.request(key, version, slices.Concat(transactional, overrides)...)
}

// initProducer returns the overrides for a new producer of pay-1.
func (c *kafkaConn) initProducer() []any {
	c.want(c.s.txnRequest(kmsg.FindCoordinator, 3), 0)
	p := c.want(c.s.txnRequest(kmsg.InitProducerID, 4), 0).(*kmsg.InitProducerIDResponse)
	return []any{"ProducerID", p.ProducerID, "ProducerEpoch", p.ProducerEpoch}
}

// Clients choose the KIP-890 flow by its feature level, and otherwise fall back silently.
func TestFeatureLevelsAreAdvertised(t *testing.T) {
	req := &kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: "test", ClientSoftwareVersion: "1"}
	levels := map[string]int16{}
	for _, f := range startSecuredNode(t).login("default").want(req, 0).(*kmsg.ApiVersionsResponse).FinalizedFeatures {
		levels[f.Name] = f.MaxVersionLevel
	}
	if levels["transaction.version"] != 2 || levels["group.version"] != 1 || levels["metadata.version"] != 33 {
		t.Errorf("got %v", levels)
	}
}

func TestTransactionalIDsRequirePermission(t *testing.T) {
	s := startSecuredNode(t)
	s.addUser("default", "app", "stream.publish:stream:default/default/orders")
	admin, app := s.addAdmin("default"), s.login("app")
	batch := recordbatch.NewBuilder(nil,
		recordbatch.BuilderOptions{Producer: new(recordbatch.Producer), Transactional: true})
	batch.Append(time.Now().UnixMilli(), nil, nil)
	records, err := batch.Build()
	s.check(err)
	for _, key := range []kmsg.Key{kmsg.FindCoordinator, kmsg.InitProducerID, kmsg.Produce} {
		app.want(s.txnRequest(key, 3), 53)
	}
	// The ID is checked before the topic, also if it is missing.
	app.want(s.txnRequest(kmsg.Produce, 9, "Records", records, "Topic", "other"), 53)
	app.want(s.request(kmsg.Produce, 9, "Records", records, "Topic", "other"), 53)
	s.wantAudit("permission denied", "user:app", "object", "transactional-id:pay-1")
	acl := []any{
		"ResourceType", kmsg.ACLResourceTypeTransactionalId, "ResourceName", "pay-",
		"ResourcePatternType", kmsg.ACLResourcePatternTypePrefixed, "Operation", kmsg.ACLOperationWrite,
	}
	admin.want(s.request(kmsg.CreateACLs, 3, acl...), 0)
	producer := app.initProducer()
	app.want(s.txnRequest(kmsg.InitProducerID, 4, "TransactionalID", "other"), 53)
	s.addAdmin("other").initProducer() // does not fence app
	app.want(s.txnRequest(kmsg.AddPartitionsToTxn, 3, producer...), 0)
	app.want(s.txnRequest(kmsg.AddPartitionsToTxn, 3, "Topic", "other"), 29)
	app.want(s.txnRequest(kmsg.AddOffsetsToTxn, 3, producer...), 30)
	app.want(s.txnRequest(kmsg.TxnOffsetCommit, 5, producer...), 30)
	app.want(s.txnRequest(kmsg.WriteTxnMarkers, 1, producer...), 31)
	admin.want(s.txnRequest(kmsg.WriteTxnMarkers, 1, "Committed", true), 31)
	admin.want(s.request(kmsg.DeleteACLs, 3, acl...), 0)
	app.want(s.txnRequest(kmsg.EndTxn, 3, producer...), 53)
}

// Writing without asking a coordinator leaves the same state as a coordinator that has lost its log.
func TestOrphanedTransactionsAreAborted(t *testing.T) {
	s := startSecuredNode(t)
	c := s.login("default")
	fetch := s.request(kmsg.OffsetFetch, 7, "RequireStable", true)
	c.want(fetch, 0)
	_, err := s.services.groups.CommitInTransaction(&groups.TxnCommitRequest{
		CommitRequest: groups.CommitRequest{
			Key: groups.Key{Tenant: "default", Group: "billing"}, Generation: -1,
			Offsets: []groups.OffsetCommit{{Topic: s.orders, Offset: 1}},
		},
		ProducerID: 7, Verify: func() (int32, error) { return 3, nil },
	})
	s.check(err)
	shard, err := s.broker.Leaders().AwaitShard(t.Context(), ids.ShardID{Topic: s.orders}, time.Time{})
	s.check(err)
	batch := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{
		Producer: &recordbatch.Producer{ID: 7}, Transactional: true,
	})
	batch.Append(time.Now().UnixMilli(), nil, nil)
	records, err := batch.Build()
	s.check(err)
	v, _ := shard.BeginVerification(7, 0)
	_, err = shard.Append(broker.AppendInput{Records: records, Verification: v})
	s.check(err)

	testutil.Eventually(t, "the orphans end", func() bool {
		return s.services.txns.EndOrphans(t.Context()) == nil && shard.Bounds().LastStable == 2 &&
			s.services.groups.OpenTransactions() == nil
	})
	if got := c.want(fetch, 0).(*kmsg.OffsetFetchResponse).Topics[0].Partitions[0].Offset; got != -1 {
		t.Errorf("the orphan committed offset %d", got)
	}
}

func TestTransactionTimeoutsFollowTheClustersTime(t *testing.T) {
	ctx, n, _ := startJobs(t)
	agreed := time.Now().Add(time.Hour) // this node's clock has stepped back
	n.clock.Update(slices.Repeat([]agreement.Reading{{Wall: agreed, At: time.Now()}}, 2), 3)
	producer, err := kgo.NewClient(kgo.SeedBrokers(n.Addrs().Kafka), kgo.TransactionalID("pay-1"))
	noError(t, err)
	defer producer.Close()
	noError(t, producer.BeginTransaction(), producer.ProduceSync(ctx, &kgo.Record{Topic: "jobs"}).FirstErr())
	described, err := n.kadm.DescribeTransactions(ctx, "pay-1")
	noError(t, err)
	if started := described["pay-1"].StartTimestamp; started < agreed.UnixMilli() {
		t.Errorf("the transaction started at %v, before the cluster's time %v", time.UnixMilli(started), agreed)
	}
}
