package kafkaproto

import (
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestTooManyFailedFirstBatchesCloseConnection(t *testing.T) {
	p, topic, batch := &produceOp{conn: new(conn)}, new(produceTopic), makeBatch(t, 1, nil)
	recordbatch.SetProducer(batch, recordbatch.Producer{ID: 7})
	for i := range int32(maxFailedFirstBatches + 1) {
		part := &producePart{index: i, err: errNoTopic}
		p.recordFirstBatch(topic, part, batch)
		tracked, closing := p.firstBatchFailed(topic, part, batch), p.conn.draining.Load()
		if tracked == closing || closing != (i == maxFailedFirstBatches) {
			t.Fatalf("partition %d: tracked = %v, closing = %v", i, tracked, closing)
		}
	}
	retried := new(producePart)
	if p.recordFirstBatch(topic, retried, batch); p.firstBatchFailed(topic, retried, batch) {
		t.Error("a successful retry did not clear the failure")
	}
}

// sequenceClient sends batches of one record to the topic "a" of a real broker.
type sequenceClient struct {
	*brokerHarness
	producer  recordbatch.Producer
	partition int32
	corrupt   bool
}

// The outcomes of a batch, as Kafka error codes.
const (
	batchStored     = errcode.OK
	batchDeferred   = errcode.NotLeader
	batchOutOfOrder = errcode.OutOfOrderSequence
)

func runSequenceClient(t *testing.T, software string, partitions int32, test func(*sequenceClient)) {
	synctest.Test(t, func(t *testing.T) {
		h := newPipeHarness(t, broker.PublishQuotas{}, nil)
		h.createTopics(partitions, "a")
		h.client = h.pipe()
		defer h.nc.Close()
		h.roundTrip(&kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: software, ClientSoftwareVersion: "1"})
		test(&sequenceClient{brokerHarness: h, producer: recordbatch.Producer{ID: 7}})
	})
}

// expect sends a batch for each sequence, and checks that all have the given outcome.
func (c *sequenceClient) expect(want errcode.Kind, sequences ...int32) {
	t := c.harness.t
	t.Helper()
	for _, sequence := range sequences {
		c.producer.BaseSequence = sequence
		b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{Producer: &c.producer})
		b.Append(time.Now().UnixMilli(), nil, []byte("value"))
		batch, err := b.Build()
		if err != nil {
			t.Fatal(err)
		}
		if c.corrupt {
			batch[len(batch)-2]++
		}
		resp := c.roundTrip(newProduceRequest("a", c.partition, batch)).(*kmsg.ProduceResponse)
		if got := resp.Topics[0].Partitions[0].ErrorCode; got != want.Kafka() {
			t.Fatalf("partition %d, sequence %d: error %d, want %d", c.partition, sequence, got, want.Kafka())
		}
	}
}

func TestLibrdkafkaBatchThatMayHaveOvertakenAnotherIsDeferred(t *testing.T) {
	for name, test := range map[string]func(*sequenceClient){
		"unknown producer": func(c *sequenceClient) {
			c.expect(batchDeferred, 1, 2)
			c.expect(batchStored, 0, 1, 2)
		},
		"known producer": func(c *sequenceClient) {
			c.expect(batchStored, 0)
			c.expect(batchDeferred, 2, 3)
			c.expect(batchStored, 1, 2, 3)
		},
		"two overtaken batches return one at a time": func(c *sequenceClient) {
			c.expect(batchDeferred, 2)
			c.expect(batchStored, 0)
			c.expect(batchDeferred, 2)
			c.expect(batchStored, 1, 2)
		},
		"expired producer with five batches in flight": func(c *sequenceClient) {
			c.expect(batchDeferred, 10, 11, 12, 13, 14)
			c.expect(batchStored, 10, 11, 12, 13, 14)
		},
		"expired producer whose batches overtake each other": func(c *sequenceClient) {
			c.expect(batchDeferred, 11, 13, 12, 10, 11, 12, 13)
			c.expect(batchStored, 10, 11, 12, 13)
		},
		"sequence wraps around": func(c *sequenceClient) {
			c.expect(batchDeferred, 1, math.MaxInt32, 1)
			c.expect(batchStored, math.MaxInt32, 0, 1)
		},
		"earlier batch fails for another reason": func(c *sequenceClient) {
			c.expect(batchDeferred, 10, 11)
			c.corrupt = true
			c.expect(errcode.CorruptBatch, 10)
			c.corrupt = false
			c.expect(batchDeferred, 11)
			c.expect(batchStored, 10, 11)
		},
		"new epoch": func(c *sequenceClient) {
			c.expect(batchDeferred, 1)
			c.producer.Epoch++
			c.expect(batchDeferred, 1)
			c.expect(batchStored, 0, 1)
		},
		"expired producer with a new epoch": func(c *sequenceClient) {
			c.expect(batchDeferred, 10)
			c.producer.Epoch++
			c.expect(batchDeferred, 10)
			c.expect(batchStored, 10)
		},
		"another error does not count as a deferral": func(c *sequenceClient) {
			c.corrupt = true
			c.expect(errcode.CorruptBatch, 10)
			c.corrupt = false
			c.expect(batchDeferred, 10)
		},
		"a stored batch ends the earlier deferrals": func(c *sequenceClient) {
			c.expect(batchDeferred, 10, 11)
			c.expect(batchStored, 11)
			c.expect(batchDeferred, 10)
		},
		"longest retry backoff long after another deferral": func(c *sequenceClient) {
			c.expect(batchDeferred, 1)
			c.expect(batchStored, 0)
			time.Sleep(deferralExpiry - time.Minute)
			c.partition++
			c.expect(batchDeferred, 10)
			time.Sleep(5 * time.Minute)
			c.expect(batchStored, 10)
		},
		"true gap": func(c *sequenceClient) {
			c.expect(batchStored, 0)
			c.expect(batchDeferred, 2, 3, 4, 5, 6)
			c.expect(batchOutOfOrder, 2, 2)
			c.expect(batchDeferred, 3)
			c.expect(batchOutOfOrder, 3)
		},
		"lowest batch never returns": func(c *sequenceClient) {
			c.expect(batchDeferred, 10, 11, 12)
			c.expect(batchStored, 11, 12)
		},
		"more batches in flight than are remembered": func(c *sequenceClient) {
			for _, want := range []errcode.Kind{batchDeferred, batchStored} {
				for i := range int32(2 * maxDeferredSequences) {
					c.expect(want, 10+i)
				}
			}
		},
		"longest retry backoff": func(c *sequenceClient) {
			c.expect(batchDeferred, 10)
			time.Sleep(5 * time.Minute)
			c.expect(batchStored, 10)
		},
	} {
		t.Run(name, func(t *testing.T) { runSequenceClient(t, "librdkafka", 2, test) })
	}
}

func TestBatchesOfOtherClientsAreNotDeferred(t *testing.T) {
	runSequenceClient(t, "apache-kafka-java", 1, func(c *sequenceClient) {
		c.expect(batchStored, 10)
		c.expect(batchOutOfOrder, 12)
	})
}

func TestBatchesAreNotDeferredBeyondTheLimitUntilTheOthersExpire(t *testing.T) {
	runSequenceClient(t, "confluent-kafka-python", maxDeferredPartitions+1, func(c *sequenceClient) {
		for ; c.partition < maxDeferredPartitions; c.partition++ {
			c.expect(batchDeferred, 10)
		}
		c.expect(batchStored, 10)
		time.Sleep(deferralExpiry / 2)
		c.expect(batchOutOfOrder, 12)
		time.Sleep(deferralExpiry/2 + time.Second)
		c.expect(batchDeferred, 12)
	})
}

func TestDeferredBatchIsNotCountedAsAChangeOfLeader(t *testing.T) {
	runSequenceClient(t, "librdkafka", 1, func(c *sequenceClient) {
		start := time.Now()
		c.expect(batchDeferred, 1)
		if waited := time.Since(start); waited > 0 {
			t.Errorf("the request waited for %v", waited)
		}
		for label, want := range map[string]float64{"batch_deferred": 1, "not_leader": 0, "out_of_order_sequence": 0} {
			if got := counterValue(t, c.srv.metrics.produceErrors.WithLabelValues(label)); got != want {
				t.Errorf("%s is %v, want %v", label, got, want)
			}
		}
	})
}

// The producer would never learn of a deferral, so the batch would be lost.
func TestBatchWithAcksZeroIsNotDeferred(t *testing.T) {
	runSequenceClient(t, "librdkafka", 1, func(c *sequenceClient) {
		req := produceToEach(newBatch(c.harness.t, &recordbatch.Producer{ID: 7, BaseSequence: 10}, false))
		req.Acks = 0
		c.send(req)
		synctest.Wait()
		if end := c.leaderOf(0).Bounds().End; end != 1 {
			c.harness.t.Errorf("%d records are stored, want 1", end)
		}
	})
}

func TestSecondBatchCannotOvertakeTheRetryOfARejectedFirstBatch(t *testing.T) {
	runSequenceClient(t, "apache-kafka-java", 2, func(c *sequenceClient) {
		c.corrupt = true
		c.expect(errcode.CorruptBatch, 0)
		c.corrupt = false
		c.expect(batchOutOfOrder, 1)
		c.partition = 1 // where no first batch was rejected
		c.expect(batchStored, 1)
		c.partition = 0
		c.expect(batchStored, 0, 1)
	})
}

// A batch without a producer may have sequence 0 instead of -1.
func TestOnlyFirstBatchesOfIdempotentProducersCountTowardsTheLimit(t *testing.T) {
	for _, producerID := range []int64{-1, 7} {
		runFake(t, 0, nil, func(t *testing.T, _ *harness, c *client, _ []*fakeShard) {
			batch := makeBatch(t, 1, nil)
			recordbatch.SetProducer(batch, recordbatch.Producer{ID: producerID})
			c.roundTrip(produceToEach(slices.Repeat([][]byte{batch}, maxFailedFirstBatches+1)...))
			if producerID >= 0 {
				c.wantClosed()
			} else {
				c.wantSilent()
			}
		})
	}
}
