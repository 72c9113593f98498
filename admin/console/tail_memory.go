package console

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/await"
)

// tailMemory follows an in-memory stream. It samples by unsubscribing for the rest of an interval.
func (r *request) tailMemory(stream apitypes.Stream, send func(tailUpdate) error) error {
	u, err := r.recentRecords(stream)
	if err != nil {
		return err
	}
	sub, err := r.subscribe(stream, r.value("shard"), client.Latest())
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }()
	for tokens := tailTokens(tailBurst); send(u) == nil; tokens.spend(len(u.Rows)) {
		end := time.Now().Add(tailInterval)
		if u, err = r.receiveUntil(end, stream, sub, int(tokens)); err != nil {
			return err
		}
		if u.Sampled {
			_ = sub.Close()
			_ = await.Sleep(r.ctx, time.Until(end)) // subscribe reports a cancellation
			next, err := r.subscribe(stream, r.value("shard"), client.Latest())
			if err != nil {
				return err
			}
			sub = next
		}
	}
	return nil // the browser has disconnected
}

// recentRecords returns the first update of a tail. Without offsets, a page that is loaded again cannot name the
// records that it had, so it gets the latest ones that the server still holds.
func (r *request) recentRecords(stream apitypes.Stream) (tailUpdate, error) {
	u, layout := tailUpdate{Rate: -1}, r.listLayout(previewBytes)
	if r.value("from") == "" {
		return u, nil
	}
	u.GapsAfter = []string{"The earlier rows are the latest records in the topic's memory. Others may be missing."}
	err := r.replay(stream, r.value("shard"), func(rec *record) bool {
		u.Rows = append(u.Rows[max(0, len(u.Rows)+1-tailBurst):], layout.newMemoryRow(r.schemas.resolve(r.ctx, rec)))
		return true
	})
	return u, err
}

// receiveUntil returns the records that arrive before end. It returns a sample as soon as they exceed limit.
func (r *request) receiveUntil(
	end time.Time, stream apitypes.Stream, sub *client.Subscription, limit int,
) (tailUpdate, error) {
	ctx, cancel := context.WithDeadline(r.ctx, end)
	defer cancel()
	u, layout := tailUpdate{Rate: -1}, r.listLayout(previewBytes)
	for !u.Sampled {
		events, err := sub.NextBatch(ctx)
		if denied := cmp.Or(r.ctx.Err(), r.checkDenials(auth.KafkaRead, nativeName(stream))); denied != nil {
			return u, denied
		}
		_, isGap := errors.AsType[*client.GapError](err)
		_, isTooLarge := errors.AsType[*client.RecordTooLargeError](err)
		switch {
		case isGap:
			u.GapsAfter = []string{"Records may be missing, because the subscription was interrupted."}
			return u, nil
		case isTooLarge:
			u.GapsAfter = []string{"Skipped a record that is too large for the native protocol."}
			return u, nil
		case err != nil && ctx.Err() != nil:
			return u, nil
		case err != nil:
			return u, err
		}
		if u.Sampled = len(u.Rows)+len(events) > limit; u.Sampled {
			u.Rows = u.Rows[:min(len(u.Rows), tailRecords)]
			events = events[:tailRecords-len(u.Rows)]
			u.GapsAfter = []string{"Skipped records, because there were too many to show."}
		}
		for i := range events {
			rec := r.schemas.resolve(r.ctx, recordOf(&events[i]))
			release, err := r.acquireRead(r.ctx) // limits the memory for decoding
			if err != nil {
				return u, err
			}
			u.Rows = append(u.Rows, layout.newMemoryRow(rec))
			release()
		}
		if ctx.Err() != nil { // NextBatch may prefer waiting events to an expired context
			break
		}
	}
	return u, nil
}
