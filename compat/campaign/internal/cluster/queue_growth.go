package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	growingTopic        = "growing-jobs"
	growthInterval      = 15 * time.Second
	maxGrownPartitions  = 24
	growthDeliveryCount = "deliveries"
)

// growthWorkload adds partitions to the topic of a share group with default settings, and writes to the newest one.
type growthWorkload struct {
	counters
	producing, consuming loops

	// These belong to the producing loop.
	partitions int
	grownAt    time.Time
	sequence   int

	mu        sync.Mutex
	confirmed map[string]bool // by value
	delivered map[string]bool
}

func (w *growthWorkload) start(ctx context.Context, d *deployment) error {
	w.confirmed, w.delivered = map[string]bool{}, map[string]bool{}
	w.add(growthDeliveryCount, 0)
	if err := d.createTopic(ctx, growingTopic, 1, min(3, len(d.nodes))); err != nil {
		return err
	}
	producer, err := d.dialKafka(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(time.Second/10))
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, producer.Close)
	consumer, err := d.dialKafka(kgo.ShareGroup("growing"), kgo.ConsumeTopics(growingTopic),
		kgo.FetchMaxWait(time.Second/4))
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, consumer.Close)
	w.consuming.repeat(ctx, 100*time.Millisecond, func(ctx context.Context) { w.consume(ctx, consumer) })
	// The group starts at the latest offset, so only the jobs after its first delivery must arrive.
	err = await(ctx, "the share group to start", func(ctx context.Context) error {
		err := producer.ProduceSync(ctx, &kgo.Record{Topic: growingTopic}).FirstErr()
		if err == nil && w.progress()[growthDeliveryCount] == 0 {
			err = fmt.Errorf("no job of %s was delivered", growingTopic)
		}
		return err
	})
	if err != nil {
		return err
	}
	w.partitions = 1
	w.producing.repeat(ctx, 200*time.Millisecond, func(ctx context.Context) {
		w.grow(ctx, producer)
		w.produce(ctx, producer)
	})
	return nil
}

// grow adds a partition when one is due, and updates w.partitions even if the response is lost.
func (w *growthWorkload) grow(ctx context.Context, cl *kgo.Client) {
	if w.partitions == maxGrownPartitions || time.Since(w.grownAt) < growthInterval {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	admin := kadm.NewClient(cl)
	_, _ = admin.UpdatePartitions(ctx, w.partitions+1, growingTopic) // the metadata shows the outcome
	topics, err := admin.ListTopics(ctx, growingTopic)
	if err == nil && len(topics[growingTopic].Partitions) > w.partitions {
		w.partitions, w.grownAt = w.partitions+1, time.Now()
		cl.ForceMetadataRefresh()
	}
}

func (w *growthWorkload) produce(ctx context.Context, cl *kgo.Client) {
	w.sequence++
	partition := int32(w.partitions - 1)
	value := fmt.Sprintf("job %d of partition %d", w.sequence, partition)
	r := &kgo.Record{Topic: growingTopic, Partition: partition, Value: []byte(value)}
	cl.Produce(ctx, r, func(_ *kgo.Record, err error) {
		w.mu.Lock()
		defer w.mu.Unlock()
		if err == nil {
			w.confirmed[value] = true
		}
	})
}

func (w *growthWorkload) consume(ctx context.Context, cl *kgo.Client) {
	records := cl.PollFetches(ctx).Records()
	w.add(growthDeliveryCount, int64(len(records)))
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, r := range records {
		w.delivered[string(r.Value)] = true
		r.Ack(kgo.AckAccept)
	}
}

func (*growthWorkload) check() []string { return nil }

func (w *growthWorkload) finish(ctx context.Context) (string, error) {
	w.producing.stop()
	defer w.consuming.stop()
	var jobs int
	err := await(ctx, "the jobs of added partitions", func(context.Context) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		jobs = len(w.confirmed)
		missing := slices.DeleteFunc(slices.Sorted(maps.Keys(w.confirmed)), func(v string) bool { return w.delivered[v] })
		if len(missing) > 0 {
			return fmt.Errorf("%d jobs were not delivered, including %s", len(missing), missing[0])
		}
		return nil
	})
	return fmt.Sprintf("%d jobs in %d partitions", jobs, w.partitions), err
}
