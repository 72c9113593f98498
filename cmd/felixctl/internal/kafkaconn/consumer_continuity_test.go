package kafkaconn

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

func TestConsumerComparesItsLastRecordsAfterALostConnection(t *testing.T) {
	// Each case changes the two records that the consumer has received, or the log.
	for name, c := range map[string]struct {
		change                       func(r *consumer, printed, polled *kgo.Record)
		connected, trimmed, wantLoss bool
	}{
		"nothing has changed": {change: func(*consumer, *kgo.Record, *kgo.Record) {}},
		"the printed record differs": {
			change: func(_ *consumer, printed, _ *kgo.Record) { printed.Value = nil }, wantLoss: true,
		},
		"the buffered record differs": {
			change: func(_ *consumer, _, polled *kgo.Record) { polled.Value = nil }, wantLoss: true,
		},
		"the log ends before the buffered record": {
			change: func(_ *consumer, _, polled *kgo.Record) { polled.Offset = 2 }, wantLoss: true,
		},
		"a partition that was added under a following consumer differs": {
			change:   func(r *consumer, printed, _ *kgo.Record) { r.flags.Exit, r.ends, printed.Value = false, nil, nil },
			wantLoss: true,
		},
		"no connection was lost": {
			change: func(_ *consumer, printed, polled *kgo.Record) { printed.Value, polled.Value = nil, nil }, connected: true,
		},
		"the partition is finished": {change: func(r *consumer, printed, _ *kgo.Record) {
			printed.Value = nil
			clear(r.ends)
		}},
		"retention has deleted the printed record": {
			change: func(_ *consumer, printed, _ *kgo.Record) { printed.Value = nil }, trimmed: true,
		},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			r, ctx := newTestConsumer(t, 0, 2), memnet.Context(t)
			records := r.client.PollFetches(ctx).Records()
			check := func(record *kgo.Record) error {
				partitions := []kgo.FetchPartition{{Records: []*kgo.Record{record}}, {Partition: 1}}
				return r.checkContinuity(ctx, kgo.Fetches{{Topics: []kgo.FetchTopic{{Partitions: partitions}}}})
			}
			r.ends[1] = 1
			c.change(r, records[0], records[1])
			testutil.Must(t, check(records[0]))
			if c.trimmed {
				var before kadm.Offsets
				before.AddOffset("orders", 0, 1, -1)
				deleted, err := r.lookups.Admin.DeleteRecords(ctx, before)
				testutil.Must(t, errors.Join(err, deleted.Error()))
			}
			if !c.connected {
				r.continuity.OnBrokerDisconnect(kgo.BrokerMetadata{}, nil)
			}
			err := check(records[1])
			if (err != nil) != c.wantLoss || c.wantLoss && !strings.Contains(fmt.Sprint(err), "as in a restore") {
				t.Errorf("got %v", err)
			}
		})
	}
}

func TestCompactedRecordDoesNotCountAsReplaced(t *testing.T) {
	mark := markOf(&kgo.Record{Offset: 1, Value: []byte("a")})
	if mark.isReplacedIn(nil) || mark.isReplacedIn([]*kgo.Record{{Offset: 2}}) ||
		!mark.isReplacedIn([]*kgo.Record{{Offset: 1}}) {
		t.Error("want only another record at the same offset to count")
	}
}

func TestFirstRecordsAfterALostConnectionAreAccepted(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		r, ctx := newTestConsumer(t, 0, 2), memnet.Context(t)
		r.continuity.OnBrokerDisconnect(kgo.BrokerMetadata{}, nil)
		testutil.Must(t, r.checkContinuity(ctx, r.client.PollFetches(ctx)))
	})
}

func TestFailedComparisonIsNeitherALossNorASuccess(t *testing.T) {
	for name, topic := range map[string]string{"the offsets are known": "orders", "the offsets are unknown": "other"} {
		memnet.Run(t, name, func(t *testing.T) {
			r := newTestConsumer(t, 0, 2)
			r.topic, r.detail.ID = topic, kadm.TopicID{1}
			ctx, cancel := context.WithTimeout(memnet.Context(t), time.Minute)
			defer cancel()
			if err := r.checkRecord(ctx, 0, recordMark{}); !strings.Contains(fmt.Sprint(err), "partition 0 at offset 0") {
				t.Errorf("with --exit: got %v, want the error of the fetch", err)
			}
			r.flags.Exit = false
			if err := r.checkRecord(ctx, 0, recordMark{}); ctx.Err() == nil || !errors.Is(err, ctx.Err()) {
				t.Errorf("got %v, want retries until the end", err)
			}
		})
	}
}
