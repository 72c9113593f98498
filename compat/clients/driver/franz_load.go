package driver

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/clients/agent"
)

// produceResult passes the outcome of one record from the produce callback to the load loop.
type produceResult struct {
	ack agent.Ack
	err error
}

// Load produces round-robin across partitions with the default idempotent producer, which retries forever.
// Config["batch.size"] sets the maximum batch size.
func (franz) Load(ctx context.Context, req agent.Request, emit func(agent.Event)) ([]int64, error) {
	load := req.Load
	if load == nil || len(load.First) == 0 || load.MaxInFlight <= 0 {
		return nil, errors.New("load: missing or invalid parameters")
	}
	opts := []kgo.Opt{
		kgo.AlwaysRetryEOF(), // a broker may be killed during the first request of a connection
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DefaultProduceTopic(req.Topic),
		kgo.ProducerLinger(2 * time.Millisecond), kgo.UnknownTopicRetries(-1), kgo.MaxBufferedRecords(load.MaxInFlight + 1),
		kgo.MetadataMinAge(100 * time.Millisecond), kgo.RetryBackoffFn(func(int) time.Duration { return 100 * time.Millisecond }),
		kgo.ProducerOnDataLossDetected(func(topic string, partition int32) {
			emit(agent.Event{Failed: fmt.Sprintf("%s/%d: the client detected data loss", topic, partition)})
		}),
	}
	if size := req.Config["batch.size"]; size != "" {
		n, err := strconv.ParseInt(size, 10, 32)
		if err != nil {
			return nil, err
		}
		opts = append(opts, kgo.ProducerBatchMaxBytes(int32(n)))
	}
	cl, err := dial(req, opts...)
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	var (
		next     = append([]int64(nil), load.First...)
		results  = make(chan produceResult, load.MaxInFlight) // large enough that callbacks never block
		inFlight int
	)
	pace := agent.NewPacer(load.Rate)
	for ctx.Err() == nil {
		for inFlight < load.MaxInFlight && pace.Due() {
			p := int32(pace.Sent() % int64(len(next)))
			ack := agent.Ack{Partition: p, Sequence: next[p]}
			r := &kgo.Record{Partition: p, Value: agent.LoadValue(load.Name, p, next[p], load.Size)}
			// Stopping the load must not cancel records in flight.
			cl.Produce(context.WithoutCancel(ctx), r, func(done *kgo.Record, err error) {
				ack.Offset = done.Offset
				results <- produceResult{ack, err}
			})
			next[p]++
			inFlight++
			pace.Count()
		}
		select {
		case a := <-results:
			inFlight -= emitResults(a, results, emit)
		case <-pace.Wait(inFlight < load.MaxInFlight):
		case <-ctx.Done():
		}
	}
	limit := time.NewTimer(agent.DrainTimeout)
	defer limit.Stop()
	for inFlight > 0 {
		select {
		case a := <-results:
			inFlight -= emitResults(a, results, emit)
		case <-limit.C:
			return next, fmt.Errorf("load: %d records unacknowledged after %v", inFlight, agent.DrainTimeout)
		}
	}
	return next, nil
}

// emitResults emits a and any results already queued, and returns their number.
func emitResults(a produceResult, results <-chan produceResult, emit func(agent.Event)) int {
	var acks []agent.Ack
	for n := 1; ; n++ {
		if a.err != nil {
			failed := agent.Event{Failed: fmt.Sprintf("partition %d sequence %d: %v", a.ack.Partition, a.ack.Sequence, a.err)}
			var ke *kerr.Error
			if errors.As(a.err, &ke) {
				failed.Code = int(ke.Code)
			}
			emit(failed)
		} else {
			acks = append(acks, a.ack)
		}
		select {
		case a = <-results:
			continue
		default:
		}
		if len(acks) > 0 {
			emit(agent.Event{Acks: acks})
		}
		return n
	}
}
