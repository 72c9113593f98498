package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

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
// The cause is a limit of the search or a missing permission, and never a failure of the cluster.
var ErrSearchIncomplete = errors.New("not all records were searched for delayed jobs")

// unreadRange is a part of a partition that has yet to be searched.
type unreadRange struct {
	partition int32
	next, end int64
}

// jobSearch is the state that the fetches of one search share.
type jobSearch struct {
	until     time.Time
	throttled map[int32]bool // by broker, as of its latest response
}

// deletesDelayedJob reports whether topic has a delayed job that the change may delete. Without a queue, only the
// records show that. The partitions take turns, so a search that ends early has seen the newest and oldest of each.
func (p RetentionChange) deletesDelayedJob(
	ctx context.Context, c *Client, topic string, until time.Time,
) (bool, error) {
	outOfTime := fmt.Errorf("%w within %s", ErrSearchIncomplete, JobSearchTime)
	searchTime := time.Until(until)
	if searchTime <= 0 {
		return false, outOfTime
	}
	t, unread, err := c.rangesToSearch(ctx, topic)
	if err != nil {
		return false, err
	}
	// The lookup does not count, and the deadline does not interrupt a fetch. Otherwise a silent broker would be
	// indistinguishable from a large topic.
	s := jobSearch{until: time.Now().Add(searchTime), throttled: map[int32]bool{}}
	var skipped error
	reading := false
	for ; len(unread) > 0 && time.Now().Before(s.until); unread = unread[1:] {
		r := unread[0]
		found, err := p.searchOnce(ctx, c, t, &r, &s)
		switch {
		case found:
			return true, nil
		case errors.Is(err, ErrSearchIncomplete):
			skipped = err
		case err != nil:
			return false, fmt.Errorf("partition %d: %w", r.partition, err)
		case r.next < r.end:
			unread = append(unread, r)
		}
		reading = reading || r.next > unread[0].next || s.throttled[t.Partitions[r.partition].Leader]
	}
	switch {
	case len(unread) == 0:
		return false, skipped
	case !reading:
		return false, errors.New("the brokers returned no records in time")
	}
	return false, outOfTime
}

// rangesToSearch returns the ranges of a topic that have records, with the newest of each partition first.
func (c *Client) rangesToSearch(ctx context.Context, topic string) (kadm.TopicDetail, []unreadRange, error) {
	ctx, cancel := c.WithStepTimeout(ctx)
	defer cancel()
	details, listErr := c.Admin.ListTopics(ctx, topic)
	ranges, rangesErr := c.LogRanges(ctx, []string{topic})
	var newest, older []unreadRange
	for key, r := range ranges {
		split := max(r.Start, r.End-newestRecords)
		newest = append(newest, unreadRange{partition: key.Index, next: split, end: r.End})
		older = append(older, unreadRange{partition: key.Index, next: r.Start, end: split})
	}
	unread := slices.DeleteFunc(slices.Concat(newest, older), func(r unreadRange) bool { return r.next == r.end })
	return details[topic], unread, cmp.Or(listErr, details[topic].Err, rangesErr, firstRangeError(ranges))
}

// searchOnce searches the records of one fetch, including those of open transactions, and advances r.
func (p RetentionChange) searchOnce(
	ctx context.Context, c *Client, t kadm.TopicDetail, r *unreadRange, s *jobSearch,
) (bool, error) {
	ctx, cancel := c.WithStepTimeout(ctx)
	defer cancel()
	leader := t.Partitions[r.partition].Leader
	if s.throttled[leader] { // the quota may delay this fetch for longer than any timeout
		ctx, cancel = context.WithDeadline(ctx, s.until)
		defer cancel()
	}
	fetched, throttled, err := c.FetchOnce(ctx, PartitionFetch{
		Topic: t.Topic, TopicID: t.ID, Partition: r.partition, Leader: leader,
		Offset: r.next, MaxBytes: searchFetchBytes, MaxWait: DownloadWait,
	})
	switch {
	case err != nil && s.throttled[leader] && errors.Is(ctx.Err(), context.DeadlineExceeded):
		return false, nil
	case errors.Is(err, kerr.OffsetOutOfRange): // retention has overtaken the search
		return false, fmt.Errorf("%w: %w", ErrSearchIncomplete, err)
	case err != nil:
		return false, err
	}
	s.throttled[leader] = throttled
	for rest := fetched.RecordBatches; ; {
		h, batch, more, err := recordbatch.Next(rest)
		if errors.Is(err, recordbatch.ErrShort) {
			break
		} else if err != nil {
			return false, err
		}
		found, err := p.searchBatch(h, batch)
		if err != nil { // a valid batch may exceed searchDecodedBytes
			return false, fmt.Errorf("%w: %w", ErrSearchIncomplete, err)
		}
		rest, r.next = more, max(r.next, h.NextOffset())
		if found || !time.Now().Before(s.until) {
			return found, nil
		}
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
