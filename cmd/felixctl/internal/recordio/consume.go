package recordio

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/logpos"
	"github.com/felixlog/felix/internal/recordfilter"
	"github.com/felixlog/felix/internal/units"
)

// Reader reads a topic over one protocol.
type Reader interface {
	// Run passes the selected records to a Printer.
	Run(ctx context.Context) error
	Close()
}

// ReadCommitted is a value of --isolation.
const ReadCommitted, readUncommitted = "read_committed", "read_uncommitted"

// Printer holds the flags of the consume command, and filters, counts and prints its records.
type Printer struct {
	From, Until      logpos.Position
	HasUntil, Exit   bool
	Isolation, Group string
	Partitions       []int32
	Count            int64

	from, until, format, key, grep, filterText string
	filter                                     *recordfilter.Filter
	printsUndecoded, grepsHeaders              bool
	undecoded                                  int64 // records for which the filter has no result
	warnf                                      func(format string, args ...any)
	hasKey                                     bool // --key was given, even as ""
	decoder                                    Decoder
	incomplete                                 bool // offsets were deleted before they were read

	Out           *bufio.Writer
	Format        Formatter
	Read, printed int64
}

// Print decodes a record and writes it to Out if it matches --key, --grep and --filter.
func (f *Printer) Print(stored *kgo.Record) error {
	rec := f.decoder.Decode(stored)
	f.Read++
	if f.hasKey && (rec.Key == nil || string(rec.Key) != f.key) {
		return nil
	}
	if !f.matchesGrep(rec) {
		return nil
	}
	if f.filter != nil && !f.matchesFilter(rec) {
		return nil
	}
	f.printed++
	_, err := f.Out.Write(f.Format(f.Out.AvailableBuffer(), rec))
	return err
}

func (f *Printer) matchesGrep(rec *Record) bool {
	in := func(data []byte) bool { return recordfilter.Contains(data, []byte(f.grep)) }
	inHeader := func(h kgo.RecordHeader) bool { return in([]byte(h.Key)) || in(h.Value) }
	return in(rec.Value) || in(rec.Key) || f.grepsHeaders && slices.ContainsFunc(rec.Headers, inHeader)
}

func (f *Printer) matchesFilter(rec *Record) bool {
	matches, err := f.filter.Match(context.Background(), rec.Fields())
	if err != nil {
		if f.undecoded++; f.undecoded <= maxDecodeWarnings {
			f.warnf("--filter cannot examine record %d:%s: %v", rec.Partition, cli.IntOrDash(rec.Offset), err)
		}
		return f.printsUndecoded
	}
	return matches
}

// SkipDeleted warns that the offsets [from, to) were deleted before --exit had read them. The reader continues after
// them, and the command fails at its end.
func (f *Printer) SkipDeleted(partition int32, from, to int64) {
	f.incomplete = true
	f.warnf("partition %d: offsets %d to %d were deleted before they were read; continuing with the oldest record",
		partition, from, to-1)
}

// ReplacedError is the error of a command whose topic was deleted while it ran. The command does not follow a new topic
// of that name, because its offsets belong to the old one.
func ReplacedError(topic string) error {
	return cli.NotFoundErrorf("topic %s was deleted or recreated while this command was running: "+
		"check that it is the topic that you want, and run the command again", topic)
}

// RestoredError returns the error for a partition that has lost records from the given offset on during a read.
func RestoredError(topic string, partition int32, offset int64) error {
	return fmt.Errorf("%s partition %d lost records at offset %d while this command was running, as in a restore from "+
		"a backup: discard the output, and run the command again", topic, partition, offset)
}

// Done reports whether --count has been reached.
func (f *Printer) Done() bool { return f.Count > 0 && f.printed >= f.Count }

func (a *Commands) consumeCommand() *cobra.Command {
	var f Printer
	consume := &cobra.Command{
		Use: "consume TOPIC", Short: "Read records from a topic (alias sub)", Args: cli.OneToNArgs(1),
		Long: `Print the records of a topic, starting at --from. The command runs until it is interrupted or has printed
--count records. With --exit it stops at the end offsets the topic had when the command started, and
status 0 means that all records up to there were read.

With --group it joins a consumer group, reads the partitions assigned to it and commits the records that it
has printed. --from then applies only to partitions without a committed offset.

If the server becomes unreachable, the command retries: for --timeout with --exit, otherwise forever.
If the server reports corrupt data or a storage error, the command exits with status 4. So it does if records are
deleted before it has read them. With --exit it first warns and reads the remaining records. With --group it
warns and continues with the oldest record. If the topic is deleted or the cluster is replaced, the status is 5.
A record that is too large for the native protocol is reported on standard error and skipped.

With a schema registry, keys and values that carry a schema ID are decoded to JSON before they are filtered
and formatted. If that fails, they are printed as stored.

--filter compares fields of a JSON key or value, and headers: key.id, value.items[0].name, header.source. It
has the operators =, !=, <, <=, >, >= and contains, and combines them with and, or, not and parentheses. It
looks inside Kafka Connect's envelope, and reports the records that it cannot decode.

TIME is a date or time (UTC by default), Unix milliseconds, or a duration before now. In-memory topics have no
offsets, so they support only --from earliest and latest, without --exit.

Formats: raw (the value), offsets (PARTITION:OFFSET and the value), json (one object per line), or a
template with %t topic, %p partition, %o offset, %k key, %s value, %K key size, %S value size,
%T Unix milliseconds, %d RFC 3339 time, %h headers, \n and \t.`,
		Example: `  felixctl consume greetings --exit
  felixctl consume orders --from -10 --format '%p:%o %k=%s\n'
  felixctl consume orders --group billing --count 10
  felixctl consume orders --from @15m --grep error -o json
  felixctl consume orders --exit --filter 'value.total > 100 and header.source = "web"'`,
		Aliases: []string{"sub", "subscribe"},
	}
	fl := consume.Flags()
	f.decoder.Register(fl)
	fl.StringVar(&f.from, "from", "earliest",
		"start position: earliest, latest, an offset, -N (last N per partition) or @TIME")
	fl.StringVar(&f.until, "until", "", "stop before this position: an offset, @TIME or latest (native only)")
	fl.Int64VarP(&f.Count, "count", "c", 0, "stop after this many records; 0 means no limit")
	fl.Int32SliceVarP(&f.Partitions, "partition", "p", nil, "read only these partitions (alias --shard)")
	fl.StringVarP(&f.Group, "group", "g", "", "join this consumer group and commit the printed records (Kafka only)")
	fl.BoolVarP(&f.Exit, "exit", "e", false, "stop at the current end of the topic")
	fl.StringVar(&f.format, "format", "raw", "record format: raw, offsets, json or a template")
	fl.StringVarP(&f.key, "key", "k", "", "print only records with this key")
	fl.StringVar(&f.grep, "grep", "", "print only records whose key or value contains this text")
	fl.BoolVar(&f.grepsHeaders, "grep-headers", false, "with --grep, also search the names and values of headers")
	fl.StringVar(&f.filterText, "filter", "",
		"print only records whose fields meet this `condition`, such as 'value.after.city = \"Oslo\"'")
	fl.BoolVar(&f.printsUndecoded, "include-undecoded", false,
		"with --filter, also print the records that it cannot decode")
	fl.StringVar(&f.Isolation, "isolation", ReadCommitted,
		"read_committed, or read_uncommitted to include open and aborted transactions (Kafka only)")
	cli.CompleteFlag(consume, "isolation", ReadCommitted, readUncommitted)
	cli.CompleteFlag(consume, "format", "raw", "offsets", "json")
	cli.CompleteFlag(consume, "from", "earliest", "latest")
	consume.RunE = func(cmd *cobra.Command, args []string) (err error) {
		f.hasKey = cmd.Flags().Changed("key")
		if f.format, err = ResolveFormat(a.App, cmd, f.format); err != nil {
			return err
		}
		return a.consume(cmd, &f, args[0])
	}
	return consume
}

func (f *Printer) parse(now time.Time) (err error) {
	if f.From, err = ParsePosition(f.from, now); err != nil {
		return err
	}
	if f.Isolation != ReadCommitted && f.Isolation != readUncommitted {
		return cli.UsageErrorf("--isolation must be %s or %s", ReadCommitted, readUncommitted)
	}
	if f.Count < 0 {
		return cli.UsageErrorf("--count must not be negative")
	}
	if f.filter, err = recordfilter.Parse(f.filterText); err != nil {
		return cli.UsageErrorf("invalid --filter %v", err)
	}
	if f.printsUndecoded && f.filter == nil {
		return cli.UsageErrorf("--include-undecoded requires --filter")
	}
	if f.grepsHeaders && f.grep == "" {
		return cli.UsageErrorf("--grep-headers requires --grep")
	}
	filtered := f.hasKey || f.grep != "" || f.filter != nil || len(f.Partitions) > 0
	if f.Group != "" && filtered {
		return cli.UsageErrorf("--group cannot be combined with --key, --grep, --filter or --partition, which skip records")
	}
	if len(f.Partitions) > 0 && slices.Min(f.Partitions) < 0 {
		return cli.UsageErrorf("--partition must not be negative")
	}
	if f.until == "" {
		return nil
	}
	f.HasUntil = true
	if f.Until, err = ParsePosition(f.until, now); err != nil {
		return err
	}
	if f.Until.Kind == logpos.FromEarliest || f.Until.Kind == logpos.FromLast {
		return cli.UsageErrorf("invalid --until %q: use an offset, @TIME or latest", f.until)
	}
	if f.From.Kind == f.Until.Kind && (f.From.Kind == logpos.FromOffset || f.From.Kind == logpos.FromTime) &&
		f.Until.Value < f.From.Value {
		return cli.UsageErrorf("--until %s is before --from %s", f.until, f.from)
	}
	return nil
}

func (a *Commands) consume(cmd *cobra.Command, f *Printer, topic string) (err error) {
	if err := f.parse(time.Now()); err != nil {
		return err
	}
	if f.Format, err = NewFormatter(f.format, a.Proc.OutTerminal); err != nil {
		return err
	}
	if err := f.decoder.Open(a.App, cmd, f.format != cli.OutputJSON); err != nil {
		return err
	}
	defer f.decoder.Close()
	f.Out, f.warnf = bufio.NewWriterSize(a.Proc.Out, 64<<10), a.Warnf
	ctx := cmd.Context()
	var r Reader
	t, err := a.open(cmd, topic, func(p Protocol, t Target) (err error) {
		f.decoder.Topic = t.Name.String()
		r, err = p.NewReader(ctx, t, f)
		return err
	})
	if err != nil {
		return err
	}
	defer r.Close()
	t.Monitor.SetReporting(true)
	defer t.Monitor.SetReporting(false)
	err = r.Run(ctx)
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		err = nil // an interrupt is the normal way to stop an unbounded read
		if f.Exit || f.Count > 0 || f.HasUntil {
			err = cli.InterruptedErrorf("interrupted before the end: %s read", units.CountNoun(f.Read, "record"))
		}
	}
	if err == nil && f.incomplete {
		err = cli.RejectedErrorf("the output is incomplete, because records of %s were deleted before they were read: "+
			"read faster, or raise the topic's retention (with felix.retention.jobs.bytes, if it has a queue)", t.Name)
	}
	if f.grep != "" || f.hasKey || f.filter != nil {
		a.Infof("%d of %d records matched", f.printed, f.Read)
	}
	if f.undecoded > 0 && !f.printsUndecoded {
		a.Warnf("%s could not be decoded, and may match too: print them with --include-undecoded",
			units.CountNoun(int(f.undecoded), "record"))
	}
	return err
}
