package kafkaconn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
)

// Protocol implements recordio.Protocol for the Kafka listener.
type Protocol struct{}

// maxTopicBytes is Kafka's limit for the name of a topic.
const maxTopicBytes = 249

// producer implements recordio.Writer.
type producer struct {
	app       *cli.App
	client    *kafka.Client
	acks      *recordio.AckTracker
	window    *sendWindow
	partition int32          // negative unless all records go to one
	callbacks sync.WaitGroup // one for each record whose onAck has not returned
	schemas   schemaRules

	// Only Write and Finish use these.
	settings   writeSettings
	partitions int32     // the topic is known to have at least this many
	oldest     time.Time // of the timestamps in the input
	warned     bool      // about timestamps
}

func producerOptions(t *recordio.Target, f *recordio.ProduceFlags) []kgo.Opt {
	opts := []kgo.Opt{
		kgo.DefaultProduceTopic(t.Name.Topic()), kgo.AllowAutoTopicCreation(), kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(recordio.Codecs[f.Compression]), kgo.WithHooks(t.Monitor),
		kgo.RequiredAcks(map[string]kgo.Acks{"all": kgo.AllISRAcks(), "1": kgo.LeaderAck(), "0": kgo.NoAck()}[f.Acks]),
	}
	if f.Acks != "all" || !f.Idempotent {
		opts = append(opts, kgo.DisableIdempotentWrite())
	}
	// Unlike the default partitioner, this one moves keyless records to another partition with each batch.
	byKey := kgo.StickyKeyPartitioner(func(key []byte, n int) int { return int(partitionOf(t.Partitioner, key, n)) })
	return append(opts, kgo.RecordPartitioner(partitioner{byKey}))
}

// NewWriter implements recordio.Protocol.
func (Protocol) NewWriter(
	ctx context.Context, t recordio.Target, f *recordio.ProduceFlags, acks *recordio.AckTracker,
) (recordio.Writer, error) {
	if len(t.Name.Topic()) > maxTopicBytes { // the client would not ask the server, and its own error has no remedy
		return nil, kafka.Wrap("produce to "+t.Name.Topic(), kerr.InvalidTopicException, "")
	}
	a := t.App
	var batch atomic.Int32
	batch.Store(defaultBatchBytes)
	c, err := Connect(ctx, a,
		append(producerOptions(&t, f), kgo.ProducerBatchMaxBytesFn(func(string) int32 { return batch.Load() }))...)
	if err != nil {
		return nil, err
	}
	settings := readWriteSettings(ctx, a, c, t.Name.Topic())
	t.Partitioner = cmp.Or(t.Partitioner, settings.partitioner)
	if settings.batchBytes > 0 {
		batch.Store(settings.batchBytes) // must precede the first record, because the client reads the limit only once
	}
	w := &producer{
		app: a, client: c, acks: acks, window: newSendWindow(), partition: f.Partition, settings: settings,
		partitions: 1, schemas: settings.schemas,
	}
	if f.Partition < 0 {
		return w, nil
	}
	// A nonexistent topic is accepted, because producing may auto-create it.
	n, err := countPartitions(ctx, a, c, t.Name.Topic())
	if err == nil && n > 0 && f.Partition >= n {
		err = cli.NotFoundErrorf("topic %s has no partition %d (partition count: %d)", t.Name.Topic(), f.Partition, n)
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	w.partitions = f.Partition + 1
	return w, nil
}

func (w *producer) Write(ctx context.Context, r *kgo.Record, line recordio.Line) error {
	if r.Key == nil && w.settings.compacts { // the server would reject the whole batch, and hide the line
		return kafka.Wrap("produce to "+w.acks.Topic, kerr.InvalidRecord, "a compacted topic needs a key in every record")
	}
	if reason := w.schemas.missingID(w.acks.Topic, r); reason != "" { // likewise
		return kafka.Wrap("produce to "+w.acks.Topic, kerr.InvalidRecord, reason)
	}
	if r.Partition >= 0 {
		if err := w.checkPartition(ctx, r.Partition); err != nil {
			return err
		}
		r.Context = keepPartition
	}
	if r.Timestamp.UnixMilli() >= 0 { // neither the zero time nor -1, Kafka's missing timestamp
		if w.oldest.IsZero() || r.Timestamp.Before(w.oldest) {
			w.oldest = r.Timestamp
		}
		w.warnOfTimestamps()
	}
	w.window.acquire(ctx, recordBytes(r))
	w.callbacks.Add(1)
	w.client.Produce(ctx, r, func(r *kgo.Record, err error) { w.onAck(r, line, err) })
	return nil
}

// checkPartition fails if the topic lacks a record's partition. The client would notice that only after it has sent
// later records.
func (w *producer) checkPartition(ctx context.Context, partition int32) (err error) {
	if partition < w.partitions {
		return nil
	}
	if err := w.client.Flush(ctx); err != nil { // the earlier records may create the topic
		return err
	}
	if w.partitions, err = countPartitions(ctx, w.app, w.client, w.acks.Topic); err != nil || partition < w.partitions {
		return err
	}
	return cli.NotFoundErrorf("topic %s has no partition %d (partition count: %d): create it with as many partitions "+
		"as the source, or pass --partition -1 to choose them by key", w.acks.Topic, partition, w.partitions)
}

// warnOfTimestamps warns once if the topic will not keep the records' own timestamps, or will soon delete records
// because of them.
func (w *producer) warnOfTimestamps() {
	switch s := w.settings; {
	case w.warned:
	case s.usesAppendTime:
		w.app.Warnf("%s replaces the records' timestamps: to keep them, run felixctl topic set %[1]s "+
			"-c message.timestamp.type=CreateTime", w.acks.Topic)
	case s.retentionMs > 0 && time.Since(w.oldest).Milliseconds() > s.retentionMs:
		w.app.Warnf("records are older than the retention of %s, and may be deleted within minutes: to keep them, "+
			"run felixctl topic set %[1]s -c retention.ms=-1", w.acks.Topic)
	default:
		return
	}
	w.warned = true
}

func (w *producer) Finish(ctx context.Context) error {
	if err := w.client.Flush(ctx); err != nil {
		return err
	}
	// Flush does not wait for a record that the client has rejected without buffering it.
	w.callbacks.Wait()
	if !w.oldest.IsZero() && w.settings == (writeSettings{}) { // the records may have created the topic
		w.settings = readWriteSettings(ctx, w.app, w.client, w.acks.Topic)
		w.warnOfTimestamps()
	}
	return nil
}

func (w *producer) Close() { w.client.Close() }

func (w *producer) Diagnose(ctx context.Context, prefix string) error {
	// The producer silently retries errors such as KAFKA_STORAGE_ERROR. ListOffsets exposes them.
	probeCtx, cancel := w.app.Clock.WithTimeout(ctx, min(w.app.Timeout, recordio.InterruptGrace))
	defer cancel()
	ranges, err := w.client.LogRanges(probeCtx, []string{w.acks.Topic})
	if err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return cli.UnreachableErrorf("%s: the transfer has stalled, and the server at %s is not responding: "+
			"check the network and the server", prefix, w.app.Brokers)
	}
	for _, key := range kafka.SortedPartitions(ranges) {
		unused := w.partition >= 0 && key.Index >= 0 && key.Index != w.partition
		if w.topicWasReplaced(ranges[key].Err) {
			return fmt.Errorf("%s: %w", prefix, recordio.ReplacedError(w.acks.Topic))
		}
		if err := ranges[key].Err; err != nil && !unused {
			return kafka.Wrap(fmt.Sprintf("%s: partition %d", prefix, key.Index), err, "")
		}
	}
	return fmt.Errorf("%s, although the server at %s is responding: "+
		"on a slow link, try a longer --timeout; otherwise check felixctl cluster status for a full disk",
		prefix, w.app.Brokers)
}

// onAck is the produce callback. It records the outcome of one record.
func (w *producer) onAck(r *kgo.Record, line recordio.Line, err error) {
	defer w.callbacks.Done()
	w.window.release(recordBytes(r))
	if err != nil && w.topicWasReplaced(err) {
		err = recordio.ReplacedError(w.acks.Topic)
	} else if err != nil {
		var message string
		isDelay := func(h kgo.RecordHeader) bool { return h.Key == "felix-deliver-at" }
		switch { // the client library drops the server's message
		case errors.Is(err, kerr.PolicyViolation):
			message = "the topic is over a storage quota, or is a read-only mirror: see felixctl quota ls and mirror ls"
		case errors.Is(err, kerr.InvalidRecord) && w.schemas.enabled():
			message = w.schemas.unregisteredID(w.acks.Topic)
		case errors.Is(err, kerr.InvalidRecord) && slices.ContainsFunc(r.Headers, isDelay):
			message = "the record is invalid, probably because its delay exceeds nine tenths of the topic's retention: " +
				"shorten the delay, or run felixctl topic set " + w.acks.Topic + " -c retention.ms=MILLISECONDS " +
				"-c felix.retention.jobs.bytes=1073741824; the second config keeps unfinished jobs beyond the retention"
		case errors.Is(err, kerr.InvalidRecord): // the user may not be allowed to read the topic's configs
			message = "the record is invalid: the topic may require a key, or a schema ID; see felixctl topic describe " +
				w.acks.Topic
		case errors.Is(err, kerr.InvalidTimestamp):
			message = "a timestamp is too far from the server's time: check that it is in milliseconds, or raise the " +
				"topic's message.timestamp.after.max.ms or message.timestamp.before.max.ms"
		}
		err = kafka.Wrap("produce to "+w.acks.Topic, err, message)
	}
	if errors.Is(err, kerr.InvalidRecord) || errors.Is(err, kerr.InvalidTimestamp) {
		err = line.WrapBatch(err)
	} else {
		err = line.Wrap(err)
	}
	w.acks.Complete(r.Partition, r.Offset, err)
}

// topicWasReplaced reports whether err, with which the client has given up a record, means that the topic is gone.
func (w *producer) topicWasReplaced(err error) bool {
	// Before the first acknowledgement, an unknown name more likely means that the topic has never existed.
	acked, _ := w.acks.Counts()
	return errors.Is(err, kerr.UnknownTopicID) || isUnknownTopic(err) && acked > 0
}

// defaultBatchBytes is the batch size limit used when the topic's max.message.bytes is unknown. It fits Kafka's
// default.
const defaultBatchBytes = 1_000_012

// readWriteSettings holds the configs of a topic that concern a producer. Each is zero if it is unknown.
type writeSettings struct {
	batchBytes     int32 // max.message.bytes, capped at the maximum request size
	partitioner    string
	retentionMs    int64 // not positive unless records are deleted by age
	usesAppendTime bool
	compacts       bool
	schemas        schemaRules
}

func readWriteSettings(ctx context.Context, a *cli.App, c *kafka.Client, topic string) (s writeSettings) {
	ctx, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	configs, err := DescribeConfigs(ctx, c, topic)
	if err != nil {
		return s // the topic may not exist yet, or permission may be missing
	}
	values := map[string]string{}
	for _, e := range configs {
		values[e.Name] = e.Value
	}
	if n, err := strconv.ParseInt(values["max.message.bytes"], 10, 64); err == nil && n >= 512 {
		s.batchBytes = int32(min(n, recordio.MaxKafkaRecordBytes))
	}
	if strings.Contains(values["cleanup.policy"], "delete") {
		s.retentionMs, _ = strconv.ParseInt(values["retention.ms"], 10, 64)
	}
	s.compacts = strings.Contains(values["cleanup.policy"], "compact")
	s.schemas = parseSchemaRules(topic, values)
	s.partitioner, s.usesAppendTime = values["felix.partitioner"], values["message.timestamp.type"] == "LogAppendTime"
	return s
}

// countPartitions returns 0 if the topic does not exist.
func countPartitions(ctx context.Context, a *cli.App, c *kafka.Client, topic string) (int32, error) {
	ctx, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	details, err := c.Admin.ListTopicsWithInternal(ctx, topic)
	if err != nil {
		return 0, kafka.Wrap("look up topics", err, "")
	}
	return int32(len(details[topic].Partitions)), nil
}
