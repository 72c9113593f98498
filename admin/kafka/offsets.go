package kafka

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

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

// LogRanges fetches the log start offset and high watermark of every partition of the topics.
func (c *Client) LogRanges(ctx context.Context, topics []string) (map[Partition]LogRange, error) {
	starts, startErr := c.Admin.ListStartOffsets(ctx, topics...)
	ends, endErr := c.Admin.ListEndOffsets(ctx, topics...)
	out := map[Partition]LogRange{}
	if err := cmp.Or(startErr, endErr); err != nil {
		// kadm omits partitions that have no leader. If this lookup fails too, the first error is reported.
		details, _ := c.Admin.ListTopicsWithInternal(ctx, topics...)
		details.EachPartition(func(p kadm.PartitionDetail) {
			if p.Err != nil {
				out[Partition{p.Topic, p.Partition}] = LogRange{Err: p.Err}
			}
		})
		if len(out) == 0 && (len(starts) == 0 || len(ends) == 0) {
			return nil, Wrap("list offsets", err, "")
		}
	}
	starts.Each(func(o kadm.ListedOffset) {
		out[Partition{o.Topic, o.Partition}] = LogRange{Start: o.Offset, Err: o.Err}
	})
	ends.Each(func(o kadm.ListedOffset) {
		key := Partition{o.Topic, o.Partition}
		s, ok := out[key]
		if !ok {
			s.Err = errors.New("log start offset unknown")
		}
		s.End = o.Offset
		if s.Err == nil {
			s.Err = o.Err
		}
		out[key] = s
	})
	return out, nil
}

var errNoPartition = errors.New("the topic has no such partition")

// LookupLogRange returns the log range of one partition. If the partition is absent, the result carries the topic-level
// error, which kadm stores under partition -1, or errNoPartition.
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
	var at kadm.ListedOffsets
	var lookupErr error // it may concern only partitions that are not in ranges
	if p.Kind == logpos.FromTime {
		at, lookupErr = c.Admin.ListOffsetsAfterMilli(ctx, p.Value, topic)
	}
	for key, s := range ranges {
		if s.Err != nil {
			return nil, Wrap("list offsets of "+topic, s.Err, "")
		}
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
			found, ok := at.Lookup(topic, key.Index)
			if !ok { // taking the end instead would make a trim delete the whole partition
				found.Err = cmp.Or[error](lookupErr, kerr.LeaderNotAvailable)
			}
			if found.Err != nil {
				return nil, Wrap("look up offsets by time in "+topic, found.Err, "")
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
