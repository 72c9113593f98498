package nativecmd

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/internal/logpos"
)

// subFlags holds the flags of the sub command.
type subFlags struct {
	from, until, format, grep string
	shards                    []int32
	count                     int64
	exit                      bool
}

func (a *app) subCommand() *cobra.Command {
	var f subFlags
	sub := &cobra.Command{
		Use: "sub STREAM", Aliases: []string{"subscribe"}, Short: "Read new or stored records from a stream",
		Args:              cli.ExactArgs(1),
		ValidArgsFunction: a.completeStream,
		Long: `Print the records of a stream, starting with new records or at --from. The command runs until it is
interrupted, has printed --count records or reaches --until. With --exit it reads each shard in turn up
to its current end. After an outage it resumes a durable stream without gaps or duplicates. Reading does
not modify the stream.

Positions: earliest, latest, an offset, -N (last N per shard) or @TIME. TIME is a date, an RFC 3339 time,
Unix milliseconds, or a duration before now. In-memory streams have no offsets, so they support only
earliest and latest, and do not support --exit.

Formats: raw (the value), offsets (SHARD:OFFSET and the value), json (one object per line), or a template
with %t stream, %p shard, %o offset, %s value, %S value size, %T Unix milliseconds, %d RFC 3339 time,
\n and \t. The native protocol does not deliver keys; use felixctl consume to see them.`,
		Example: `  felixctl sub orders --from earliest
  felixctl sub orders --from -10 --exit --format '%p:%o %s\n'
  felixctl sub orders --from @2h --until @1h --grep error -o json`,
	}
	fl := sub.Flags()
	fl.StringVar(&f.from, "from", "",
		"start position: earliest, latest, an offset, -N (last N per shard) or @TIME; defaults to latest, "+
			"or earliest with --exit")
	fl.StringVar(&f.until, "until", "", "stop before this position: an offset, @TIME or latest")
	fl.Int64VarP(&f.count, "count", "c", 0, "stop after this many records; 0 means no limit")
	fl.Int32SliceVar(&f.shards, "shard", nil, "read only these shards")
	fl.BoolVarP(&f.exit, "exit", "e", false, "stop at the current end of the stream")
	fl.StringVar(&f.format, "format", "raw", "record format: raw, offsets, json or a template")
	fl.StringVar(&f.grep, "grep", "", "print only records whose value contains this text")
	places := []string{"earliest", "latest"}
	cli.CompleteFlag(sub, "from", places...)
	cli.CompleteFlag(sub, "until", places[1:]...)
	cli.CompleteFlag(sub, "format", "raw", "offsets", "json")
	sub.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if f.format, err = recordio.ResolveFormat(a.App, cmd, f.format); err != nil {
			return err
		}
		return a.sub(cmd.Context(), &f, args[0])
	}
	return sub
}

// subscriber holds the state of one sub command.
type subscriber struct {
	*Conn
	flags        *subFlags
	stream       client.Stream
	print        recordio.Formatter
	out          *bufio.Writer
	line         []byte
	read         int64
	shown        int64
	lastProgress time.Time
}

func (a *app) sub(ctx context.Context, f *subFlags, name string) error {
	plan, err := f.parse(time.Now())
	if err != nil {
		return err
	}
	printer, err := newEventFormatter(f.format, a.Proc.OutTerminal)
	if err != nil {
		return err
	}
	n, err := Dial(ctx, a.App)
	if err != nil {
		return err
	}
	defer n.Disconnect()
	s, total, err := n.findStream(ctx, name)
	if err != nil {
		return err
	}
	r := &subscriber{
		Conn: n, flags: f, stream: s, print: printer, out: bufio.NewWriterSize(a.Proc.Out, 64<<10),
		lastProgress: time.Now(),
	}
	n.monitor.SetReporting(true)
	err = r.run(ctx, plan, total)
	n.monitor.SetReporting(false)
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		err = nil // an interrupt is the normal way to stop an unbounded read
		if f.exit || f.count > 0 || f.until != "" {
			err = cli.InterruptedErrorf("interrupted before the end: %d record%s read", r.read, cli.Plural(r.read))
		}
	}
	if f.grep != "" {
		a.Infof("%d of %d records matched", r.shown, r.read)
	}
	return err
}

// subPlan holds the parsed --from and --until positions.
type subPlan struct {
	from, until logpos.Position
	hasUntil    bool
}

func (f *subFlags) parse(now time.Time) (p subPlan, err error) {
	from := f.from
	if from == "" {
		if from = "latest"; f.exit {
			from = "earliest"
		}
	}
	if p.from, err = recordio.ParsePosition(from, now); err != nil {
		return p, err
	}
	if f.count < 0 {
		return p, cli.UsageErrorf("--count must not be negative")
	}
	for _, s := range f.shards {
		if s < 0 {
			return p, cli.UsageErrorf("--shard must not be negative")
		}
	}
	if f.until == "" {
		return p, nil
	}
	p.hasUntil = true
	if p.until, err = recordio.ParsePosition(f.until, now); err != nil {
		return p, err
	}
	if p.until.Kind == logpos.FromEarliest || p.until.Kind == logpos.FromLast {
		return p, cli.UsageErrorf("invalid --until %q: use an offset, @TIME or latest", f.until)
	}
	if p.from.Kind == p.until.Kind && (p.from.Kind == logpos.FromOffset || p.from.Kind == logpos.FromTime) &&
		p.until.Value < p.from.Value {
		return p, cli.UsageErrorf("--until %s is before --from %s", f.until, from)
	}
	return p, nil
}

// run prints the records that plan selects. It subscribes if it may have to wait for new records, and uses range reads
// otherwise. A subscription cannot detect the end of a range whose last offset holds no event, such as a leader change
// marker.
func (r *subscriber) run(ctx context.Context, plan subPlan, total int) error {
	shards, err := r.flags.selectShards(r.stream, total)
	if err != nil {
		return err
	}
	endsInFuture := plan.hasUntil && plan.until.Kind == logpos.FromTime && plan.until.Value > time.Now().UnixMilli()
	if endsInFuture && !r.flags.exit {
		bounded, cancel := context.WithDeadlineCause(ctx, time.UnixMilli(plan.until.Value), errUntilReached)
		defer cancel()
		err := r.follow(bounded, plan, shards)
		if errors.Is(err, errUntilReached) {
			return nil
		}
		return err
	}
	if r.flags.exit || plan.hasUntil && plan.until.Kind != logpos.FromOffset {
		return r.readAll(ctx, plan, shards)
	}
	return r.follow(ctx, plan, shards)
}

// errUntilReached is the cancellation cause when the clock reaches the --until time.
var errUntilReached = errors.New("reached the --until time")

// selectShards returns the shards named by --shard, or all shards. An absolute --from or --until offset requires a
// single shard.
func (f *subFlags) selectShards(s client.Stream, total int) ([]uint32, error) {
	var out []uint32
	for _, shard := range f.shards {
		if int(shard) >= total {
			return nil, cli.NotFoundErrorf("stream %s has no shard %d (shard count: %d)", s, shard, total)
		}
		if !slices.Contains(out, uint32(shard)) {
			out = append(out, uint32(shard))
		}
	}
	if len(f.shards) == 0 {
		for shard := range total {
			out = append(out, uint32(shard))
		}
	}
	if from, err := strconv.ParseInt(f.from, 10, 64); err == nil && from >= 0 && len(out) > 1 {
		return nil, cli.UsageErrorf("--from %d applies to a single shard, but %s has %d: select one with --shard", from,
			s, total)
	}
	if until, err := strconv.ParseInt(f.until, 10, 64); err == nil && until >= 0 && len(out) > 1 {
		return nil, cli.UsageErrorf("--until %d applies to a single shard, but %s has %d: select one with --shard",
			until, s, total)
	}
	return out, nil
}

// printRecord prints rec if it matches --grep, and reports whether --count has been reached.
func (r *subscriber) printRecord(rec *kgo.Record) (done bool, err error) {
	r.read++
	if r.flags.grep == "" || bytes.Contains(rec.Value, []byte(r.flags.grep)) {
		r.line = r.print(r.line[:0], rec)
		if _, err := r.out.Write(r.line); err != nil {
			return true, err
		}
		r.shown++
	}
	return r.flags.count > 0 && r.shown >= r.flags.count, nil
}

// record converts a native event to the kgo.Record that formatters accept.
func (r *subscriber) record(shard uint32, offset int64, value []byte, at time.Time) *kgo.Record {
	if value == nil {
		value = []byte{}
	}
	return &kgo.Record{Topic: r.stream.String(), Partition: int32(shard), Offset: offset, Value: value, Timestamp: at}
}

// follow subscribes to the shards and prints events until --count or --until is reached or the subscription ends.
func (r *subscriber) follow(ctx context.Context, plan subPlan, shards []uint32) error {
	o := client.SubscribeOptions{FollowLag: true, Timestamps: true, ReuseBuffers: true}
	// Otherwise the subscription also reads added shards, to which an offset would not apply.
	if len(r.flags.shards) > 0 || plan.from.Kind == logpos.FromOffset || plan.until.Kind == logpos.FromOffset {
		o.Shards = shards
	}
	op := "subscribe to " + r.stream.String()
	switch plan.from.Kind {
	case logpos.FromEarliest:
		o.Start = client.Earliest()
	case logpos.FromLatest:
		o.Start = client.Latest()
	case logpos.FromTime:
		o.Start = client.Since(time.UnixMilli(plan.from.Value))
	case logpos.FromOffset:
		o.Start = client.FromOffset(plan.from.Value)
	case logpos.FromLast:
		o.Offsets = map[uint32]int64{}
		for _, shard := range shards {
			b, err := r.bounds(ctx, shard)
			if err != nil {
				return err
			}
			if o.Offsets[shard], err = r.startOfLast(ctx, shard, b, plan.from.Value); err != nil {
				return err
			}
		}
	}
	s, err := r.Subscribe(ctx, r.stream, o)
	if err != nil {
		return r.WrapError(ctx, op, err)
	}
	defer func() { _ = s.Close() }()
	if r.flags.from == "" && r.app.Proc.ErrTerminal {
		r.app.Infof("waiting for new records; use --from earliest to read existing records")
	}
	for {
		events, err := s.NextBatch(ctx)
		var gap *client.GapError
		var truncated *client.TruncatedError
		switch {
		case errors.As(err, &gap):
			r.app.Warnf("shard %d: records of this in-memory stream may have been missed while disconnected", gap.Shard)
			continue
		case errors.As(err, &truncated):
			r.app.Warnf("shard %d: the log was truncated and offsets %d to %d were lost; continuing from offset %[2]d",
				truncated.Shard, truncated.ResumeFrom, truncated.Position-1)
			continue
		case errors.Is(err, io.EOF):
			return r.out.Flush()
		case err != nil:
			return errors.Join(r.out.Flush(), r.WrapError(ctx, op, err))
		}
		for i := range events {
			e := &events[i]
			if plan.hasUntil && plan.until.Kind == logpos.FromOffset && e.Offset >= plan.until.Value {
				return r.out.Flush()
			}
			done, err := r.printRecord(r.record(e.Shard, e.Offset, e.Value, e.Time))
			if err != nil {
				return err
			}
			if done || plan.hasUntil && plan.until.Kind == logpos.FromOffset && e.Offset == plan.until.Value-1 {
				return r.out.Flush()
			}
		}
		if err := r.out.Flush(); err != nil {
			return err
		}
	}
}

// bounds returns a shard's start and end offsets. It fails for in-memory streams, which have no offsets.
func (r *subscriber) bounds(ctx context.Context, shard uint32) (client.Bounds, error) {
	b, err := r.Bounds(ctx, r.stream, shard)
	if errors.Is(err, client.ErrInvalidRequest) {
		return b, cli.RejectedErrorf("%s is an in-memory stream and has no offsets: use --from earliest or latest, "+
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
			if err != nil {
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
func (r *subscriber) readAll(ctx context.Context, plan subPlan, shards []uint32) error {
	for _, shard := range shards {
		from, to, err := r.offsetRange(ctx, plan, shard)
		if err != nil {
			return err
		}
		if from >= to {
			continue
		}
		done, err := r.readShard(ctx, shard, from, to)
		if err != nil || done {
			return errors.Join(r.out.Flush(), err)
		}
	}
	return r.out.Flush()
}

// readShard prints the records with offsets in [from, to). done reports that the command should stop, because --count
// was reached or printing failed.
func (r *subscriber) readShard(ctx context.Context, shard uint32, from, to int64) (done bool, err error) {
	for rec, err := range r.Records(ctx, r.stream, shard, client.ReadOptions{From: from, To: to}) {
		if err != nil {
			return false, r.WrapError(ctx, "read "+r.stream.String(), err)
		}
		done, err := r.printRecord(r.record(shard, rec.Offset, rec.Value, rec.Time))
		if err != nil || done {
			return true, err
		}
		r.app.Progressf(&r.lastProgress, "%d record%s read, shard %d at offset %d of %d", r.read, cli.Plural(r.read),
			shard, rec.Offset, to)
	}
	return false, nil
}

// offsetRange resolves plan to the half-open offset range [from, to) of one shard.
func (r *subscriber) offsetRange(ctx context.Context, plan subPlan, shard uint32) (from, to int64, err error) {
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
	if from, err = resolve(plan.from); err != nil {
		return 0, 0, err
	}
	if plan.from.Kind == logpos.FromOffset && from > b.End {
		return 0, 0, cli.RejectedErrorf("read %s: shard %d: offset %d is past the end: start at the end offset, %d, "+
			"or use --from latest",
			r.stream, shard, from, b.End)
	}
	if to = b.End; plan.hasUntil {
		if to, err = resolve(plan.until); err != nil {
			return 0, 0, err
		}
		to = min(to, b.End)
	}
	return from, to, nil
}

// newEventFormatter returns a formatter for native events. It uses EventJSON for JSON output and rejects the key and
// header verbs.
func newEventFormatter(format string, terminal bool) (recordio.Formatter, error) {
	if format == "json" {
		return appendEvent, nil
	}
	for _, verb := range []string{"%k", "%K", "%h"} {
		if strings.Contains(strings.ReplaceAll(format, "%%", ""), verb) {
			return nil, cli.UsageErrorf("--format: %s is not supported because native events have no keys or "+
				"headers: use felixctl consume", verb)
		}
	}
	return recordio.NewFormatter(format, terminal)
}
