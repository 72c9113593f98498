package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/felixlog/felix/compat/clients/agent"
)

// pollMS is the poll timeout, which limits the delay in noticing cancellation.
const pollMS = 100

// newConsumer returns a consumer for manual assignment. librdkafka requires a group ID even though nothing is
// committed.
func newConsumer(req agent.Request) (*kafka.Consumer, error) {
	c, err := kafka.NewConsumer(config(req, kafka.ConfigMap{
		"group.id":             "felix-compat-unused",
		"enable.auto.commit":   false,
		"enable.partition.eof": true,
		"auto.offset.reset":    "error",
		"check.crcs":           true,
		"fetch.wait.max.ms":    20, // the end of a partition is reported after an empty fetch
	}))
	if err != nil {
		return nil, fmt.Errorf("consumer: %w", err)
	}
	return c, nil
}

// Consume assigns the partitions and reads each until librdkafka reports its end.
func (library) Consume(ctx context.Context, req agent.Request) ([]agent.Record, error) {
	c, err := newConsumer(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close() }()
	from := kafka.Offset(req.From)
	if req.From == agent.FromBeginning {
		from = kafka.OffsetBeginning
	}
	var assignment []kafka.TopicPartition
	for _, p := range req.Assign {
		assignment = append(assignment, kafka.TopicPartition{Topic: &req.Topic, Partition: p, Offset: from})
	}
	if err := c.Assign(assignment); err != nil {
		return nil, withCode(err)
	}
	var records []agent.Record
	ended := map[int32]bool{}
	for len(ended) < len(req.Assign) {
		if ctx.Err() != nil {
			return nil, fmt.Errorf("%d of %d partitions ended, %d records: %w", len(ended), len(req.Assign), len(records), context.Cause(ctx))
		}
		switch e := c.Poll(pollMS).(type) {
		case *kafka.Message:
			if e.TopicPartition.Error != nil {
				return nil, withCode(e.TopicPartition.Error)
			}
			records = append(records, toRecord(e))
		case kafka.PartitionEOF:
			ended[e.Partition] = true
		case kafka.Error:
			// Other errors, such as a lost connection, are informational and librdkafka recovers from them.
			if e.IsFatal() || e.Code() == kafka.ErrUnknownTopicOrPart || e.Code() == kafka.ErrAutoOffsetReset {
				return nil, withCode(e)
			}
		}
	}
	return records, nil
}

// toRecord converts a consumed message to an agent.Record.
func toRecord(m *kafka.Message) agent.Record {
	r := agent.Record{
		Partition: m.TopicPartition.Partition,
		Offset:    int64(m.TopicPartition.Offset),
		Timestamp: m.Timestamp.UnixMilli(),
		Key:       m.Key,
		Value:     m.Value,
	}
	for _, h := range m.Headers {
		r.Headers = append(r.Headers, agent.Header{Key: h.Key, Value: h.Value})
	}
	return r
}

func (library) Offsets(_ context.Context, req agent.Request) ([]int64, error) {
	c, err := newConsumer(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close() }()
	var out []int64
	for _, at := range req.Times {
		// A partition may appear only once per request, so look up each timestamp separately.
		results, err := c.OffsetsForTimes([]kafka.TopicPartition{{Topic: &req.Topic, Partition: req.Partition, Offset: kafka.Offset(at)}}, callTimeoutMS)
		if err != nil {
			return nil, withCode(err)
		}
		if len(results) != 1 {
			return nil, fmt.Errorf("got %d results for one timestamp", len(results))
		}
		if results[0].Error != nil {
			return nil, withCode(results[0].Error)
		}
		out = append(out, int64(results[0].Offset))
	}
	return out, nil
}

// Watermarks queries the broker instead of using cached values.
func (library) Watermarks(_ context.Context, req agent.Request) (first, next int64, err error) {
	c, err := newConsumer(req)
	if err != nil {
		return 0, 0, err
	}
	defer func() { _ = c.Close() }()
	first, next, err = c.QueryWatermarkOffsets(req.Topic, req.Partition, callTimeoutMS)
	return first, next, withCode(err)
}

func (library) Tail(ctx context.Context, req agent.Request, emit func(agent.Event)) error {
	c, err := newConsumer(req)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	var assignment []kafka.TopicPartition
	for _, p := range req.Assign {
		assignment = append(assignment, kafka.TopicPartition{Topic: &req.Topic, Partition: p, Offset: kafka.OffsetEnd})
	}
	if err := c.Assign(assignment); err != nil {
		return withCode(err)
	}
	ended := map[int32]bool{}
	for ctx.Err() == nil {
		switch e := c.Poll(pollMS).(type) {
		case *kafka.Message:
			if e.TopicPartition.Error != nil {
				return withCode(e.TopicPartition.Error)
			}
			r := toRecord(e)
			emit(agent.Event{Record: &r})
		case kafka.PartitionEOF:
			if len(ended) < len(req.Assign) {
				ended[e.Partition] = true
				if len(ended) == len(req.Assign) {
					emit(agent.Event{Ready: true})
				}
			}
		case kafka.Error:
			if e.IsFatal() {
				return withCode(e)
			}
		}
	}
	if len(ended) < len(req.Assign) {
		return errors.New("tail: stopped before reaching the end of every partition")
	}
	return nil
}
