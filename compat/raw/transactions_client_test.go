package raw_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/raw"
	"github.com/felixlog/felix/internal/testutil"
)

// txnProducer is a transactional producer for partition 0 of one topic. Its methods retry retriable errors and return the
// final error code.
type txnProducer struct {
	t                   *testing.T
	name, topic         string
	coordinator, leader func() *client
	kip890              bool
	version             int16 // if not negative, the version of the transaction APIs
	id                  int64
	epoch               int16
	sequence            int32
}

// newTxnProducer returns an initialized producer with its own topic on the shared server.
func newTxnProducer(t *testing.T, kip890 bool) *txnProducer {
	c := dial(t)
	p := &txnProducer{t: t, name: uniqueName(t), topic: c.newTopic(1), kip890: kip890, version: -1}
	p.connect(c)
	p.must(p.init(120_000))
	return p
}

func (p *txnProducer) connect(c *client) {
	p.must(p.retry(func() int16 { return p.find(c).ErrorCode }))
	p.leader = func() *client { return c }
	p.coordinator = p.leader
}

func (p *txnProducer) find(c *client) *kmsg.FindCoordinatorResponse {
	req := &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorType: 1, CoordinatorKey: p.name}
	return do[*kmsg.FindCoordinatorResponse](c, req)
}

func (p *txnProducer) retry(request func() int16) (code int16) {
	p.t.Helper()
	testutil.EventuallyWithin(p.t, setupTimeout, "a final response", func() bool {
		code = request()
		return code != kerr.ConcurrentTransactions.Code && !kerr.IsRetriable(kerr.ErrorForCode(code))
	})
	return code
}

func (p *txnProducer) must(codes ...int16) {
	p.t.Helper()
	if cmp.Or(codes...) != 0 {
		p.t.Fatal(codeNames(codes...))
	}
}

func (p *txnProducer) pick(classic, kip890 int16) int16 {
	switch {
	case p.version >= 0:
		return min(p.version, kip890)
	case p.kip890:
		return kip890
	}
	return classic
}

func (p *txnProducer) init(timeoutMs int32) int16 {
	req := &kmsg.InitProducerIDRequest{
		Version: 4, TransactionalID: &p.name, TransactionTimeoutMillis: timeoutMs, ProducerID: -1, ProducerEpoch: -1,
	}
	return p.retry(func() int16 {
		resp := do[*kmsg.InitProducerIDResponse](p.coordinator(), req)
		p.id, p.epoch, p.sequence = resp.ProducerID, resp.ProducerEpoch, 0
		return resp.ErrorCode
	})
}

func (p *txnProducer) add() int16 {
	req := &kmsg.AddPartitionsToTxnRequest{
		Version: p.pick(3, 3), TransactionalID: p.name, ProducerID: p.id, ProducerEpoch: p.epoch,
		Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: p.topic, Partitions: []int32{0}}},
	}
	return p.retry(func() int16 {
		return do[*kmsg.AddPartitionsToTxnResponse](p.coordinator(), req).Topics[0].Partitions[0].ErrorCode
	})
}

func (p *txnProducer) produce(version int16, value string) int16 {
	batch := raw.NewBatch(now(), raw.Values(value)...).Idempotent(p.id, p.epoch, p.sequence)
	batch.Attributes = 0x10
	req := produceRequest(version, -1, p.topic, partitionData{0, batch.Encode()})
	req.TransactionID = &p.name
	code := p.retry(func() int16 { return do[*kmsg.ProduceResponse](p.leader(), req).Topics[0].Partitions[0].ErrorCode })
	if code == 0 {
		p.sequence++
	}
	return code
}

// write adds a record to the transaction.
func (p *txnProducer) write(value string) int16 {
	if p.kip890 {
		return p.produce(12, value)
	}
	return cmp.Or(p.add(), p.produce(11, value))
}

func (p *txnProducer) end(commit bool) int16 {
	req := &kmsg.EndTxnRequest{
		Version: p.pick(4, 5), TransactionalID: p.name, ProducerID: p.id, ProducerEpoch: p.epoch, Commit: commit,
	}
	return p.retry(func() int16 {
		resp := do[*kmsg.EndTxnResponse](p.coordinator(), req)
		if resp.ErrorCode == 0 && req.Version >= 5 {
			p.id, p.epoch, p.sequence = resp.ProducerID, resp.ProducerEpoch, 0
		}
		return resp.ErrorCode
	})
}

func (p *txnProducer) addOffsets(group string) int16 {
	if p.kip890 {
		return 0
	}
	req := &kmsg.AddOffsetsToTxnRequest{
		Version: p.pick(4, 4), TransactionalID: p.name, ProducerID: p.id, ProducerEpoch: p.epoch, Group: group,
	}
	return p.retry(func() int16 { return do[*kmsg.AddOffsetsToTxnResponse](p.coordinator(), req).ErrorCode })
}

func (p *txnProducer) commitRequest(group string, offset int64) *kmsg.TxnOffsetCommitRequest {
	return &kmsg.TxnOffsetCommitRequest{
		Version: p.pick(4, 5), TransactionalID: p.name, ProducerID: p.id, ProducerEpoch: p.epoch,
		Group: group, Generation: -1, Topics: []kmsg.TxnOffsetCommitRequestTopic{
			{Topic: p.topic, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset}}},
		},
	}
}

func (c *client) txnCommit(req *kmsg.TxnOffsetCommitRequest) int16 {
	return do[*kmsg.TxnOffsetCommitResponse](c, req).Topics[0].Partitions[0].ErrorCode
}

func (p *txnProducer) commitOffset(group string, offset int64) int16 {
	return p.retry(func() int16 { return p.leader().txnCommit(p.commitRequest(group, offset)) })
}

// stableOffset sends OffsetFetch with require_stable for partition 0.
func (c *client) stableOffset(group, topic string) string {
	resp := do[*kmsg.OffsetFetchResponse](c, &kmsg.OffsetFetchRequest{
		Version: 7, Group: group, RequireStable: true,
		Topics: []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: []int32{0}}},
	})
	if resp.ErrorCode != 0 {
		return codeName(resp.ErrorCode)
	}
	p := resp.Topics[0].Partitions[0]
	if p.ErrorCode != 0 {
		return codeName(p.ErrorCode)
	}
	return fmt.Sprint("offset ", p.Offset)
}

func (p *txnProducer) describe() (state kmsg.DescribeTransactionsResponseTransactionState) {
	p.retry(func() int16 {
		req := &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{p.name}}
		state = do[*kmsg.DescribeTransactionsResponse](p.coordinator(), req).TransactionStates[0]
		return state.ErrorCode
	})
	return state
}

func (p *txnProducer) awaitMarkers() {
	p.t.Helper()
	await(p.t, "the transaction to complete", func() bool { return strings.HasPrefix(p.describe().State, "Complete") })
}

func (p *txnProducer) fetchCommitted(from int64) (part kmsg.FetchResponseTopicPartition) {
	req := fetchRequest(p.topic, 0, from)
	req.IsolationLevel = 1
	p.must(p.retry(func() int16 {
		part = p.leader().fetchOne(req)
		return part.ErrorCode
	}))
	return part
}

// view summarizes a read_committed Fetch.
func (p *txnProducer) view(from int64) string {
	part := p.fetchCommitted(from)
	batches, err := raw.ParseBatches(part.RecordBatches)
	if err != nil {
		p.t.Fatal(err)
	}
	var aborted []int64
	for _, a := range part.AbortedTransactions {
		aborted = append(aborted, a.FirstOffset)
	}
	return fmt.Sprintf("%d batches, stable to %d of %d, aborted from %v", len(batches), part.LastStableOffset,
		part.HighWatermark, aborted)
}

func (p *txnProducer) abortAsOperator(version int16, coordinatorEpoch int32) int16 {
	req := &kmsg.WriteTxnMarkersRequest{Version: version, Markers: []kmsg.WriteTxnMarkersRequestMarker{{
		ProducerID: p.id, ProducerEpoch: p.epoch, CoordinatorEpoch: coordinatorEpoch,
		Topics: []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: p.topic, Partitions: []int32{0}}},
	}}}
	return p.retry(func() int16 {
		return do[*kmsg.WriteTxnMarkersResponse](p.leader(), req).Markers[0].Topics[0].Partitions[0].ErrorCode
	})
}
