package mirror

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/pace"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/schedule"
)

// A source keeps writing the ticks of its schedules, but no stop can lose one: the copied schedule continues after the
// last tick that has arrived. The tracker therefore reads the new records of such topics, to tell ticks from writes.

// tickFetchBytes is the size of the fetches after the first, which is small because it usually decides.
const tickFetchBytes = 1 << 20

// tickScan is how far one partition of the source has been read.
type tickScan struct {
	topic    ids.TopicID // the copy
	promoted bool
	// Only ticks lie between writesEnd and next.
	writesEnd, next ids.Offset
}

// tickScans holds the partitions that may have ticks.
type tickScans map[topicPartition]tickScan

// advance scans the partitions of topics up to ends. A promoted partition starts at its stop offset, and any other at
// its end. It returns the end of the writes in each partition. That is its end if a record could not be read, and such
// partitions are also listed in unread.
func (s tickScans) advance(
	ctx context.Context, c *client, topics []*metadata.Topic, ends map[topicPartition]ids.Offset, maxBatchBytes int,
) (writes map[topicPartition]ids.Offset, unread []topicPartition) {
	ctx, cancel := c.clock.WithTimeout(ctx, requestTimeout/2)
	defer cancel()
	r := tickReader{control: c, maxBatchBytes: maxBatchBytes, clients: map[endpoint]*client{}}
	defer r.close()
	writes = map[topicPartition]ids.Offset{}
	for _, t := range topics {
		for p := range int32(len(t.Mirror.Shards)) {
			tp := topicPartition{t.FullName(), p}
			end, known := ends[tp]
			if !known {
				continue
			}
			scan := s[tp]
			if promoted := wasPromoted(t); scan.topic != t.ID || scan.promoted != promoted {
				from := end
				if promoted {
					from = t.StopOffset(p)
				}
				scan = tickScan{topic: t.ID, promoted: promoted, writesEnd: from, next: from}
			}
			err := r.scan(ctx, t, tp, &scan, end)
			if s[tp], writes[tp] = scan, scan.writesEnd; err != nil {
				writes[tp], unread = end, append(unread, tp)
			}
		}
	}
	return writes, unread
}

// tickReader fetches from the source during one call of tickScans.advance.
type tickReader struct {
	control       *client
	maxBatchBytes int
	clients       map[endpoint]*client
}

func (r *tickReader) close() {
	for _, c := range r.clients {
		c.Close()
	}
}

// scan moves s to end. After an error, s is as far as the records were read.
func (r *tickReader) scan(
	ctx context.Context, t *metadata.Topic, tp topicPartition, s *tickScan, end ids.Offset,
) error {
	if s.next >= end {
		return nil
	}
	resp, err := r.control.metadata(ctx, []string{tp.topic})
	if err != nil {
		return err
	}
	via, err := newLeaderTable(resp).route(tp, t.Mirror.SourceID)
	if err != nil {
		return err
	}
	for started, size := time.Now(), int32(probePartitionBytes); s.next < end; size = tickFetchBytes {
		if time.Since(started) > maxPagingTime {
			return errors.New("there are more records than one round can read")
		}
		batches, err := r.fetch(ctx, tp, via, s.next, size)
		deleted := errors.Is(err, kerr.OffsetOutOfRange)
		if err != nil && !deleted {
			return err
		}
		// One write decides, so a busy topic costs one fetch. Deleted records may have been writes.
		if deleted || slices.ContainsFunc(batches, r.isWrite) {
			s.writesEnd, s.next = end, end
		} else {
			s.next = max(s.next, batches[len(batches)-1].next())
		}
	}
	return nil
}

// fetch returns at least one batch, or an error.
func (r *tickReader) fetch(
	ctx context.Context, tp topicPartition, via route, from ids.Offset, size int32,
) (_ []batch, err error) {
	c := r.clients[via.endpoint]
	if c == nil {
		c, err = r.control.source.connect([]string{via.addr}, new(pace.Clock), kgo.MaxVersions(via.versions()))
		if err != nil {
			return nil, err
		}
		r.clients[via.endpoint] = c
	}
	req := newProbeRequest([]*sample{{topicPartition: tp, route: via, start: from}})
	req.Topics[0].Partitions[0].PartitionMaxBytes = size
	resp, err := req.RequestWith(ctx, retrier{c.SeedBrokers()[0], c.source.connector})
	if err != nil {
		return nil, err
	}
	results, _ := indexResults(resp)
	result := results[resultKeyOf(tp, via, resp.Version)]
	if result == nil {
		return nil, errNoResult
	}
	batches, err := splitBatches(result.RecordBatches, ids.Offset(result.HighWatermark), r.maxBatchBytes)
	if len(batches) == 0 {
		return nil, cmp.Or(kerr.ErrorForCode(result.ErrorCode), err, errNoResult)
	}
	return batches, nil
}

// isWrite reports whether b may have a record that no schedule has written.
func (r *tickReader) isWrite(b batch) bool {
	// A producer may pass on the headers of a tick, whereas a schedule has no producer ID.
	if b.HasProducer() {
		return true
	}
	onlyTicks := true
	err := eachRecord(&b, r.maxBatchBytes, func(record *recordbatch.Record) {
		isTick, headers := false, record.Headers()
		for h, ok := headers.Next(); ok; h, ok = headers.Next() {
			isTick = string(h.Key) == schedule.TickHeader // a schedule adds it last
		}
		onlyTicks = onlyTicks && isTick
	})
	return err != nil || !onlyTicks
}

// scanTicks sets snap.writes for the topics that have schedules. ends may be later than those of snap.
func (t *tracker) scanTicks(
	ctx context.Context, c *client, r *round, snap *sourceSnapshot, topics []*metadata.Topic,
	ends map[topicPartition]ids.Offset,
) {
	status := t.current()
	scheduled := slices.DeleteFunc(slices.Clone(topics), func(t *metadata.Topic) bool {
		return !t.Copying() || !status.schedulesOf(t.FullName()).Exist
	})
	snap.writes, _ = r.ticks.advance(ctx, c, scheduled, ends, t.opts.MaxBatchBytes)
}

// writesEnd returns the end of a partition on the source, without any ticks there.
func (snap *sourceSnapshot) writesEnd(tp topicPartition) (end ids.Offset, ticks bool) {
	if end, ticks = snap.writes[tp]; ticks {
		return end, true
	}
	return snap.ends[tp], false
}
