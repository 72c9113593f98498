package kafkaproto

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/txn"
)

// transactionalClient is a transactional producer for topic "a" of a real broker, and also plays its coordinator.
type transactionalClient struct {
	*brokerHarness
	Transactions // nil, except for Enlist
	t            *testing.T
	producer     recordbatch.Producer
	version      int16

	enlistments []txn.Enlistment
	enlist      func(*txn.Enlistment) (txn.Enlisted, error) // if nil, all partitions are part of the transaction
}

// runTransactional runs test under synctest. The topic has two partitions, and the client uses Produce version 11.
func runTransactional(t *testing.T, test func(*testing.T, *transactionalClient)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &transactionalClient{t: t, producer: recordbatch.Producer{ID: 7}, version: 11}
		c.brokerHarness = newPipeHarness(t, broker.PublishQuotas{}, func(o *Options) { o.Transactions = c })
		c.createTopics(2, "a")
		c.client = c.pipe()
		test(t, c)
	})
}

// Enlist implements Transactions.
func (c *transactionalClient) Enlist(_ context.Context, e *txn.Enlistment) (txn.Enlisted, error) {
	c.enlistments = append(c.enlistments, *e)
	if c.enlist == nil {
		return txn.Enlisted{}, nil
	}
	return c.enlist(e)
}

func (c *transactionalClient) batch(sequence int32) []byte {
	c.producer.BaseSequence = sequence
	return newBatch(c.t, &c.producer, true)
}

// request is like produceToEach, with a transactional ID.
func (c *transactionalClient) request(batches ...[]byte) *kmsg.ProduceRequest {
	req := withVersion(produceToEach(batches...), c.version)
	req.TransactionID = new("pay-1")
	return req
}

// expect sends a batch to partition 0 and checks its outcome.
func (c *transactionalClient) expect(want errcode.Kind, sequence int32) {
	c.t.Helper()
	desc := fmt.Sprintf("version %d, sequence %d", c.version, sequence)
	wantProduced(c.t, desc, c.roundTrip(c.request(c.batch(sequence))), want)
}

// abort writes the producer's abort marker to a partition.
func (c *transactionalClient) abort(partition int32) {
	marker := replica.EndTransaction{ProducerID: c.producer.ID, ProducerEpoch: c.producer.Epoch}
	wait, err := c.b.WriteMarker(c.t.Context(), c.findTopic("a").Shard(partition), ids.NoEpoch, marker)
	if err == nil {
		err = wait()
	}
	if err != nil {
		c.t.Error(err)
	}
}

// wantEnds checks the log end offset of each partition.
func (c *transactionalClient) wantEnds(want ...ids.Offset) {
	c.t.Helper()
	if got := []ids.Offset{c.leaderOf(0).Bounds().End, c.leaderOf(1).Bounds().End}; !slices.Equal(got, want) {
		c.t.Errorf("the partitions end at %v, want %v", got, want)
	}
}

func failEnlist(err error) func(*txn.Enlistment) (txn.Enlisted, error) {
	return func(*txn.Enlistment) (txn.Enlisted, error) { return txn.Enlisted{}, err }
}

func TestOnlyTheFirstBatchOfATransactionInAPartitionIsVerified(t *testing.T) {
	for version, adds := range map[int16]bool{11: false, 12: true} { // KIP-890
		runTransactional(t, func(t *testing.T, c *transactionalClient) {
			c.version = version
			for sequence := range int32(2) {
				resp := c.roundTrip(c.request(c.batch(sequence), c.batch(sequence)))
				wantProduced(t, "Produce", resp, errcode.OK, errcode.OK)
			}
			c.wantEnds(2, 2)
			c.wantMetrics(map[string]float64{"felix_kafka_produce_records_total": 4})
			topic := c.findTopic("a")
			if got := c.enlistments; len(got) != 1 || got[0].Key.ID != "pay-1" || got[0].Producer.ID != c.producer.ID ||
				got[0].Add != adds || !slices.Equal(got[0].Partitions, []ids.ShardID{topic.Shard(0), topic.Shard(1)}) {
				t.Errorf("version %d: the coordinator got %+v, want both partitions once with Add = %v",
					version, got, adds)
			}
		})
	}
}

// The coordinator would write no marker for such a batch, so it would block read_committed consumers for good.
func TestBatchOutsideItsTransactionIsRejected(t *testing.T) {
	for version, want := range map[int16]errcode.Kind{10: errcode.InvalidTxnState, 11: errcode.TransactionAbortable} {
		runTransactional(t, func(t *testing.T, c *transactionalClient) {
			c.version = version
			c.enlist = func(e *txn.Enlistment) (txn.Enlisted, error) {
				return txn.Enlisted{Missing: e.Partitions[:1]}, nil
			}
			req := c.request(c.batch(0), c.batch(0), newBatch(t, nil, false))
			req.Topics[0].Partitions[2].Partition = 0 // a batch that is not transactional needs no transaction
			wantProduced(t, fmt.Sprint("version ", version), c.roundTrip(req), want, errcode.OK, errcode.OK)
			c.wantEnds(1, 1)
		})
	}
}

func TestFailedVerificationRejectsOnlyTheBatchesThatNeedIt(t *testing.T) {
	for err, want := range map[error]errcode.Kind{
		txn.ErrNotAvailable: errcode.NotEnoughReplicas, txn.ErrUnknownProducer: errcode.InvalidProducerIDMapping,
	} {
		runTransactional(t, func(t *testing.T, c *transactionalClient) {
			c.expect(errcode.OK, 0)
			c.enlist = failEnlist(err)
			wantProduced(t, err.Error(), c.roundTrip(c.request(c.batch(1), c.batch(0))), errcode.OK, want)
			c.wantEnds(2, 0)
		})
	}
}

// One verification covers one producer, so the other's batch would be stored unverified.
func TestTransactionalProduceRejectsASecondProducer(t *testing.T) {
	runTransactional(t, func(t *testing.T, c *transactionalClient) {
		resp := c.roundTrip(c.request(c.batch(0), newBatch(t, &recordbatch.Producer{ID: 8}, true)))
		wantProduced(t, "Produce", resp, errcode.OK, errcode.InvalidProducerIDMapping)
		c.wantEnds(1, 0)
	})
}

func TestPartitionsOfATransactionalProduceFailIndependently(t *testing.T) {
	runTransactional(t, func(t *testing.T, c *transactionalClient) {
		req := c.request(c.batch(0), c.batch(0)[:recordbatch.HeaderSize-1], c.batch(0))
		req.Topics = append(req.Topics, newProduceRequest("unknown", 0, c.batch(0)).Topics...)
		resp := c.roundTrip(req).(*kmsg.ProduceResponse)
		wantProduced(t, "topic a", resp, errcode.OK, errcode.InvalidRecord, errcode.UnknownShard)
		wantCode(t, "unknown topic", resp.Topics[1].Partitions[0].ErrorCode, errcode.UnknownShard)
		if got := c.enlistments; len(got) != 1 || len(got[0].Partitions) != 1 {
			t.Errorf("the coordinator got %+v, want only partition 0", got)
		}
	})
}

func TestTransactionalBatchWithoutATransactionalIDFailsTheWholeRequest(t *testing.T) {
	runTransactional(t, func(t *testing.T, c *transactionalClient) {
		const denied = errcode.UnauthorizedTransactionalID
		req := produceToEach(newBatch(t, nil, false), c.batch(0))
		wantProduced(t, "without an ID", c.roundTrip(req), denied, denied)
		c.wantEnds(0, 0)
		req.TransactionID = new("pay-1")
		wantProduced(t, "with an ID", c.roundTrip(req), errcode.OK, errcode.OK)
	})
}

func TestTransactionalProduceRequiresValidAcks(t *testing.T) {
	runTransactional(t, func(t *testing.T, c *transactionalClient) {
		req := c.request(c.batch(0))
		req.Acks = 2
		wantProduced(t, "with an ID", c.roundTrip(req), errcode.InvalidRequiredAcks)
		c.wantEnds(0, 0)
	})
}

// The marker usually belongs to the previous transaction, so the producer must not get a fatal error.
func TestBatchThatAMarkerOvertakesIsVerifiedOnceMore(t *testing.T) {
	for markers, want := range map[int]errcode.Kind{1: errcode.OK, 2: errcode.NotEnoughReplicas} {
		runTransactional(t, func(t *testing.T, c *transactionalClient) {
			c.enlist = func(*txn.Enlistment) (txn.Enlisted, error) {
				if len(c.enlistments) <= markers {
					c.abort(0)
				}
				return txn.Enlisted{}, nil
			}
			c.expect(want, 0)
			if n := len(c.enlistments); n != 2 {
				t.Errorf("%d markers: %d verifications, want 2", markers, n)
			}
		})
	}
}

func TestTransactionOfProduceVersion12StartsAtSequenceZero(t *testing.T) {
	for version, want := range map[int16]errcode.Kind{11: errcode.OK, 12: errcode.OutOfOrderSequence} {
		runTransactional(t, func(t *testing.T, c *transactionalClient) {
			c.version = version
			idempotent := newBatch(t, &recordbatch.Producer{ID: 8, BaseSequence: 5}, false)
			resp := c.roundTrip(c.request(c.batch(5), idempotent))
			wantProduced(t, fmt.Sprint("version ", version), resp, want, errcode.OK)
		})
	}
}

func TestSecondBatchCannotOvertakeAFirstBatchThatWasNotVerified(t *testing.T) {
	runTransactional(t, func(_ *testing.T, c *transactionalClient) {
		c.enlist = failEnlist(txn.ErrNotAvailable)
		c.expect(errcode.NotEnoughReplicas, 0)
		c.enlist = nil
		c.expect(errcode.OutOfOrderSequence, 1)
		c.expect(errcode.OK, 0)
		c.expect(errcode.OK, 1)
	})
}

// After an abort, librdkafka reuses the sequence for another batch, which may have overtaken one as well.
func TestDeferralDoesNotCarryOverToTheNextTransaction(t *testing.T) {
	for _, aborted := range []bool{false, true} {
		runTransactional(t, func(_ *testing.T, c *transactionalClient) {
			c.roundTrip(&kmsg.ApiVersionsRequest{
				Version: 3, ClientSoftwareName: "librdkafka", ClientSoftwareVersion: "1",
			})
			c.expect(batchDeferred, 10)
			if aborted {
				c.abort(0)
				c.expect(batchDeferred, 10)
			}
			c.expect(batchStored, 10)
		})
	}
}
