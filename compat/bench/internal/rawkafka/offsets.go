package rawkafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// offsetTimeout limits each request to the group coordinator.
const offsetTimeout = 30 * time.Second

// groupNotFound is the error code of GROUP_ID_NOT_FOUND.
const groupNotFound = 69

// coordinatorRetryCodes lists COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE and NOT_COORDINATOR.
var coordinatorRetryCodes = []int16{14, 15, 16}

// ErrCoordinatorNotReady reports that the group coordinator is unavailable or still loading.
var ErrCoordinatorNotReady = errors.New("coordinator not ready")

// coordinatorError converts a Kafka error code to an error. Retriable codes match ErrCoordinatorNotReady.
func coordinatorError(code int16) error {
	switch {
	case code == 0:
		return nil
	case slices.Contains(coordinatorRetryCodes, code):
		return fmt.Errorf("error code %d: %w", code, ErrCoordinatorNotReady)
	default:
		return fmt.Errorf("error code %d", code)
	}
}

// AwaitCoordinator waits until the group's coordinator has loaded. On a new Kafka cluster this creates
// __consumer_offsets.
func (c *Conn) AwaitCoordinator(ctx context.Context, group string) error {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		err := c.coordinator(group)
		if err == nil {
			_, err = c.CommittedOffset(group, "none", 0)
		}
		if !errors.Is(err, ErrCoordinatorNotReady) {
			return err
		}
		select {
		case <-ctx.Done():
			return errors.Join(ctx.Err(), err)
		case <-tick.C:
		}
	}
}

// coordinator sends FindCoordinator for group and returns the response's error, if any.
func (c *Conn) coordinator(group string) error {
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.Version, req.CoordinatorKey = 3, group
	resp, err := c.Do(req, offsetTimeout)
	if err != nil {
		return err
	}
	return coordinatorError(resp.(*kmsg.FindCoordinatorResponse).ErrorCode)
}

// CommitRequest returns a request that commits offsets[i] for partition i, without group membership.
func CommitRequest(group, topic string, offsets []int64) *kmsg.OffsetCommitRequest {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version, req.Group = 8, group
	t := kmsg.NewOffsetCommitRequestTopic()
	t.Topic = topic
	for i, at := range offsets {
		p := kmsg.NewOffsetCommitRequestTopicPartition()
		p.Partition, p.Offset = int32(i), at
		t.Partitions = append(t.Partitions, p)
	}
	req.Topics = append(req.Topics, t)
	return req
}

// Commit commits offsets[i] for partition i, without group membership.
func (c *Conn) Commit(group, topic string, offsets []int64) error {
	resp, err := c.Do(CommitRequest(group, topic, offsets), offsetTimeout)
	if err != nil {
		return err
	}
	return CommitError(resp.(*kmsg.OffsetCommitResponse))
}

// CommitError returns the first partition error in resp.
func CommitError(resp *kmsg.OffsetCommitResponse) error {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if err := coordinatorError(p.ErrorCode); err != nil {
				return fmt.Errorf("commit of %s %d: %w", t.Topic, p.Partition, err)
			}
		}
	}
	return nil
}

// CommittedOffset returns a group's committed offset for a partition, or -1 if there is none.
func (c *Conn) CommittedOffset(group, topic string, partition int32) (int64, error) {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Version, req.Group = 7, group
	t := kmsg.NewOffsetFetchRequestTopic()
	t.Topic, t.Partitions = topic, []int32{partition}
	req.Topics = append(req.Topics, t)
	resp, err := c.Do(req, offsetTimeout)
	if err != nil {
		return 0, err
	}
	f := resp.(*kmsg.OffsetFetchResponse)
	if f.ErrorCode == groupNotFound {
		return -1, nil // some servers report a group without offsets this way
	}
	if err := coordinatorError(f.ErrorCode); err != nil {
		return 0, fmt.Errorf("fetch of offsets: %w", err)
	}
	if len(f.Topics) != 1 || len(f.Topics[0].Partitions) != 1 {
		return 0, fmt.Errorf("fetch of one offset: %d topics", len(f.Topics))
	}
	p := f.Topics[0].Partitions[0]
	return p.Offset, coordinatorError(p.ErrorCode)
}
