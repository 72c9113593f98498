package server

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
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

// librdkafkaTransaction writes batches of one record to the topic orders, with the requests that librdkafka uses.
type librdkafkaTransaction struct {
	*kafkaConn
	producer recordbatch.Producer
}

// begin starts a transaction. With newEpoch, it first fences the previous producer.
func (c *librdkafkaTransaction) begin(newEpoch bool) {
	if newEpoch {
		p := c.initProducer()
		c.producer = recordbatch.Producer{ID: p[1].(int64), Epoch: p[3].(int16)}
	}
	c.want(c.request(kmsg.AddPartitionsToTxn, 3), 0)
}

func (c *librdkafkaTransaction) request(key kmsg.Key, version int16, overrides ...any) kmsg.Request {
	overrides = append(overrides, "ProducerID", c.producer.ID, "ProducerEpoch", c.producer.Epoch)
	return c.s.txnRequest(key, version, overrides...)
}

// produce sends a batch for each sequence, and checks that all get the given error code.
func (c *librdkafkaTransaction) produce(code int16, sequences ...int32) {
	c.s.t.Helper()
	for _, c.producer.BaseSequence = range sequences {
		batch := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{Producer: &c.producer, Transactional: true})
		batch.Append(time.Now().UnixMilli(), nil, nil)
		records, err := batch.Build()
		c.s.check(err)
		c.want(c.request(kmsg.Produce, 10, "Records", records), code)
	}
}

// end ends the transaction, and waits until its marker has made the log stable up to the given offset.
func (c *librdkafkaTransaction) end(commit bool, stable ids.Offset) {
	c.want(c.request(kmsg.EndTxn, 3, "Commit", commit), 0)
	shard, err := c.s.broker.Leaders().AwaitShard(c.s.t.Context(), ids.ShardID{Topic: c.s.orders}, time.Time{})
	c.s.check(err)
	testutil.Eventually(c.s.t, "the transaction is complete", func() bool {
		described := c.want(c.request(kmsg.DescribeTransactions, 0), 0).(*kmsg.DescribeTransactionsResponse)
		return shard.Bounds().LastStable == stable && strings.HasPrefix(described.TransactionStates[0].State, "Complete")
	})
}

func TestLibrdkafkaBatchThatMayHaveOvertakenAnotherIsDeferredInATransaction(t *testing.T) {
	const stored = 0
	deferred, outOfOrder := kerr.NotLeaderForPartition.Code, kerr.OutOfOrderSequenceNumber.Code
	for name, test := range map[string]func(*librdkafkaTransaction){
		"unknown producer": func(c *librdkafkaTransaction) {
			c.produce(deferred, 1, 2)
			c.produce(stored, 0, 1, 2)
			c.end(true, 4)
		},
		"expired producer": func(c *librdkafkaTransaction) {
			c.produce(deferred, 10, 11)
			c.produce(stored, 10, 11)
			c.end(true, 3)
		},
		"true gap": func(c *librdkafkaTransaction) {
			c.produce(stored, 0)
			c.produce(deferred, 2)
			c.produce(outOfOrder, 2, 2)
			c.end(false, 2)
		},
		"a true gap is not deferred again after an abort": func(c *librdkafkaTransaction) {
			c.produce(stored, 0)
			c.produce(deferred, 2)
			c.end(false, 2)
			c.begin(false)
			c.produce(outOfOrder, 2)
		},
		"first batch after an abort": func(c *librdkafkaTransaction) {
			c.produce(stored, 0)
			c.end(false, 2)
			c.begin(false)
			c.produce(deferred, 2)
			c.produce(stored, 1, 2)
			c.end(false, 5)
			c.begin(true)
			c.produce(deferred, 1)
			c.produce(stored, 0, 1)
			c.end(true, 8)
		},
		"abort during the deferral of an expired producer": func(c *librdkafkaTransaction) {
			c.produce(deferred, 10)
			c.end(false, 1)
			c.begin(false)
			c.produce(deferred, 10)
			c.produce(stored, 10, 11)
			c.end(true, 4)
		},
		"a deferral ends with its transaction": func(c *librdkafkaTransaction) {
			c.produce(deferred, 1)
			c.end(false, 1)
			c.begin(false)
			c.produce(deferred, 1)
			c.produce(stored, 0, 1)
			c.end(true, 4)
		},
		"overtaking batch of a producer that has only a marker": func(c *librdkafkaTransaction) {
			c.end(false, 1)
			c.begin(false)
			c.produce(deferred, 11, 10, 11)
			c.produce(stored, 10, 11)
			c.end(true, 4)
		},
		"the retry is verified again": func(c *librdkafkaTransaction) {
			c.produce(deferred, 1)
			c.end(false, 1)
			c.produce(kerr.InvalidTxnState.Code, 1, 0)
		},
		"fenced producer": func(c *librdkafkaTransaction) {
			c.produce(deferred, 1)
			c.end(false, 1)
			c.initProducer()
			c.produce(kerr.InvalidProducerEpoch.Code, 2, 1, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := &librdkafkaTransaction{kafkaConn: startSecuredNode(t).login("default")}
			c.want(&kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: "librdkafka", ClientSoftwareVersion: "1"}, 0)
			c.begin(true)
			test(c)
		})
	}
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
