package queue

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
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
		h.equal(h.info(), Info{HighWatermark: 3, Lag: 3, Waiting: 3})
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
	testutil.SlowWithRace(t)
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
	for _, value := range []string{"soon", "-1", "1.5", " 1", "1", "1800000000", "99999999999", "1800000000000000", "99999999999999999999999"} {
		run(t, Options{}, 0, func(ctx context.Context, h *harness) {
			h.schedule(value, "")
			h.wantPoll(upTo(9), "1/1")
			want := []DeadLetter{{UnixMs: time.Now().UnixMilli(), Reason: InvalidDeliveryTime}}
			h.equal(results(h.DeadLetters(ctx, 0, 9)), results(want, nil))
			h.equal(results(h.RedriveAll(ctx, AllDeadLetters)), "[1 <nil>]")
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
		if added := s.AddBatch(&h, batch, nil, 1); added+len(s.withheld.records) != 1 || s.Next != 1 {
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
		maxRecords -= spans[i].AddBatch(&h, b, nil, maxRecords)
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

// delayedBatch returns a batch with the given timestamp, and a record for each delivery time.
func (h *harness) delayedBatch(codec recordbatch.Codec, timestamp int64, times ...string) []byte {
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{Codec: codec})
	for _, at := range times {
		var headers []recordbatch.RecordHeader
		if at != "" {
			headers = []recordbatch.RecordHeader{{Key: []byte(recordbatch.DeliverAtHeader), Value: []byte(at)}}
		}
		// The value repeats a part of the header's name, so that no codec stores that name as it is.
		b.Append(timestamp, nil, bytes.Repeat([]byte(recordbatch.DeliverAtHeader[:12]), 20), headers...)
	}
	batch, err := b.Build()
	h.ok(err)
	return batch
}

func TestDelayedJobIsNotDeliveredEarlyWithAnyCompression(t *testing.T) {
	for _, codec := range []recordbatch.Codec{recordbatch.CodecNone, recordbatch.CodecSnappy, recordbatch.CodecGzip} {
		run(t, Options{}, 0, func(ctx context.Context, h *harness) {
			batch := h.delayedBatch(codec, 1, in(time.Millisecond), in(0), "")
			h.equal(bytes.Contains(batch, []byte(recordbatch.DeliverAtHeader)), codec == recordbatch.CodecNone)
			h.stream.Append(h.t, batch)
			h.wantPoll(upTo(9), "1/1 2/1")
			h.wantAfter(time.Millisecond, "0/1")
		})
	}
}

func TestPollTakesOnlyItsPartOfABatch(t *testing.T) {
	for _, codec := range []recordbatch.Codec{recordbatch.CodecNone, recordbatch.CodecSnappy} {
		run(t, Options{}, 0, func(ctx context.Context, h *harness) {
			h.stream.Append(h.t, h.delayedBatch(codec, 1, make([]string, 5)...))
			h.wantPoll(upTo(2), "0/1 1/1")
			h.ok(h.Nack(ctx, 0, 1, 0))
			h.wantPoll(upTo(3), "0/2 2/1 3/1")
		})
	}
}

func TestAddBatchStaysWithinItsSpan(t *testing.T) {
	run(t, Options{}, 0, func(_ context.Context, h *harness) {
		batch := h.delayedBatch(recordbatch.CodecSnappy, 1, make([]string, 4)...)
		header, err := recordbatch.ParseHeader(batch)
		h.ok(err)
		for _, c := range []struct {
			from, end ids.Offset
			added     int
			next      ids.Offset
		}{{1, 3, 2, 3}, {1, 9, 3, 4}, {6, 9, 0, 6}} {
			s := Span{From: c.from, Next: c.from, End: c.end, fresh: true}
			s.withheld.maxDecodedBytes = 1 << 20
			added := s.AddBatch(&header, batch, nil, 9)
			h.equal(results(added, s.Next), results(c.added, c.next))
		}
	})
}

// Kafka's share consumers report such a batch themselves, and may have a higher limit.
func TestBatchThatCannotBeDecodedIsLeftToTheConsumer(t *testing.T) {
	run(t, Options{MaxDecodedBytes: 100}, 0, func(_ context.Context, h *harness) {
		h.stream.Append(h.t, h.delayedBatch(recordbatch.CodecSnappy, 1, "", ""))
		h.wantPoll(upTo(9), "0/1 1/1")
	})
}

// nativeReader returns a Reader that decodes every record of one batch, as that of the native protocol does.
func nativeReader(batch []byte) Reader {
	return readFunc(func(spans []Span, _ int) error {
		r, err := recordbatch.NewRecordReader(batch, 1<<20)
		if err != nil {
			return err
		}
		defer r.Close()
		for s := &spans[0]; s.Next < s.End && r.Next(); s.Next++ {
			if !s.Withhold(&r.Record) {
				s.Records = append(s.Records, Record{Offset: s.Next})
			}
		}
		return r.Err()
	})
}

func TestRedrivenJobIsDeliveredWhateverItsHeaderSays(t *testing.T) {
	run(t, Options{}, 0, func(ctx context.Context, h *harness) {
		batch := h.delayedBatch(recordbatch.CodecNone, 1, "soon")
		h.stream.Append(h.t, batch)
		req := PollRequest{MaxRecords: 1, Reader: nativeReader(batch)}
		h.equal(h.pollOutcome(ctx, req), "")
		h.ok(h.Redrive(ctx, 0, req.Reader))
		h.equal(h.pollOutcome(ctx, req), "0/1")
	})
}

// A range read shares the code of a poll's Reader, but has no Span.
func TestNilSpanWithholdsNothing(t *testing.T) {
	if (*Span)(nil).Withhold(new(recordbatch.Record)) {
		t.Error("got a withheld record, want none")
	}
}

// The read holds the group's slot, so the other polls wait for it.
func TestOneReadPassesOverALimitedSizeOfDelayedJobs(t *testing.T) {
	run(t, Options{}, 1, func(ctx context.Context, h *harness) {
		const recordBytes = 128 << 10
		b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
		b.Append(1, nil, make([]byte, recordBytes),
			recordbatch.RecordHeader{Key: []byte(recordbatch.DeliverAtHeader), Value: []byte(in(time.Hour))})
		batch, err := b.Build()
		h.ok(err)
		r, err := recordbatch.NewRecordReader(batch, 1<<20)
		h.ok(err)
		defer r.Close()
		r.Next()
		withheld := 0
		h.pollOutcome(ctx, PollRequest{MaxRecords: 1, Reader: readFunc(func(spans []Span, _ int) error {
			for !spans[0].Full() && spans[0].Withhold(&r.Record) {
				withheld++
			}
			return context.Canceled
		})})
		h.equal(withheld, maxWithheldBytes/recordBytes)
	})
}

func TestJobThatWasDueFirstIsDeliveredFirst(t *testing.T) {
	run(t, Options{}, 0, func(_ context.Context, h *harness) {
		h.schedule(in(2*time.Second), in(time.Second))
		h.wantPoll(upTo(1), "")
		time.Sleep(2 * time.Second)
		h.wantPoll(upTo(1), "1/1")
		h.wantPoll(upTo(1), "0/1")
	})
}

func TestDelayedJobsUseMemoryUntilTheyAreCancelled(t *testing.T) {
	run(t, Options{Memory: budget.New(1 << 20)}, 0, func(_ context.Context, h *harness) {
		used := func() int64 { return h.opts.Memory.Used() - groupBytes }
		h.schedule(slices.Repeat([]string{in(time.Hour)}, blockOffsets)...)
		h.wantPoll(upTo(1), "")
		h.info()
		all := used()
		for offset := range ids.Offset(blockOffsets - 1) {
			h.wantCancel(Cancelled, offset)
		}
		if one := used(); all < blockOffsets*waitingJobBytes || one > all/4 {
			h.t.Errorf("%d delayed jobs use %d bytes, and the last of them uses %d", blockOffsets, all, one)
		}
		h.wantCancel(Cancelled, blockOffsets-1)
		h.equal(used(), 0)
	})
}

// Their records go into one batch, which would otherwise have a whole block of jobs for each of them.
func TestJobsThatBecomeDueOutOfOrderShareTheirWrites(t *testing.T) {
	run(t, Options{}, 0, func(ctx context.Context, h *harness) {
		var times []string
		for i := range blockOffsets {
			times = append(times, in(time.Duration(i+1)*time.Millisecond))
		}
		h.schedule(slices.Concat(times, times)...) // by time, the jobs alternate between two blocks
		h.wantPoll(upTo(1), "")
		time.Sleep(time.Second)
		records, err := h.Poll(ctx, PollRequest{Reader: h.reader, MaxRecords: 2 * blockOffsets})
		h.equal(results(len(records), err), results(2*blockOffsets, nil))
		written := 0
		h.eachStateRecord(func(r *recordbatch.Record) {
			if recordType(r.Key[0]) == jobRecord {
				written++
			}
		})
		if written > 10 {
			h.t.Errorf("one poll has written its two blocks of jobs %d times", written)
		}
	})
}
