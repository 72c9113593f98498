package kafkacmd

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
)

// producer holds the state of one produce command.
type producer struct {
	client       *kafka.Client
	flags        *produceFlags
	headers      []kgo.RecordHeader
	monitor      *recordio.ConnMonitor
	acks         *recordio.AckTracker
	app          *app
	lastProgress time.Time // used only by the goroutine that reads input
}

// run produces all input records. It returns when they are all acknowledged, or on a failure, timeout or interrupt.
func (w *producer) run(ctx context.Context, message []string) error {
	w.monitor.SetReporting(true)
	defer w.monitor.SetReporting(false)
	// Detach from ctx so that in-flight records get a grace period after an interrupt.
	sendCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	finished := make(chan error, 1)
	var wg sync.WaitGroup
	// Do not wait for this goroutine: it may stay blocked on standard input until the process exits.
	wg.Go(func() {
		err := w.flags.EachRecord(ctx, w.app.App, message,
			func(line []byte, null bool) error { return w.send(ctx, sendCtx, line, null) })
		finished <- errors.Join(err, w.client.Flush(sendCtx))
	})
	err := w.supervise(ctx, finished)
	w.acks.Freeze()
	if errors.Is(err, context.Canceled) && ctx.Err() != nil {
		n, pending := w.acks.Counts()
		err = cli.InterruptedErrorf("interrupted: %d record%s acknowledged%s", n, cli.Plural(n),
			recordio.UnacknowledgedSuffix(pending))
	}
	return err
}

// supervise waits until producing finishes, a record fails, the command is interrupted, or --timeout passes without an
// acknowledgement.
func (w *producer) supervise(ctx context.Context, finished <-chan error) error {
	tick := time.NewTicker(recordio.PollInterval(w.app.Timeout))
	defer tick.Stop()
	interrupt := ctx.Done()
	var timer recordio.AckTimer
	var grace <-chan time.Time
	for {
		select {
		case err := <-finished:
			return errors.Join(err, w.acks.Failure())
		case <-interrupt:
			interrupt = nil
			t := time.NewTimer(recordio.InterruptGrace)
			defer t.Stop()
			grace = t.C
		case <-grace:
			return ctx.Err()
		case <-w.acks.Changed:
		case <-tick.C:
		}
		n, pending := w.acks.Counts()
		idle := timer.Idle(n, pending)
		_, connErr := w.monitor.Unreachable()
		switch failure := w.acks.Failure(); {
		case failure != nil && pending == 0:
			return failure // abandon the remaining input
		case grace != nil && (pending == 0 || connErr != nil):
			return ctx.Err()
		case idle >= w.app.Timeout:
			return w.stallError(ctx, pending)
		}
	}
}

// stallError diagnoses why no record was acknowledged within --timeout and returns the error to report.
func (w *producer) stallError(ctx context.Context, pending int) error {
	rest := w.acks.TimeoutMessage(pending, w.app.Timeout)
	if addr, connErr := w.monitor.Unreachable(); connErr != nil {
		return cli.UnreachableErrorf("%s: the server at %s is unreachable: %w", rest, addr, connErr)
	}
	// The producer silently retries errors such as KAFKA_STORAGE_ERROR. ListOffsets exposes them.
	probeCtx, cancel := context.WithTimeout(ctx, min(w.app.Timeout, recordio.InterruptGrace))
	defer cancel()
	ranges, err := w.client.LogRanges(probeCtx, []string{w.acks.Topic})
	if err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return cli.UnreachableErrorf("%s: the server at %s is not responding and may be overloaded", rest,
			w.app.Brokers)
	}
	for _, key := range kafka.SortedPartitions(ranges) {
		if err := ranges[key].Err; err != nil {
			return kafka.Wrap(fmt.Sprintf("%s: partition %d", rest, key.Index), err, "")
		}
	}
	return fmt.Errorf("%s, although the server at %s is responding: "+
		"check felixctl cluster status for a full disk, or try a longer --timeout", rest, w.app.Brokers)
}

// send produces one input record asynchronously, --count times. Canceling readCtx stops new sends, and canceling
// sendCtx aborts records in flight. If null is set, a nil line is sent as a null value instead of an empty one.
func (w *producer) send(readCtx, sendCtx context.Context, line []byte, null bool) error {
	key, line, err := w.flags.SplitKey(line)
	if err != nil {
		return err
	}
	if line == nil && !null {
		line = []byte{}
	}
	for range w.flags.Count {
		switch {
		case readCtx.Err() != nil:
			return readCtx.Err()
		case w.acks.Failure() != nil:
			return nil //nolint:nilerr // the failure is reported once, by supervise
		}
		w.acks.AddPending()
		w.client.Produce(sendCtx,
			&kgo.Record{Key: key, Value: line, Headers: w.headers, Partition: max(w.flags.partition, 0)}, w.onAck)
	}
	if now := time.Now(); now.Sub(w.lastProgress) > cli.ProgressInterval && sendCtx.Err() == nil {
		if n, _ := w.acks.Counts(); !w.lastProgress.IsZero() {
			w.app.Infof("%d record%s acknowledged", n, cli.Plural(n))
		}
		w.lastProgress = now
	}
	return nil
}

// onAck is the produce callback. It records the outcome of one record.
func (w *producer) onAck(r *kgo.Record, err error) {
	if err != nil {
		var message string
		if errors.Is(err, kerr.PolicyViolation) { // the client library drops the server's message
			message = "a storage quota or another policy rejected the record: see felixctl quota ls"
		}
		err = kafka.Wrap("produce to "+w.acks.Topic, err, message)
	}
	w.acks.Complete(r.Partition, r.Offset, err)
}

// report prints the summary of the produce command. In table mode it prints nothing if the command failed before any
// record was acknowledged.
func (w *producer) report(failure error) error {
	a, t := w.app, w.acks
	list := t.Ranges()
	acked, pending := t.Counts()
	switch {
	case a.WantsJSON():
		return a.PrintResult(map[string]any{"topic": t.Topic, "published": acked, "unacknowledged": pending, "offsets": list}, nil, nil)
	case failure != nil && acked == 0:
		return nil
	}
	if _, err := fmt.Fprintf(a.Proc.Out, "wrote %d record%s to %s\n", acked, cli.Plural(acked), t.Topic); err != nil {
		return err
	}
	for _, s := range list {
		where := fmt.Sprintf("offset %d", s.First)
		if s.Last > s.First {
			where = fmt.Sprintf("offsets %d to %d", s.First, s.Last)
		}
		if s.First < 0 {
			where = "offset unknown (--acks 0)"
		}
		if _, err := fmt.Fprintf(a.Proc.Out, "  partition %d: %s\n", s.Partition, where); err != nil {
			return err
		}
	}
	return nil
}
