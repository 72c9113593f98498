package load

import (
	"context"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// MaxP99 is the latency limit of the MaxRate load.
	MaxP99 = 20 * time.Millisecond
	// autocommitInterval is franz-go's default.
	autocommitInterval = 5 * time.Second
)

// runApplication runs the FixedRate or MaxRate load. If it has groups, the topic must be empty.
func runApplication(ctx context.Context, spec *Spec, out io.Writer) (*Result, error) {
	f := newOpenLoop(spec)
	defer f.close()
	seed, topics := kgo.SeedBrokers(spec.Broker), spec.TopicNames()
	for i := range spec.Producers {
		if err := f.addProducer(ctx, seed, kgo.DefaultProduceTopic(topics[i%len(topics)])); err != nil {
			return nil, err
		}
	}
	for i := range spec.Groups {
		group := kgo.ConsumerGroup(fmt.Sprint(spec.Topic, "-", i))
		if err := f.addConsumer(ctx, seed, group, kgo.ConsumeTopics(spec.Topic)); err != nil {
			return nil, err
		}
		// Spread the groups over the commit interval, so that even a short step includes its share of commits.
		pace(ctx, false, spec.Rate, autocommitInterval/time.Duration(spec.Groups), f.send(ctx))
	}
	// Every producer loads its metadata, gets a producer ID and connects to the leaders.
	if _, err := f.step(ctx, spec.Rate, time.Second, io.Discard); err != nil {
		return nil, fmt.Errorf("warm-up: %w", err)
	}
	if spec.Kind == FixedRate {
		return f.step(ctx, spec.Rate, seconds(spec.Seconds), out)
	}
	res, err := searchRate(spec.Rate, func(rate float64) (*Result, error) {
		return f.step(ctx, rate, seconds(spec.Seconds)/5, io.Discard)
	})
	if err == nil {
		res.AllRecords = f.sent
	}
	return res, err
}

// searchRate doubles or halves the rate until one step has passed and one has failed, and then bisects to within 10%.
// It returns the fastest step that passed. If even an eighth of start fails, it returns that step with a MaxRate of 0.
func searchRate(start float64, step func(rate float64) (*Result, error)) (*Result, error) {
	var best *Result
	for rate, failed := start, math.Inf(1); ; {
		res, err := step(rate)
		if err == nil && !res.passed() {
			res, err = step(rate) // otherwise one pause of the machine would halve the result
		}
		if err != nil {
			return nil, err
		}
		if res.passed() {
			best, res.MaxRate = res, rate
		} else {
			failed = rate
		}
		switch {
		case best == nil && rate <= start/8:
			return res, nil
		case best == nil:
			rate /= 2
		case failed < 1.1*best.MaxRate:
			return best, nil
		default:
			rate = min(2*rate, math.Sqrt(best.MaxRate*failed))
		}
	}
}

// passed reports whether a step met the latency limit, and its sender kept up with the schedule.
func (r *Result) passed() bool {
	return r.Latency().P99 < float64(MaxP99.Milliseconds()) && r.senderLag < MaxP99
}

// Latency returns the end-to-end latency of an open loop, or the acknowledgement latency if it had no consumers.
func (r *Result) Latency() *Quantiles {
	if r.EndToEnd.Count > 0 {
		return r.EndToEnd
	}
	return r.Ack
}
