package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

const (
	sharePartitions = 16
	shareConsumers  = 64
	// shareBacklog is large enough that the consumers prefetch only a few percent of it before a measurement starts.
	shareBacklog = 2_000_000
)

// shareGroup measures how fast Kafka share consumers drain a backlog.
func (b *bench) shareGroup(ctx context.Context) {
	s := b.newScenario("share", "consumers-64",
		fmt.Sprintf("%d franz-go share consumers with default settings drain backlogs of 256 B jobs from %d partitions, "+
			"in batches of 16 KiB. One node allows 4,000 record locks per partition.", shareConsumers, sharePartitions)+
			noSyncText, "job/s", "server µs/job", "client µs/job", report.ClientShare)
	if s == nil {
		return
	}
	b.compare(ctx, s, comparison{
		variants: []variant{kafkaVariant, noSyncVariant}, cost: "server µs/job", setUp: b.setUpShareGroup,
	})
	s.Compare("felix", "kafka", report.Higher("throughput", "job/s"), report.Lower("CPU", "server µs/job"))
}

// shareLoad is a topic with a producer and a share group of the same name.
type shareLoad struct {
	srv       *server.Server
	producer  *kgo.Client
	consumers []*kgo.Client
	backlog   int64

	paused  sync.RWMutex // locked while a backlog is written
	left    atomic.Int64
	outcome chan error // nil when the backlog is drained
}

func (b *bench) setUpShareGroup(ctx context.Context, v variant) (_ trial, err error) {
	l := &shareLoad{backlog: pick[int64](b, 100_000, shareBacklog), outcome: make(chan error, 1)}
	if l.srv, err = b.sharedServer(ctx, v); err != nil {
		return nil, err
	}
	spec := load.Spec{Partitions: sharePartitions}
	configs := map[string]string{"segment.bytes": "33554432", "retention.bytes": "67108864", "file.delete.delay.ms": "0"}
	if err := b.newTopics(ctx, l.srv, &spec, configs); err != nil {
		return nil, err
	}
	topic, seed := spec.TopicNames()[0], kgo.SeedBrokers(l.srv.Addr)
	l.producer, err = kgo.NewClient(seed, kgo.DefaultProduceTopic(topic), kgo.ProducerBatchMaxBytes(16<<10),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	if err != nil {
		return nil, err
	}
	b.cleanup(l.close)
	if err := l.configureGroup(ctx, topic); err != nil {
		return nil, err
	}
	for range shareConsumers {
		c, err := kgo.NewClient(seed, kgo.ShareGroup(topic), kgo.ConsumeTopics(topic),
			kgo.ShareAckCallback(func(_ *kgo.Client, r kgo.ShareAckResults) { l.failIf(r.Error()) }))
		if err != nil {
			return nil, err
		}
		l.consumers = append(l.consumers, c)
		go l.consume(ctx, c)
	}
	return l.trial, nil
}

func (l *shareLoad) close() error {
	var closing sync.WaitGroup
	for _, c := range l.consumers {
		closing.Go(c.Close)
	}
	l.producer.Close()
	closing.Wait()
	return nil
}

func (l *shareLoad) configureGroup(ctx context.Context, group string) error {
	req := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "share.auto.offset.reset", Value: new("earliest")},
			{Name: "share.partition.max.record.locks", Value: new("4000")},
		},
	}}}
	resp, err := req.RequestWith(ctx, l.producer)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.Resources[0].ErrorCode)
}

func (l *shareLoad) failIf(err error) {
	if err != nil {
		select {
		case l.outcome <- err:
		default:
		}
	}
}

func (l *shareLoad) consume(ctx context.Context, c *kgo.Client) {
	for ctx.Err() == nil {
		fetches, first := c.PollFetches(ctx), int64(0)
		if fetches.IsClientClosed() {
			return
		}
		l.paused.RLock()
		fetches.EachRecord(func(r *kgo.Record) {
			if r.DeliveryCount() == 1 {
				first++
			}
		})
		c.MarkAcks(kgo.AckAccept)
		l.paused.RUnlock()
		if first != int64(fetches.NumRecords()) {
			l.failIf(errors.New("a job was delivered twice"))
		} else if first > 0 && l.left.Add(-first) == 0 {
			l.outcome <- nil
		}
	}
}

// trial drains backlogs until that has taken window in total, and returns their averages.
func (l *shareLoad) trial(ctx context.Context, window time.Duration) (report.Figures, error) {
	sum, rounds, seconds := report.Figures{}, 0.0, 0.0
	for d := (deployment{pids: []int{l.srv.PID()}}); seconds < window.Seconds(); rounds++ {
		l.paused.Lock()
		l.left.Store(l.backlog)
		written := kgo.AbortingFirstErrPromise(l.producer)
		for range l.backlog {
			l.producer.Produce(ctx, &kgo.Record{Value: payload}, written.Promise())
		}
		l.failIf(written.Err())
		f := report.Figures{}
		if err := d.meter(f, "job", func() (int64, error) { return l.backlog, l.drain(ctx) }); err != nil {
			return nil, err
		}
		seconds += float64(l.backlog) / f["job/s"]
		for column, value := range f {
			sum[column] += value
		}
	}
	for column := range sum {
		sum[column] /= rounds
	}
	sum["job/s"] = rounds * float64(l.backlog) / seconds
	return sum, nil
}

// drain resumes the consumers and returns when they have received every job. It does not wait for the last
// acknowledgements, whose responses come with those of long polls.
func (l *shareLoad) drain(ctx context.Context) error {
	l.paused.Unlock()
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	select {
	case err := <-l.outcome:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%d jobs are left: %w", l.left.Load(), ctx.Err())
	}
}
