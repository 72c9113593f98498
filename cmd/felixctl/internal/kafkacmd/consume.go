package kafkacmd

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
)

// Values of --isolation.
const readCommitted, readUncommitted = "read_committed", "read_uncommitted"

// consumeFlags holds the flags of the consume command.
type consumeFlags struct {
	from, format, key, grep string
	isolation, group        string
	partitions              []int32
	count                   int64
	exit, hasKey            bool // hasKey is true if --key was given, even as ""
}

func (a *app) consumeCommand() *cobra.Command {
	var f consumeFlags
	consume := &cobra.Command{
		Use: "consume TOPIC", Short: "Read records from a topic", Args: cli.OneToNArgs(1),
		Long: `Print the records of a topic, starting at --from. The command runs until it is interrupted or has printed
--count records. With --exit it stops at the end offsets the topic had when the command started, and
status 0 means that all records up to there were read.

With --group it joins a consumer group, reads the partitions assigned to it and commits the records that it
has printed. --from then applies only to partitions without a committed offset.

If the server becomes unreachable, the command retries: for --timeout with --exit, otherwise forever.
If the server reports corrupt data or a storage error, the command exits with status 4.

Formats: raw (the value), offsets (PARTITION:OFFSET and the value), json (one object per line), or a
template with %t topic, %p partition, %o offset, %k key, %s value, %K key size, %S value size,
%T Unix milliseconds, %d RFC 3339 time, %h headers, \n and \t.`,
		Example: `  felixctl consume greetings --exit
  felixctl consume orders --from -10 --format '%p:%o %k=%s\n'
  felixctl consume orders --group billing --count 10
  felixctl consume orders --from @15m --grep error -o json`,
		ValidArgsFunction: a.completeTopic,
	}
	fl := consume.Flags()
	fl.StringVar(&f.from, "from", "earliest",
		"start position: earliest, latest, an offset, -N (last N per partition) or @TIME")
	fl.Int64VarP(&f.count, "count", "c", 0, "stop after this many records; 0 means no limit")
	fl.Int32SliceVarP(&f.partitions, "partition", "p", nil, "read only these partitions")
	fl.StringVarP(&f.group, "group", "g", "", "join this consumer group and commit the printed records")
	fl.BoolVarP(&f.exit, "exit", "e", false, "stop at the current end of the topic")
	fl.StringVar(&f.format, "format", "raw", "record format: raw, offsets, json or a template")
	fl.StringVarP(&f.key, "key", "k", "", "print only records with this key")
	fl.StringVar(&f.grep, "grep", "", "print only records whose key or value contains this text")
	fl.StringVar(&f.isolation, "isolation", readCommitted,
		"read_committed, or read_uncommitted to include open and aborted transactions")
	cli.CompleteFlag(consume, "isolation", readCommitted, readUncommitted)
	cli.CompleteFlag(consume, "format", "raw", "offsets", "json")
	cli.CompleteFlag(consume, "from", "earliest", "latest")
	consume.RunE = func(cmd *cobra.Command, args []string) (err error) {
		f.hasKey = cmd.Flags().Changed("key")
		if f.format, err = recordio.ResolveFormat(a.App, cmd, f.format); err != nil {
			return err
		}
		topic, err := a.resolveTopic(cmd.Context(), args[0])
		if err != nil {
			return err
		}
		return a.consume(cmd.Context(), &f, topic)
	}
	return consume
}

func (a *app) consume(ctx context.Context, f *consumeFlags, topic string) error {
	from, err := recordio.ParsePosition(f.from, time.Now())
	if err != nil {
		return err
	}
	if f.isolation != readCommitted && f.isolation != readUncommitted {
		return cli.UsageErrorf("--isolation must be %s or %s", readCommitted, readUncommitted)
	}
	if f.count < 0 {
		return cli.UsageErrorf("--count must not be negative")
	}
	filtered := f.hasKey || f.grep != "" || len(f.partitions) > 0
	if f.group != "" && filtered {
		return cli.UsageErrorf("--group cannot be combined with --key, --grep or --partition, which skip records")
	}
	printer, err := recordio.NewFormatter(f.format, a.Proc.OutTerminal)
	if err != nil {
		return err
	}
	r := &consumer{
		app: a, flags: f, topic: topic, print: printer, monitor: recordio.NewConnMonitor(a.App),
		ends: map[int32]int64{}, next: map[int32]int64{}, leaders: map[int32]int32{},
	}
	if err := r.start(ctx, from); err != nil {
		return err
	}
	defer r.client.CloseAllowingRebalance()
	r.monitor.SetReporting(true)
	defer r.monitor.SetReporting(false)
	err = r.run(ctx)
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		err = nil // an interrupt is the normal way to stop an unbounded read
		if f.exit || f.count > 0 {
			err = cli.InterruptedErrorf("interrupted before the end: %d record%s read", r.read, cli.Plural(r.read))
		}
	}
	if f.grep != "" || f.hasKey {
		a.Infof("%d of %d records matched", r.printed, r.read)
	}
	return err
}
