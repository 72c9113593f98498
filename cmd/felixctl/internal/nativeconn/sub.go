package nativeconn

import (
	"context"
	"errors"
	"fmt"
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
	"github.com/felixlog/felix/internal/units"
)

// subscriber implements recordio.Reader.
type subscriber struct {
	*Conn
	flags        *recordio.Printer
	stream       client.Stream
	shardTotal   int
	lastProgress time.Time
	skipped      int // records that were too large
	pages        int // range reads that have returned records or gaps
}

// NewReader implements recordio.Protocol.
func (Protocol) NewReader(ctx context.Context, t recordio.Target, f *recordio.Printer) (recordio.Reader, error) {
	n, s, total, err := openStream(ctx, t)
	return &subscriber{Conn: n, flags: f, stream: s, shardTotal: total, lastProgress: time.Now()}, err
}

func (r *subscriber) Close() { r.Disconnect() }

// Run prints the selected records. It subscribes if it may have to wait for new records, and uses range reads
// otherwise.
func (r *subscriber) Run(ctx context.Context) error {
	shards, err := selectShards(r.flags, r.stream, r.shardTotal)
	if err != nil {
		return err
	}
	endsInFuture := r.flags.HasUntil && r.flags.Until.Kind == logpos.FromTime &&
		r.flags.Until.Value > time.Now().UnixMilli()
	mayWait := !r.flags.HasUntil || endsInFuture || r.flags.Until.Kind == logpos.FromOffset
	hasEnd := r.flags.Exit || r.flags.HasUntil
	var identity client.Position
	if hasEnd && len(shards) > 1 {
		identity, _ = r.identify(ctx, shards[0], "") // the read reports any failure that matters to it
	}
	if mayWait && !r.flags.Exit {
		err = r.follow(ctx, shards)
	} else {
		err = r.readAll(ctx, shards, nil)
	}
	if errors.Is(err, client.ErrNotFound) { // the topic existed when the reader was opened
		return recordio.ReplacedError(r.stream.String())
	}
	serverResponds := err == nil || cli.ExitStatusOf(err) != cli.ExitUnreachable && ctx.Err() == nil
	oneReadWasEnough := r.pages == 1 && r.flags.Done() // its records cannot be from two topics
	if serverResponds && !oneReadWasEnough && identity != "" {
		// A read verifies only its own shard, and a later shard may have been planned in a new topic of that name.
		if _, err := r.identify(ctx, shards[0], identity); errors.Is(err, client.ErrReplaced) {
			return fmt.Errorf("%w; the output may be incomplete, and may have records of both topics",
				recordio.ReplacedError(r.stream.String()))
		}
	}
	if hasEnd && err == nil && r.skipped > 0 {
		return cli.RejectedErrorf("skipped %s: use --protocol kafka", units.CountNoun(r.skipped, "large record"))
	}
	return err
}

// identify returns a position that holds the topic's ID, which only a subscription reveals. It fails with
// client.ErrReplaced if earlier is the position of another topic.
func (r *subscriber) identify(ctx context.Context, shard uint32, earlier client.Position) (client.Position, error) {
	s, err := r.Subscribe(ctx, r.stream,
		client.SubscribeOptions{Shards: []uint32{shard}, Start: client.Latest(), Position: earlier})
	if err != nil {
		return "", err
	}
	defer func() { _ = s.Close() }()
	return s.Position(), nil
}

// errUntilReached ends a subscription at the --until offset, or when the clock reaches the --until time.
var errUntilReached = errors.New("reached the --until position")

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

// NewRecord converts the content of a native record to the kgo.Record that formatters accept.
func NewRecord(key, value []byte, headers []client.Header) *kgo.Record {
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
		starts := make([]int64, len(shards))
		_, err := recordio.LookUpEach(len(shards), func(i int) error {
			b, err := r.bounds(ctx, shards[i])
			if err == nil {
				starts[i], err = r.startOfLast(ctx, shards[i], b, r.flags.From.Value)
			}
			return err
		})
		if err != nil {
			return err
		}
		o.Offsets = map[uint32]int64{}
		for i, shard := range shards {
			o.Offsets[shard] = starts[i]
		}
	}
	s, err := r.Subscribe(ctx, r.stream, o)
	if err != nil {
		return r.WrapError(ctx, op, err)
	}
	defer func() { _ = s.Close() }()
	defer r.reportStalls(ctx, s)()
	for {
		events, err := r.nextBatch(ctx, s)
		var gap *client.GapError
		var truncated *client.TruncatedError
		var large *client.RecordTooLargeError
		switch {
		case errors.Is(err, errUntilReached):
			return r.readBacklog(ctx, s, o.Shards)
		case errors.As(err, &large):
			if r.flags.HasUntil && r.flags.Until.Kind == logpos.FromOffset && large.Offset >= r.flags.Until.Value {
				return nil
			}
			r.App.Warnf("%v", err)
			r.skipped++
			continue
		case errors.As(err, &gap):
			r.App.Warnf("partition %d: records of this in-memory topic may have been missed while disconnected", gap.Shard)
			continue
		case errors.As(err, &truncated) && r.flags.HasUntil: // status 0 promises the records of one range
			lost := recordio.RestoredError(r.stream.String(), int32(truncated.Shard), truncated.ResumeFrom)
			return errors.Join(r.flags.Out.Flush(), lost)
		case errors.As(err, &truncated):
			r.App.Warnf("partition %d: the log was truncated and offsets %d to %d were lost; continuing from offset %[2]d",
				truncated.Shard, truncated.ResumeFrom, truncated.Position-1)
			continue
		case errors.Is(err, io.EOF) && r.flags.HasUntil:
			return cli.UnreachableErrorf("%s: the server ended the subscription before --until was reached", op)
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
			done, err := r.printRecord(e.Shard, e.Offset, e.Time, NewRecord(e.Key, e.Value, e.Headers))
			if err != nil {
				return err
			}
			if done {
				return r.flags.Out.Flush()
			}
		}
		if err := r.flags.Out.Flush(); err != nil {
			return err
		}
	}
}

// nextBatch is s.NextBatch, but returns errUntilReached once the subscription is no longer needed.
func (r *subscriber) nextBatch(ctx context.Context, s *client.Subscription) ([]client.Event, error) {
	if !r.flags.HasUntil {
		return s.NextBatch(ctx)
	}
	for until := r.flags.Until; ; {
		// The position passes transaction markers without an event, so it has to be polled.
		wait := recordio.MaxPollInterval
		if until.Kind == logpos.FromTime {
			wait = time.Until(time.UnixMilli(until.Value))
		} else if s.Shards()[0].Next >= until.Value { // an offset applies to a single shard
			wait = 0
		}
		if wait <= 0 {
			return nil, errUntilReached
		}
		limited, cancel := context.WithTimeoutCause(ctx, wait, errCheckUntil)
		events, err := s.NextBatch(limited)
		cancel()
		if !errors.Is(err, errCheckUntil) {
			return events, err
		}
	}
}

var errCheckUntil = errors.New("--until must be checked again")

// readBacklog prints the records before the --until time that s had not delivered when that time came. If shards is
// nil, it reads all, including those that s had yet to discover.
func (r *subscriber) readBacklog(ctx context.Context, s *client.Subscription, shards []uint32) error {
	positions := s.Positions()
	if inMemory := len(positions) == 0; inMemory || r.flags.Until.Kind != logpos.FromTime {
		return nil
	}
	_ = s.Close() // it would keep prefetching
	if shards == nil {
		owners, err := r.Owners(ctx, r.stream)
		if err != nil {
			return r.WrapError(ctx, "look up "+r.stream.String(), err)
		}
		for shard := range max(len(owners), len(positions)) { // the server that responded may have older metadata
			shards = append(shards, uint32(shard))
		}
	}
	return r.readAll(ctx, shards, positions)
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
					r.App.Warnf("partition %d at offset %d: %s: retrying", shard.Shard, shard.Next, failure.Message)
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
	return b, r.WrapError(ctx, fmt.Sprintf("get offsets of %s partition %d", r.stream, shard), err)
}

// startOfLast returns the offset at which a shard's last n records begin.
func (r *subscriber) startOfLast(ctx context.Context, shard uint32, b client.Bounds, n int64) (int64, error) {
	return recordio.StartOfLast(b.Start, b.End, n, func(from, to int64) (offsets []int64, _ error) {
		for rec, err := range r.Records(ctx, r.stream, shard, client.ReadOptions{From: from, To: to}) {
			if large, ok := errors.AsType[*client.RecordTooLargeError](err); ok {
				rec.Offset = large.Offset
			} else if err != nil {
				return nil, r.WrapError(ctx, "read "+r.stream.String(), err)
			}
			offsets = append(offsets, rec.Offset)
		}
		return offsets, nil
	})
}

// shardRange is the half-open range of offsets to read in one shard.
type shardRange struct {
	from, to int64
	log      client.Position // identifies the records below to
}

// readAll prints the planned range of each shard in turn. It never waits for new records. Unless positions is nil, it
// replaces --from, and a shard that it lacks is new and starts at 0.
func (r *subscriber) readAll(ctx context.Context, shards []uint32, positions map[uint32]int64) (err error) {
	ranges := make([]shardRange, len(shards))
	plan := func(ctx context.Context, i int) (err error) {
		start := r.flags.From
		if positions != nil {
			start = logpos.Position{Kind: logpos.FromOffset, Value: positions[shards[i]]}
		}
		ranges[i], err = r.planRange(ctx, shards[i], start)
		return err
	}
	if err := plan(ctx, 0); err != nil {
		return err
	}
	// All ranges are fixed now. Otherwise a shard could lose records unnoticed while the earlier ones are read. The first
	// shard is read meanwhile, because it is often enough for --count.
	var (
		planning sync.WaitGroup
		planned  int // after the first shard
		planErr  error
	)
	planCtx, stopPlanning := context.WithCancel(ctx)
	defer stopPlanning()
	planning.Go(func() {
		planned, planErr = recordio.LookUpEach(len(shards)-1, func(i int) error { return plan(planCtx, i+1) })
	})
	err = r.readShard(ctx, shards[0], ranges[0])
	if err != nil || r.flags.Done() {
		stopPlanning()
	}
	planning.Wait()
	for i := 1; i <= planned && err == nil && !r.flags.Done(); i++ {
		err = r.readShard(ctx, shards[i], ranges[i])
	}
	if err == nil && !r.flags.Done() { // the shards before a failed one may have been enough for --count
		err = planErr
	}
	return errors.Join(r.flags.Out.Flush(), err)
}

// planRange resolves start and --until for one shard. It identifies the log at the end of the range, so that a read
// also fails if records that it has not reached yet are replaced.
func (r *subscriber) planRange(ctx context.Context, shard uint32, start logpos.Position) (shardRange, error) {
	from, to, err := r.offsetRange(ctx, shard, start)
	if err != nil || from >= to {
		return shardRange{}, err
	}
	page, err := r.Read(ctx, r.stream, shard, client.ReadOptions{From: to, To: to})
	if cursor, ok := errors.AsType[*client.CursorError](err); ok && cursor.Reason == client.TooOld {
		err = nil // readShard reports the deleted records
	}
	return shardRange{from, to, page.Position}, r.WrapError(ctx, "read "+r.stream.String(), err)
}

// readShard prints the records of a range, or until --count is reached.
func (r *subscriber) readShard(ctx context.Context, shard uint32, planned shardRange) error {
	from, to := planned.from, planned.to
	for from < to {
		page, err := r.Read(ctx, r.stream, shard, client.ReadOptions{From: from, To: to, Verify: planned.log})
		if truncated, ok := errors.AsType[*client.TruncatedError](err); ok {
			return recordio.RestoredError(r.stream.String(), int32(shard), truncated.ResumeFrom)
		}
		if cursor, ok := errors.AsType[*client.CursorError](err); ok && r.flags.Exit && cursor.Available > from {
			r.flags.SkipDeleted(int32(shard), from, min(cursor.Available, to))
			from = cursor.Available
			continue
		}
		if err != nil {
			return r.WrapError(ctx, "read "+r.stream.String(), err)
		}
		if page.Next == from {
			return r.explainEarlyEnd(ctx, shard, planned.from, from, to)
		}
		from = page.Next
		r.pages++
		for _, rec := range page.Records {
			done, err := r.printRecord(shard, rec.Offset, rec.Time, NewRecord(rec.Key, rec.Value, rec.Headers))
			if err != nil {
				return err
			}
			if done {
				to = rec.Offset
				break
			}
		}
		for _, offset := range page.TooLarge {
			if offset < to {
				r.App.Warnf("%v", &client.RecordTooLargeError{Shard: shard, Offset: offset})
				r.skipped++
			}
		}
		r.App.Progressf(&r.lastProgress, "%s read, partition %d at offset %d of %d",
			units.CountNoun(int(r.flags.Read), "record"), shard, min(from, to), to)
	}
	return nil
}

// explainEarlyEnd handles a read of [start, end) in a shard whose committed records end at offset at. Below the high
// watermark, only an open transaction stops a read.
func (r *subscriber) explainEarlyEnd(ctx context.Context, shard uint32, start, at, end int64) error {
	b, err := r.bounds(ctx, shard)
	if err != nil {
		return err
	}
	if b.End < end {
		return fmt.Errorf("%s partition %d was truncated to offset %d from %d while reading: records were lost",
			r.stream, shard, b.End, end)
	}
	if at == start && start > b.Start { // the read may have started inside the transaction
		r.App.Warnf("partition %d has an open transaction at offset %d or earlier: see felixctl txn list", shard, at)
		return nil
	}
	recordio.WarnOfOpenTransaction(r.App, int32(shard), at)
	return nil
}

// offsetRange resolves start and --until to the half-open offset range [from, to) of one shard.
func (r *subscriber) offsetRange(ctx context.Context, shard uint32, start logpos.Position) (from, to int64, err error) {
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
	if from, err = resolve(start); err != nil {
		return 0, 0, err
	}
	if start.Kind == logpos.FromOffset && from < b.Start && r.flags.Exit { // readShard would skip the deleted offsets
		deleted := &client.CursorError{Shard: shard, Reason: client.TooOld, Requested: from, Available: b.Start}
		return 0, 0, r.WrapError(ctx, "read "+r.stream.String(), deleted)
	}
	if start.Kind == logpos.FromOffset && from > b.End {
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
