package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
)

const (
	streamShards = 3
	recordRate   = 30 // per second and producer
	recordBytes  = 100

	nativeProducer = "native"
	kafkaReader    = "Kafka reader"
	nativeReader   = "native reader"
	finalReader    = "final reader"
)

type openAgent = func(context.Context) (*driver.Client, error)

// streamWorkload runs idempotent producers and live readers of both protocols on one stream. No acknowledged record
// may be lost, duplicated or reordered. This also holds with Leader consistency, because the campaign never destroys a
// shard's only complete copy.
type streamWorkload struct {
	name        string
	replicas    int
	consistency string      // if empty, the stream is created as a Kafka topic
	agents      []openAgent // Kafka producers
	// defaults, if set, is "stream" or "topic". That felixctl command creates the stream without flags.
	defaults string

	d                *deployment
	checker          *streamChecker
	reads            counters
	producers        *campaign.Producers
	publisher        *client.Publisher
	published        []int64 // by shard
	writers, readers loops
}

func (w *streamWorkload) start(ctx context.Context, d *deployment) (err error) {
	w.d, w.checker = d, newStreamChecker(kafkaReader, nativeReader, finalReader)
	w.published = make([]int64, streamShards)
	switch {
	case w.defaults != "":
		err, w.published = d.felixctl(ctx, "%s create %s", w.defaults, w.name), w.published[:1]
	case w.consistency == "":
		err = d.createTopic(ctx, w.name, streamShards, w.replicas)
	default:
		err = d.create(ctx, "stream", w.name, streamShards, w.replicas, w.consistency)
	}
	if err != nil {
		return err
	}
	if w.producers, err = campaign.OpenProducers(ctx, w.agents...); err != nil {
		return err
	}
	err = w.producers.Start(ctx, d.nodes[0].ip+kafkaPort, w.name, streamShards, 1, recordRate, recordBytes,
		w.checker.Checker)
	if err != nil {
		return err
	}
	w.publisher, err = d.clients[0].NewPublisher(client.Stream{Name: w.name}, client.PublisherOptions{})
	if err != nil {
		return err
	}
	w.writers.repeat(ctx, time.Second*streamShards/recordRate, func(context.Context) { w.publish(ctx) })
	return errors.Join(w.reader().readKafka(ctx, kafkaReader), w.reader().readNative(ctx), w.watchStart(ctx),
		w.producers.AwaitProgress(ctx, make([]int64, len(w.agents)), recoveryTimeout))
}

// watchStart reports deleted records at once. The final reader would miss them too, but only after all faults.
func (w *streamWorkload) watchStart(ctx context.Context) error {
	cl, err := w.d.dialKafka()
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, cl.Close)
	w.readers.repeat(ctx, time.Second, func(ctx context.Context) {
		starts, _ := kadm.NewClient(cl).ListStartOffsets(ctx, w.name) // fails during most faults
		starts.Each(func(start kadm.ListedOffset) {
			if start.Err == nil && start.Offset > 0 {
				w.checker.Failf("shard %d: the records below offset %d were deleted", start.Partition, start.Offset)
			}
		})
	})
	return nil
}

// publish sends one record to each shard.
func (w *streamWorkload) publish(ctx context.Context) {
	if w.consistency == "Leader" && w.d.idleLeaderStreams.Load() {
		return
	}
	for shard := range int32(len(w.published)) {
		sequence := w.published[shard]
		w.published[shard]++
		done := func(ack client.Ack, err error) {
			if err != nil {
				w.checker.Failf("publish sequence %d to shard %d: %v", sequence, shard, err)
				return
			}
			w.checker.Ack(nativeProducer, agent.Ack{Partition: shard, Sequence: sequence, Offset: ack.Offset})
		}
		value := agent.LoadValue(nativeProducer, shard, sequence, recordBytes)
		if err := w.publisher.PublishAsync(ctx, client.Record{Shard: new(uint32(shard)), Value: value}, done); err != nil {
			done(client.Ack{}, err)
		}
	}
}

func (w *streamWorkload) observe(reader string, shard int32, offset int64, value []byte) {
	w.checker.observe(reader, shard, offset, value)
	w.reads.add(fmt.Sprint(reader, " shard ", shard), 1)
}

func (w *streamWorkload) reader() streamReader {
	return streamReader{w.d, w.name, &w.readers, w.observe, w.checker.Failf}
}

func (w *streamWorkload) progress() map[string]int64 {
	counts := w.checker.Progress()
	maps.Copy(counts, w.reads.progress())
	return counts
}

func (w *streamWorkload) check() []string { return w.checker.Failures() }

func (w *streamWorkload) finish(ctx context.Context) (string, error) {
	defer w.readers.stop()
	w.writers.stop()
	sent, err := w.producers.Stop()
	err = errors.Join(err, w.producers.CloseIfIdle(), w.publisher.Close(ctx), w.reader().readKafka(ctx, finalReader))
	if err != nil {
		return "", err
	}
	sent[nativeProducer] = w.published
	err = await(ctx, "the readers", func(context.Context) error { return w.checker.caughtUp(sent) })
	for producer, counts := range sent {
		w.checker.CheckComplete(producer, counts)
	}
	acks, _ := w.checker.TakeCounts()
	return fmt.Sprintf("%d records", acks), err
}
