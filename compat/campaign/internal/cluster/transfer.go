package cluster

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	transferTopic = "transfers"
	copyTopic     = "transfer-copies"
	copyGroup     = "copiers"
	copyReader    = "reader of the copies"
	zoneReader    = "reader with a rack"
	// lastValue is the final record of each partition.
	lastValue = "end"
)

var transferReaders = []string{kafkaReader, nativeReader, zoneReader, copyReader, finalReader}

// transferWorkload writes each transfer to all partitions of a topic in one Kafka transaction. A consumer group copies
// the records to a second topic, also in transactions. Every reader must receive exactly the committed transfers.
type transferWorkload struct {
	counters
	d                           *deployment
	checker                     *transferChecker
	finished                    counters // by reader, the partitions in which it has reached lastValue
	producers, copiers, readers loops
	followerServed              atomic.Bool
}

func (w *transferWorkload) start(ctx context.Context, d *deployment) error {
	w.d, w.checker = d, newTransferChecker(transferReaders...)
	for _, topic := range []string{transferTopic, copyTopic} {
		if err := d.createTopic(ctx, topic, streamShards, d.voters()); err != nil {
			return err
		}
	}
	for _, flow := range []transactionFlow{classicFlow, kip890Flow} {
		for i := range 2 {
			id := fmt.Sprint(flow, "-producer-", i)
			w.add(id, 0)
			w.producers.repeat(ctx, transferPause, func(ctx context.Context) { w.produce(ctx, flow, id) })
		}
		w.producers.repeat(ctx, 10*time.Second, func(ctx context.Context) { w.leaveToExpire(ctx, flow) })
		w.copiers.repeat(ctx, transferPause, func(ctx context.Context) { w.copy(ctx, flow) })
	}
	for _, n := range d.all {
		w.readers.repeat(ctx, time.Second, func(ctx context.Context) { w.checkMetrics(ctx, n) })
	}
	committed := kgo.FetchIsolationLevel(kgo.ReadCommitted())
	w.add(copyReader+" shard 0", 0)
	w.add(zoneReader+" shard 0", 0)
	return errors.Join(w.reader(transferTopic).readKafka(ctx, kafkaReader, committed),
		w.reader(transferTopic).readKafka(ctx, zoneReader, committed, kgo.Rack(d.all[1].zone())),
		w.reader(transferTopic).readNative(ctx), w.reader(copyTopic).readKafka(ctx, copyReader, committed))
}

func (w *transferWorkload) reader(topic string) streamReader {
	return streamReader{w.d, topic, &w.readers, w.observe, w.checker.Failf}
}

func (w *transferWorkload) observe(reader string, shard int32, _ int64, value []byte) {
	if string(value) == lastValue {
		w.finished.add(reader, 1)
		return
	}
	w.checker.observe(reader, value)
	w.add(fmt.Sprint(reader, " shard ", shard), 1)
}

var (
	orphansEnded    = regexp.MustCompile(`\nfelix_transactions_orphans_total\S* [1-9]`)
	followerFetched = regexp.MustCompile(`\nfelix_kafka_follower_fetch_bytes_total\S* [1-9]`)
)

// checkMetrics runs throughout the campaign, because a restart resets the counters.
func (w *transferWorkload) checkMetrics(ctx context.Context, n *node) {
	metrics, _ := w.d.get(ctx, n.ip+metricsPort, "/metrics") // the node may be down
	if followerFetched.Match(metrics) {
		w.followerServed.Store(true)
	}
	// The server replaces a lost marker, which would otherwise conceal a hanging transaction.
	if orphansEnded.Match(metrics) {
		w.checker.Failf("%s ended a transaction that received no marker from its coordinator", n.name)
	}
}

func (w *transferWorkload) check() []string { return w.checker.Failures() }

func (w *transferWorkload) finish(ctx context.Context) (string, error) {
	defer w.readers.stop()
	defer w.copiers.stop()
	w.producers.stop()
	cl, err := w.d.dialKafka(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		return "", err
	}
	defer cl.Close()
	ended := func(ctx context.Context) error { return checkTransactionsEnded(ctx, kadm.NewClient(cl)) }
	if err := await(ctx, "the producers' transactions to end", ended); err != nil {
		return "", err
	}
	if err := w.readToEnd(ctx, cl); err != nil {
		return "", errors.Join(err, ended(ctx))
	}
	if !w.followerServed.Load() {
		w.checker.Failf("no follower served the %s", zoneReader)
	}
	w.copiers.stop()
	err = await(ctx, "the copiers' transactions to end", ended)
	return w.checker.checkComplete(), err
}

// readToEnd appends lastValue to each partition and waits until all readers, including a new one, have received it.
func (w *transferWorkload) readToEnd(ctx context.Context, cl *kgo.Client) error {
	err := w.reader(transferTopic).readKafka(ctx, finalReader, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	for p := range int32(streamShards) {
		last := &kgo.Record{Topic: transferTopic, Partition: p, Value: []byte(lastValue)}
		err = errors.Join(err, cl.ProduceSync(ctx, last).FirstErr())
	}
	if err != nil {
		return err
	}
	return await(ctx, "the readers", func(context.Context) error {
		for _, reader := range transferReaders {
			if n := w.finished.progress()[reader]; n != streamShards {
				return fmt.Errorf("the %s has finished %d of %d partitions", reader, n, streamShards)
			}
		}
		return nil
	})
}

// checkTransactionsEnded returns an error that lists the transactions that are open in a partition, at a coordinator
// or in the copiers' offsets.
func checkTransactionsEnded(ctx context.Context, admin *kadm.Client) error {
	ends, endsErr := admin.ListEndOffsets(ctx, transferTopic, copyTopic)
	stable, stableErr := admin.ListCommittedOffsets(ctx, transferTopic, copyTopic)
	open, err := admin.ListTransactions(ctx, nil, []string{"Ongoing", "PrepareCommit", "PrepareAbort"})
	if err := errors.Join(endsErr, stableErr, err); err != nil {
		return err
	}
	err = checkStable(stable, ends)
	for _, t := range open.Sorted() {
		err = errors.Join(err, fmt.Errorf("transaction %s is %s on broker %d", t.TxnID, t.State, t.Coordinator))
	}
	offsets, fetchErr := admin.FetchOffsets(kadm.RequireStable(ctx), copyGroup)
	if fetchErr = errors.Join(fetchErr, offsets.Error()); fetchErr != nil {
		err = errors.Join(err, fmt.Errorf("offsets of group %s: %w", copyGroup, fetchErr))
	}
	return err
}
