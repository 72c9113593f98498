package recordio

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/units"
)

// Writer sends records over one protocol, and reports their outcomes to an AckTracker.
type Writer interface {
	// Write sends r asynchronously, and adds line to the error of its outcome. A negative partition is chosen by the
	// partitioner, and a zero timestamp means now. If Write returns an error, r was not sent and has no outcome.
	Write(ctx context.Context, r *kgo.Record, line Line) error
	// Finish waits for the records in flight.
	Finish(ctx context.Context) error
	// Diagnose explains why a reachable server acknowledges nothing. The error starts with prefix.
	Diagnose(ctx context.Context, prefix string) error
	Close()
}

// ProduceFlags holds the flags of the produce command.
type ProduceFlags struct {
	Compression, Acks string
	ID                string // of the only record, or empty
	Partition         int32
	Idempotent        bool

	input        inputFlags
	hasPartition bool // --partition was given, so it replaces the partitions in the input
	count        int
	headers      []string
	delivery     deliveryFlags
}

func (a *Commands) produceCommand() *cobra.Command {
	f := ProduceFlags{input: inputFlags{maxRecordBytes: MaxKafkaRecordBytes}}
	produce := &cobra.Command{
		Use: "produce TOPIC [MESSAGE]", Short: "Write records to a topic (alias pub)", Args: cli.OneToNArgs(2),
		Long: `Write MESSAGE as one record, or write one record per line of standard input or --file. With the default
--acks all, each record is written exactly once and in order within its partition. The command exits
when all records are acknowledged. Over Kafka, the server may create a missing topic.

A MESSAGE of - means standard input. Lines are UTF-8, or UTF-16 with a byte order mark, and end with LF or CRLF.
Empty lines at the end are ignored. With --key-delim, --schema or --format json, all blank lines are. For binary
data, use --whole or --format json. An error names its line and the number of records that were written.

--format json reads what consume -o json prints, and keeps each record's key, value, headers, timestamp and
partition. Timestamps require the Kafka listener. --partition replaces the partitions, and -1 chooses them by key.

With --id, the command is safe to repeat: within the topic's felix.id.window.ms, a record with the same key and ID
is stored once, and the command prints its first offset. It takes one record, and uses the native listener.

Keys follow the topic's partitioner. Over Kafka, murmur2 is assumed if you may not read the topic's configs.

If the server becomes unreachable, the command retries until --timeout passes without an acknowledgement.
On interrupt it reports the number of unacknowledged records and exits with status 130. Those records
may or may not have been written.`,
		Example: `  felixctl produce greetings hello --key anna
  felixctl produce charges 4200 --key c1 --id invoice-17
  printf 'a:1\nb:2\n' | felixctl produce pairs --key-delim :
  felixctl produce orders '{"item": "tea"}' --schema orders-value
  felixctl produce images --file cat.png --whole
  felixctl produce orders-copy --format json --file orders.jsonl`,
		Aliases: []string{"pub", "publish"},
	}
	fl := produce.Flags()
	f.input.register(fl)
	f.delivery.register(fl)
	fl.StringVar(&f.ID, "id", "", "store the record only once under this ID of 1 to 255 bytes (native protocol only)")
	fl.IntVar(&f.count, "count", 1, "write each record this many times")
	fl.StringArrayVarP(&f.headers, "header", "H", nil, "add a `name=value` header to every record (repeatable)")
	fl.Int32VarP(&f.Partition, "partition", "p", -1,
		"partition to write to; -1 partitions by key, or picks any partition if there is no key")
	fl.StringVarP(&f.Compression, "compression", "z", "none", "codec (Kafka only): none, gzip, snappy, lz4 or zstd")
	fl.StringVar(&f.Acks, "acks", "all", "required acknowledgements: all, 1 (the leader; Kafka only) or 0 (none)")
	cli.CompleteFlag(produce, "compression", slices.Sorted(maps.Keys(Codecs))...)
	cli.CompleteFlag(produce, "format", "raw", cli.OutputJSON)
	cli.CompleteFlag(produce, "acks", "all", "1", "0")
	fl.BoolVar(&f.Idempotent, "idempotent", true, "deduplicate retries; applies only with --acks all")
	produce.RunE = func(cmd *cobra.Command, args []string) error { return a.produce(cmd, &f, args) }
	return produce
}

// Codecs maps the values of --compression to Codecs.
var Codecs = map[string]kgo.CompressionCodec{
	"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
	"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
}

func (f *ProduceFlags) parse(cmd *cobra.Command, message []string) error {
	f.input.hasKey, f.hasPartition = cmd.Flags().Changed("key"), cmd.Flags().Changed("partition")
	if f.Acks == "none" {
		f.Acks = "0"
	}
	_, ok := Codecs[f.Compression]
	switch {
	case !ok:
		return cli.UsageErrorf("invalid --compression %q: must be one of none, gzip, snappy, lz4, zstd",
			f.Compression)
	case f.count < 1:
		return cli.UsageErrorf("--count must be at least 1")
	case f.Acks != "all" && f.Acks != "1" && f.Acks != "0":
		return cli.UsageErrorf("invalid --acks %q: must be one of all, 1, 0", f.Acks)
	case f.Acks != "all" && f.Idempotent && cmd.Flags().Changed("idempotent"):
		return cli.UsageErrorf("--idempotent requires acknowledgements from all replicas: use --acks all")
	}
	if err := cmp.Or(f.delivery.parse(cmd.Flags()), f.checkID(cmd, message)); err != nil {
		return err
	}
	return f.input.validate(message)
}

// checkID rejects an --id that would not make the command safe to repeat.
func (f *ProduceFlags) checkID(cmd *cobra.Command, message []string) error {
	const maxIDBytes = 255
	switch {
	case !cmd.Flags().Changed("id"):
	case f.ID == "" || len(f.ID) > maxIDBytes:
		return cli.UsageErrorf("--id must have 1 to %d bytes, but has %d", maxIDBytes, len(f.ID))
	case f.input.readsLines(message) || f.count > 1:
		return cli.UsageErrorf("--id identifies one record: give a MESSAGE or --whole, without --count")
	case f.Acks != "all":
		return cli.UsageErrorf("--id requires acknowledgements from all replicas: use --acks all")
	}
	return nil
}

// ParseHeaders parses the values of --header.
func ParseHeaders(list []string) ([]kgo.RecordHeader, error) {
	out := make([]kgo.RecordHeader, 0, len(list))
	for _, kv := range list {
		k, v, ok := strings.Cut(kv, "=")
		if !ok || k == "" {
			return nil, cli.UsageErrorf("invalid --header %q: expected name=value", kv)
		}
		out = append(out, kgo.RecordHeader{Key: k, Value: []byte(v)})
	}
	return out, nil
}

func (a *Commands) produce(cmd *cobra.Command, f *ProduceFlags, args []string) (err error) {
	if err := f.parse(cmd, args[1:]); err != nil {
		return err
	}
	w := &producer{flags: f, lastProgress: time.Now()}
	if w.headers, err = ParseHeaders(f.headers); err != nil {
		return err
	}
	for _, e := range []*FieldEncoder{&f.input.keySchema, &f.input.valueSchema} {
		defer e.Close()
		if err := e.Load(a.App, cmd, w.headers); err != nil {
			return err
		}
	}
	t, err := a.open(cmd, args[0], func(p Protocol, t Target) (err error) {
		w.acks = NewAckTracker(t.Name.String(), f.Acks == "0")
		w.writer, err = p.NewWriter(cmd.Context(), t, f, w.acks)
		return err
	})
	if err != nil {
		return err
	}
	defer w.writer.Close()
	w.app, w.monitor = t.App, t.Monitor
	err = w.run(cmd.Context(), args[1:])
	return errors.Join(w.report(err), err)
}

// producer holds the state of one produce command.
type producer struct {
	writer       Writer
	flags        *ProduceFlags
	headers      []kgo.RecordHeader
	monitor      *ConnMonitor
	acks         *AckTracker
	app          *cli.App
	lastProgress time.Time // used only by the goroutine that reads input
}

// run produces all input records. It returns when they are all acknowledged, or on a failure, timeout or interrupt.
func (w *producer) run(ctx context.Context, message []string) error {
	w.monitor.SetReporting(true)
	defer w.monitor.SetReporting(false)
	// Detach from ctx so that in-flight records get a grace period after an interrupt.
	sendCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	finished := make(chan error, 1)
	var wg sync.WaitGroup
	// Do not wait for this goroutine: it may stay blocked on standard input until the process exits.
	wg.Go(func() {
		err := w.flags.input.eachRecord(w.app, message,
			func(r *kgo.Record, line Line) error { return w.send(ctx, sendCtx, r, line) })
		finished <- errors.Join(err, w.writer.Finish(sendCtx))
	})
	err := w.supervise(ctx, finished)
	w.acks.Freeze()
	n, pending := w.acks.Counts()
	switch {
	case errors.Is(err, context.Canceled) && ctx.Err() != nil:
		return cli.InterruptedErrorf("interrupted: %s acknowledged%s", units.CountNoun(n, "record"),
			UnacknowledgedSuffix(pending))
	case err == nil || !w.flags.input.readsLines(message):
		return err
	case n > 0 && w.acks.Unacknowledged() > 0: // records are sent without waiting for the earlier ones
		return fmt.Errorf("%w; wrote %s, not necessarily the first in the input", err, units.CountNoun(n, "record"))
	}
	return fmt.Errorf("%w; wrote %s before that", err, units.CountNoun(n, "record"))
}

// supervise waits until producing finishes, a record fails, the command is interrupted, or --timeout passes without an
// acknowledgement.
func (w *producer) supervise(ctx context.Context, finished <-chan error) error {
	tick := time.NewTicker(PollInterval(w.app.Timeout))
	defer tick.Stop()
	interrupt := ctx.Done()
	timer := AckTimer{Clock: &w.app.Clock}
	var grace <-chan time.Time
	for {
		select {
		case err := <-finished:
			return cmp.Or(w.acks.Failure(), err)
		case <-interrupt:
			interrupt = nil
			t := time.NewTimer(InterruptGrace)
			defer t.Stop()
			grace = t.C
		case <-grace:
			return ctx.Err()
		case <-w.acks.Changed:
		case <-tick.C:
		}
		n, pending := w.acks.Counts()
		idle := timer.Idle(n, pending)
		_, connErr := w.monitor.Unreachable()
		switch failure := w.acks.Failure(); {
		case failure != nil && pending == 0:
			return failure // abandon the remaining input
		case grace != nil && (pending == 0 || connErr != nil):
			return ctx.Err()
		case idle >= w.app.Timeout:
			return w.stallError(ctx, pending)
		}
	}
}

// stallError diagnoses why no record was acknowledged within --timeout and returns the error to report.
func (w *producer) stallError(ctx context.Context, pending int) error {
	rest := w.acks.TimeoutMessage(pending, w.app.Timeout)
	if addr, connErr := w.monitor.Unreachable(); connErr != nil {
		return cli.UnreachableErrorf("%s: the server at %s is unreachable: %w", rest, addr, connErr)
	}
	return w.writer.Diagnose(ctx, rest)
}

// send produces one input record asynchronously, --count times. Canceling readCtx stops new sends, and canceling
// sendCtx aborts records in flight.
func (w *producer) send(readCtx, sendCtx context.Context, r *kgo.Record, line Line) error {
	if w.flags.hasPartition {
		r.Partition = w.flags.Partition
	}
	r.Headers = w.flags.delivery.apply(append(r.Headers, w.headers...))
	for range w.flags.count {
		if err := cmp.Or(readCtx.Err(), w.acks.Failure()); err != nil {
			return err
		}
		w.acks.AddPending(1)
		if err := w.writer.Write(sendCtx, new(*r), line); err != nil {
			w.acks.AddPending(-1)
			return line.Wrap(err)
		}
	}
	w.app.Progressf(&w.lastProgress, "%s", progress{w.acks})
	return nil
}

// progress formats its line only when that is printed, instead of for every record.
type progress struct{ acks *AckTracker }

func (p progress) String() string {
	n, _ := p.acks.Counts()
	return units.CountNoun(n, "record") + " acknowledged"
}

// PublishedRange is the range of offsets written to one partition. The offsets are nil if the server did not report
// them.
type PublishedRange struct {
	Shard   int32  `json:"partition"`
	Records int    `json:"records"`
	First   *int64 `json:"first_offset"`
	Last    *int64 `json:"last_offset"`
}

// report prints a summary of the acknowledged records. In table mode it prints nothing if the command failed before any
// record was acknowledged.
func (w *producer) report(failure error) error {
	n, pending := w.acks.Counts()
	ranges := []PublishedRange{}
	noOffset := 0
	for _, s := range w.acks.Ranges() {
		span := PublishedRange{Shard: s.Partition, Records: s.Records}
		if s.First >= 0 {
			span.First, span.Last = &s.First, &s.Last
		} else {
			noOffset += s.Records
		}
		ranges = append(ranges, span)
	}
	reason := "in-memory topics have no offsets"
	if w.acks.NoAcks {
		reason = "nothing is acknowledged with --acks 0"
	}
	if w.app.WantsJSON() {
		out := map[string]any{
			"topic": w.acks.Topic, "published": n, "unacknowledged": pending, "offsets": ranges,
			"without_offset": noOffset,
		}
		if w.acks.Duplicate.Load() {
			out["published"], out["duplicate"] = 0, true
		}
		if noOffset > 0 {
			out["without_offset_reason"] = reason
		}
		return w.app.PrintResult(out, nil, nil)
	}
	if failure != nil && n == 0 {
		return nil
	}
	rest := ""
	if unacked := w.acks.Unacknowledged(); unacked > 0 {
		rest = fmt.Sprintf(", %d not acknowledged", unacked)
	}
	lines := fmt.Sprintf("wrote %s to %s%s\n", units.CountNoun(n, "record"), cli.EscapeUnprintable(w.acks.Topic),
		rest)
	if w.acks.Duplicate.Load() {
		lines = "wrote nothing, because a record with this key and ID is already stored\n"
	}
	for _, s := range ranges {
		switch {
		case s.First == nil:
			lines += fmt.Sprintf("  partition %d: no offset: %s\n", s.Shard, reason)
		case *s.First == *s.Last:
			lines += fmt.Sprintf("  partition %d: offset %d\n", s.Shard, *s.First)
		default:
			lines += fmt.Sprintf("  partition %d: offsets %d to %d\n", s.Shard, *s.First, *s.Last)
		}
	}
	_, err := fmt.Fprint(w.app.Proc.Out, lines)
	return err
}
