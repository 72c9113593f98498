package console

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
)

// In-memory streams have no offsets and no end marker, so the console subscribes from the oldest record and stops
// when nothing more arrives.
const (
	replayFirstWait = time.Second
	replayIdleWait  = 250 * time.Millisecond
	replayTimeout   = 3 * time.Second
	// replayRecords limits a replay per shard, because a busy stream never goes idle.
	replayRecords = 2048
)

// digestOf identifies a record of an in-memory stream.
func digestOf(rec *record) string {
	parts := [][]byte{rec.key, rec.value}
	for _, h := range rec.headers {
		parts = append(parts, h.name, h.value)
	}
	hash := sha256.New()
	for _, part := range parts {
		hash.Write(fmt.Appendf(nil, "%t %d:", part == nil, len(part)))
		hash.Write(part)
	}
	return fmt.Sprintf("%.12x", hash.Sum(nil))
}

func recordOf(e *client.Event) *record {
	shard := int32(e.Shard) //nolint:gosec // small
	return &record{shard: shard, offset: client.NoOffset, key: e.Key, value: e.Value, headers: headersOf(e.Headers)}
}

func (l rowLayout) newMemoryRow(rec *record) row {
	out := l.newRow(rec)
	out.digest = digestOf(rec)
	return out
}

// subscribe subscribes to one shard of an in-memory stream, or to all if shard is "".
func (r *request) subscribe(stream apitypes.Stream, shard string, start client.Start) (*client.Subscription, error) {
	opts := client.SubscribeOptions{Start: start, ReuseBuffers: true}
	if shard != "" {
		number, err := parseShard(shard, stream.Shards)
		if err != nil {
			return nil, err
		}
		opts.Shards = []uint32{uint32(number)} //nolint:gosec // not negative
	}
	native, err := r.nativeFor(auth.KafkaRead, nativeName(stream))
	if err != nil {
		return nil, err
	}
	return native.Subscribe(r.ctx, nativeName(stream), opts)
}

// nextEvents returns the events that arrive within wait, which may be none.
func nextEvents(ctx context.Context, sub *client.Subscription, wait time.Duration) ([]client.Event, error) {
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for {
		events, err := sub.NextBatch(waiting)
		_, lagged := errors.AsType[*client.LaggedError](err)
		if _, gap := errors.AsType[*client.GapError](err); lagged || gap {
			continue
		}
		if err != nil && waiting.Err() != nil {
			return nil, ctx.Err()
		}
		return events, err
	}
}

// replay calls visit for the records that the server still holds, until visit returns false.
func (r *request) replay(stream apitypes.Stream, shard string, visit func(*record) bool) error {
	release, err := r.acquireRead(r.ctx)
	if err != nil {
		return err
	}
	defer release()
	sub, err := r.subscribe(stream, shard, client.Earliest())
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }()
	limit, deadline := replayRecords*len(sub.Shards()), time.Now().Add(replayTimeout)
	inTime := func() bool { return time.Now().Before(deadline.Add(r.schemas.timeWaited())) }
	for wait := replayFirstWait; limit > 0 && inTime(); wait = replayIdleWait {
		events, err := nextEvents(r.ctx, sub, wait)
		if len(events) == 0 {
			return err
		}
		for i := range events {
			if limit--; !visit(recordOf(&events[i])) || !inTime() {
				return nil
			}
		}
	}
	return nil
}

// browseMemory fills list with the newest records of an in-memory stream that match the search.
func (r *request) browseMemory(stream apitypes.Stream, search *selection, list *recordList) error {
	layout := r.listLayout(previewBytes)
	list.Scanned = r.undecodedNotice(tally{})
	err := r.replay(stream, r.value("shard"), func(rec *record) bool {
		if search.examine(r.schemas.resolve(r.ctx, rec), &list.Scanned.tally) {
			list.Rows = append(list.Rows[max(0, len(list.Rows)+1-pageSize):], layout.newMemoryRow(rec))
		}
		return true
	})
	slices.Reverse(list.Rows)
	return err
}

func (r *request) findInMemory(stream apitypes.Stream, shard int32, digest string, use func(*record)) error {
	missing := notFound("This record is no longer in the topic's memory.")
	err := r.replay(stream, fmt.Sprint(shard), func(rec *record) bool {
		if digestOf(rec) == digest {
			use(r.schemas.resolve(r.ctx, rec))
			missing = nil
		}
		return missing != nil
	})
	if err != nil {
		return err
	}
	return missing
}
