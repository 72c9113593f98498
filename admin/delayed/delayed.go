package delayed

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/log/recordbatch"
)

const (
	// searchTime limits the reading of the skipped records.
	searchTime         = 3 * time.Second
	maxConcurrentReads = 8
)

// Skipped describes the jobs that are not due yet, and that a seek would drop.
type Skipped struct {
	// Count includes cancelled jobs, which the records do not reveal.
	Count int64
	// Incomplete means that there may be more, because some records could not be searched.
	Incomplete bool
}

// String returns a phrase such as "up to 37 delayed jobs that are not due yet", or "" if the seek certainly drops none.
func (s Skipped) String() string {
	switch {
	case s.Incomplete && s.Count == 0:
		return "any delayed jobs among the skipped records, which could not all be searched"
	case s.Incomplete:
		return fmt.Sprintf("about %d delayed jobs, and any among the records that could not be searched", s.Count)
	case s.Count == 0:
		return ""
	case s.Count == 1:
		return "1 delayed job that is not due yet, unless it was cancelled"
	default:
		return fmt.Sprintf("up to %d delayed jobs that are not due yet", s.Count)
	}
}

// BySeek counts the jobs that moving a group's shards to the given offsets would drop. An offset may be beyond the end.
// A shard that fails or takes too long makes the result incomplete.
func BySeek(ctx context.Context, c *client.Client, s client.Stream, group string, to map[uint32]int64) (sum Skipped) {
	ctx, cancel := context.WithTimeout(ctx, searchTime)
	defer cancel()
	var mu sync.Mutex
	var reads errgroup.Group
	reads.SetLimit(maxConcurrentReads)
	for shard, offset := range to {
		reads.Go(func() error {
			n, err := countInShard(ctx, c, s, group, shard, offset)
			mu.Lock()
			defer mu.Unlock()
			sum.Count += n
			return err
		})
	}
	sum.Incomplete = reads.Wait() != nil
	return sum
}

func countInShard(
	ctx context.Context, c *client.Client, s client.Stream, group string, shard uint32, to int64,
) (int64, error) {
	info, err := c.Queue(s, group).Describe(ctx, shard)
	if err != nil || to <= max(info.Position, 0) {
		return 0, err
	}
	n, err := search(ctx, c, s, shard, info.Position, min(to, info.End))
	if err != nil && to >= info.End {
		n = max(n, info.Waiting) // the queue knows those that a poll has reached
	}
	return n, err
}

// search counts the records in a range that are not due yet. from is NoOffset for a group that does not exist.
func search(ctx context.Context, c *client.Client, s client.Stream, shard uint32, from, to int64) (n int64, _ error) {
	if from == client.NoOffset {
		bounds, err := c.Bounds(ctx, s, shard)
		if err != nil {
			return 0, err
		}
		from = bounds.Start
	}
	if from >= to {
		return 0, nil
	}
	now := time.Now().UnixMilli()
	for r, err := range c.Records(ctx, s, shard, client.ReadOptions{From: from, To: to}) {
		if _, tooLarge := errors.AsType[*client.RecordTooLargeError](err); err != nil && !tooLarge {
			return n, err
		}
		if deliveryTime(r.Headers) > now {
			n++
		}
	}
	return n, nil
}

// deliveryTime returns the time in a record's last delivery header, or 0.
func deliveryTime(headers []client.Header) (unixMs int64) {
	for _, h := range headers {
		if h.Key == recordbatch.DeliverAtHeader {
			unixMs, _ = strconv.ParseInt(string(h.Value), 10, 64) // a queue makes an invalid one a dead letter
		}
	}
	return unixMs
}
