package campaign

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// readTimeout limits one call of CheckNewRecords.
const readTimeout = 2 * time.Minute

// Dial returns a franz-go client with short retry backoffs.
func Dial(addr string, opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(ClientOptions(addr, opts...)...)
}

// ClientOptions returns the options that Dial uses.
func ClientOptions(addr string, opts ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{
		kgo.SeedBrokers(addr), kgo.RetryBackoffFn(func(int) time.Duration { return 50 * time.Millisecond }),
		kgo.MetadataMinAge(50 * time.Millisecond),
	}, opts...)
}

// CreateTopic creates a topic with unlimited retention and 1 MiB segments, so that segments roll often.
func CreateTopic(ctx context.Context, addr, topic string, partitions int32) error {
	return CreateTopicWithConfig(ctx, addr, topic, partitions, map[string]*string{
		"retention.ms": kadm.StringPtr("-1"), "retention.bytes": kadm.StringPtr("-1"),
		"segment.bytes": kadm.StringPtr("1048576"),
	})
}

// CreateTopicWithConfig creates a topic with the given configuration.
func CreateTopicWithConfig(ctx context.Context, addr, topic string, partitions int32, configs map[string]*string) error {
	cl, err := Dial(addr)
	if err != nil {
		return err
	}
	defer cl.Close()
	res, err := kadm.NewClient(cl).CreateTopic(ctx, partitions, 1, configs, topic)
	if err == nil {
		err = res.Err
	}
	if err != nil {
		return fmt.Errorf("create %s: %w", topic, err)
	}
	return nil
}

// DeleteTopic deletes a topic.
func DeleteTopic(ctx context.Context, addr, topic string) error {
	cl, err := Dial(addr)
	if err != nil {
		return err
	}
	defer cl.Close()
	res, err := kadm.NewClient(cl).DeleteTopics(ctx, topic)
	if err == nil {
		err = errors.Join(res.Error())
	}
	if err != nil {
		return fmt.Errorf("delete %s: %w", topic, err)
	}
	return nil
}

// CheckNewRecords passes all unread records of a topic to c, then verifies that every record acknowledged before the
// call has been read.
func CheckNewRecords(ctx context.Context, addr, topic string, c *Checker) error {
	ctx, cancel := context.WithTimeoutCause(ctx, readTimeout, errors.New("reading took too long"))
	defer cancel()
	acked := c.acked()
	if err := readToEnd(ctx, addr, topic, c); err != nil {
		return fmt.Errorf("read %s: %w", topic, err)
	}
	c.checkAckedPresent(acked)
	return nil
}

// readToEnd passes records to c, from its checkpoints up to the current log end offsets.
func readToEnd(ctx context.Context, addr, topic string, c *Checker) error {
	cl, err := Dial(addr)
	if err != nil {
		return err
	}
	defer cl.Close()
	ends, err := kadm.NewClient(cl).ListEndOffsets(ctx, topic)
	if err == nil {
		err = ends.Error()
	}
	if err != nil {
		return fmt.Errorf("end offsets: %w", err)
	}
	open := map[int32]int64{}
	assign := map[int32]kgo.Offset{}
	ends.Each(func(o kadm.ListedOffset) {
		c.checkEndOffset(o.Partition, o.Offset)
		if at := c.checkpoint[o.Partition]; at < o.Offset {
			open[o.Partition] = o.Offset
			assign[o.Partition] = kgo.NewOffset().At(at)
		}
	})
	if len(open) == 0 {
		return nil
	}
	reader, err := Dial(addr, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: assign}),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.FetchMaxWait(100*time.Millisecond))
	if err != nil {
		return err
	}
	defer reader.Close()
	for len(open) > 0 {
		fetches := reader.PollFetches(ctx)
		if ctx.Err() != nil {
			return fmt.Errorf("partitions %v not at the end: %w", slices.Collect(maps.Keys(open)), context.Cause(ctx))
		}
		for _, e := range fetches.Errors() {
			return fmt.Errorf("fetch of partition %d: %w", e.Partition, e.Err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			// Leave newer records for the next call.
			if r.Offset >= open[r.Partition] {
				return
			}
			c.Record(r.Partition, r.Offset, r.Value)
			if r.Offset+1 == open[r.Partition] {
				delete(open, r.Partition)
			}
		})
	}
	return nil
}
