package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/client"
)

var errUnconfirmed = errors.New("the acknowledgement has no result")

func shareCounter(shard int32) string { return fmt.Sprint("share consumers of shard ", shard) }

// startShareConsumers adds Kafka share consumers to the group of the native workers.
func (w *queueWorkload) startShareConsumers(ctx context.Context, d *deployment) error {
	for shard := range int32(queueShards) {
		w.add(shareCounter(shard), 0)
		// A share consumer would create the queue at the end of the log, and skip the first jobs.
		if _, err := w.queue.Create(ctx, uint32(shard), client.Earliest()); err != nil {
			return err
		}
	}
	if err := d.felixctl(ctx, "queue set %s %s --visibility 1s", jobStream.Name, queueGroup); err != nil {
		return err
	}
	for range w.shareConsumers {
		s := &shareConsumer{w: w, fetches: map[int32]fetchTimes{}, results: map[int32]error{}}
		cl, err := d.dialKafka(kgo.ShareGroup(queueGroup), kgo.ConsumeTopics(jobStream.Name), kgo.ShareMaxRecords(8),
			kgo.FetchMaxWait(time.Second/4), kgo.ShareAckCallback(s.onAckResults), kgo.WithHooks(s))
		if err != nil {
			return err
		}
		context.AfterFunc(ctx, cl.Close)
		w.workers.repeat(ctx, 100*time.Millisecond, func(ctx context.Context) { s.work(ctx, cl) })
	}
	return nil
}

// shareConsumer reports the deliveries and acknowledgements of one franz-go client to the queue's checkers.
type shareConsumer struct {
	w *queueWorkload

	mu      sync.Mutex
	fetches map[int32]fetchTimes // the latest completed fetch of each broker
	results map[int32]error      // the outcome of the current acknowledgements, by partition
}

type fetchTimes struct{ sent, received time.Time }

// OnBrokerE2E implements kgo.HookBrokerE2E.
func (s *shareConsumer) OnBrokerE2E(broker kgo.BrokerMetadata, key int16, e kgo.BrokerE2E) {
	if now := time.Now(); key == kmsg.ShareFetch.Int16() && e.Err() == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.fetches[broker.NodeID] = fetchTimes{now.Add(-e.DurationE2E() - e.WriteWait), now}
	}
}

// OnFetchRecordBuffered implements kgo.HookFetchRecordBuffered. The client fetches ahead of its polls, so the checker
// needs the start of the fetch. A record does not name its broker, so this uses the earliest recent fetch.
func (s *shareConsumer) OnFetchRecordBuffered(r *kgo.Record) {
	var sent time.Time
	s.mu.Lock()
	for _, f := range s.fetches {
		earliest := sent.IsZero() || f.sent.Before(sent)
		if earliest && time.Since(f.received) < time.Second/2 {
			sent = f.sent
		}
	}
	s.mu.Unlock()
	s.w.checkers[r.Partition].delivered(r.Offset, int(r.DeliveryCount()), sent)
	s.w.checkers[r.Partition].checkDue(r.Offset, r.Value)
}

func (s *shareConsumer) onAckResults(_ *kgo.Client, results kgo.ShareAckResults) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range results {
		s.results[r.Partition] = errors.Join(s.results[r.Partition], r.Err)
	}
}

// work polls once. It releases the jobs that a native worker would fail or abandon.
func (s *shareConsumer) work(ctx context.Context, cl *kgo.Client) {
	var accepted []*kgo.Record
	for _, r := range cl.PollFetches(ctx).Records() {
		if alwaysFails(r.Offset) || isAbandoned(r.Offset, int(r.DeliveryCount())) {
			r.Ack(kgo.AckRelease)
			continue
		}
		r.Ack(kgo.AckAccept)
		accepted = append(accepted, r)
	}
	// Results name no offsets. With a timeout here, a late result could be attributed to the next poll.
	flushErr := cl.FlushAcks(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range accepted {
		err, ok := s.results[r.Partition]
		if !ok {
			err = errUnconfirmed
		}
		err = cmp.Or(flushErr, err)
		s.w.checkers[r.Partition].acked(r.Offset, time.Now(), err)
		if err == nil {
			s.w.add(shareCounter(r.Partition), 1)
		}
	}
	clear(s.results)
}
