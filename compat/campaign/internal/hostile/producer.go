package hostile

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/harness"
)

// producerName identifies the healthy producer in record values.
const producerName = "steady"

// healthyProducer is the open-loop acks=all producer whose latency is measured. Latency counts from each record's
// scheduled send time, so it includes delays in the client.
type healthyProducer struct {
	cl     *kgo.Client
	cancel context.CancelFunc
	wg     sync.WaitGroup
	check  *campaign.Checker
	sent   atomic.Int64

	mu      sync.Mutex
	samples []sample // in acknowledgement order
	failed  []string // produce errors, at most campaign.MaxViolations
}

// sample is the latency of one acknowledged record.
type sample struct {
	due     time.Time
	latency time.Duration // from due to its acknowledgement
}

// startProducer starts producing rate records per second, of size bytes each, to partition 0 of topic.
func startProducer(addr, topic string, rate, size int, check *campaign.Checker) (*healthyProducer, error) {
	cl, err := campaign.Dial(addr, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DefaultProduceTopic(topic),
		kgo.RequiredAcks(kgo.AllISRAcks()),
		kgo.ProducerLinger(0), kgo.UnknownTopicRetries(-1))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	s := &healthyProducer{cl: cl, cancel: cancel, check: check}
	s.wg.Go(func() { s.run(ctx, rate, size) })
	return s, nil
}

// run sends each record at its scheduled time. It uses nanosleep on a dedicated thread, because Go timers can be a
// millisecond late.
func (s *healthyProducer) run(ctx context.Context, rate, size int) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	start := time.Now()
	for i := int64(0); ctx.Err() == nil; i++ {
		due := start.Add(time.Duration(float64(i) / float64(rate) * float64(time.Second)))
		for ahead := time.Until(due); ahead > 0; ahead = time.Until(due) {
			wait := syscall.NsecToTimespec(int64(ahead))
			_ = syscall.Nanosleep(&wait, nil) // the loop resumes an interrupted sleep
		}
		s.sent.Add(1)
		// Records in flight must complete even after ctx is cancelled.
		s.cl.Produce(context.WithoutCancel(ctx), &kgo.Record{Value: agent.LoadValue(producerName, 0, i, size)}, func(r *kgo.Record, err error) {
			s.onAck(i, due, r.Offset, err)
		})
	}
}

func (s *healthyProducer) onAck(sequence int64, due time.Time, offset int64, err error) {
	latency := time.Since(due)
	if err == nil {
		s.check.Ack(producerName, agent.Ack{Partition: 0, Sequence: sequence, Offset: offset})
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case err == nil:
		s.samples = append(s.samples, sample{due, latency})
	case len(s.failed) < campaign.MaxViolations:
		s.failed = append(s.failed, fmt.Sprintf("record %d of the healthy producer failed: %v", sequence, err))
	}
}

// failures returns the produce errors so far.
func (s *healthyProducer) failures() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.failed)
}

// latencies waits for the records scheduled in [from, to) and returns their sorted latencies.
func (s *healthyProducer) latencies(ctx context.Context, from, to time.Time) ([]time.Duration, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, campaign.ProgressTimeout,
		fmt.Errorf("records due before %v were not acknowledged within %v", to.Format(time.TimeOnly),
			campaign.ProgressTimeout))
	defer cancel()
	// Acknowledgements arrive in order, so one for a later record means that the interval is complete.
	for {
		s.mu.Lock()
		complete := len(s.failed) > 0 || len(s.samples) > 0 && !s.samples[len(s.samples)-1].due.Before(to)
		s.mu.Unlock()
		if complete {
			break
		}
		if err := harness.Sleep(ctx, 5*time.Millisecond); err != nil {
			return nil, err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []time.Duration
	for _, one := range s.samples {
		if !one.due.Before(from) && one.due.Before(to) {
			out = append(out, one.latency)
		}
	}
	slices.Sort(out)
	return out, nil
}

// stop stops and flushes the producer and returns the number of records sent.
func (s *healthyProducer) stop(ctx context.Context) (int64, error) {
	s.cancel()
	s.wg.Wait()
	ctx, cancel := context.WithTimeout(ctx, campaign.ProgressTimeout)
	defer cancel()
	err := s.cl.Flush(ctx)
	s.cl.Close()
	if err != nil {
		return s.sent.Load(), fmt.Errorf("flush the healthy producer: %w", err)
	}
	return s.sent.Load(), nil
}
