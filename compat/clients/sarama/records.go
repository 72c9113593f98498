package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/IBM/sarama"

	"github.com/felixlog/felix/compat/clients/agent"
)

func splitHostPort(addr string) (host string, port int, err error) {
	host, digits, err := net.SplitHostPort(addr)
	if err != nil {
		return "", 0, err
	}
	port, err = strconv.Atoi(digits)
	return host, port, err
}

func (library) Produce(ctx context.Context, req agent.Request) ([]int64, error) {
	cl, err := newClient(req, false)
	if err != nil {
		return nil, err
	}
	defer func() { _ = cl.Close() }()
	producer, err := sarama.NewAsyncProducerFromClient(cl)
	if err != nil {
		return nil, withCode(err)
	}
	defer producer.AsyncClose()
	offsets := make([]int64, len(req.Records))
	next, done := 0, 0
	for done < len(req.Records) {
		var input chan<- *sarama.ProducerMessage
		var m *sarama.ProducerMessage
		if next < len(req.Records) {
			input, m = producer.Input(), message(req.Topic, req.Records[next], next)
		}
		select {
		case input <- m:
			next++
		case sent := <-producer.Successes():
			offsets[sent.Metadata.(int)] = sent.Offset
			done++
		case failed := <-producer.Errors():
			return nil, withCode(failed.Err)
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for acks: %w", context.Cause(ctx))
		}
	}
	return offsets, nil
}

// message converts r to a producer message. A nil encoder is sent as null.
func message(topic string, r agent.Record, index int) *sarama.ProducerMessage {
	m := &sarama.ProducerMessage{Topic: topic, Partition: r.Partition, Metadata: index}
	if r.Key != nil {
		m.Key = sarama.ByteEncoder(r.Key)
	}
	if r.Value != nil {
		m.Value = sarama.ByteEncoder(r.Value)
	}
	if r.Timestamp != 0 {
		m.Timestamp = time.UnixMilli(r.Timestamp)
	}
	for _, h := range r.Headers {
		m.Headers = append(m.Headers, sarama.RecordHeader{Key: []byte(h.Key), Value: h.Value})
	}
	return m
}

func toRecord(m *sarama.ConsumerMessage) agent.Record {
	r := agent.Record{Partition: m.Partition, Offset: m.Offset, Timestamp: m.Timestamp.UnixMilli(), Key: m.Key, Value: m.Value}
	for _, h := range m.Headers {
		r.Headers = append(r.Headers, agent.Header{Key: string(h.Key), Value: h.Value})
	}
	return r
}

// Consume reads each partition up to its current end offset, or until it has been idle for idleTimeout.
func (library) Consume(ctx context.Context, req agent.Request) ([]agent.Record, error) {
	cl, err := newClient(req, false)
	if err != nil {
		return nil, err
	}
	defer func() { _ = cl.Close() }()
	consumer, err := sarama.NewConsumerFromClient(cl)
	if err != nil {
		return nil, withCode(err)
	}
	defer func() { _ = consumer.Close() }()
	var records []agent.Record
	for _, p := range req.Assign {
		got, err := consumePartition(ctx, cl, consumer, req, p)
		if err != nil {
			return nil, fmt.Errorf("partition %d after %d records: %w", p, len(got), err)
		}
		records = append(records, got...)
	}
	return records, nil
}

// isControl reports whether offset is known to hold a control record, which a consumer would wait for in vain.
func isControl(cl sarama.Client, topic string, p int32, offset int64) bool {
	leader, err := cl.Leader(topic, p)
	if err != nil {
		return false
	}
	req := &sarama.FetchRequest{Version: 4, MaxBytes: 1}
	req.AddBlock(topic, p, offset, 1, -1)
	res, err := leader.Fetch(req)
	if err != nil {
		return false
	}
	b := res.GetBlock(topic, p)
	return b != nil && len(b.RecordsSet) > 0 && b.RecordsSet[0].RecordBatch != nil && b.RecordsSet[0].RecordBatch.Control
}

func consumePartition(ctx context.Context, cl sarama.Client, consumer sarama.Consumer, req agent.Request, p int32) ([]agent.Record, error) {
	first, err := cl.GetOffset(req.Topic, p, sarama.OffsetOldest)
	if err != nil {
		return nil, withCode(err)
	}
	end, err := cl.GetOffset(req.Topic, p, sarama.OffsetNewest)
	if err != nil {
		return nil, withCode(err)
	}
	if end > first && isControl(cl, req.Topic, p, end-1) {
		end--
	}
	from := max(first, req.From)
	if from >= end {
		return nil, nil
	}
	pc, err := consumer.ConsumePartition(req.Topic, p, from)
	if err != nil {
		return nil, withCode(err)
	}
	defer func() { _ = pc.Close() }()
	var records []agent.Record
	idle := time.NewTimer(idleTimeout)
	defer idle.Stop()
	for {
		select {
		case m := <-pc.Messages():
			records = append(records, toRecord(m))
			if m.Offset+1 >= end {
				return records, nil
			}
			idle.Reset(idleTimeout)
		case failed := <-pc.Errors():
			return records, withCode(failed.Err)
		case <-idle.C:
			return records, nil
		case <-ctx.Done():
			return records, context.Cause(ctx)
		}
	}
}

// idleTimeout is how long Consume waits for a record before assuming that the remaining offsets hold only control
// records or empty batches, which sarama skips silently. The tests detect any missing records.
const idleTimeout = 5 * time.Second

func (library) Tail(ctx context.Context, req agent.Request, emit func(agent.Event)) error {
	cl, err := newClient(req, false)
	if err != nil {
		return err
	}
	defer func() { _ = cl.Close() }()
	consumer, err := sarama.NewConsumerFromClient(cl)
	if err != nil {
		return withCode(err)
	}
	defer func() { _ = consumer.Close() }()
	messages := make(chan *sarama.ConsumerMessage)
	var parts []sarama.PartitionConsumer
	defer func() {
		for _, pc := range parts {
			pc.AsyncClose()
		}
	}()
	for _, p := range req.Assign {
		pc, err := consumer.ConsumePartition(req.Topic, p, sarama.OffsetNewest)
		if err != nil {
			return withCode(err)
		}
		parts = append(parts, pc)
		go forward(ctx, pc, messages)
	}
	emit(agent.Event{Ready: true})
	for {
		select {
		case m := <-messages:
			r := toRecord(m)
			emit(agent.Event{Record: &r})
		case <-ctx.Done():
			return nil
		}
	}
}

// forward copies a partition's messages to a channel until ctx is done.
func forward(ctx context.Context, pc sarama.PartitionConsumer, to chan<- *sarama.ConsumerMessage) {
	for {
		select {
		case m, ok := <-pc.Messages():
			if !ok {
				return
			}
			select {
			case to <- m:
			case <-ctx.Done():
				return
			}
		case err := <-pc.Errors():
			if err != nil { // the library retries
				sarama.Logger.Println(err)
			}
		case <-ctx.Done():
			return
		}
	}
}

var errMissingPartition = errors.New("response is missing a requested partition")

func (library) Transact(req agent.Request) error {
	c, err := config(agent.Request{Config: map[string]string{"enable.idempotence": "true"}})
	if err != nil {
		return err
	}
	c.Producer.Transaction.ID = req.Topic
	p, err := sarama.NewSyncProducer([]string{req.Bootstrap}, c)
	if err != nil {
		return err
	}
	defer func() { _ = p.Close() }()
	for i, end := range []func() error{p.CommitTxn, p.AbortTxn, p.CommitTxn} {
		records := []*sarama.ProducerMessage{{Topic: req.Topic}, {Topic: req.Topic, Partition: 1}}
		offsets := map[string][]*sarama.PartitionOffsetMetadata{req.Topic: {{Partition: int32(i), Offset: int64(i + 1)}}}
		if err := cmp.Or(p.BeginTxn(), p.SendMessages(records), p.AddOffsetsToTxn(offsets, req.Group.ID), end()); err != nil {
			return err
		}
	}
	return nil
}
