package console

import (
	"cmp"
	"net/http"
	"slices"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/await"
)

// A live tail shows at most tailRecords per tailInterval and skips the rest without reading them. Its cost therefore
// does not depend on the rate of the stream.
const (
	tailInterval = 500 * time.Millisecond
	tailRecords  = 20
)

// tailStatus describes the last interval of a live tail.
type tailStatus struct {
	Rate    int64 // offsets per second; -1 if unknown
	Sampled bool
	Failure shardFailure
}

func tail(r *request) error {
	events, err := r.events()
	if err != nil {
		return err
	}
	page, err := r.loadStream("tail")
	if err != nil {
		return err
	}
	send := func(rows []row, status tailStatus) error {
		r.schemas.expire(schemaCacheTTL) // the tail of an idle topic must not keep memory that other pages need
		if slices.Reverse(rows); len(rows) > 0 {
			if err := events.send("prepend", "rows", "rows", rows); err != nil {
				return err
			}
		}
		return events.send("replace", "tail-status", "tail-status", status)
	}
	if !page.Durable {
		return r.tailMemory(page.Stream, send)
	}
	src, err := r.source(page.Stream)
	if err != nil {
		return err
	}
	t := &tailer{request: r, source: src, ends: map[int32]int64{}}
	for ; err == nil; err = await.Sleep(r.ctx, tailInterval) {
		rows, status, err := t.poll()
		if err == nil {
			err = send(rows, status)
		}
		if err != nil {
			return err
		}
	}
	return err
}

// tailer follows the end of a durable stream.
type tailer struct {
	request *request
	source  recordSource
	ends    map[int32]int64 // as of the previous poll
	polled  time.Time
	turn    int // rotates the shards that are sampled
}

// poll returns the records since the previous call, or a sample of them, oldest first.
func (t *tailer) poll() (rows []row, status tailStatus, err error) {
	r := t.request
	defer r.limitTime()()
	shards, err := r.selectShards(t.source)
	if err != nil {
		return nil, status, err
	}
	s := &scanner{request: r, source: t.source, layout: r.listLayout(previewBytes), maxBytes: browseReadBytes}
	var grown []*cursor
	var total int64
	for i := range shards {
		previous, known := t.ends[shards[i].Shard]
		c := &cursor{shard: &shards[i], position: max(previous, shards[i].Start), err: shards[i].Err}
		if s.cursors = append(s.cursors, c); known && s.remaining(c) > 0 {
			grown, total = append(grown, c), total+s.remaining(c)
		}
		if c.err == nil {
			t.ends[c.shard.Shard] = c.shard.End
		}
	}
	status.Rate, t.polled = int64(float64(total)/time.Since(t.polled).Seconds()+0.5), time.Now()
	if status.Sampled = total > tailRecords; status.Sampled {
		grown = t.sample(grown)
	}
	inParallel(grown, func(_ int, c *cursor) {
		for s.remaining(c) > 0 {
			s.step(r.ctx, c, tailRecords)
		}
	})
	for _, c := range grown {
		if statusOf(c.err) == http.StatusForbidden { // a user who may only publish can still describe the shards
			return nil, status, c.err
		}
		if rows = append(rows, c.rows...); c.err != nil { // read the rest after the shard recovers
			t.ends[c.shard.Shard] = c.position
		}
	}
	slices.SortStableFunc(rows, func(a, b row) int { return a.Time.Compare(b.Time) })
	status.Failure = s.failure()
	return rows, status, nil
}

// sample selects a few cursors and moves them close to the end of their shards.
func (t *tailer) sample(cursors []*cursor) (selected []*cursor) {
	count := min(len(cursors), maxParallelShards)
	for range count {
		c := cursors[t.turn%len(cursors)]
		c.position = max(c.position, c.shard.End-int64(tailRecords/count))
		selected, t.turn = append(selected, c), t.turn+1
	}
	return selected
}

// tailMemory follows an in-memory stream. It samples by unsubscribing for the rest of an interval.
func (r *request) tailMemory(stream apitypes.Stream, send func([]row, tailStatus) error) error {
	sub, err := r.subscribe(stream, r.value("shard"), client.Latest())
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }()
	layout, status := r.listLayout(previewBytes), tailStatus{Rate: -1}
	for rows := []row(nil); send(rows, status) == nil; {
		rows, status.Sampled = nil, false
		end := time.Now().Add(tailInterval)
		for !status.Sampled && time.Now().Before(end) {
			events, err := nextEvents(r.ctx, sub, time.Until(end))
			if err := cmp.Or(err, r.checkDenials(auth.KafkaRead, nativeName(stream))); err != nil {
				return err
			}
			status.Sampled = len(rows)+len(events) > tailRecords
			for i := range min(len(events), tailRecords-len(rows)) {
				rec := r.schemas.resolve(r.ctx, recordOf(&events[i]))
				release, err := r.acquireRead(r.ctx) // limits the memory for decoding
				if err != nil {
					return err
				}
				rows = append(rows, layout.newMemoryRow(rec))
				release()
			}
		}
		if status.Sampled {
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
