package ctl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// @ is how long an interrupted command waits for in-flight records to be acknowledged.
const interruptGrace = 2 * time.Second

// @ holds the state of one produce command.
type producer struct {
	client       *kafkaClient
	flags        *produceFlags
	headers      []kgo.RecordHeader
	monitor      *connMonitor
	acks         *ackTracker
	app          *app
	lastProgress time.Time // used only by the goroutine that reads input
}

// @ produces all input records. It returns when they are all acknowledged, or on a failure, timeout or interrupt.
func (w *producer) run(ctx context.Context, message []string) error {
	w.monitor.setReporting(true)
	defer w.monitor.setReporting(false)
	// Detach from ctx so that in-flight records get a grace period after an interrupt.
	sendCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	finished := make(chan error, 1)
	var wg sync.WaitGroup
	// Do not wait for this goroutine: it may stay blocked on standard input until the process exits.
	wg.Go(func() {
		err := w.app.eachRecord(ctx, &w.flags.inputFlags, message, func(line []byte, null bool) error { return w.send(ctx, sendCtx, line, null) })
		finished <- errors.Join(err, w.client.Flush(sendCtx))
	})
	err := w.supervise(ctx, finished)
	w.acks.freeze()
	if errors.Is(err, context.Canceled) && ctx.Err() != nil {
		n, pending := w.acks.counts()
		err = interruptedErrorf("interrupted: %d record%s acknowledged%s", n, plural(n), unacknowledgedSuffix(pending))
	}
	return err
}

// @ returns a message suffix that reports n unacknowledged records, or "" if n is 0.
func unacknowledgedSuffix(n int) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprintf(", %d not acknowledged (outcome unknown)", n)
}

// @ measures how long records have been pending without any acknowledgement.
type ackTimer struct {
	since time.Time
	acked int
}

// @ returns the time since acked last changed or pending was last zero. Call it periodically with the current counts.
func (p *ackTimer) idle(acked, pending int) time.Duration {
	if now := time.Now(); acked != p.acked || pending == 0 || p.since.IsZero() {
		p.since, p.acked = now, acked
	}
	return time.Since(p.since)
}

// @ waits until producing finishes, a record fails, the command is interrupted, or --timeout passes without an
// acknowledgement.
func (w *producer) supervise(ctx context.Context, finished <-chan error) error {
	tick := time.NewTicker(max(min(maxPollInterval, w.app.timeout/4), 10*time.Millisecond))
	defer tick.Stop()
	interrupt := ctx.Done()
	var timer ackTimer
	var grace <-chan time.Time
	for {
		select {
		case err := <-finished:
			return errors.Join(err, w.acks.failure())
		case <-interrupt:
			interrupt = nil
			t := time.NewTimer(interruptGrace)
			defer t.Stop()
			grace = t.C
		case <-grace:
			return ctx.Err()
		case <-w.acks.changed:
		case <-tick.C:
		}
		n, pending := w.acks.counts()
		idle := timer.idle(n, pending)
		_, lost := w.monitor.unreachable()
		switch failure := w.acks.failure(); {
		case failure != nil && pending == 0:
			return failure // abandon the remaining input
		case grace != nil && (pending == 0 || lost != nil):
			return ctx.Err()
		case idle >= w.app.timeout:
			return w.stallError(ctx, pending)
		}
	}
}

// @ diagnoses why no record was acknowledged within --timeout and returns the error to report.
func (w *producer) stallError(ctx context.Context, pending int) error {
	rest := w.acks.timeoutMessage(pending, w.app.timeout)
	if addr, lost := w.monitor.unreachable(); lost != nil {
		return unreachableErrorf("%s: the server at %s is unreachable: %w", rest, addr, lost)
	}
	// The producer silently retries errors such as KAFKA_STORAGE_ERROR. ListOffsets exposes them.
	ask, cancel := context.WithTimeout(ctx, min(w.app.timeout, interruptGrace))
	defer cancel()
	spans, err := w.client.logRanges(ask, []string{w.acks.topic})
	if err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return unreachableErrorf("%s: the server at %s is not responding and may be overloaded", rest, w.app.brokers)
	}
	keys := make([]partitionKey, 0, len(spans))
	for key := range spans {
		keys = append(keys, key)
	}
	slices.SortFunc(keys, func(x, y partitionKey) int { return int(x.partition - y.partition) })
	for _, key := range keys {
		if err := spans[key].err; err != nil {
			return kafkaError(fmt.Sprintf("%s: partition %d", rest, key.partition), err, "")
		}
	}
	return fmt.Errorf("%s, although the server at %s is responding: try a longer --timeout", rest, w.app.brokers)
}

// @ produces one input record asynchronously, --count times. Canceling readCtx stops new sends, and canceling sendCtx
// aborts records in flight.
func (w *producer) send(readCtx, sendCtx context.Context, line []byte, null bool) error {
	key, line, err := w.flags.splitKey(line)
	if err != nil {
		return err
	}
	if line == nil && !null {
		line = []byte{}
	}
	for range w.flags.count {
		switch {
		case readCtx.Err() != nil:
			return readCtx.Err()
		case w.acks.failure() != nil:
			return nil //nolint:nilerr // the failure is reported once, by supervise
		}
		w.acks.addPending()
		w.client.Produce(sendCtx, &kgo.Record{Key: key, Value: line, Headers: w.headers, Partition: max(w.flags.partition, 0)}, w.acks.onKafkaAck)
	}
	if now := time.Now(); now.Sub(w.lastProgress) > progressInterval && sendCtx.Err() == nil {
		if n, _ := w.acks.counts(); !w.lastProgress.IsZero() {
			w.app.infof("%d record%s acknowledged", n, plural(n))
		}
		w.lastProgress = now
	}
	return nil
}
