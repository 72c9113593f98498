package queue

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/log/recordbatch"
)

// in returns the header value for a delivery after d.
func in(d time.Duration) string { return fmt.Sprint(time.Now().Add(d).UnixMilli()) }

func scheduledBatch(times ...string) ([]byte, error) {
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{Codec: recordbatch.CodecSnappy})
	for _, at := range times {
		var headers []recordbatch.RecordHeader
		if at != "" {
			headers = append(headers, recordbatch.RecordHeader{Key: []byte(recordbatch.DeliverAtHeader), Value: []byte(at)})
		}
		b.Append(time.Now().UnixMilli(), nil, nil, headers...)
	}
	return b.Build()
}

// schedule publishes one compressed batch, with a record for each delivery time. An empty time omits the header.
func (h *harness) schedule(times ...string) {
	batch, err := scheduledBatch(times...)
	h.ok(err)
	h.stream.Append(h.t, batch)
}

func TestDelayedJobsArriveWhenDueAndBlockNoOthers(t *testing.T) {
	run(t, Options{MaxInFlight: 1}, 0, func(ctx context.Context, h *harness) {
		h.schedule(in(9*time.Second), in(4*time.Second), in(-time.Second))
		h.wantPoll(upTo(9), "2/1")
		h.equal(results(h.Ack(ctx, 0), h.DeadLetter(ctx, 0, 0, 0)), results(errNotDelivered, errNotDelivered))
		h.ok(h.Nack(ctx, 2, 1, 6*time.Second))
		h.equal(h.info(), Info{HighWatermark: 3, Lag: 3, Waiting: 3, OldestUnixMs: time.Now().UnixMilli()})
		h.restart()
		h.wantAfter(4*time.Second, "1/1")
		h.ok(h.Ack(ctx, 1))
		h.wantAfter(2*time.Second, "2/2")
		h.ok(h.Nack(ctx, 2, 2, time.Second), h.Ack(ctx, 2))
		h.wantAfter(3*time.Second, "0/1")
	})
}

func TestNackWakesAPollThatWaitsForALaterJob(t *testing.T) {
	run(t, Options{}, 1, func(ctx context.Context, h *harness) {
		h.schedule(in(time.Hour))
		h.wantPoll(upTo(9), "0/1")
		time.AfterFunc(time.Millisecond, func() { h.ok(h.Nack(ctx, 0, 1, time.Millisecond)) })
		h.wantAfter(2*time.Millisecond, "0/2")
	})
}

func TestNackDelayCountsFromTheLatestClock(t *testing.T) {
	latest := func() time.Time { return time.Now().Add(5 * time.Millisecond) }
	run(t, Options{LatestNow: latest}, 1, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "0/1")
		h.ok(h.Nack(ctx, 0, 1, time.Millisecond))
		h.wantAfter(6*time.Millisecond, "0/2")
	})
}

func TestBacklogOfDelayedJobsStaysSmallWhenItIsDue(t *testing.T) {
	const jobs = maxWithheldRecords + 100
	run(t, Options{Memory: budget.New(1 << 30)}, 0, func(ctx context.Context, h *harness) {
		h.schedule(append(slices.Repeat([]string{in(time.Minute)}, jobs), "")...)
		h.wantPoll(upTo(1), fmt.Sprint(jobs, "/1"))
		h.ok(h.Ack(ctx, jobs))
		time.Sleep(time.Minute)
		h.wantPoll(upTo(2), "0/1 1/1")
		h.equal(results(h.info().Ready, h.opts.Memory.Used() < 48*jobs), results(jobs-2, true))
	})
}

func TestInvalidDeliveryTimeMakesADeadLetterThatCanBeRedriven(t *testing.T) {
	for _, value := range []string{"soon", "-1", "1.5", " 1", "1800000000000000", "99999999999999999999999"} {
		run(t, Options{}, 0, func(ctx context.Context, h *harness) {
			h.schedule(value, "")
			h.wantPoll(upTo(9), "1/1")
			want := []DeadLetter{{UnixMs: time.Now().UnixMilli(), Reason: InvalidDeliveryTime}}
			h.equal(results(h.DeadLetters(ctx, 0, 9)), results(want, nil))
			h.equal(results(h.RedriveAll(ctx)), "[1 <nil>]")
			h.wantPoll(upTo(9), "0/1")
		})
	}
}

func TestRemovedJobsAreCountedOnce(t *testing.T) {
	run(t, Options{}, 2, func(_ context.Context, h *harness) {
		h.ok(h.Term().AdvanceStart(1)) // before the group exists
		h.schedule(in(time.Hour))
		h.wantPoll(upTo(9), "1/1+1")
		h.publish(2)
		h.ok(h.Term().AdvanceStart(4))
		h.equal(results(h.info().Removed, h.info().Lag, len(h.info().Warnings)), "[3 1 1]")
		h.restart()
		time.Sleep(removalWarningTime)
		h.equal(results(h.info().Removed, h.info().Warnings), "[3 []]")
	})
}

func FuzzDeliveryTime(f *testing.F) {
	for _, value := range []string{"", "5", "11", "-5", "x", "253402300800000"} {
		f.Add(value)
	}
	f.Fuzz(func(t *testing.T, value string) {
		batch, _ := scheduledBatch(value)
		h, _ := recordbatch.ParseHeader(batch)
		s := Span{End: 1, fresh: true, withheld: withholding{nowMs: 10, maxDecodedBytes: 1 << 20}}
		if added := s.AddBatch(&h, batch, 1); added+len(s.withheld.records) != 1 || s.Next != 1 {
			t.Errorf("the record was lost or repeated: %+v", s)
		}
	})
}

// batchReader is a Reader of a stream that consists of one batch.
type batchReader []byte

func (batchReader) Discard() {}

func (b batchReader) Read(spans []Span, maxRecords int) error {
	h, err := recordbatch.ParseHeader(b)
	for i := range spans {
		maxRecords -= spans[i].AddBatch(&h, b, maxRecords)
	}
	return err
}

func TestGapInACompactedBatchIsNeverAJob(t *testing.T) {
	const offsets = 6
	for _, codec := range []recordbatch.Codec{recordbatch.CodecNone, recordbatch.CodecSnappy} {
		for _, claimedBefore := range []int{0, offsets} {
			run(t, Options{}, offsets, func(ctx context.Context, h *harness) {
				_, err := h.Poll(ctx, PollRequest{Reader: h.reader, MaxRecords: claimedBefore})
				h.ok(err)
				h.restart()
				batch, err := scheduledBatch(make([]string, offsets)...)
				h.ok(err)
				batch, err = recordbatch.Recompress(nil, recordbatch.Select(batch, []int64{1, 4}, 1<<20),
					recordbatch.RecompressOptions{Codec: codec, MaxDecodedBytes: 1 << 20})
				h.ok(err)
				records, err := h.Poll(ctx, PollRequest{Reader: batchReader(batch), MaxRecords: offsets})
				h.equal(results(len(records), err), "[2 <nil>]")
				h.equal(results(records[0].Offset, records[1].Offset, h.info().InFlight), "[1 4 2]")
			})
		}
	}
}
