package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/felixlog/felix/compat/clients/agent"
)

var _ agent.GroupLibrary = library{}

// memberConfig returns the consumer configuration for req.Group.
func memberConfig(req agent.Request) *kafka.ConfigMap {
	g := req.Group
	m := kafka.ConfigMap{
		"group.id":                 g.ID,
		"auto.offset.reset":        "earliest",
		"check.crcs":               true,
		"enable.auto.commit":       !g.Commit,
		"reconnect.backoff.max.ms": 500,
	}
	if g.ConsumerProtocol {
		m["group.protocol"] = "consumer"
	}
	if g.Assignor != "" {
		m["partition.assignment.strategy"] = g.Assignor
	}
	if g.Instance != "" {
		m["group.instance.id"] = g.Instance
	}
	if g.SessionMS != 0 {
		m["session.timeout.ms"] = g.SessionMS
		m["heartbeat.interval.ms"] = max(1, g.SessionMS/10)
	}
	return config(req, m)
}

func partitionIDs(partitions []kafka.TopicPartition) []int32 {
	out := make([]int32, 0, len(partitions))
	for _, p := range partitions {
		out = append(out, p.Partition)
	}
	return out
}

// Member polls, commits and runs the rebalance callback in one goroutine.
func (library) Member(ctx context.Context, req agent.Request, emit func(agent.Event)) error {
	c, err := kafka.NewConsumer(memberConfig(req))
	if err != nil {
		return fmt.Errorf("consumer: %w", err)
	}
	tracker := agent.NewAssignmentTracker(emit)
	closed := false
	// The Go binding applies the assignment change after the callback returns.
	rebalanced := func(_ *kafka.Consumer, event kafka.Event) error {
		switch e := event.(type) {
		case kafka.AssignedPartitions:
			tracker.Assigned(partitionIDs(e.Partitions)...)
		case kafka.RevokedPartitions:
			if !closed {
				tracker.Revoked(partitionIDs(e.Partitions)...)
			}
		}
		return nil
	}
	if err := c.SubscribeTopics([]string{req.Topic}, rebalanced); err != nil {
		return errors.Join(withCode(err), c.Close())
	}
	for ctx.Err() == nil && err == nil {
		switch e := c.Poll(pollMS).(type) {
		case *kafka.Message:
			if e.TopicPartition.Error != nil {
				err = withCode(e.TopicPartition.Error)
				break
			}
			tracker.Record(toRecord(e))
			if req.Group.Commit {
				err = commit(c, e)
			}
		case kafka.Error:
			if e.IsFatal() {
				err = withCode(e)
			}
		}
	}
	tracker.RevokedAll()
	closed = true
	return errors.Join(err, withCode(c.Close()))
}

// commit commits the offset after m. It ignores errors caused by a rebalance or server restart, because a later
// commit by this member or the next owner covers the offset.
func commit(c *kafka.Consumer, m *kafka.Message) error {
	_, err := c.CommitMessage(m)
	var kerr kafka.Error
	if errors.As(err, &kerr) {
		switch kerr.Code() { //nolint:exhaustive // librdkafka has hundreds of codes
		case kafka.ErrIllegalGeneration, kafka.ErrUnknownMemberID, kafka.ErrRebalanceInProgress, kafka.ErrState:
			return nil
		}
	}
	return withCode(err)
}

// Admin runs the topic, config and offset operations that both librdkafka versions support. It passes the others to
// the version-specific groupAdmin.
func (library) Admin(ctx context.Context, req agent.Request) (agent.Response, error) {
	switch req.Op {
	case agent.OpReset, agent.OpCommitted:
		return groupOffsets(req)
	}
	admin, err := kafka.NewAdminClient(&kafka.ConfigMap{"bootstrap.servers": req.Bootstrap})
	if err != nil {
		return agent.Response{}, fmt.Errorf("admin client: %w", err)
	}
	defer admin.Close()
	switch req.Op {
	case agent.OpDelete:
		results, err := admin.DeleteTopics(ctx, []string{req.Topic})
		if err == nil && len(results) == 1 && results[0].Error.Code() != kafka.ErrNoError {
			err = results[0].Error
		}
		return agent.Response{}, withCode(err)
	case agent.OpAlter:
		resource := kafka.ConfigResource{Type: kafka.ResourceTopic, Name: req.Topic, Config: kafka.StringMapToConfigEntries(req.Config, kafka.AlterOperationSet)}
		results, err := admin.AlterConfigs(ctx, []kafka.ConfigResource{resource})
		if err == nil && len(results) == 1 && results[0].Error.Code() != kafka.ErrNoError {
			err = results[0].Error
		}
		return agent.Response{}, withCode(err)
	case agent.OpConfigs:
		results, err := admin.DescribeConfigs(ctx, []kafka.ConfigResource{{Type: kafka.ResourceTopic, Name: req.Topic}})
		if err == nil && len(results) == 1 && results[0].Error.Code() != kafka.ErrNoError {
			err = results[0].Error
		}
		if err != nil {
			return agent.Response{}, withCode(err)
		}
		values := map[string]string{}
		for name, entry := range results[0].Config {
			values[name] = entry.Value
		}
		return agent.Response{Values: values}, nil
	}
	return groupAdmin(ctx, admin, req)
}

// groupOffsets fetches or sets a group's committed offsets without joining the group.
func groupOffsets(req agent.Request) (agent.Response, error) {
	c, err := kafka.NewConsumer(config(req, kafka.ConfigMap{"group.id": req.Group.ID, "enable.auto.commit": false}))
	if err != nil {
		return agent.Response{}, fmt.Errorf("consumer: %w", err)
	}
	defer func() { _ = c.Close() }()
	var partitions []kafka.TopicPartition
	for _, p := range req.Assign {
		partitions = append(partitions, kafka.TopicPartition{Topic: &req.Topic, Partition: p, Offset: kafka.Offset(req.From)})
	}
	if req.Op == agent.OpReset {
		_, err := c.CommitOffsets(partitions)
		return agent.Response{}, withCode(err)
	}
	committed, err := c.Committed(partitions, callTimeoutMS)
	if err != nil {
		return agent.Response{}, withCode(err)
	}
	res := agent.Response{}
	for _, p := range committed {
		if p.Error != nil {
			return agent.Response{}, withCode(p.Error)
		}
		if p.Offset == kafka.OffsetInvalid {
			p.Offset = -1
		}
		res.Offsets = append(res.Offsets, int64(p.Offset))
	}
	return res, nil
}
