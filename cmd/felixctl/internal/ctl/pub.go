package ctl

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/client"
)

// @ holds the flags of the pub command.
type pubFlags struct {
	inputFlags
	ack        string
	idempotent bool
}

func (a *app) pubCommand() *cobra.Command {
	f := pubFlags{inputFlags: inputFlags{maxRecordBytes: maxNativeRecordBytes}}
	pub := &cobra.Command{
		Use: "pub STREAM [MESSAGE]", Aliases: []string{"publish"}, Short: "Publish records to a stream", ValidArgsFunction: a.completeStream,
		Args: oneToNArgs(2),
		Long: `Publish MESSAGE as one record, or publish one record per line of standard input or --file. Records with the
same key go to the same shard, in order. Records without a key go to shard 0. The command waits until all
records are acknowledged and prints their offsets.

With --ack none, a record counts as published once it is sent. Rejected or lost records are not reported.

If the server becomes unreachable, the command retries until --timeout passes without an acknowledgement.
On interrupt it exits with status 130. Unacknowledged records may or may not have been stored.`,
		Example: `  felixctl pub orders 'two teas' --key anna
  printf 'anna:2 teas\ncarl:1 coffee\n' | felixctl pub orders --key-delim :
  felixctl pub images --file cat.png --whole`,
	}
	f.register(pub.Flags())
	pub.Flags().StringVar(&f.ack, "ack", "all", "acknowledgement `mode`: all waits for the server, none does not wait")
	pub.Flags().BoolVar(&f.idempotent, "idempotent", true, "deduplicate retries; with --idempotent=false a retried record may be stored twice")
	must(pub.RegisterFlagCompletionFunc("ack", cobra.FixedCompletions([]string{"all", "none"}, cobra.ShellCompDirectiveNoFileComp)))
	pub.RunE = func(cmd *cobra.Command, args []string) error {
		f.hasKey = cmd.Flags().Changed("key")
		if err := f.validate(len(args) > 1); err != nil {
			return err
		}
		o, err := f.options(cmd.Flags().Changed("idempotent"))
		if err != nil {
			return err
		}
		o.DeliveryTimeout = 2*a.timeout + time.Second // let run time out first, since its error is more specific
		return a.withConn(func(ctx context.Context, n *conn, args []string) error { return n.pub(ctx, &f, o, args) })(cmd, args)
	}
	return pub
}

// @ validates the flags and returns the publisher options. idempotentSet is true if --idempotent was given
// explicitly.
func (f *pubFlags) options(idempotentSet bool) (client.PublisherOptions, error) {
	o := client.PublisherOptions{AckOnCommit: true}
	switch {
	case f.ack == "none" && f.idempotent && idempotentSet:
		return o, usageErrorf("--idempotent requires acknowledgements and cannot be combined with --ack none")
	case f.ack == "none":
		o.Guarantee, o.Ack, o.AckOnCommit = client.AtMostOnce, client.AckNone, false
	case f.ack != "all":
		return o, usageErrorf("invalid --ack %q: must be all or none", f.ack)
	case !f.idempotent:
		o.Guarantee = client.AtLeastOnce
	}
	return o, nil
}

// @ holds the state of one pub command.
type publisher struct {
	*conn
	flags        *pubFlags
	p            *client.Publisher
	acks         *ackTracker
	lastProgress time.Time
}

func (n *conn) pub(ctx context.Context, f *pubFlags, o client.PublisherOptions, args []string) error {
	s := n.app.streamRef(args[0])
	if _, err := n.shardCount(ctx, s); err != nil {
		return err
	}
	p, err := n.NewPublisher(s, o)
	if err != nil {
		return n.wrapError(ctx, "publish to "+s.String(), err)
	}
	w := &publisher{conn: n, flags: f, p: p, acks: newAckTracker(s.String(), f.ack == "none"), lastProgress: time.Now()}
	err = w.run(ctx, args[1:])
	w.acks.freeze()
	return errors.Join(w.report(err), err)
}

// @ publishes all input records. It returns when they are all acknowledged, or on the first failure, timeout or
// interrupt.
func (w *publisher) run(ctx context.Context, message []string) error {
	// Detach from ctx so that in-flight records get a grace period after an interrupt.
	sendCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	w.monitor.setReporting(true)
	defer w.monitor.setReporting(false)
	finished := make(chan error, 1)
	onAck := func(ack client.Ack, err error) {
		w.acks.complete(int32(ack.Shard), ack.Offset, w.wrapError(sendCtx, "publish to "+w.acks.topic, err))
	}
	var wg sync.WaitGroup
	// Do not wait for this goroutine: it may stay blocked on standard input until the process exits.
	wg.Go(func() {
		err := w.app.eachRecord(ctx, &w.flags.inputFlags, message, func(line []byte, _ bool) error { return w.send(ctx, sendCtx, line, onAck) })
		finished <- errors.Join(err, w.p.Close(sendCtx))
	})
	tick := time.NewTicker(max(min(maxPollInterval, w.app.timeout/4), 10*time.Millisecond))
	defer tick.Stop()
	var timer ackTimer
	for {
		select {
		case err := <-finished:
			return w.finalError(ctx, err)
		case <-ctx.Done():
			grace, end := context.WithTimeout(sendCtx, interruptGrace)
			defer end()
			_ = w.p.Close(grace) // finalError reports any records that remain unacknowledged
			return w.finalError(ctx, ctx.Err())
		case <-w.acks.changed:
		case <-tick.C:
		}
		n, pending := w.acks.counts()
		idle := timer.idle(n, pending)
		if failure := w.acks.failure(); failure != nil {
			return failure // abandon the remaining input
		}
		if idle >= w.app.timeout {
			return w.stallError(pending)
		}
	}
}

// @ returns the error to report when no record was acknowledged within --timeout.
func (w *publisher) stallError(pending int) error {
	rest := w.acks.timeoutMessage(pending, w.app.timeout)
	if addr, lost := w.monitor.unreachable(); lost != nil {
		return unreachableErrorf("%s: the server at %s is unreachable: %w", rest, addr, lost)
	}
	return unreachableErrorf("%s: the server at %s is not responding and may be overloaded; try a longer --timeout", rest, w.app.brokers)
}

// @ selects the error that pub exits with: the first record failure, otherwise an interrupt, otherwise err.
func (w *publisher) finalError(ctx context.Context, err error) error {
	if failure := w.acks.failure(); failure != nil {
		return failure
	}
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		n, pending := w.acks.counts()
		return interruptedErrorf("interrupted: %d record%s acknowledged%s", n, plural(n), unacknowledgedSuffix(pending))
	}
	return w.wrapError(ctx, "publish to "+w.acks.topic, err)
}

// @ publishes one input record asynchronously, --count times.
func (w *publisher) send(readCtx, sendCtx context.Context, line []byte, onAck func(client.Ack, error)) error {
	key, value, err := w.flags.splitKey(line)
	if err != nil {
		return err
	}
	for range w.flags.count {
		if readCtx.Err() != nil {
			return readCtx.Err()
		}
		if w.acks.failure() != nil {
			return nil //nolint:nilerr // the failure is reported once, by run
		}
		w.acks.addPending()
		if err := w.p.PublishAsync(sendCtx, client.Record{Key: key, Value: value}, onAck); err != nil {
			onAck(client.Ack{}, err) // run reports this like any other record failure
			break
		}
	}
	n, _ := w.acks.counts()
	w.app.progressf(&w.lastProgress, "%d record%s acknowledged", n, plural(n))
	return nil
}

// @ is the range of offsets that pub wrote to one shard. The offsets are nil if the server did not report them.
type publishedRange struct {
	Shard   int32  `json:"shard"`
	Records int    `json:"records"`
	First   *int64 `json:"first_offset"`
	Last    *int64 `json:"last_offset"`
}

// @ prints a summary of the acknowledged records. In table mode it prints nothing if the command failed before any
// record was acknowledged.
func (w *publisher) report(failure error) error {
	n, pending := w.acks.counts()
	spans := []publishedRange{}
	without := 0
	for _, s := range w.acks.ranges() {
		span := publishedRange{Shard: s.Partition, Records: s.Records}
		if s.First >= 0 {
			span.First, span.Last = &s.First, &s.Last
		} else {
			without += s.Records
		}
		spans = append(spans, span)
	}
	reason := "in-memory streams have no offsets"
	if w.acks.noAcks {
		reason = "nothing is acknowledged with --ack none"
	}
	if w.app.wantsJSON() {
		out := map[string]any{"stream": w.acks.topic, "published": n, "unacknowledged": pending, "offsets": spans, "without_offset": without}
		if without > 0 {
			out["without_offset_reason"] = reason
		}
		return w.app.printResult(out, nil, nil)
	}
	if failure != nil && n == 0 {
		return nil
	}
	rest := ""
	if without := w.acks.unacknowledged(); without > 0 {
		rest = fmt.Sprintf(", %d not acknowledged", without)
	}
	lines := fmt.Sprintf("published %s to %s%s\n", countNoun(n, "record"), escapeUnprintable(w.acks.topic), rest)
	for _, s := range spans {
		switch {
		case s.First == nil:
			lines += fmt.Sprintf("  shard %d: no offset: %s\n", s.Shard, reason)
		case *s.First == *s.Last:
			lines += fmt.Sprintf("  shard %d: offset %d\n", s.Shard, *s.First)
		default:
			lines += fmt.Sprintf("  shard %d: offsets %d to %d\n", s.Shard, *s.First, *s.Last)
		}
	}
	_, err := fmt.Fprint(w.app.proc.Out, lines)
	return err
}
