package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/logpos"
)

// Partition identifies a partition of a topic.
type Partition struct {
	Topic string
	Index int32
}

// LogRange holds a partition's log start offset and high watermark, or the error from fetching them.
type LogRange struct {
	Start, End int64
	Err        error
}

// ErrUnavailable matches the error of a partition whose leader is unknown or has not responded.
var ErrUnavailable = errors.New("the partition is unavailable")

var errLeaderTimedOut = fmt.Errorf("%w: its leader did not respond in time", ErrUnavailable)

// unavailable returns an ErrUnavailable that mentions cause. It does not wrap a timeout, which callers would blame on
// the whole cluster.
func unavailable(cause error) error {
	switch {
	case errors.Is(cause, context.Canceled):
		return cause
	case errors.Is(cause, context.DeadlineExceeded):
		return errLeaderTimedOut
	default:
		return fmt.Errorf("%w: %w", ErrUnavailable, cause)
	}
}

// partitionError marks err as an ErrUnavailable, unless it is nil or a broker has reported another cause.
func partitionError(err error) error {
	_, fromBroker := errors.AsType[*kerr.Error](err)
	noLeader := errors.Is(err, kerr.LeaderNotAvailable) || errors.Is(err, kerr.NotLeaderForPartition)
	otherCause := fromBroker && !noLeader
	if err == nil || otherCause {
		return err
	}
	return unavailable(err)
}

// interrupted returns the error of ctx if it was canceled. A timeout fails only the partitions that are pending.
func interrupted(ctx context.Context) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return ctx.Err()
	}
	return nil
}

// LogRanges is like PartitionRanges for every partition of the topics. The error of a whole topic, such as one that
// does not exist, is stored under partition -1. LogRanges itself fails only if it cannot look up the topics.
func (c *Client) LogRanges(ctx context.Context, topics []string) (map[Partition]LogRange, error) {
	details, err := c.Admin.ListTopicsWithInternal(ctx, topics...)
	if err != nil {
		return nil, Wrap("list offsets", err, "")
	}
	var keys []Partition
	details.EachPartition(func(p kadm.PartitionDetail) { keys = append(keys, Partition{p.Topic, p.Partition}) })
	out := c.PartitionRanges(ctx, keys)
	for _, t := range details {
		if t.Err != nil {
			out[Partition{t.Topic, -1}] = LogRange{Err: t.Err}
		}
	}
	return out, interrupted(ctx)
}

// PartitionRanges returns the log start offset and high watermark of each of the partitions, or its error.
func (c *Client) PartitionRanges(ctx context.Context, keys []Partition) map[Partition]LogRange {
	// The requests are concurrent, so that a silent broker cannot use up the time before the others get the second.
	var starts map[Partition]ListedOffset
	var wg sync.WaitGroup
	wg.Go(func() { starts = c.listOffsets(ctx, keys, earliestTimestamp, readUncommitted) })
	ends := c.listOffsets(ctx, keys, latestTimestamp, readUncommitted)
	wg.Wait()
	out := make(map[Partition]LogRange, len(keys))
	for _, key := range keys {
		start, end := starts[key], ends[key]
		if err := cmp.Or(start.Err, end.Err); err != nil {
			out[key] = LogRange{Err: err}
		} else {
			out[key] = LogRange{Start: start.Offset, End: max(start.Offset, end.Offset)} // the start may be newer
		}
	}
	return out
}

// ListedOffset is an offset of a partition, or the error from fetching it.
type ListedOffset struct {
	Offset int64
	Err    error
}

// StableOffsets returns the last stable offset of each of the partitions, or its error.
func (c *Client) StableOffsets(ctx context.Context, keys []Partition) map[Partition]ListedOffset {
	return c.listOffsets(ctx, keys, latestTimestamp, readCommitted)
}

// The special timestamps of ListOffsets, and the isolation levels.
const (
	latestTimestamp, earliestTimestamp = -1, -2
	readUncommitted, readCommitted     = 0, 1
)

// listOffsets returns a result for every key. kadm omits the partitions of a broker that has failed, and always asks
// for whole topics, so it would also wait for brokers that the caller does not need.
func (c *Client) listOffsets(
	ctx context.Context, keys []Partition, timestamp int64, isolation int8,
) map[Partition]ListedOffset {
	out := make(map[Partition]ListedOffset, len(keys))
	if len(keys) == 0 {
		return out
	}
	byTopic := map[string][]kmsg.ListOffsetsRequestTopicPartition{}
	for _, key := range keys {
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition, p.Timestamp = key.Index, timestamp
		byTopic[key.Topic] = append(byTopic[key.Topic], p)
		out[key] = ListedOffset{Err: ErrPartitionOmitted}
	}
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel = isolation
	for topic, partitions := range byTopic {
		req.Topics = append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: topic, Partitions: partitions})
	}
	for _, shard := range c.RequestSharded(ctx, req) {
		if shard.Err != nil {
			for _, t := range shard.Req.(*kmsg.ListOffsetsRequest).Topics {
				for _, p := range t.Partitions {
					out[Partition{t.Topic, p.Partition}] = ListedOffset{Err: partitionError(shard.Err)}
				}
			}
			continue
		}
		for _, t := range shard.Resp.(*kmsg.ListOffsetsResponse).Topics {
			for _, p := range t.Partitions {
				out[Partition{t.Topic, p.Partition}] = ListedOffset{p.Offset, partitionError(kerr.ErrorForCode(p.ErrorCode))}
			}
		}
	}
	return out
}

var errNoPartition = errors.New("the topic has no such partition")

// LookupLogRange returns the log range of one partition. If the partition is absent, the result carries the topic-level
// error, which LogRanges stores under partition -1, or errNoPartition.
func LookupLogRange(ranges map[Partition]LogRange, key Partition) LogRange {
	if s, ok := ranges[key]; ok {
		return s
	}
	if s, ok := ranges[Partition{key.Topic, -1}]; ok && s.Err != nil {
		return s
	}
	return LogRange{Err: errNoPartition}
}

// TopicsOf returns the sorted, distinct topics among the keys of rows.
func TopicsOf[T any](rows map[Partition]T) []string {
	var topics []string
	for key := range rows {
		if !slices.Contains(topics, key.Topic) {
			topics = append(topics, key.Topic)
		}
	}
	slices.Sort(topics)
	return topics
}

// SortedPartitions returns the keys of rows, ordered by topic and index.
func SortedPartitions[T any](rows map[Partition]T) []Partition {
	keys := make([]Partition, 0, len(rows))
	for key := range rows {
		keys = append(keys, key)
	}
	slices.SortFunc(keys, func(x, y Partition) int {
		if c := strings.Compare(x.Topic, y.Topic); c != 0 {
			return c
		}
		return int(x.Index) - int(y.Index)
	})
	return keys
}

// ResolvePosition converts p to an offset for each partition, clamped to that partition's log range.
func (c *Client) ResolvePosition(
	ctx context.Context, p logpos.Position, topic string, ranges map[Partition]LogRange,
) (map[int32]int64, error) {
	out := map[int32]int64{}
	keys := SortedPartitions(ranges)
	for _, key := range keys {
		if err := ranges[key].Err; err != nil {
			return nil, Wrap(fmt.Sprintf("list offsets of %s partition %d", topic, key.Index), err, "")
		}
	}
	var at map[Partition]ListedOffset
	if p.Kind == logpos.FromTime {
		at = c.listOffsets(ctx, keys, max(p.Value, 0), readUncommitted) // negative timestamps are special
	}
	for key, s := range ranges {
		var offset int64
		switch p.Kind {
		case logpos.FromEarliest:
			offset = s.Start
		case logpos.FromLatest:
			offset = s.End
		case logpos.FromOffset:
			offset = p.Value
		case logpos.FromLast:
			offset = s.End - p.Value
		case logpos.FromTime:
			found := at[key]
			if found.Err != nil { // taking the end instead would make a trim delete the whole partition
				return nil, Wrap(fmt.Sprintf("look up offsets by time in %s partition %d", topic, key.Index), found.Err, "")
			}
			if offset = s.End; found.Offset >= 0 {
				offset = found.Offset
			}
		}
		out[key.Index] = min(max(offset, s.Start), s.End)
	}
	return out, nil
}

// Scope maps each selected topic to its selected partitions. A nil slice selects the whole topic.
type Scope map[string][]int32

// Has reports whether the scope includes the partition. An empty scope includes nothing.
func (s Scope) Has(key Partition) bool {
	partitions, ok := s[key.Topic]
	return ok && (partitions == nil || slices.Contains(partitions, key.Index))
}

// Topics returns the sorted topic names.
func (s Scope) Topics() []string {
	return slices.Sorted(maps.Keys(s))
}
