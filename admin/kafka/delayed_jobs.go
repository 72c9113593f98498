package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/log/recordbatch"
)

const (
	// JobSearchTime is how long one command should read topics without a queue to find delayed jobs.
	JobSearchTime = 3 * time.Second

	searchFetchBytes   = 1 << 20
	searchDecodedBytes = 16 << 20
	// newestRecords is the number of records at the end of each partition that are searched first.
	newestRecords = 1000
)

// ErrSearchIncomplete means that a topic has no queue and shows no sign of jobs, but has not been read completely.
var ErrSearchIncomplete = errors.New("not all records were searched for delayed jobs")

// unreadRange is a part of a partition that has yet to be searched.
type unreadRange struct {
	partition int32
	next, end int64
}

// deletesDelayedJob reports whether topic has a delayed job that the change may delete. Without a queue, only the
// records show that. The partitions take turns, so a search that ends early has seen the newest and oldest of each.
func (p RetentionChange) deletesDelayedJob(
	ctx context.Context, c *Client, topic string, until time.Time,
) (bool, error) {
	ctx, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	details, listErr := c.Admin.ListTopics(ctx, topic)
	ranges, rangesErr := c.LogRanges(ctx, []string{topic})
	failure := cmp.Or(listErr, details[topic].Err, rangesErr)
	var newest, older []unreadRange
	for partition := range details[topic].Partitions {
		r := LookupLogRange(ranges, Partition{topic, partition})
		if failure = cmp.Or(failure, r.Err); r.Err == nil {
			split := max(r.Start, r.End-newestRecords)
			newest = append(newest, unreadRange{partition, split, r.End})
			older = append(older, unreadRange{partition, r.Start, split})
		}
	}
	for unread := slices.Concat(newest, older); len(unread) > 0 && ctx.Err() == nil; unread = unread[1:] {
		if r := unread[0]; r.next < r.end {
			found, err := p.searchOnce(ctx, c, details[topic], &r)
			if found {
				return true, nil
			}
			if failure = cmp.Or(failure, err); err == nil {
				unread = append(unread, r)
			}
		}
	}
	switch {
	case ctx.Err() != nil:
		return false, fmt.Errorf("%w within %s", ErrSearchIncomplete, JobSearchTime)
	case failure != nil:
		return false, fmt.Errorf("%w: %w", ErrSearchIncomplete, failure)
	}
	return false, nil
}

// searchOnce searches the records of one fetch, including those of open transactions, and advances r.
func (p RetentionChange) searchOnce(ctx context.Context, c *Client, t kadm.TopicDetail, r *unreadRange) (bool, error) {
	fetched, _, err := c.FetchOnce(ctx, PartitionFetch{
		Topic: t.Topic, TopicID: t.ID, Partition: r.partition, Leader: t.Partitions[r.partition].Leader,
		Offset: r.next, MaxBytes: searchFetchBytes, MaxWait: DownloadWait,
	})
	if err != nil {
		return false, err
	}
	for rest := fetched.RecordBatches; ctx.Err() == nil; {
		h, batch, more, err := recordbatch.Next(rest)
		if errors.Is(err, recordbatch.ErrShort) {
			break
		} else if err != nil {
			return false, err
		}
		if found, err := p.searchBatch(h, batch); found || err != nil {
			return found, err
		}
		rest, r.next = more, max(r.next, h.NextOffset())
	}
	return false, nil
}

func (p RetentionChange) searchBatch(h recordbatch.Header, batch []byte) (found bool, _ error) {
	data, err := recordbatch.DecompressRecords(nil, h, batch, searchDecodedBytes)
	if err != nil {
		return false, err
	}
	it, now := recordbatch.Records(h, data), time.Now().UnixMilli()
	for it.Next() {
		// No queue has run the job, so it is unfinished even if it is due.
		due := it.Record.DeliveryTime()
		if due > 0 && (p.deletesAtAnyAge() || max(due, now)-it.Record.Timestamp >= p.New.MaxAgeMs) {
			return true, nil
		}
	}
	return false, it.Err()
}
