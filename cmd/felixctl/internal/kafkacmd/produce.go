package kafkacmd

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
)

// produceFlags holds the flags of the produce command.
type produceFlags struct {
	recordio.InputFlags
	compression, acks string
	headers           []string
	partition         int32
}

func (a *app) produceCommand() *cobra.Command {
	f := produceFlags{InputFlags: recordio.InputFlags{MaxRecordBytes: recordio.MaxKafkaRecordBytes}}
	produce := &cobra.Command{
		Use: "produce TOPIC [MESSAGE]", Short: "Write records to a topic", Args: cli.OneToNArgs(2),
		Long: `Write MESSAGE as one record, or write one record per line of standard input or --file. With the default
--acks all, each record is written exactly once and in order within its partition. The command exits
when all records are acknowledged.

If the server becomes unreachable, the command retries until --timeout passes without an acknowledgement.
On interrupt it reports the number of unacknowledged records and exits with status 130. Those records
may or may not have been written.`,
		Example: `  felixctl produce greetings hello --key anna
  printf 'a:1\nb:2\n' | felixctl produce pairs --key-delim :
  felixctl produce images --file cat.png --whole`,
		ValidArgsFunction: a.completeTopic,
	}
	fl := produce.Flags()
	f.Register(fl)
	fl.StringArrayVarP(&f.headers, "header", "H", nil, "add a `name=value` header to every record (repeatable)")
	fl.Int32VarP(&f.partition, "partition", "p", -1,
		"partition to write to; -1 partitions by key, or picks any partition if there is no key")
	fl.BoolVar(&f.Null, "null", false, "write a null value (a tombstone in a compacted topic); requires --key")
	fl.StringVarP(&f.compression, "compression", "z", "none", "compression codec: none, gzip, snappy, lz4 or zstd")
	fl.StringVar(&f.acks, "acks", "all", "required acknowledgements: all, 1 (leader only) or 0 (none)")
	cli.CompleteFlag(produce, "compression", slices.Sorted(maps.Keys(codecs))...)
	cli.CompleteFlag(produce, "acks", "all", "1", "0")
	produce.RunE = func(cmd *cobra.Command, args []string) error {
		f.HasKey = cmd.Flags().Changed("key")
		topic, err := a.resolveTopic(cmd.Context(), args[0])
		if err != nil {
			return err
		}
		return a.produce(cmd, f, append([]string{topic}, args[1:]...))
	}
	return produce
}

var codecs = map[string]kgo.CompressionCodec{
	"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
	"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
}

// options validates the flags and returns the corresponding producer options.
func (f *produceFlags) options(topic string, hasMessage bool) ([]kgo.Opt, error) {
	codec, ok := codecs[f.compression]
	switch {
	case !ok:
		return nil, cli.UsageErrorf("invalid --compression %q: must be one of none, gzip, snappy, lz4, zstd",
			f.compression)
	case f.Null && (!f.HasKey || f.File != "" || f.Whole):
		return nil, cli.UsageErrorf("--null requires --key and cannot be combined with --file or --whole")
	}
	if err := f.Validate(hasMessage); err != nil {
		return nil, err
	}
	opts := []kgo.Opt{
		kgo.DefaultProduceTopic(topic), kgo.AllowAutoTopicCreation(), kgo.ProducerBatchCompression(codec),
		kgo.ProducerLinger(0),
	}
	if f.partition >= 0 {
		opts = append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	switch f.acks {
	case "all":
	case "1":
		opts = append(opts, kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite())
	case "0":
		opts = append(opts, kgo.RequiredAcks(kgo.NoAck()), kgo.DisableIdempotentWrite())
	default:
		return nil, cli.UsageErrorf("invalid --acks %q: must be one of all, 1, 0", f.acks)
	}
	return opts, nil
}

func (a *app) produce(cmd *cobra.Command, f produceFlags, args []string) error {
	opts, err := f.options(args[0], len(args) > 1)
	if err != nil {
		return err
	}
	headers, err := parseHeaders(f.headers)
	if err != nil {
		return err
	}
	ctx := cmd.Context()
	monitor := recordio.NewConnMonitor(a.App)
	var batch atomic.Int32
	batch.Store(defaultBatchBytes)
	c, err := a.connect(ctx,
		append(opts, kgo.WithHooks(monitor),
			kgo.ProducerBatchMaxBytesFn(func(string) int32 { return batch.Load() }))...)
	if err != nil {
		return err
	}
	defer c.Close()
	if limit := a.maxBatchBytes(ctx, c, args[0]); limit > 0 {
		batch.Store(limit) // must precede the first record, because the client reads the limit only once
	}
	if err := f.checkPartition(ctx, a, c, args[0]); err != nil {
		return err
	}
	w := &producer{
		client: c, flags: &f, headers: headers, monitor: monitor, app: a,
		acks: recordio.NewAckTracker(args[0], f.acks == "0"),
	}
	err = w.run(ctx, args[1:])
	return errors.Join(w.report(err), err)
}

// defaultBatchBytes is the batch size limit used when the topic's max.message.bytes is unknown. It fits Kafka's
// default.
const defaultBatchBytes = 1_000_012

// maxBatchBytes returns the topic's max.message.bytes, capped at the maximum request size, or 0 if it is unknown.
func (a *app) maxBatchBytes(ctx context.Context, c *kafka.Client, topic string) int32 {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	configs, err := describeConfigs(ctx, c, topic)
	if err != nil {
		return 0 // the topic may not exist yet, or permission may be missing
	}
	for _, e := range configs {
		if n, err := strconv.ParseInt(e.Value, 10, 64); e.Name == "max.message.bytes" && err == nil && n >= 512 {
			return int32(min(n, recordio.MaxKafkaRecordBytes))
		}
	}
	return 0
}

// checkPartition returns an error if --partition is out of range. A nonexistent topic is accepted, because producing
// may auto-create it.
func (f *produceFlags) checkPartition(ctx context.Context, a *app, c *kafka.Client, topic string) error {
	if f.partition < 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	details, err := c.Admin.ListTopicsWithInternal(ctx, topic)
	if err != nil {
		return kafka.Wrap("look up topics", err, "")
	}
	t, ok := details[topic]
	if _, has := t.Partitions[f.partition]; ok && t.Err == nil && !has {
		return cli.NotFoundErrorf("topic %s has no partition %d (partition count: %d)", topic, f.partition,
			len(t.Partitions))
	}
	return nil
}

func parseHeaders(list []string) ([]kgo.RecordHeader, error) {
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
