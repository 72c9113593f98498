package nativecmd

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/logpos"
)

// subscriber implements recordio.Reader.
type subscriber struct {
	*Conn
	flags        *recordio.Printer
	stream       client.Stream
	shardTotal   int
	lastProgress time.Time
	skipped      int // records that were too large
}

// NewReader implements recordio.Protocol.
func (Protocol) NewReader(ctx context.Context, t recordio.Target, f *recordio.Printer) (recordio.Reader, error) {
	n, s, total, err := openStream(ctx, t)
	return &subscriber{Conn: n, flags: f, stream: s, shardTotal: total, lastProgress: time.Now()}, err
}

func (r *subscriber) Close() { r.Disconnect() }

// Run prints the selected records. It subscribes if it may have to wait for new records, and uses range reads
// otherwise. A subscription cannot detect the end of a range whose last offset holds no event, such as a leader change
// marker.
func (r *subscriber) Run(ctx context.Context) error {
	shards, err := selectShards(r.flags, r.stream, r.shardTotal)
	if err != nil {
		return err
	}
	endsInFuture := r.flags.HasUntil && r.flags.Until.Kind == logpos.FromTime &&
		r.flags.Until.Value > time.Now().UnixMilli()
	if endsInFuture && !r.flags.Exit {
		bounded, cancel := context.WithDeadlineCause(ctx, time.UnixMilli(r.flags.Until.Value), errUntilReached)
		defer cancel()
		err := r.follow(bounded, shards)
		if errors.Is(err, errUntilReached) {
			return nil
		}
		return err
	}
	if r.flags.Exit || r.flags.HasUntil && r.flags.Until.Kind != logpos.FromOffset {
		if err = r.readAll(ctx, shards); err == nil && r.skipped > 0 {
			err = cli.RejectedErrorf("skipped %s: use --protocol kafka", cli.CountNoun(r.skipped, "large record"))
		}
		return err
	}
	return r.follow(ctx, shards)
}

// errUntilReached is the cancellation cause when the clock reaches the --until time.
var errUntilReached = errors.New("reached the --until time")

// selectShards returns the shards named by --shard, or all shards. An absolute --from or --until offset requires a
// single shard.
func selectShards(f *recordio.Printer, s client.Stream, total int) ([]uint32, error) {
	var out []uint32
	for _, shard := range f.Partitions {
		if int(shard) >= total {
			return nil, cli.NotFoundErrorf("topic %s has no partition %d (partition count: %d)", s, shard, total)
		}
		if !slices.Contains(out, uint32(shard)) {
			out = append(out, uint32(shard))
		}
	}
	if len(f.Partitions) == 0 {
		for shard := range total {
			out = append(out, uint32(shard))
		}
	}
	if from := f.From.Value; f.From.Kind == logpos.FromOffset && len(out) > 1 {
		return nil, cli.UsageErrorf("--from %d applies to a single partition, but %s has %d: select one with --partition",
			from, s, total)
	}
	if until := f.Until.Value; f.HasUntil && f.Until.Kind == logpos.FromOffset && len(out) > 1 {
		return nil, cli.UsageErrorf("--until %d applies to a single partition, but %s has %d: select one with --partition",
			until, s, total)
	}
	return out, nil
}

// printRecord prints rec if it matches --grep, and reports whether --count has been reached.
func (r *subscriber) printRecord(shard uint32, offset int64, at time.Time, rec *kgo.Record) (done bool, err error) {
	rec.Topic, rec.Partition, rec.Offset, rec.Timestamp = r.stream.String(), int32(shard), offset, at
	err = r.flags.Print(rec)
	return r.flags.Done(), err
}

// newRecord converts the content of a native record to the kgo.Record that formatters accept.
func newRecord(key, value []byte, headers []client.Header) *kgo.Record {
	rec := &kgo.Record{Key: key, Value: value}
	for _, h := range headers {
		rec.Headers = append(rec.Headers, kgo.RecordHeader(h))
	}
	return rec
}

// follow subscribes to the shards and prints events until --count or --until is reached or the subscription ends.
func (r *subscriber) follow(ctx context.Context, shards []uint32) error {
	o := client.SubscribeOptions{Timestamps: true, ReuseBuffers: true}
	// Otherwise the subscription also reads added shards, to which an offset would not apply.
	if len(r.flags.Partitions) > 0 || r.flags.From.Kind == logpos.FromOffset || r.flags.Until.Kind == logpos.FromOffset {
		o.Shards = shards
	}
	op := "subscribe to " + r.stream.String()
	switch r.flags.From.Kind {
	case logpos.FromEarliest:
		o.Start = client.Earliest()
	case logpos.FromLatest:
		o.Start = client.Latest()
	case logpos.FromTime:
		o.Start = client.Since(time.UnixMilli(r.flags.From.Value))
	case logpos.FromOffset:
		o.Start = client.FromOffset(r.flags.From.Value)
	case logpos.FromLast:
		o.Offsets = map[uint32]int64{}
		for _, shard := range shards {
			b, err := r.bounds(ctx, shard)
			if err != nil {
				return err
			}
			if o.Offsets[shard], err = r.startOfLast(ctx, shard, b, r.flags.From.Value); err != nil {
				return err
			}
		}
	}
	s, err := r.Subscribe(ctx, r.stream, o)
	if err != nil {
		return r.WrapError(ctx, op, err)
	}
	defer func() { _ = s.Close() }()
	defer r.reportStalls(ctx, s)()
	for {
		events, err := s.NextBatch(ctx)
		var gap *client.GapError
		var truncated *client.TruncatedError
		var large *client.RecordTooLargeError
		switch {
		case errors.As(err, &large):
			r.app.Warnf("%v", err)
			r.skipped++
			if r.flags.HasUntil && r.flags.Until.Kind == logpos.FromOffset && large.Offset >= r.flags.Until.Value-1 {
				return nil
			}
			continue
		case errors.As(err, &gap):
			r.app.Warnf("partition %d: records of this in-memory topic may have been missed while disconnected", gap.Shard)
			continue
		case errors.As(err, &truncated):
			r.app.Warnf("partition %d: the log was truncated and offsets %d to %d were lost; continuing from offset %[2]d",
				truncated.Shard, truncated.ResumeFrom, truncated.Position-1)
			continue
		case errors.Is(err, io.EOF):
			return r.flags.Out.Flush()
		case err != nil:
			return errors.Join(r.flags.Out.Flush(), r.WrapError(ctx, op, err))
		}
		for i := range events {
			e := &events[i]
			if r.flags.HasUntil && r.flags.Until.Kind == logpos.FromOffset && e.Offset >= r.flags.Until.Value {
				return r.flags.Out.Flush()
			}
			done, err := r.printRecord(e.Shard, e.Offset, e.Time, newRecord(e.Key, e.Value, e.Headers))
			if err != nil {
				return err
			}
			if done || r.flags.HasUntil && r.flags.Until.Kind == logpos.FromOffset && e.Offset == r.flags.Until.Value-1 {
				return r.flags.Out.Flush()
			}
		}
		if err := r.flags.Out.Flush(); err != nil {
			return err
		}
	}
}

// reportStalls warns if s waits for records that the server cannot read, until stop is called. A subscription retries
// silently, so a read at its position gets the cause.
func (r *subscriber) reportStalls(ctx context.Context, s *client.Subscription) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	type position struct {
		next    int64
		checked bool
	}
	positions := map[uint32]position{}
	check := func() {
		for _, shard := range s.Shards() {
			p, known := positions[shard.Shard]
			if !known || p.next != shard.Next {
				p = position{next: shard.Next}
			} else if !p.checked && shard.Next < shard.Live {
				_, err := r.Read(ctx, r.stream, shard.Shard, client.ReadOptions{From: shard.Next, MaxRecords: 1})
				p.checked = err == nil
				if failure, ok := errors.AsType[*client.Error](err); ok && failure.Code == client.CodeStorage {
					r.app.Warnf("partition %d at offset %d: %s: retrying", shard.Shard, shard.Next, failure.Message)
					p.checked = true
				}
			}
			positions[shard.Shard] = p
		}
	}
	var wg sync.WaitGroup
	wg.Go(func() { await.Every(ctx, time.Second, check) })
	return func() {
		cancel()
		wg.Wait()
	}
}

// bounds returns a shard's start and end offsets. It fails for in-memory streams, which have no offsets.
func (r *subscriber) bounds(ctx context.Context, shard uint32) (client.Bounds, error) {
	b, err := r.Bounds(ctx, r.stream, shard)
	if errors.Is(err, client.ErrInvalidRequest) {
		return b, cli.RejectedErrorf("%s is an in-memory topic and has no offsets: use --from earliest or latest, "+
			"without --exit or --until", r.stream)
	}
	return b, r.WrapError(ctx, "get offsets of "+r.stream.String(), err)
}

// startOfLast returns the offset at which a shard's last n records begin. It has to count them, because transaction
// markers, compaction and leader changes without dense offsets leave offsets that hold no record.
func (r *subscriber) startOfLast(ctx context.Context, shard uint32, b client.Bounds, n int64) (int64, error) {
	for to, width := b.End, n; n > 0; width *= 2 {
		if to-b.Start <= n {
			return b.Start, nil
		}
		from := max(b.Start, to-width)
		var offsets []int64
		for rec, err := range r.Records(ctx, r.stream, shard, client.ReadOptions{From: from, To: to}) {
			if large, ok := errors.AsType[*client.RecordTooLargeError](err); ok {
				rec.Offset = large.Offset
			} else if err != nil {
				return 0, r.WrapError(ctx, "read "+r.stream.String(), err)
			}
			offsets = append(offsets, rec.Offset)
		}
		if surplus := int64(len(offsets)) - n; surplus >= 0 {
			return offsets[surplus], nil
		}
		to, n = from, n-int64(len(offsets))
	}
	return b.End, nil
}

// readAll prints the planned range of each shard in turn. It never waits for new records.
func (r *subscriber) readAll(ctx context.Context, shards []uint32) error {
	for _, shard := range shards {
		from, to, err := r.offsetRange(ctx, shard)
		if err != nil {
			return err
		}
		if from >= to {
			continue
		}
		done, err := r.readShard(ctx, shard, from, to)
		if err != nil || done {
			return errors.Join(r.flags.Out.Flush(), err)
		}
	}
	return r.flags.Out.Flush()
}

// readShard prints the records with offsets in [from, to). done reports that the command should stop, because --count
// was reached or printing failed.
func (r *subscriber) readShard(ctx context.Context, shard uint32, from, to int64) (done bool, err error) {
	for rec, err := range r.Records(ctx, r.stream, shard, client.ReadOptions{From: from, To: to}) {
		if _, ok := errors.AsType[*client.RecordTooLargeError](err); ok {
			r.app.Warnf("%v", err)
			r.skipped++
			continue
		} else if err != nil {
			return false, r.WrapError(ctx, "read "+r.stream.String(), err)
		}
		done, err := r.printRecord(shard, rec.Offset, rec.Time, newRecord(rec.Key, rec.Value, rec.Headers))
		if err != nil || done {
			return true, err
		}
		r.app.Progressf(&r.lastProgress, "%s read, partition %d at offset %d of %d",
			cli.CountNoun(int(r.flags.Read), "record"), shard, rec.Offset, to)
	}
	return false, nil
}

// offsetRange resolves the flags to the half-open offset range [from, to) of one shard.
func (r *subscriber) offsetRange(ctx context.Context, shard uint32) (from, to int64, err error) {
	b, err := r.bounds(ctx, shard)
	if err != nil {
		return 0, 0, err
	}
	resolve := func(p logpos.Position) (int64, error) {
		switch p.Kind {
		case logpos.FromEarliest:
			return b.Start, nil
		case logpos.FromOffset:
			return p.Value, nil // checked against the end offset below
		case logpos.FromLast:
			return r.startOfLast(ctx, shard, b, p.Value)
		case logpos.FromTime:
			offset, err := r.OffsetForTime(ctx, r.stream, shard, time.UnixMilli(p.Value))
			if err != nil {
				return 0, r.WrapError(ctx, "look up offsets by time in "+r.stream.String(), err)
			}
			if offset != client.NoOffset {
				return offset, nil
			}
		case logpos.FromLatest:
		}
		return b.End, nil
	}
	if from, err = resolve(r.flags.From); err != nil {
		return 0, 0, err
	}
	if r.flags.From.Kind == logpos.FromOffset && from > b.End {
		return 0, 0, cli.RejectedErrorf("read %s: partition %d: offset %d is past the end: start at the end offset, %d, "+
			"or use --from latest",
			r.stream, shard, from, b.End)
	}
	if to = b.End; r.flags.HasUntil {
		if to, err = resolve(r.flags.Until); err != nil {
			return 0, 0, err
		}
		to = min(to, b.End)
	}
	return from, to, nil
}
