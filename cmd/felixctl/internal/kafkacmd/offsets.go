package kafkacmd

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
)

type partitionKey struct {
	topic     string
	partition int32
}

// logRange holds a partition's log start offset and high watermark, or the error from fetching them.
type logRange struct {
	start, end int64
	err        error
}

// logRanges fetches the log start offset and high watermark of every partition of the topics.
func (c *kafkaClient) logRanges(ctx context.Context, topics []string) (map[partitionKey]logRange, error) {
	starts, startErr := c.admin.ListStartOffsets(ctx, topics...)
	ends, endErr := c.admin.ListEndOffsets(ctx, topics...)
	out := map[partitionKey]logRange{}
	if err := cmp.Or(startErr, endErr); err != nil {
		// kadm omits partitions that have no leader. If this lookup fails too, the first error is reported.
		details, _ := c.admin.ListTopicsWithInternal(ctx, topics...)
		details.EachPartition(func(p kadm.PartitionDetail) {
			if p.Err != nil {
				out[partitionKey{p.Topic, p.Partition}] = logRange{err: p.Err}
			}
		})
		if len(out) == 0 && (len(starts) == 0 || len(ends) == 0) {
			return nil, kafkaError("list offsets", err, "")
		}
	}
	starts.Each(func(o kadm.ListedOffset) {
		out[partitionKey{o.Topic, o.Partition}] = logRange{start: o.Offset, err: o.Err}
	})
	ends.Each(func(o kadm.ListedOffset) {
		key := partitionKey{o.Topic, o.Partition}
		s, ok := out[key]
		if !ok {
			s.err = errors.New("log start offset unknown")
		}
		s.end = o.Offset
		if s.err == nil {
			s.err = o.Err
		}
		out[key] = s
	})
	return out, nil
}

var errNoPartition = errors.New("the topic has no such partition")

// lookupLogRange returns the log range of one partition. If the partition is absent, the result carries the topic-level
// error, which kadm stores under partition -1, or errNoPartition.
func lookupLogRange(ranges map[partitionKey]logRange, key partitionKey) logRange {
	if s, ok := ranges[key]; ok {
		return s
	}
	if s, ok := ranges[partitionKey{key.topic, -1}]; ok && s.err != nil {
		return s
	}
	return logRange{err: errNoPartition}
}

// topicsOf returns the sorted, distinct topics among the keys of rows.
func topicsOf[T any](rows map[partitionKey]T) []string {
	var topics []string
	for key := range rows {
		if !slices.Contains(topics, key.topic) {
			topics = append(topics, key.topic)
		}
	}
	slices.Sort(topics)
	return topics
}

func sortedPartitions[T any](rows map[partitionKey]T) []partitionKey {
	keys := make([]partitionKey, 0, len(rows))
	for key := range rows {
		keys = append(keys, key)
	}
	slices.SortFunc(keys, func(x, y partitionKey) int {
		if c := strings.Compare(x.topic, y.topic); c != 0 {
			return c
		}
		return int(x.partition) - int(y.partition)
	})
	return keys
}

// resolvePosition converts p to an offset for each partition, clamped to that partition's log range.
func resolvePosition(
	ctx context.Context, p recordio.Position, c *kafkaClient, topic string, ranges map[partitionKey]logRange,
) (map[int32]int64, error) {
	out := map[int32]int64{}
	var at kadm.ListedOffsets
	if p.Kind == recordio.FromTime {
		var err error
		if at, err = c.admin.ListOffsetsAfterMilli(ctx, p.Value, topic); err != nil && len(at) == 0 {
			return nil, kafkaError("look up offsets by time", err, "")
		}
	}
	for key, s := range ranges {
		if s.err != nil {
			return nil, kafkaError("list offsets of "+topic, s.err, "")
		}
		var offset int64
		switch p.Kind {
		case recordio.FromEarliest:
			offset = s.start
		case recordio.FromLatest:
			offset = s.end
		case recordio.FromOffset:
			offset = p.Value
		case recordio.FromLast:
			offset = s.end - p.Value
		case recordio.FromTime:
			found, ok := at.Lookup(topic, key.partition)
			if ok && found.Err != nil {
				return nil, kafkaError("look up offsets by time in "+topic, found.Err, "")
			}
			if offset = s.end; ok && found.Offset >= 0 {
				offset = found.Offset
			}
		}
		out[key.partition] = min(max(offset, s.start), s.end)
	}
	return out, nil
}
