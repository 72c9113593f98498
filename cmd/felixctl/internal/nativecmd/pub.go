package nativecmd

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
)

// pubFlags holds the flags of the pub command.
type pubFlags struct {
	recordio.InputFlags
	ack        string
	idempotent bool
}

func (a *app) pubCommand() *cobra.Command {
	f := pubFlags{InputFlags: recordio.InputFlags{MaxRecordBytes: recordio.MaxNativeRecordBytes}}
	pub := &cobra.Command{
		Use: "pub STREAM [MESSAGE]", Aliases: []string{"publish"}, Short: "Publish records to a stream",
		ValidArgsFunction: a.completeStream,
		Args:              cli.OneToNArgs(2),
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
	f.Register(pub.Flags())
	pub.Flags().StringVar(&f.ack, "ack", "all", "acknowledgement `mode`: all waits for the server, none does not wait")
	pub.Flags().BoolVar(&f.idempotent, "idempotent", true,
		"deduplicate retries; with --idempotent=false a retried record may be stored twice")
	cli.CompleteFlag(pub, "ack", "all", "none")
	pub.RunE = func(cmd *cobra.Command, args []string) error {
		f.HasKey = cmd.Flags().Changed("key")
		if err := f.Validate(len(args) > 1); err != nil {
			return err
		}
		o, err := f.options(cmd.Flags().Changed("idempotent"))
		if err != nil {
			return err
		}
		o.DeliveryTimeout = 2*a.Timeout + time.Second // let run time out first, since its error is more specific
		return a.withConn(func(ctx context.Context, n *Conn, args []string) error { return n.pub(ctx, &f, o, args) })(cmd, args)
	}
	return pub
}

// options validates the flags and returns the publisher options. idempotentSet is true if --idempotent was given
// explicitly.
func (f *pubFlags) options(idempotentSet bool) (client.PublisherOptions, error) {
	o := client.PublisherOptions{AckOnCommit: true}
	switch {
	case f.ack == "none" && f.idempotent && idempotentSet:
		return o, cli.UsageErrorf("--idempotent requires acknowledgements and cannot be combined with --ack none")
	case f.ack == "none":
		o.Guarantee, o.Ack, o.AckOnCommit = client.AtMostOnce, client.AckNone, false
	case f.ack != "all":
		return o, cli.UsageErrorf("invalid --ack %q: must be all or none", f.ack)
	case !f.idempotent:
		o.Guarantee = client.AtLeastOnce
	}
	return o, nil
}

// publisher holds the state of one pub command.
type publisher struct {
	*Conn
	flags        *pubFlags
	p            *client.Publisher
	acks         *recordio.AckTracker
	lastProgress time.Time
}

func (n *Conn) pub(ctx context.Context, f *pubFlags, o client.PublisherOptions, args []string) error {
	s, _, err := n.findStream(ctx, args[0])
	if err != nil {
		return err
	}
	p, err := n.NewPublisher(s, o)
	if err != nil {
		return n.WrapError(ctx, "publish to "+s.String(), err)
	}
	w := &publisher{
		Conn: n, flags: f, p: p, acks: recordio.NewAckTracker(s.String(), f.ack == "none"), lastProgress: time.Now(),
	}
	err = w.run(ctx, args[1:])
	w.acks.Freeze()
	return errors.Join(w.report(err), err)
}

// run publishes all input records. It returns when they are all acknowledged, or on the first failure, timeout or
// interrupt.
func (w *publisher) run(ctx context.Context, message []string) error {
	// Detach from ctx so that in-flight records get a grace period after an interrupt.
	sendCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	w.monitor.SetReporting(true)
	defer w.monitor.SetReporting(false)
	finished := make(chan error, 1)
	onAck := func(ack client.Ack, err error) {
		w.acks.Complete(int32(ack.Shard), ack.Offset, w.WrapError(sendCtx, "publish to "+w.acks.Topic, err))
	}
	var wg sync.WaitGroup
	// Do not wait for this goroutine: it may stay blocked on standard input until the process exits.
	wg.Go(func() {
		err := w.flags.EachRecord(ctx, w.app, message,
			func(line []byte, _ bool) error { return w.send(ctx, sendCtx, line, onAck) })
		finished <- errors.Join(err, w.p.Close(sendCtx))
	})
	tick := time.NewTicker(recordio.PollInterval(w.app.Timeout))
	defer tick.Stop()
	var timer recordio.AckTimer
	for {
		select {
		case err := <-finished:
			return w.finalError(ctx, err)
		case <-ctx.Done():
			grace, end := context.WithTimeout(sendCtx, recordio.InterruptGrace)
			defer end()
			_ = w.p.Close(grace) // finalError reports any records that remain unacknowledged
			return w.finalError(ctx, ctx.Err())
		case <-w.acks.Changed:
		case <-tick.C:
		}
		n, pending := w.acks.Counts()
		idle := timer.Idle(n, pending)
		if failure := w.acks.Failure(); failure != nil {
			return failure // abandon the remaining input
		}
		if idle >= w.app.Timeout {
			return w.stallError(pending)
		}
	}
}

// stallError returns the error to report when no record was acknowledged within --timeout.
func (w *publisher) stallError(pending int) error {
	rest := w.acks.TimeoutMessage(pending, w.app.Timeout)
	if addr, connErr := w.monitor.Unreachable(); connErr != nil {
		return cli.UnreachableErrorf("%s: the server at %s is unreachable: %w", rest, addr, connErr)
	}
	return cli.UnreachableErrorf("%s: the server at %s may be overloaded or out of disk space, or replicas may be "+
		"down; check its log and felixctl cluster status, or try a longer --timeout", rest, w.app.Brokers)
}

// finalError selects the error that pub exits with: the first record failure, otherwise an interrupt, otherwise err.
func (w *publisher) finalError(ctx context.Context, err error) error {
	if failure := w.acks.Failure(); failure != nil {
		return failure
	}
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		n, pending := w.acks.Counts()
		return cli.InterruptedErrorf("interrupted: %d record%s acknowledged%s", n, cli.Plural(n),
			recordio.UnacknowledgedSuffix(pending))
	}
	return w.WrapError(ctx, "publish to "+w.acks.Topic, err)
}

// send publishes one input record asynchronously, --count times.
func (w *publisher) send(readCtx, sendCtx context.Context, line []byte, onAck func(client.Ack, error)) error {
	key, value, err := w.flags.SplitKey(line)
	if err != nil {
		return err
	}
	for range w.flags.Count {
		if readCtx.Err() != nil {
			return readCtx.Err()
		}
		if w.acks.Failure() != nil {
			return nil //nolint:nilerr // the failure is reported once, by run
		}
		w.acks.AddPending()
		if err := w.p.PublishAsync(sendCtx, client.Record{Key: key, Value: value}, onAck); err != nil {
			onAck(client.Ack{}, err) // run reports this like any other record failure
			break
		}
	}
	n, _ := w.acks.Counts()
	w.app.Progressf(&w.lastProgress, "%d record%s acknowledged", n, cli.Plural(n))
	return nil
}

// PublishedRange is the range of offsets that pub wrote to one shard. The offsets are nil if the server did not report
// them.
type PublishedRange struct {
	Shard   int32  `json:"partition"`
	Records int    `json:"records"`
	First   *int64 `json:"first_offset"`
	Last    *int64 `json:"last_offset"`
}

// report prints a summary of the acknowledged records. In table mode it prints nothing if the command failed before any
// record was acknowledged.
func (w *publisher) report(failure error) error {
	n, pending := w.acks.Counts()
	ranges := []PublishedRange{}
	noOffset := 0
	for _, s := range w.acks.Ranges() {
		span := PublishedRange{Shard: s.Partition, Records: s.Records}
		if s.First >= 0 {
			span.First, span.Last = &s.First, &s.Last
		} else {
			noOffset += s.Records
		}
		ranges = append(ranges, span)
	}
	reason := "in-memory streams have no offsets"
	if w.acks.NoAcks {
		reason = "nothing is acknowledged with --ack none"
	}
	if w.app.WantsJSON() {
		out := map[string]any{
			"topic": w.acks.Topic, "published": n, "unacknowledged": pending, "offsets": ranges,
			"without_offset": noOffset,
		}
		if noOffset > 0 {
			out["without_offset_reason"] = reason
		}
		return w.app.PrintResult(out, nil, nil)
	}
	if failure != nil && n == 0 {
		return nil
	}
	rest := ""
	if unacked := w.acks.Unacknowledged(); unacked > 0 {
		rest = fmt.Sprintf(", %d not acknowledged", unacked)
	}
	lines := fmt.Sprintf("published %s to %s%s\n", cli.CountNoun(n, "record"), cli.EscapeUnprintable(w.acks.Topic),
		rest)
	for _, s := range ranges {
		switch {
		case s.First == nil:
			lines += fmt.Sprintf("  shard %d: no offset: %s\n", s.Shard, reason)
		case *s.First == *s.Last:
			lines += fmt.Sprintf("  shard %d: offset %d\n", s.Shard, *s.First)
		default:
			lines += fmt.Sprintf("  shard %d: offsets %d to %d\n", s.Shard, *s.First, *s.Last)
		}
	}
	_, err := fmt.Fprint(w.app.Proc.Out, lines)
	return err
}
