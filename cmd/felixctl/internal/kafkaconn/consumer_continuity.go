package kafkaconn

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
)

// continuity detects a log that was replaced by an older copy and has grown again. The client compares only leader
// epochs (KIP-320), which such a copy repeats. No copy is put back without a restart, so after each lost connection the
// consumer fetches the last record of a partition again before it prints further ones.
type continuity struct {
	disconnects atomic.Int64
	partitions  map[int32]partitionMark
}

type partitionMark struct {
	last        recordMark
	disconnects int64 // those that precede the latest check of the partition
}

// recordMark identifies a record by fields that compaction preserves.
type recordMark struct {
	offset, timestampMs, producerID int64
	epoch                           int32
	sum                             uint32
}

func markOf(r *kgo.Record) recordMark {
	sum := crc32.Update(crc32.ChecksumIEEE(r.Key), crc32.IEEETable, r.Value)
	return recordMark{r.Offset, r.Timestamp.UnixMilli(), r.ProducerID, r.LeaderEpoch, sum}
}

// isReplacedIn reports whether the records of a fetch at m's offset have another record there. If they have none,
// compaction may have removed it.
func (m recordMark) isReplacedIn(records []*kgo.Record) bool {
	return len(records) > 0 && records[0].Offset == m.offset && markOf(records[0]) != m
}

// OnBrokerDisconnect implements kgo.HookBrokerDisconnect.
func (c *continuity) OnBrokerDisconnect(kgo.BrokerMetadata, net.Conn) { c.disconnects.Add(1) }

// checkContinuity returns an error if fetches may be from another log than the earlier records of their partitions.
func (r *consumer) checkContinuity(ctx context.Context, fetches kgo.Fetches) (err error) {
	c := &r.continuity
	if c.partitions == nil {
		c.partitions = map[int32]partitionMark{}
	}
	disconnects := c.disconnects.Load()
	fetches.EachPartition(func(p kgo.FetchTopicPartition) {
		_, unfinished := r.ends[p.Partition]
		if err != nil || len(p.Records) == 0 || r.flags.Exit && !unfinished {
			return
		}
		previous, known := c.partitions[p.Partition]
		last := markOf(p.Records[len(p.Records)-1])
		if known && previous.disconnects != disconnects {
			err = r.checkRecord(ctx, p.Partition, previous.last)
		}
		// These records may have been buffered since before the restart, and later ones are compared only with them.
		if err == nil && previous.disconnects != disconnects {
			err = r.checkRecord(ctx, p.Partition, last)
		}
		c.partitions[p.Partition] = partitionMark{last, disconnects}
	})
	return err
}

// checkRecord returns an error if the partition has lost the given record, other than by retention or compaction.
func (r *consumer) checkRecord(ctx context.Context, p int32, want recordMark) error {
	for {
		records, _, err := r.awaitBatches(ctx, p, want.offset, 1)
		if err == nil {
			if want.isReplacedIn(records) {
				return recordio.RestoredError(r.topic, p, want.offset)
			}
			return nil
		}
		switch s := r.logRange(ctx, p); {
		case ctx.Err() != nil:
			return ctx.Err()
		case s.Err == nil && want.offset < s.Start:
			return nil
		case s.Err == nil && want.offset >= s.End:
			return recordio.RestoredError(r.topic, p, s.End)
		}
		// Without --exit, the command outlasts any outage.
		temporary := isTransient(err) || errors.Is(err, kafka.ErrUnavailable) ||
			cli.ExitStatusOf(err) == cli.ExitUnreachable
		if r.flags.Exit || !temporary {
			return kafka.Wrap(fmt.Sprintf("read %s partition %d at offset %d", r.topic, p, want.offset), err, "")
		}
	}
}
