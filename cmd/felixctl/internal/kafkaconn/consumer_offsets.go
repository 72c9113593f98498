package kafkaconn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/internal/await"
)

// The consuming client delivers records, but does not reveal its position. It silently passes over aborted batches, and
// over the empty ones that compaction and mirrors leave. The functions here find out which offsets hold records, with
// fetches of their own.

// refetchPause prevents a busy loop if a fetch fails or returns nothing at once.
const refetchPause = 100 * time.Millisecond

// fetchOnce returns the records and transaction markers of one fetch, and the offset after its last batch.
func (r *consumer) fetchOnce(ctx context.Context, f kafka.PartitionFetch) (_ kgo.FetchPartition, next int64) {
	f.Topic, f.TopicID, f.ReadCommitted = r.topic, r.detail.ID, r.flags.Isolation == recordio.ReadCommitted
	fetched, _, err := r.lookups.FetchOnce(ctx, f)
	if err != nil {
		return kgo.FetchPartition{Err: err}, f.Offset
	}
	return kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{
		KeepControlRecords: true, Offset: f.Offset, IsolationLevel: r.isolation(), Topic: r.topic, Partition: f.Partition,
	}, fetched, kgo.DefaultDecompressor(), nil)
}

// skipOffsetsWithoutRecords advances the unfinished partitions over the batches that the client will not deliver, and
// finishes those that reach their end in this way.
func (r *consumer) skipOffsetsWithoutRecords(ctx context.Context) error {
	// One limit for all partitions, so that an unresponsive leader delays the next poll only once.
	limited, cancel := r.app.WithKafkaTimeout(ctx)
	defer cancel()
	for p, end := range r.ends {
		// The first fetch is a single batch, because the client may merely be slow.
		for maxBytes := int32(1); r.next[p] < end && !r.awaited[p]; maxBytes = maxFetchPartitionBytes {
			if r.client.BufferedFetchRecords() > 0 {
				return nil
			}
			before := r.next[p]
			r.skipOnce(limited, p, maxBytes)
			if r.next[p] == before {
				break
			}
			r.markProgress()
		}
		if r.next[p] < end {
			continue
		}
		delete(r.ends, p)
		if r.flags.Group != "" { // otherwise the group's lag would never reach zero
			last := &kgo.Record{Topic: r.topic, Partition: p, Offset: end - 1, LeaderEpoch: -1}
			if err := r.commit(ctx, []*kgo.Record{last}); err != nil {
				return err
			}
		}
	}
	return nil
}

// skipOnce advances the position of p with one fetch, up to the next record. It leaves errors to the consuming client,
// which meets the same ones.
func (r *consumer) skipOnce(ctx context.Context, p, maxBytes int32) {
	leader, _, _ := r.client.PartitionLeader(r.topic, p)
	if leader < 0 {
		return
	}
	got, next := r.fetchOnce(ctx,
		kafka.PartitionFetch{Partition: p, Leader: leader, Offset: r.next[p], MaxBytes: maxBytes})
	switch {
	case errors.Is(got.Err, kerr.OffsetOutOfRange) && r.flags.Group != "":
		if s := r.logRange(ctx, p); s.Err == nil && r.client.BufferedFetchRecords() == 0 {
			r.skipDeleted(p, s.Start)
		}
	case got.Err != nil:
	case len(got.Records) > 0:
		r.next[p], r.awaited[p] = got.Records[0].Offset, true
	case 0 <= got.HighWatermark && got.HighWatermark < r.ends[p]:
		// It is reported only after --timeout, because a new leader's high watermark can lag for a moment.
		r.truncationErr = r.truncatedError(p, got.HighWatermark, r.ends[p])
	default:
		r.next[p] = next
	}
}

func (r *consumer) logRange(ctx context.Context, p int32) kafka.LogRange {
	ctx, cancel := r.app.WithKafkaTimeout(ctx)
	defer cancel()
	key := kafka.Partition{Topic: r.topic, Index: p}
	return r.lookups.PartitionRanges(ctx, []kafka.Partition{key})[key]
}

// startOfLast returns the offset at which the last n records of a partition begin.
func (r *consumer) startOfLast(ctx context.Context, p int32, s kafka.LogRange, n int64) (int64, error) {
	return recordio.StartOfLast(s.Start, s.End, n, func(from, to int64) (offsets []int64, _ error) {
		for from < to {
			records, next, err := r.awaitBatches(ctx, p, from, maxFetchPartitionBytes)
			if err != nil {
				return nil, kafka.Wrap(fmt.Sprintf("read %s partition %d at offset %d", r.topic, p, from), err, "")
			}
			for _, rec := range records {
				if rec.Offset < to && !rec.Attrs.IsControl() {
					offsets = append(offsets, rec.Offset)
				}
			}
			from = next
		}
		return offsets, nil
	})
}

// awaitBatches repeats fetchOnce at an offset below the end until it advances, for at most --timeout.
func (r *consumer) awaitBatches(
	ctx context.Context, p int32, from int64, maxBytes int32,
) (_ []*kgo.Record, next int64, _ error) {
	limited, cancel := r.app.WithKafkaTimeout(ctx)
	defer cancel()
	for leader := r.detail.Partitions[p].Leader; ; {
		got, next := r.fetchOnce(limited, kafka.PartitionFetch{
			Partition: p, Leader: leader, Offset: from, MaxBytes: maxBytes, MaxWait: kafka.DownloadWait,
		})
		switch {
		case errors.Is(got.Err, kafka.ErrUnavailable), got.Err != nil && isTransient(got.Err):
			if details, err := LookupTopics(limited, r.lookups, []string{r.topic}); err == nil {
				leader = details[r.topic].Partitions[p].Leader
			}
		case got.Err != nil, next > from:
			return got.Records, next, got.Err
		}
		if await.Sleep(limited, refetchPause) != nil {
			stalled := cli.UnreachableErrorf("the server returned no records for %s; try a longer --timeout", r.app.Timeout)
			return nil, 0, cmp.Or(ctx.Err(), got.Err, stalled)
		}
	}
}
